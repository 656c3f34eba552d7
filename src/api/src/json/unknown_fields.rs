//! Decodes request types inside responses. A request rejects unknown fields, but a newer node may send them.

use std::collections::BTreeMap;

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error},
};
use serde_json::value::{RawValue, to_raw_value};
use serde_path_to_error::Segment;

use crate::{FieldNameError, NeedsRecord, NeedsSpec};

/// Drops the fields that `T` rejects as unknown, at any depth. Each costs another pass, so this suits rare responses.
pub fn ignore<'de, T: DeserializeOwned, D: Deserializer<'de>>(field: D) -> Result<T, D::Error> {
    let mut json = Box::<RawValue>::deserialize(field)?;
    loop {
        let error = match serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json.get())) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };

        let message = error.inner().to_string();
        let Some(FieldNameError::Unknown { name, .. }) = FieldNameError::parse(&message) else {
            return Err(D::Error::custom(error));
        };
        let path: Vec<_> = error.path().iter().collect();
        json = without_field(&json, &path, name).ok_or_else(|| D::Error::custom(&error))?;
    }
}

/// Like [`ignore`], but without a copy, because every grant can have needs.
pub fn optional_needs<'de, D: Deserializer<'de>>(field: D) -> Result<Option<NeedsSpec>, D::Error> {
    let needs = Option::deserialize(field)?;
    Ok(needs.map(|NeedsRecord { cores, ram_mb, disk_mb, time_s }| NeedsSpec { cores, ram_mb, disk_mb, time_s }))
}

pub fn needs<'de, D: Deserializer<'de>>(field: D) -> Result<NeedsSpec, D::Error> {
    optional_needs(field).map(Option::unwrap_or_default)
}

/// Removes a field and leaves the text of all other values unchanged. `path` leads to the field or to its object.
fn without_field(json: &RawValue, path: &[&Segment], name: &str) -> Option<Box<RawValue>> {
    if let [Segment::Seq { index }, rest @ ..] = path {
        let mut items: Vec<Box<RawValue>> = serde_json::from_str(json.get()).ok()?;
        let item = items.get_mut(*index)?;
        *item = without_field(item, rest, name)?;
        return to_raw_value(&items).ok();
    }

    let mut fields: BTreeMap<String, Box<RawValue>> = serde_json::from_str(json.get()).ok()?;
    match path {
        [Segment::Map { key }, rest @ ..] if key != name || !rest.is_empty() => {
            let value = fields.get_mut(key)?;
            *value = without_field(value, rest, name)?;
        }
        _ => drop(fields.remove(name)?),
    }
    to_raw_value(&fields).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Spec;

    fn decode(text: &str) -> serde_json::Result<Spec> {
        ignore(&mut serde_json::Deserializer::from_str(text))
    }

    #[test]
    fn ignore_unknown_fields_keeps_user_json_unchanged() {
        let spec = decode(r#"{"later":1,"ops":[{"later":2,"args":{"later":1.50,"a":1}}],"expire_ms":5}"#).unwrap();

        assert_eq!(serde_json::to_string(&spec).unwrap(), r#"{"ops":[{"args":{"later":1.50,"a":1}}],"expire_ms":5}"#);
    }

    #[test]
    fn ignore_with_invalid_value_fails() {
        let error = decode(r#"{"later":1,"retries":"many"}"#).unwrap_err();

        assert!(error.to_string().starts_with("retries: invalid type"), "{error}");
    }
}
