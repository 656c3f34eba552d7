//! What filters can compare a job's fields with. The types follow from the Rust types of the fields, so that a filter
//! accepts every path that a job has.

use raftq_types::{
    ids::{JobId, LeaseId, WallMs},
    job::{JobState, LeasePhase, OnFailure, Suspension},
};
use serde::{
    Deserializer,
    de::{self, DeserializeOwned, Visitor},
    forward_to_deserialize_any,
};

use super::{
    job_record::UserJson,
    job_status::{JobStatus, MaybeKnown},
};
use crate::{Body, Cores, Depends, Priority};

/// The type of one field. For a list, the type of its members.
#[derive(Clone, Copy)]
pub struct FieldType {
    pub kind: ValueKind,
    /// Whether the field of some jobs is `null`.
    pub optional: bool,
}

#[derive(Clone, Copy)]
pub enum ValueKind {
    Number,
    /// Milliseconds since 1970.
    Time {
        is_future: bool,
    },
    Priority,
    Bool,
    Text,
    State,
    Status,
    /// One of these words.
    Keyword(&'static [&'static str]),
    /// An object that raftq defines.
    Object(fn() -> NestedFields),
    /// An object that the submitter defines.
    UserObject,
    /// Arbitrary user-supplied JSON.
    Any,
}

pub type NestedFields = Vec<(&'static str, FieldType)>;

/// A type that a job can contain.
pub trait Filterable {
    fn field_type() -> FieldType;
}

/// The filter type of a time that usually lies ahead, for which `06:10` means the next occurrence.
pub enum DueMs {}

/// The filter type of an object with arbitrary keys.
pub enum UserObject {}

impl FieldType {
    pub fn required(kind: ValueKind) -> Self {
        Self { kind, optional: false }
    }

    pub fn nullable(kind: ValueKind) -> Self {
        Self { kind, optional: true }
    }
}

/// Returns the filter type of a field's Rust type, or of the type after `as` if the field has one.
macro_rules! field_type_of {
    ($type:ty) => {
        <$type as $crate::messages::field_type::Filterable>::field_type()
    };
    ($type:ty, $filter_type:ty) => {
        $crate::messages::field_type::field_type_of!($filter_type)
    };
}
pub(crate) use field_type_of;

/// Defines structs, or an enum with struct variants, and makes their fields available to filters. A field can name
/// another type for filters, as in `pub ended_at: Option<u64> as Option<WallMs>`.
macro_rules! filterable {
    ($(
        $(#[$meta:meta])*
        pub struct $name:ident { $($(#[$field_meta:meta])* pub $field:ident: $type:ty $(as $filter_type:ty)?,)* }
    )+) => {$(
        $(#[$meta])*
        pub struct $name { $($(#[$field_meta])* pub $field: $type,)* }

        impl Filterable for $name {
            fn field_type() -> FieldType {
                let fields = || vec![$((stringify!($field), field_type_of!($type $(, $filter_type)?)),)*];
                FieldType::required(ValueKind::Object(fields))
            }
        }
    )+};
    (
        $(#[$meta:meta])*
        pub enum $name:ident {$(
            $(#[$variant_meta:meta])*
            $variant:ident $({ $($(#[$field_meta:meta])* $field:ident: $type:ty $(as $filter_type:ty)?,)* })?,
        )*}
    ) => {
        $(#[$meta])*
        pub enum $name { $($(#[$variant_meta])* $variant $({ $($(#[$field_meta])* $field: $type,)* })?,)* }

        impl $name {
            /// Returns the fields of all variants. A field is repeated for each variant that has it.
            fn variant_fields() -> NestedFields {
                vec![$($($((stringify!($field), field_type_of!($type $(, $filter_type)?)),)*)?)*]
            }
        }
    };
}
pub(crate) use filterable;

macro_rules! leaf_types {
    ($($($type:ty),+ => $field_type:expr;)*) => {$($(
        impl Filterable for $type {
            fn field_type() -> FieldType {
                $field_type
            }
        }
    )+)*};
}

leaf_types! {
    u8, u32, u64, i32, i64, serde_json::Number, JobId, LeaseId, Cores => FieldType::required(ValueKind::Number);
    WallMs => FieldType::required(ValueKind::Time { is_future: false });
    DueMs => FieldType::required(ValueKind::Time { is_future: true });
    Priority => FieldType::required(ValueKind::Priority);
    bool => FieldType::required(ValueKind::Bool);
    String => FieldType::required(ValueKind::Text);
    JobState => FieldType::required(ValueKind::State);
    JobStatus => FieldType::required(ValueKind::Status);
    LeasePhase, OnFailure, Suspension => FieldType::required(ValueKind::Keyword(variant_names::<Self>()));
    UserObject => FieldType::required(ValueKind::UserObject);
    UserJson, Body, Depends => FieldType::nullable(ValueKind::Any);
}

impl<T: Filterable> Filterable for Option<T> {
    fn field_type() -> FieldType {
        FieldType::nullable(T::field_type().kind)
    }
}

impl<T: Filterable> Filterable for Vec<T> {
    fn field_type() -> FieldType {
        T::field_type()
    }
}

impl<T: Filterable> Filterable for MaybeKnown<T> {
    fn field_type() -> FieldType {
        T::field_type()
    }
}

/// Returns the names of an enum's variants in JSON. Serde reveals them only to a deserializer.
fn variant_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &[&str] = &[];
    // The probe never produces a value.
    let _ = T::deserialize(VariantProbe(&mut names));
    names
}

struct VariantProbe<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for VariantProbe<'_> {
    type Error = de::value::Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
        Err(de::Error::custom("the probe has no data"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Self::Error> {
        *self.0 = variants;
        self.deserialize_any(visitor)
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}
