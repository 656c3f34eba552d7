//! Finds one entry of a list, for the nouns that the API can only list.

use serde_json::Value;

use super::lookup;
use crate::error::CliError;

/// Returns the entry with this ID. An entry without an ID is identified by its name.
pub fn find<'a>(entries: &'a Value, noun: &str, id: &str) -> Result<&'a Value, CliError> {
    let has_id = |entry: &&Value| match entry.get("id").unwrap_or(&entry["name"]) {
        Value::Number(number) => number.as_u64() == id.parse().ok(),
        name => name == id,
    };

    let entry = entries.as_array().into_iter().flatten().find(has_id);
    entry.ok_or_else(|| lookup::not_found(format!("there is no {noun} `{id}`; see `raftq {noun} list`")))
}
