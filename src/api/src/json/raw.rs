//! Embeds user-supplied JSON in raftq's own JSON as unparsed text.

use raftq_types::{job::Json, refusal::Refusal};
use serde::{Serialize, Serializer, ser::SerializeStruct};
use serde_json::value::RawValue;

use crate::json;

/// serde_json writes the only field of a struct with this name verbatim. That is how it serializes a [`RawValue`],
/// which cannot borrow a text without parsing it twice.
const RAW_VALUE: &str = "$serde_json::private::RawValue";

/// JSON text that was validated on receipt and is serialized unchanged.
#[derive(Clone, Copy)]
pub struct RawJson<'a>(pub &'a Json);

impl Serialize for RawJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut raw = serializer.serialize_struct(RAW_VALUE, 1)?;
        // A command's result file usually ends with a newline.
        raw.serialize_field(RAW_VALUE, self.0.0.trim_ascii())?;
        raw.end()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn raw_json_is_serialized_as_written_without_surrounding_whitespace() {
        let json = Json(" {\"a\": 1.50}\n".into());
        assert_eq!(serde_json::to_string(&[RawJson(&json)]).unwrap(), r#"[{"a": 1.50}]"#);
        assert_eq!(serde_json::to_value(RawJson(&json)).unwrap(), serde_json::json!({ "a": 1.5 }));
    }
}
