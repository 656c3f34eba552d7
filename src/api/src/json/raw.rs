//! Embeds user-supplied JSON in raftq's own JSON as unparsed text.

use raftq_types::{job::Json, refusal::Refusal};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::json;

/// JSON text that was validated on receipt and is serialized unchanged.
#[derive(Clone, Copy)]
pub struct RawJson<'a>(pub &'a Json);

impl Serialize for RawJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serde_json::from_str::<&RawValue>(&self.0.0) {
            Ok(raw) => raw.serialize(serializer),
            // Invalid JSON can only have bypassed this API. As a string, it is at least readable.
            Err(_) => serializer.serialize_str(&self.0.0),
        }
    }
}

/// Validates user-supplied JSON. The error describes what readers would fail to parse.
pub(crate) fn validate_json(raw: Box<RawValue>) -> Result<Json, String> {
    json::check(raw.get()).map_err(|error| format!("cannot store this JSON: {error}"))?;
    Ok(Json(raw.into()))
}

/// Returns an owned copy, for responses that are assembled before they are written.
pub fn raw_value(json: &Json) -> Option<Box<RawValue>> {
    RawValue::from_string(json.0.to_string()).ok()
}

/// Like [`validate_json`], for an optional field of a request.
pub fn validate_optional_json(field: &'static str, raw: Option<Box<RawValue>>) -> Result<Option<Json>, Refusal> {
    raw.map(validate_json).transpose().map_err(|message| Refusal::invalid(field, message))
}
