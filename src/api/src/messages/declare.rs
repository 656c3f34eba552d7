//! Declares a message once, as a complete type and as the frozen subset that was released.

/// Declares each struct twice: with its released fields in this module, and with all fields in the submodule `full`,
/// which [`crate::full`] re-exports. A file can invoke the macro once.
///
/// ```text
/// messages! {
///     use crate::full::Item;
///
///     pub struct Page {
///         pub items: Vec<Item>,
///     } adds {
///         pub omitted: Option<u64>,
///     }
/// }
/// ```
///
/// An added field is omitted from the JSON while it is [`Unset`]. A complete type contains the complete forms of the
/// structs in the same invocation, and of those after `use`.
macro_rules! messages {
    (
        $(use $import:path $(as $alias:ident)?;)*
        $(
            $(#[$meta:meta])*
            pub struct $name:ident { $($(#[$field_meta:meta])* pub $field:ident: $type:ty,)* }
            $(adds { $($(#[$added_meta:meta])* pub $added:ident: $added_type:ty,)* })?
        )+
    ) => {
        $(
            $(#[$meta])*
            pub struct $name { $($(#[$field_meta])* pub $field: $type,)* }

            impl From<$name> for full::$name {
                #[inline]
                fn from(released: $name) -> Self {
                    Self {
                        $($field: $crate::messages::declare::IntoFull::into_full(released.$field),)*
                        $($($added: Default::default(),)*)?
                    }
                }
            }

            impl $crate::messages::declare::IntoFull<full::$name> for $name {
                fn into_full(self) -> full::$name {
                    self.into()
                }
            }

            impl $crate::messages::declare::IntoFull<Option<full::$name>> for Option<$name> {
                fn into_full(self) -> Option<full::$name> {
                    self.map(Into::into)
                }
            }

            impl $crate::messages::declare::IntoFull<Vec<full::$name>> for Vec<$name> {
                fn into_full(self) -> Vec<full::$name> {
                    self.into_iter().map(Into::into).collect()
                }
            }
        )+

        pub mod full {
            use super::*;
            $(use $import $(as $alias)?;)*

            $(
                $(#[$meta])*
                #[non_exhaustive]
                pub struct $name {
                    $($(#[$field_meta])* pub $field: $type,)*
                    $($(
                        $(#[$added_meta])*
                        #[serde(default, skip_serializing_if = "crate::messages::declare::Unset::is_unset")]
                        pub $added: $added_type,
                    )*)?
                }
            )+
        }
    };
}
pub(super) use messages;

/// Converts a field of a released struct. Unlike `Into`, it reaches into lists and options.
pub trait IntoFull<T> {
    fn into_full(self) -> T;
}

impl<T> IntoFull<T> for T {
    fn into_full(self) -> T {
        self
    }
}

/// The type of an added field. An older node omits the field in a response, and rejects it in a request.
pub trait Unset {
    fn is_unset(&self) -> bool;
}

impl<T> Unset for Option<T> {
    fn is_unset(&self) -> bool {
        self.is_none()
    }
}

impl<T> Unset for Vec<T> {
    fn is_unset(&self) -> bool {
        self.is_empty()
    }
}
