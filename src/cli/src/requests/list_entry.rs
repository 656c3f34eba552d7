//! Finds one entry of a list, for the nouns that the API can only list.

use raftq_api::ErrorBody;
use raftq_client::ClientError;
use serde_json::Value;

use crate::error::CliError;

/// Returns the entry with this ID. An entry without an ID is identified by its name.
pub fn find<'a>(entries: &'a Value, noun: &str, id: &str) -> Result<&'a Value, CliError> {
    let has_id = |entry: &&Value| match entry.get("id").unwrap_or(&entry["name"]) {
        Value::Number(number) => number.as_u64() == id.parse().ok(),
        name => name == id,
    };

    entries.as_array().into_iter().flatten().find(has_id).ok_or_else(|| {
        let message = format!("there is no {noun} {id}; see `raftq {noun} list`");
        CliError::Client(ClientError::Refused(ErrorBody::new("not_found", message).with("name", id)))
    })
}
