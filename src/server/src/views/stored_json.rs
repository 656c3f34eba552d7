//! Copies stored JSON into responses without parsing it again.

use raftq_types::job::Json;
use serde_json::value::RawValue;

/// `json` must come from the state or its rows. Use [`raftq_api::raw_value`] for any other text.
pub(super) fn stored_value(json: &Json) -> Box<RawValue> {
    // SAFETY: Every release stores only text that serde_json wrote or that passed `raftq_api::json::check`, so it is
    // one well-formed value. Only the whitespace around a command's result has to be removed.
    unsafe { RawValue::from_string_unchecked(json.0.trim_ascii().to_owned()) }
}
