//! Strict decoding with errors that identify the invalid field.
//!
//! A valid request is decoded in one pass of serde_json. Only if that fails is the text parsed again, with a path
//! tracker and with support for integers in any notation. Valid requests therefore don't pay for good error messages.

use raftq_types::{limits::truncate_for_quote, refusal::Refusal};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{lenient_integers::LenientIntegers, suggest::near};

/// Decodes a request body. The error's field is the path to the invalid value, or `body` if the text is not JSON.
pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    // serde would accept an array as the struct's fields in order, which no client intends.
    if !is_object(body) {
        return Err(Refusal::invalid("body", "expected a JSON object"));
    }
    decode_exact(body).map_or_else(|| decode_lenient(body).map_err(Refusal::short), Ok)
}

/// The first pass of [`decode`]. It validates the UTF-8 at once, because `from_slice` would do so for each string.
pub(crate) fn decode_exact<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    serde_json::from_str(str::from_utf8(body).ok()?).ok()
}

pub fn is_object(body: &[u8]) -> bool {
    body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'{')
}

/// Accepts integers in any notation, and reports any other error with its path.
fn decode_lenient<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    serde_path_to_error::deserialize(lenient_deserializer(body)?).map_err(invalid_field)
}

fn lenient_deserializer(body: &[u8]) -> Result<LenientIntegers<'_>, Refusal> {
    let text: &RawValue = serde_json::from_slice(body).map_err(|error| invalid_json(&error))?;
    Ok(LenientIntegers(text.get()))
}

fn invalid_field(error: serde_path_to_error::Error<serde_json::Error>) -> Refusal {
    let cause = error.inner();
    let message = strip_position(&cause.to_string());
    let name = FieldNameError::parse(&message).map(|problem| problem.name());
    let field = error_field_path(&error.path().to_string(), name);

    let message = if cause.is_syntax() || cause.is_eof() {
        format!("invalid JSON: {message}")
    } else if is_gpu_in_needs(&field) {
        "there is no such field; request GPUs with `resources.gpu`, as in \"resources\": {\"gpu\": 1}".to_owned()
    } else {
        rewrite_message(&message)
    };
    Refusal::invalid(field, message)
}

/// GPUs are a named resource, but users look for them next to cores and memory.
fn is_gpu_in_needs(field: &str) -> bool {
    field.ends_with("needs.gpus") || field.ends_with("needs.gpu")
}

fn invalid_json(error: &serde_json::Error) -> Refusal {
    let message = error.to_string();
    if message.starts_with("trailing characters") {
        return Refusal::invalid("body", "invalid JSON: unexpected text after the value; send one value");
    }
    Refusal::invalid("body", format!("invalid JSON: {message}"))
}

/// A serde error about a field name.
pub enum FieldNameError<'m> {
    Unknown { name: &'m str, known: Vec<&'m str> },
    Missing { name: &'m str },
    Duplicate { name: &'m str },
}

impl<'m> FieldNameError<'m> {
    /// Reads a message such as: unknown field `a`, expected one of `b`, `c`
    pub fn parse(message: &'m str) -> Option<Self> {
        let (problem, rest) = message.split_once(" field `")?;
        let mut names = rest.split('`').step_by(2);
        let name = names.next()?;
        match problem {
            "unknown" => Some(Self::Unknown { name, known: names.collect() }),
            "missing" => Some(Self::Missing { name }),
            "duplicate" => Some(Self::Duplicate { name }),
            _ => None,
        }
    }

    fn name(&self) -> &'m str {
        match self {
            Self::Unknown { name, .. } | Self::Missing { name } | Self::Duplicate { name } => name,
        }
    }
}

/// Rewrites serde's message, which describes the problem in Rust types (`expected u32`), into advice in JSON terms.
fn rewrite_message(message: &str) -> String {
    match FieldNameError::parse(message) {
        Some(FieldNameError::Unknown { name, known }) => return unknown_field_message(name, &known),
        Some(FieldNameError::Missing { .. }) => return "this field is required".to_owned(),
        Some(FieldNameError::Duplicate { .. }) => return "duplicate field".to_owned(),
        None => {}
    }

    let prefixes = ["invalid type: ", "invalid value: ", "unknown variant "];
    let mismatch = prefixes.iter().find_map(|prefix| message.strip_prefix(prefix)?.split_once(", expected "));
    mismatch.map_or_else(
        || message.to_owned(),
        |(found, expected)| {
            format!("expected {}, not {}", expected_json(expected), truncate_for_quote(found_value(found)))
        },
    )
}

/// Suggests a similar field, if there is one. A list of all known fields would be too long.
fn unknown_field_message(unknown: &str, known: &[&str]) -> String {
    match near(unknown, known) {
        Some(meant) => format!("there is no such field; did you mean {meant}?"),
        None => "there is no such field; /v1/openapi.json lists the valid fields".to_owned(),
    }
}

fn expected_json(expected: &str) -> &str {
    match expected {
        "u8" | "u16" | "u64" | "usize" => "a nonnegative integer",
        "u32" => "an integer from 0 to 4294967295",
        "i32" => "an integer from -2147483648 to 2147483647",
        "i64" => "an integer",
        "f64" | "a JSON number" => "a number",
        "a boolean" => "true or false",
        "a sequence" => "a list",
        "a map" => "an object",
        "any valid JSON value" => "JSON",
        expected if expected.starts_with("struct ") => "an object",
        expected => expected,
    }
}

/// Shortens ``integer `5` `` and `string "x"` to the value.
fn found_value(found: &str) -> &str {
    match found {
        "map" => "an object",
        "sequence" => "a list",
        found => {
            let kinds = ["integer ", "floating point ", "boolean ", "string ", "character "];
            kinds.iter().find_map(|kind| found.strip_prefix(kind)).unwrap_or(found)
        }
    }
}

/// Returns the path to the invalid value. If the tracker stopped at the parent, appends the field from the message.
fn error_field_path(path: &str, named: Option<&str>) -> String {
    match (path, named) {
        (".", None) => "body".to_owned(),
        (".", Some(name)) => name.to_owned(),
        (path, Some(name)) if path != name && !path.ends_with(&format!(".{name}")) => format!("{path}.{name}"),
        (path, _) => path.to_owned(),
    }
}

/// Removes serde_json's ` at line 1 column 2`, because the path is more useful.
fn strip_position(message: &str) -> String {
    message.split(" at line ").next().unwrap_or(message).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BulkRequest, ClaimRequest, LeasesRequest, ScheduleRequest, Spec, SubmitRequest, WorkerRequest};

    fn refused<T: DeserializeOwned>(text: &str) -> String {
        decode::<T>(text.as_bytes()).err().map_or_default(|refusal| refusal.to_string())
    }

    #[test]
    fn decode_errors_use_json_terminology() {
        for (text, message) in [
            (r#"{"retries": 1.5}"#, "retries: expected an integer from 0 to 4294967295, not `1.5`"),
            (r#"{"retries": -1}"#, "retries: expected an integer from 0 to 4294967295, not `-1`"),
            (r#"{"delay_ms": "5"}"#, "delay_ms: expected a nonnegative integer, not \"5\""),
            (r#"{"delay_ms": {}}"#, "delay_ms: expected a nonnegative integer, not an object"),
            (r#"{"argv": "ls"}"#, "argv: expected a list, not \"ls\""),
            (r#"{"keep_output": 1}"#, "keep_output: expected true or false, not `1`"),
            (r#"{"needs": 1}"#, "needs: expected an object, not `1`"),
            (r#"{"sleep": "1"}"#, "sleep: expected a number, not \"1\""),
            (r#"{"name": null, "name": "a"}"#, "name: duplicate field"),
            (r#"{"ops": [{"env": {"A": 1}}]}"#, "ops[0].env.A: expected a string, not `1`"),
            (r#"{"colour": 1}"#, "colour: there is no such field; /v1/openapi.json lists the valid fields"),
            (r#"{"priority": "urgent"}"#, "priority: invalid priority 'urgent': expected an integer or "),
        ] {
            let refusal = refused::<Spec>(text);
            assert!(refusal.starts_with(message), "{text}: {refusal}");
        }
        assert_eq!(refused::<ClaimRequest>(r#"{"worker": "w"}"#), "worker: expected an object, not \"w\"");
        assert_eq!(refused::<ClaimRequest>("{}"), "worker: this field is required");
    }

    #[test]
    fn submission_with_invalid_utf8_is_rejected_as_invalid_json() {
        for body in [&b"{\"body\": \"\xff\"}"[..], b"{\"jobs\": [{\"body\": \"\xff\"}]}"] {
            let refusal = crate::decode_submission(body, "user").expect_err("invalid UTF-8").to_string();
            assert!(refusal.starts_with("body: invalid JSON: invalid unicode"), "{refusal}");
        }
    }

    #[test]
    fn claim_with_invalid_queue_name_is_rejected() {
        for queue in ["", "*", "two words", "-x"] {
            let text = serde_json::json!({ "worker": { "id": "w" }, "queues": ["etl", queue] }).to_string();
            let claim: ClaimRequest = decode(text.as_bytes()).unwrap();
            assert!(claim.into_queue().is_err_and(|refusal| refusal.to_string().starts_with("queues: ")), "{queue:?}");
        }
    }

    #[test]
    fn decode_array_in_place_of_object_fails() {
        for text in [r#"{"needs": []}"#, r#"{"backoff": [1, 2]}"#, r#"{"ops": [["x"]]}"#] {
            assert!(refused::<Spec>(text).ends_with("expected an object, not a list"), "{text}");
        }
        for text in [r#"{"worker": ["w", "", 1]}"#, r#"{"worker": {"id": "w"}, "free": []}"#] {
            assert!(refused::<ClaimRequest>(text).ends_with("expected an object, not a list"), "{text}");
        }

        for (text, refusal) in [
            (r#"{"items": [[1, 2, "start"]]}"#, "items[0]: expected an object, not a list"),
            (
                r#"{"items": [{"job": 1, "lease": 2, "do": "touch", "log": [["a", "b"]]}]}"#,
                "items[0].log[0]: expected an object, not a list",
            ),
            (r#"{"claim": [["w"]]}"#, "claim: expected an object, not a list"),
            (r#"{"items": [{"job": 1, "lease": 2, "do": 5}]}"#, "items[0].do: expected a string, not `5`"),
        ] {
            assert_eq!(refused::<LeasesRequest>(text), refusal);
        }

        assert_eq!(refused::<WorkerRequest>(r#"{"resources": []}"#), "resources: expected an object, not a list");
        assert_eq!(refused::<ScheduleRequest>(r#"{"spec": []}"#), "spec: expected an object, not a list");
        assert_eq!(refused::<SubmitRequest>(r#"{"jobs": [["q"]]}"#), "jobs[0]: expected an object, not a list");
        assert!(refused::<BulkRequest>(r#"{"do": 5, "select": {}}"#).starts_with("do: expected an action "));
    }
}
