//! Encodes the application's values, and rejects those that JSON would change.
//!
//! serde_json writes `null` for NaN, for infinity and for a `Some` whose content is null, and has no option to fail
//! instead. A serializer around its own therefore watches for them in the same pass.

use std::{
    any::type_name,
    cell::Cell,
    panic::{AssertUnwindSafe, catch_unwind},
};

use serde::{
    Serialize, Serializer,
    de::DeserializeOwned,
    ser::{self, Error as _, SerializeSeq as _},
};
use serde_json::{
    Error, Value,
    value::{RawValue, to_raw_value},
};

const LOST_SOME: &str = "a `Some` whose content is null would arrive as `None`; use a bool or an enum instead";

/// Wraps a value, a serializer, or the state of a serializer within a compound value.
struct Checked<'a, T> {
    inner: T,
    /// Counts the `Some`s whose content is null.
    null_somes: &'a Cell<usize>,
    is_in_some: bool,
}

/// Encodes a value that its receiver decodes as the same type.
pub(crate) fn encode_typed<T: Serialize + DeserializeOwned>(value: &T) -> Result<Box<RawValue>, Error> {
    let (json, null_somes) = encode_and_count(value)?;
    // A field can have a deserializer that tells null from an absent value.
    if null_somes > 0 && encode_and_count(&serde_json::from_str::<T>(json.get())?)?.1 < null_somes {
        return Err(Error::custom(LOST_SOME));
    }
    Ok(json)
}

/// Encodes a value that its receiver decodes as a type that is not known here.
pub(crate) fn encode_exact(value: &impl Serialize) -> Result<Box<RawValue>, Error> {
    match encode_and_count(value)? {
        (json, 0) => Ok(json),
        _ => Err(Error::custom(LOST_SOME)),
    }
}

/// Encodes a value that its receiver reads as JSON, where null means null.
pub(crate) fn encode_plain(value: &impl Serialize) -> Result<Box<RawValue>, Error> {
    Ok(encode_and_count(value)?.0)
}

/// Like [`encode_plain`], as a tree.
pub(crate) fn to_value(value: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(Checked { inner: value, null_somes: &Cell::new(0), is_in_some: false })
}

/// Reports a panic as an error, because the panic of a result's encoder would make a finished job run again.
pub(crate) fn catch_panic<T>(encode: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    catch_unwind(AssertUnwindSafe(encode)).unwrap_or_else(|_| Err(Error::custom("its serializer panicked")))
}

fn encode_and_count(value: &impl Serialize) -> Result<(Box<RawValue>, usize), Error> {
    let null_somes = Cell::new(0);
    let json = to_raw_value(&Checked { inner: value, null_somes: &null_somes, is_in_some: false })?;
    Ok((json, null_somes.get()))
}

impl<'a, T> Checked<'a, T> {
    fn wrap<U>(&self, inner: U) -> Checked<'a, U> {
        Checked { inner, null_somes: self.null_somes, is_in_some: false }
    }

    fn note_null(&self) {
        self.null_somes.set(self.null_somes.get() + usize::from(self.is_in_some));
    }
}

impl<T: Serialize + ?Sized> Serialize for Checked<'_, &T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.inner.serialize(Checked { is_in_some: self.is_in_some, ..self.wrap(serializer) })
    }
}

macro_rules! scalars {
    ($($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            self.inner.$method(value)
        }
    )*};
}

macro_rules! floats {
    ($($method:ident($type:ty))*) => {$(
        fn $method(self, value: $type) -> Result<S::Ok, S::Error> {
            if !value.is_finite() {
                return Err(S::Error::custom(format_args!("JSON has no number {value}; use an Option or a string instead")));
            }
            self.inner.$method(value)
        }
    )*};
}

macro_rules! compounds {
    ($($method:ident($($name:ident: $type:ty),*) -> $state:ident)*) => {$(
        type $state = Checked<'a, S::$state>;

        fn $method(self, $($name: $type),*) -> Result<Self::$state, S::Error> {
            Ok(Checked { inner: self.inner.$method($($name),*)?, null_somes: self.null_somes, is_in_some: false })
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Checked<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    scalars! {
        serialize_bool(bool) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8])
        serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128)
    }

    floats! { serialize_f32(f32) serialize_f64(f64) }

    compounds! {
        serialize_seq(length: Option<usize>) -> SerializeSeq
        serialize_map(length: Option<usize>) -> SerializeMap
        serialize_tuple(length: usize) -> SerializeTuple
        serialize_struct(name: &'static str, length: usize) -> SerializeStruct
        serialize_tuple_struct(name: &'static str, length: usize) -> SerializeTupleStruct
        serialize_tuple_variant(name: &'static str, index: u32, variant: &'static str, length: usize) -> SerializeTupleVariant
        serialize_struct_variant(name: &'static str, index: u32, variant: &'static str, length: usize) -> SerializeStructVariant
    }

    /// Sorts a hash set, so that a replay gives a child the same arguments. Only its type tells it from a list.
    fn collect_seq<I: IntoIterator<Item: Serialize>>(self, items: I) -> Result<S::Ok, S::Error> {
        let is_set = type_name::<I>().split('<').next().is_some_and(|name| name.ends_with("HashSet"));
        let mut items = items.into_iter();
        let mut sorted: Vec<_> = if is_set { items.by_ref().collect() } else { Vec::new() };
        sorted.sort_by_cached_key(|item| serde_json::to_string(item).ok());

        let mut sequence = self.serialize_seq(None)?;
        sorted.into_iter().chain(items).try_for_each(|item| sequence.serialize_element(&item))?;
        sequence.end()
    }

    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        self.note_null();
        self.inner.serialize_none()
    }

    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        self.note_null();
        self.inner.serialize_unit()
    }

    fn serialize_unit_struct(self, name: &'static str) -> Result<S::Ok, S::Error> {
        self.note_null();
        self.inner.serialize_unit_struct(name)
    }

    fn serialize_unit_variant(self, name: &'static str, index: u32, variant: &'static str) -> Result<S::Ok, S::Error> {
        self.inner.serialize_unit_variant(name, index, variant)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        let value = Checked { is_in_some: true, ..self.wrap(value) };
        self.inner.serialize_some(&value)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: &'static str, value: &T) -> Result<S::Ok, S::Error> {
        let value = Checked { is_in_some: self.is_in_some, ..self.wrap(value) };
        self.inner.serialize_newtype_struct(name, &value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        let value = self.wrap(value);
        self.inner.serialize_newtype_variant(name, index, variant, &value)
    }
}

macro_rules! compound_states {
    ($($state:ident { $($method:ident($($key:ident)?))* })*) => {$(
        impl<S: ser::$state> ser::$state for Checked<'_, S> {
            type Ok = S::Ok;
            type Error = S::Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $($key: &'static str,)? value: &T) -> Result<(), S::Error> {
                let value = self.wrap(value);
                self.inner.$method($($key,)? &value)
            })*

            fn end(self) -> Result<S::Ok, S::Error> {
                self.inner.end()
            }
        }
    )*};
}

compound_states! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStruct { serialize_field(key) }
    SerializeStructVariant { serialize_field(key) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::{Deserialize, Deserializer};
    use serde_json::json;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Newtype<T>(T);

    #[derive(Serialize, Deserialize)]
    struct Pair<T>(u8, T);

    #[derive(Serialize, Deserialize)]
    struct Record<T> {
        value: T,
    }

    #[derive(Serialize, Deserialize)]
    enum Variant<T> {
        Newtype(T),
        Tuple(u8, T),
        Struct { value: T },
    }

    #[derive(Serialize, Deserialize)]
    #[expect(clippy::option_option, reason = "an absent field, null and a value have different meanings")]
    struct Patch {
        #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
        name: Option<Option<String>>,
    }

    fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
        T::deserialize(deserializer).map(Some)
    }

    fn is_accepted<T: Serialize + DeserializeOwned>(value: T) -> bool {
        let Ok(json) = encode_typed(&value) else { return false };
        assert_eq!(json.get(), serde_json::to_string(&value).unwrap());
        true
    }

    fn is_accepted_in_each_container<T: Serialize + DeserializeOwned + Copy>(value: T) -> [bool; 10] {
        [
            is_accepted(value),
            is_accepted(vec![value]),
            is_accepted((1, value)),
            is_accepted(BTreeMap::from([(1, value)])),
            is_accepted(Newtype(value)),
            is_accepted(Pair(1, value)),
            is_accepted(Record { value }),
            is_accepted(Variant::Newtype(value)),
            is_accepted(Variant::Tuple(1, value)),
            is_accepted(Variant::Struct { value }),
        ]
    }

    #[test]
    fn encode_value_that_json_would_change_fails_in_each_container() {
        assert_eq!(is_accepted_in_each_container(f64::NAN), [false; 10]);
        assert_eq!(is_accepted_in_each_container(Some(f32::NEG_INFINITY)), [false; 10]);
        assert_eq!(is_accepted_in_each_container(Some(())), [false; 10]);
        assert_eq!(is_accepted_in_each_container(Some(None::<u8>)), [false; 10]);
        assert!(!is_accepted(Some(Newtype(Value::Null))));
    }

    #[test]
    fn encode_other_values_matches_serde_json() {
        assert_eq!(is_accepted_in_each_container(f64::MAX), [true; 10]);
        assert_eq!(is_accepted_in_each_container(u128::MAX), [true; 10]);
        assert_eq!(is_accepted_in_each_container(None::<()>), [true; 10]);
        assert_eq!(is_accepted_in_each_container(Some([(); 1])), [true; 10]);
        assert!(is_accepted(json!({ "a": [null, 1.5, "é"] })));
        assert!(is_accepted(RawValue::from_string("[1e999]".into()).unwrap()));
    }

    #[test]
    fn encode_null_that_its_type_restores_succeeds() {
        assert!(is_accepted(Patch { name: Some(None) }));
    }
}
