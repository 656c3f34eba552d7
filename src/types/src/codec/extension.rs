//! Adds fields to a stored struct without changing the bytes of values that do not use those fields.
//!
//! Members compare hashes of the rows that they write, so a new version must encode old values exactly as older
//! versions do. bincode encodes an `Option` like an enum with two variants. One optional field of the struct therefore
//! acts as the carrier: a third variant holds the carrier's value together with the added fields, and is used only if
//! an added field differs from its default. A feature level must prevent that until all members can decode the variant.

use serde::{Deserialize, Serialize};

/// The stored form of the carrier field. The first two variants have the bytes of `Option<T>`.
#[derive(Serialize, Deserialize)]
pub enum Carrier<T, Added> {
    None,
    Some(T),
    Extended(Option<T>, Added),
}

impl<T, Added> Carrier<T, Added> {
    pub fn new(value: Option<T>, added: Option<Added>) -> Self {
        match (value, added) {
            (value, Some(added)) => Self::Extended(value, added),
            (Some(value), None) => Self::Some(value),
            (None, None) => Self::None,
        }
    }

    pub fn into_parts(self) -> (Option<T>, Added)
    where
        Added: Default,
    {
        match self {
            Self::None => (None, Added::default()),
            Self::Some(value) => (Some(value), Added::default()),
            Self::Extended(value, added) => (value, added),
        }
    }
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Implements `Serialize` and `Deserialize` for a struct with added fields. List the original fields in their stored
/// order, with the carrier in brackets.
macro_rules! extended_layout {
    ($type:ident { $($before:ident,)* [$carrier:ident] $(, $after:ident)* } adds { $($added:ident),+ }) => {
        #[allow(non_camel_case_types, reason = "each type parameter is named after its field")]
        const _: () = {
            use $crate::codec::extension::{Carrier, is_default};

            #[derive(serde::Serialize, serde::Deserialize)]
            struct Layout<$($before,)* $carrier, $($after,)*> {
                $($before: $before,)*
                $carrier: $carrier,
                $($after: $after,)*
            }

            impl serde::Serialize for $type {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    let Self { $($before,)* $carrier, $($after,)* $($added,)+ } = self;
                    let is_extended = $(!is_default($added))||+;
                    let $carrier = Carrier::new($carrier.as_ref(), is_extended.then_some(($($added,)+)));
                    Layout { $($before,)* $carrier, $($after,)* }.serialize(serializer)
                }
            }

            impl<'de> serde::Deserialize<'de> for $type {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let Layout { $($before,)* $carrier, $($after,)* } = Layout::deserialize(deserializer)?;
                    let ($carrier, ($($added,)+)) = Carrier::into_parts($carrier);
                    Ok(Self { $($before,)* $carrier, $($after,)* $($added,)+ })
                }
            }
        };
    };
}

pub(crate) use extended_layout;

#[cfg(test)]
mod tests {
    use crate::codec::{Format, decode, encode};

    #[derive(Debug, PartialEq)]
    struct Sample {
        id: u64,
        name: Option<String>,
        size: u32,
        tags: Vec<String>,
    }

    extended_layout!(Sample { id, [name], size } adds { tags });

    #[test]
    fn encode_without_added_fields_keeps_the_original_bytes() {
        for name in [None, Some("a".to_owned())] {
            let original = encode(Format::ROW, &(7_u64, &name, 300_u32));
            let sample = Sample { id: 7, name, size: 300, tags: Vec::new() };
            assert_eq!(encode(Format::ROW, &sample), original);
            assert_eq!(decode::<Sample>(Format::ROW, &original).expect("the bytes decode"), sample);
        }
    }

    #[test]
    fn encode_with_added_fields_round_trips() {
        for name in [None, Some("a".to_owned())] {
            let sample = Sample { id: 7, name, size: 300, tags: vec!["new".to_owned()] };
            let decoded: Sample = decode(Format::ROW, &encode(Format::ROW, &sample)).expect("the bytes decode");
            assert_eq!(decoded, sample);
        }
    }
}
