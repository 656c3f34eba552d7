//! Adds fields to a stored struct without changing the bytes of values that do not use those fields.
//!
//! Members compare hashes of the rows that they write, so a new version must encode old values exactly as older
//! versions do. bincode encodes an `Option` like an enum with two variants. One optional field of the struct therefore
//! acts as the carrier, and further variants hold the carrier's value together with the added fields:
//!
//! | Variant | Contents |
//! |---|---|
//! | 0, 1 | `None`, `Some(value)` |
//! | 1 + N | The `Option`, and then the first N additions |
//!
//! A value uses the lowest variant that includes every field that differs from its default. Appending a field therefore
//! never changes the bytes of an existing value, and an older version rejects exactly the values that use a field that
//! it lacks. A feature level must prevent such values until all members can decode them.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, EnumAccess, SeqAccess, VariantAccess, Visitor},
    ser::SerializeTupleVariant,
};

/// Implements `Serialize` and `Deserialize` for a struct with added fields.
///
/// List the original fields in their stored order, with the carrier in brackets. **To add a field, append it to the
/// `adds` list.** A list can start with a group in parentheses, which a release stored as one addition and which must
/// never change.
///
/// ```text
/// extended_layout!(Sample { id, [name], size } adds { (tags, owner), deadline, weight });
/// ```
#[macro_export]
macro_rules! extended_layout {
    ($type:ident $original:tt adds { $first:ident $(, $later:ident)* }) => {
        $crate::codec::extension::extended_layout!($type $original adds { ($first) $(, $later)* });
    };
    (
        $type:ident { $($before:ident,)* [$carrier:ident] $(, $after:ident)* }
        adds { ($($first:ident),+) $(, $later:ident)* }
    ) => {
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
                    let Self { $($before,)* $carrier, $($after,)* $($first,)+ $($later,)* } = self;
                    let is_used = [$(!is_default($first))||+, $(!is_default($later),)*];
                    let additions = $crate::codec::extension::list!(($($first,)+) $(, $later)*);
                    let $carrier = Carrier::new($carrier.as_ref(), additions, &is_used);
                    Layout { $($before,)* $carrier, $($after,)* }.serialize(serializer)
                }
            }

            impl<'de> serde::Deserialize<'de> for $type {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    let Layout { $($before,)* $carrier, $($after,)* } = Layout::deserialize(deserializer)?;
                    let ($carrier, additions) = Carrier::into_parts($carrier);
                    let $crate::codec::extension::list!(($($first,)+) $(, $later)*) = additions;
                    Ok(Self { $($before,)* $carrier, $($after,)* $($first,)+ $($later,)* })
                }
            }
        };
    };
}

/// Builds or matches the nested pairs `(a, (b, ()))`, over which a trait can recurse.
#[doc(hidden)]
#[macro_export]
macro_rules! extension_list {
    () => { () };
    ($head:tt $(, $tail:tt)*) => { ($head, $crate::codec::extension::list!($($tail),*)) };
}

pub use {extended_layout, extension_list as list};

const CARRIER: &str = "Carrier";

/// The stored form of the carrier field. `Additions` is a `list!` of the added fields.
pub struct Carrier<T, Additions> {
    value: Option<T>,
    additions: Additions,
    /// The number of additions that are stored. The others have their defaults.
    stored: usize,
}

impl<T, Additions> Carrier<T, Additions> {
    /// `is_used` states for each addition whether it differs from its default.
    pub fn new(value: Option<T>, additions: Additions, is_used: &[bool]) -> Self {
        Self { value, additions, stored: is_used.iter().rposition(|is_used| *is_used).map_or(0, |last| last + 1) }
    }

    pub fn into_parts(self) -> (Option<T>, Additions) {
        (self.value, self.additions)
    }
}

pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl<T: Serialize, Additions: SerializePrefix> Serialize for Carrier<T, Additions> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match (&self.value, self.stored) {
            (None, 0) => serializer.serialize_unit_variant(CARRIER, 0, "None"),
            (Some(value), 0) => serializer.serialize_newtype_variant(CARRIER, 1, "Some", value),
            (value, stored) => {
                let mut fields =
                    serializer.serialize_tuple_variant(CARRIER, 1 + stored as u32, "Extended", 1 + stored)?;
                fields.serialize_field(value)?;
                self.additions.serialize_prefix(stored, &mut fields)?;
                fields.end()
            }
        }
    }
}

impl<'de, T: Deserialize<'de>, Additions: DeserializePrefix<'de>> Deserialize<'de> for Carrier<T, Additions> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum(CARRIER, &[], CarrierVisitor { stored: 0, carrier: PhantomData })
    }
}

struct CarrierVisitor<C> {
    /// The number of stored additions, once the variant has been read.
    stored: usize,
    carrier: PhantomData<C>,
}

impl<'de, T: Deserialize<'de>, Additions: DeserializePrefix<'de>> Visitor<'de>
    for CarrierVisitor<Carrier<T, Additions>>
{
    type Value = Carrier<T, Additions>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an optional value and added fields")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Self::Value, A::Error> {
        let (variant, contents) = data.variant::<u32>()?;
        let value = match variant as usize {
            0 => contents.unit_variant().map(|()| None)?,
            1 => Some(contents.newtype_variant()?),
            fields if fields - 1 <= Additions::LEN => {
                return contents.tuple_variant(fields, Self { stored: fields - 1, ..self });
            }
            _ => return Err(de::Error::custom("it has fields that only a newer version knows")),
        };
        Ok(Carrier { value, additions: Additions::default(), stored: 0 })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        let value = next_field(&mut fields)?;
        Ok(Carrier { value, additions: Additions::deserialize_prefix(self.stored, &mut fields)?, stored: self.stored })
    }
}

/// A `list!` whose first elements can be written.
pub trait SerializePrefix {
    fn serialize_prefix<S: SerializeTupleVariant>(&self, count: usize, fields: &mut S) -> Result<(), S::Error>;
}

impl SerializePrefix for () {
    fn serialize_prefix<S: SerializeTupleVariant>(&self, _: usize, _: &mut S) -> Result<(), S::Error> {
        Ok(())
    }
}

impl<Head: Serialize, Tail: SerializePrefix> SerializePrefix for (Head, Tail) {
    fn serialize_prefix<S: SerializeTupleVariant>(&self, count: usize, fields: &mut S) -> Result<(), S::Error> {
        let Some(remaining) = count.checked_sub(1) else { return Ok(()) };
        fields.serialize_field(&self.0)?;
        self.1.serialize_prefix(remaining, fields)
    }
}

/// A `list!` whose first elements can be read. The other elements get their defaults.
pub trait DeserializePrefix<'de>: Default {
    const LEN: usize;

    fn deserialize_prefix<A: SeqAccess<'de>>(count: usize, fields: &mut A) -> Result<Self, A::Error>;
}

impl<'de> DeserializePrefix<'de> for () {
    const LEN: usize = 0;

    fn deserialize_prefix<A: SeqAccess<'de>>(_: usize, _: &mut A) -> Result<Self, A::Error> {
        Ok(())
    }
}

impl<'de, Head: Deserialize<'de> + Default, Tail: DeserializePrefix<'de>> DeserializePrefix<'de> for (Head, Tail) {
    const LEN: usize = 1 + Tail::LEN;

    fn deserialize_prefix<A: SeqAccess<'de>>(count: usize, fields: &mut A) -> Result<Self, A::Error> {
        let Some(remaining) = count.checked_sub(1) else { return Ok(Self::default()) };
        Ok((next_field(fields)?, Tail::deserialize_prefix(remaining, fields)?))
    }
}

fn next_field<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| de::Error::custom("an added field is missing"))
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize, de::DeserializeOwned};

    use crate::codec::{Format, decode, encode};

    /// The struct before any field was added.
    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    struct Original {
        id: u64,
        name: Option<String>,
        size: u32,
    }

    #[derive(Debug, Default, PartialEq)]
    struct Second {
        id: u64,
        name: Option<String>,
        size: u32,
        tags: Vec<String>,
        owner: u8,
    }

    extended_layout!(Second { id, [name], size } adds { (tags, owner) });

    #[derive(Debug, Default, PartialEq)]
    struct Third {
        id: u64,
        name: Option<String>,
        size: u32,
        tags: Vec<String>,
        owner: u8,
        deadline: Option<u64>,
    }

    extended_layout!(Third { id, [name], size } adds { (tags, owner), deadline });

    #[derive(Debug, Default, PartialEq)]
    struct Fourth {
        id: u64,
        name: Option<String>,
        size: u32,
        tags: Vec<String>,
        owner: u8,
        deadline: Option<u64>,
        weight: u16,
    }

    extended_layout!(Fourth { id, [name], size } adds { (tags, owner), deadline, weight });

    /// Asserts that two generations agree on the bytes of a value, and that each reads the other's bytes.
    fn assert_same_bytes<Old, New>(old: Old, new: New)
    where
        Old: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
        New: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
    {
        let bytes = encode(Format::ROW, &old);
        assert_eq!(encode(Format::ROW, &new), bytes, "{new:?}");
        assert_eq!(decode::<Old>(Format::ROW, &bytes).expect("the bytes decode"), old);
        assert_eq!(decode::<New>(Format::ROW, &bytes).expect("the bytes decode"), new);
    }

    #[test]
    fn encode_without_newer_fields_keeps_the_bytes_of_each_generation() {
        for name in [None, Some("a".to_owned())] {
            let newest = || Fourth { id: 7, name: name.clone(), size: 300, ..Fourth::default() };
            assert_same_bytes(Original { id: 7, name: name.clone(), size: 300 }, newest());
            for (owner, deadline) in [(0, None), (2, None), (0, Some(9)), (2, Some(9))] {
                let third = Third { id: 7, name: name.clone(), size: 300, owner, deadline, ..Third::default() };
                assert_same_bytes(third, Fourth { owner, deadline, ..newest() });
            }
            let second = Second { id: 7, name: name.clone(), size: 300, tags: vec!["x".to_owned()], owner: 0 };
            assert_same_bytes(second, Fourth { tags: vec!["x".to_owned()], ..newest() });
        }
    }

    #[test]
    fn encode_of_first_addition_has_the_released_bytes() {
        let sample = Fourth { id: 7, name: Some("a".to_owned()), size: 5, owner: 3, ..Fourth::default() };
        assert_eq!(encode(Format::ROW, &sample), [1, 7, 2, 1, 1, b'a', 0, 3, 5]);
    }

    #[test]
    fn decode_of_newer_field_succeeds_only_in_a_generation_that_has_it() {
        let sample = Fourth { id: 7, weight: 400, ..Fourth::default() };
        let bytes = encode(Format::ROW, &sample);
        assert_eq!(decode::<Fourth>(Format::ROW, &bytes).expect("the bytes decode"), sample);
        assert!(decode::<Third>(Format::ROW, &bytes).is_err());
        assert!(decode::<Second>(Format::ROW, &bytes).is_err());
        assert!(decode::<Original>(Format::ROW, &bytes).is_err());
    }
}
