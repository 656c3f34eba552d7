//! Fields that must be objects, and fields that may be `null`.
//!
//! serde would also accept an array as a struct's fields in order, which no client intends.

use std::{fmt, marker::PhantomData};

use raftq_types::limits;
use serde::{
    Deserialize, Deserializer,
    de::{Error, MapAccess, SeqAccess, Visitor, value::MapAccessDeserializer},
};

/// For `deserialize_with`.
pub fn object<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<T, D::Error> {
    Object::deserialize(field).map(|Object(value)| value)
}

pub fn optional<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<T>, D::Error> {
    let field: Option<Object<T>> = Deserialize::deserialize(field)?;
    Ok(field.map(|Object(value)| value))
}

pub fn list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Vec<T>, D::Error> {
    let field: Vec<Object<T>> = Deserialize::deserialize(field)?;
    Ok(values(field))
}

pub fn optional_list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Option<Vec<T>>, D::Error> {
    let field: Option<Vec<Object<T>>> = Deserialize::deserialize(field)?;
    Ok(field.map(values))
}

/// Deserializes a list up to the per-request limit. Parsing stops at the limit, before a longer list can use memory.
pub fn short_list<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Vec<T>, D::Error> {
    BoundedList::deserialize(field).map(|BoundedList(list)| list)
}

pub fn short_list_or_absent<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Vec<T>, D::Error> {
    let field: Option<BoundedList<T>> = Deserialize::deserialize(field)?;
    Ok(field.map_or_default(|BoundedList(list)| list))
}

pub fn short_list_of_objects<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Vec<T>, D::Error> {
    short_list_or_absent(field).map(values)
}

/// Unwraps the values without moving them to new memory.
fn values<T>(objects: Vec<Object<T>>) -> Vec<T> {
    objects.into_iter().map(|Object(value)| value).collect()
}

/// Treats `null` as absent: programs that fill a form from a table write `null` for each empty cell.
pub fn or_absent<'de, T: Deserialize<'de> + Default, D: Deserializer<'de>>(field: D) -> Result<T, D::Error> {
    Ok(Option::deserialize(field)?.unwrap_or_default())
}

pub fn list_or_absent<'de, T: Deserialize<'de>, D: Deserializer<'de>>(field: D) -> Result<Vec<T>, D::Error> {
    Ok(optional_list(field)?.unwrap_or_default())
}

struct BoundedList<T>(Vec<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for BoundedList<T> {
    fn deserialize<D: Deserializer<'de>>(field: D) -> Result<Self, D::Error> {
        field.deserialize_seq(BoundedListVisitor(PhantomData)).map(Self)
    }
}

struct BoundedListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for BoundedListVisitor<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut members: A) -> Result<Vec<T>, A::Error> {
        let mut list = Vec::new();
        while let Some(member) = members.next_element()? {
            if list.len() == limits::JOBS_PER_REQUEST_MAX {
                return Err(A::Error::custom(format_args!("at most {} are allowed", list.len())));
            }
            // Most lists have one element. A vector would start with capacity for four, which is kilobytes for specs.
            list.reserve_exact(usize::from(list.is_empty()));
            list.push(member);
        }
        Ok(list)
    }
}

/// A value that must be an object.
pub struct Object<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(field: D) -> Result<Self, D::Error> {
        field.deserialize_map(ObjectVisitor(PhantomData)).map(Self)
    }
}

struct ObjectVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ObjectVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
        T::deserialize(MapAccessDeserializer::new(fields))
    }
}
