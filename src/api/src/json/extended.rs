//! Adds fields to a released request that must remain a struct of its own. Other messages use `messages!`.
//!
//! Released functions lend out a `Spec`, a `LeaseItem` or a `ScheduleRequest`, so the complete request has to contain
//! one. serde's `flatten` can write two structs as one object, but cannot read it: it supports neither raw JSON values
//! nor the rejection of unknown fields.

use std::{
    borrow::Cow,
    fmt,
    marker::PhantomData,
    ops::{Deref, DerefMut},
};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeSeed, IntoDeserializer, MapAccess, Visitor, value::MapAccessDeserializer},
};

/// One JSON object with the fields of both structs.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Extended<Base, Extra> {
    #[serde(flatten)]
    pub base: Base,
    #[serde(flatten)]
    pub extra: Extra,
}

/// The added fields of an [`Extended`] struct. Implement it with `extra_fields!`.
pub trait ExtraFields: Default {
    /// Reads the next value of `map` if this struct has the field, and returns whether it has.
    fn read_field<'de, A: MapAccess<'de>>(&mut self, name: &str, map: &mut A) -> Result<bool, A::Error>;
}

/// Declares a struct of optional fields that implements [`ExtraFields`].
macro_rules! extra_fields {
    ($(#[$meta:meta])* pub struct $name:ident { $($(#[$field_meta:meta])* pub $field:ident: $type:ty,)+ }) => {
        #[derive(Clone, Debug, Default, serde::Serialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        $(#[$meta])*
        #[non_exhaustive]
        pub struct $name {
            $($(#[$field_meta])* #[serde(skip_serializing_if = "Option::is_none")] pub $field: $type,)+
        }

        impl $crate::json::extended::ExtraFields for $name {
            fn read_field<'de, A>(&mut self, name: &str, map: &mut A) -> Result<bool, A::Error>
            where
                A: serde::de::MapAccess<'de>,
            {
                match name {
                    $(stringify!($field) => self.$field = map.next_value()?,)+
                    _ => return Ok(false),
                }
                Ok(true)
            }
        }
    };
}
pub(crate) use extra_fields;

impl<Base, Extra> Extended<Base, Extra> {
    pub fn new(base: Base, extra: Extra) -> Self {
        Self { base, extra }
    }
}

impl<Base, Extra: Default> From<Base> for Extended<Base, Extra> {
    fn from(base: Base) -> Self {
        Self::new(base, Extra::default())
    }
}

impl<Base, Extra> Deref for Extended<Base, Extra> {
    type Target = Base;

    fn deref(&self) -> &Base {
        &self.base
    }
}

impl<Base, Extra> DerefMut for Extended<Base, Extra> {
    fn deref_mut(&mut self) -> &mut Base {
        &mut self.base
    }
}

impl<'de, Base: Deserialize<'de>, Extra: ExtraFields> Deserialize<'de> for Extended<Base, Extra> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(ExtendedVisitor(PhantomData))
    }
}

struct ExtendedVisitor<Base, Extra>(PhantomData<(Base, Extra)>);

impl<'de, Base: Deserialize<'de>, Extra: ExtraFields> Visitor<'de> for ExtendedVisitor<Base, Extra> {
    type Value = Extended<Base, Extra>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let mut extra = Extra::default();
        let base = Base::deserialize(MapAccessDeserializer::new(BaseFields { map, extra: &mut extra }))?;
        Ok(Extended { base, extra })
    }
}

/// An object without its extra fields, which are stored as they go by.
struct BaseFields<'a, A, Extra> {
    map: A,
    extra: &'a mut Extra,
}

#[derive(Deserialize)]
#[serde(transparent)]
struct FieldName<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'de, A: MapAccess<'de>, Extra: ExtraFields> MapAccess<'de> for BaseFields<'_, A, Extra> {
    type Error = A::Error;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        while let Some(FieldName(name)) = self.map.next_key()? {
            if !self.extra.read_field(&name, &mut self.map)? {
                return seed.deserialize(name.into_deserializer()).map(Some);
            }
        }
        Ok(None)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.map.next_value_seed(seed)
    }
}

#[cfg(test)]
mod tests {
    use crate::{LeaseCall, decode};

    #[test]
    fn decode_with_extra_fields_keeps_raw_values_and_rejects_unknown_fields() {
        let text = r#"{"job":1,"lease":2,"do":"finish","result":[1.50],"receipt":{"received":3}}"#;
        let call: LeaseCall = decode(text.as_bytes()).expect("a valid call");
        assert_eq!(serde_json::to_string(&call).expect("plain JSON"), text);

        for (field, typo, path) in [("result", "resutl", "resutl"), ("received", "recieved", "receipt.recieved")] {
            let refusal = decode::<LeaseCall>(text.replace(field, typo).as_bytes()).expect_err("a misspelled field");
            assert_eq!(refusal.to_string(), format!("{path}: there is no such field; did you mean `{field}`?"));
        }
    }
}
