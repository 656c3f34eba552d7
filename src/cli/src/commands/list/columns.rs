//! The columns that `-o` accepts: the API's job fields, and the values that the CLI extracts from them.

use serde_json::Value;

use super::SIMILAR;
use crate::{
    output::{self, job_text},
    requests::job_json::JobJson,
};

/// What stands in for the parameters of a function's job.
const ARGUMENTS: &str = "arguments";
pub const COMMAND: &str = "command";
/// The worker's error message in the last attempt.
pub const ERROR: &str = "error";
const OUTCOME: &str = "outcome";
pub const PARAMS: &str = "params";
/// The result of the last op.
pub const RESULT: &str = "result";

/// Returns the job fields to request for these columns.
pub fn api_fields(columns: &[String]) -> Vec<&str> {
    let mut names: Vec<&str> = Vec::new();
    for column in columns.iter().filter(|column| *column != SIMILAR) {
        let needed: &[&str] = match split_key(column) {
            (COMMAND, None) => &["ops"],
            (ERROR, None) | (RESULT, _) => &[OUTCOME],
            (PARAMS, _) => &[PARAMS, ARGUMENTS],
            _ => &[column.as_str()],
        };
        for name in needed {
            if !names.contains(name) {
                names.push(name);
            }
        }
    }
    names
}

pub fn value(column: &str, job: &JobJson) -> Value {
    match split_key(column) {
        (COMMAND, None) => job_text::command(&job.ops).into(),
        (ERROR, None) => job.outcome.error.clone().into(),
        ("title", None) => job_text::title(job).into(),
        (PARAMS, key) => member(job.raw.get(ARGUMENTS).unwrap_or(&job.raw[PARAMS]), key),
        (RESULT, key) => member(&job.raw[OUTCOME][RESULT], key),
        _ => job.raw[column].clone(),
    }
}

/// Formats a column for a pipe.
pub fn text(column: &str, job: &JobJson) -> String {
    // The user's keys have no units, so `result.created_at` is not a timestamp.
    let name = if split_key(column).1.is_some() { "" } else { column };
    output::format_cell(name, &value(column, job))
}

/// Splits `params.lr` into `params` and `lr`.
pub fn split_key(column: &str) -> (&str, Option<&str>) {
    column.split_once('.').map_or((column, None), |(field, key)| (field, Some(key)))
}

/// Follows a dotted path. A key that itself contains dots takes precedence.
fn member(value: &Value, path: Option<&str>) -> Value {
    let Some(path) = path else { return value.clone() };
    match (value.get(path), path.split_once('.')) {
        (Some(member), _) => member.clone(),
        (None, Some((outer, inner))) => member(&value[outer], Some(inner)),
        (None, None) => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn extract_columns_reads_ops_and_params() {
        let columns = ["exit_code", "error", "command", "params.a.b", "result.val.loss", "result.x"].map(str::to_owned);
        assert_eq!(api_fields(&columns), ["exit_code", "outcome", "ops", "params", "arguments"]);
        let op = json!({ "kind": "exec", "args": { "argv": ["sort", "a"] } });
        let outcome = json!({ "result": { "val": { "loss": 0.5 } }, "error": "last" });
        let job: JobJson =
            sample(json!({ "id": 17, "exit_code": 3, "params": { "a.b": "c" }, "ops": [op], "outcome": outcome }));
        assert_eq!(columns.each_ref().map(|column| text(column, &job)), ["3", "last", "sort a", "c", "0.5", "-"]);
    }
}
