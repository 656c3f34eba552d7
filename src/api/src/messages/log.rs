//! The lines of a job's log, as workers send them and as readers see them.

use std::sync::Arc;

use raftq_types::{command::NewLogEntry, ids::WallMs, job::LogLine, limits, refusal::Refusal};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::json::{lossy_text, raw::validate_json};
#[cfg(test)]
use crate::openapi::schema;

/// A line for a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogEntry {
    /// Longer text is truncated.
    #[serde(rename = "type", default = "message", deserialize_with = "lossy_text::deserialize")]
    pub kind: Box<str>,
    /// Longer text is truncated.
    #[serde(deserialize_with = "lossy_text::deserialize")]
    pub text: Box<str>,
}

/// A line for a job's log, or a value for its stream. Requires `text` or `value`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LogEntry", extend("required" = [])))]
pub struct LogItem {
    /// The type of a line. Longer text is truncated.
    #[serde(rename = "type", default = "message", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::NAME_BYTES_MAX), transform = schema::truncated))]
    pub kind: Box<str>,
    /// Longer text is truncated.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "lossy_text::deserialize")]
    #[cfg_attr(test, schemars(length(max = limits::LOG_LINE_BYTES_MAX), transform = schema::truncated))]
    pub text: Option<Box<str>>,
    /// Any JSON value of at most 64 KiB, including null. Requires the capability `streams`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub value: Option<Box<RawValue>>,
    /// The step that emitted the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Arc<str>>,
}

/// The default type of a log line.
fn message() -> Box<str> {
    "message".into()
}

/// Tells null from an absent field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::deserialize(field).map(Some)
}

impl LogItem {
    pub(super) fn is_line(&self) -> bool {
        self.text.is_some() && self.value.is_none() && self.step.is_none()
    }

    pub(super) fn into_line(self) -> LogEntry {
        LogEntry { kind: self.kind, text: self.text.unwrap_or_default() }
    }

    /// Converts the item to the core's type. Unlike a line, a value is never truncated.
    pub(super) fn into_queue(self) -> Result<NewLogEntry, Refusal> {
        let entry = match (self.text, self.value, self.step) {
            (Some(mut text), None, None) => {
                let mut kind = self.kind;
                lossy_text::keep_start(&mut kind, limits::NAME_BYTES_MAX);
                lossy_text::keep_start(&mut text, limits::LOG_LINE_BYTES_MAX);
                NewLogEntry::Line { kind, text }
            }
            (None, Some(value), step) => {
                let value = validate_json(value).map_err(|message| Refusal::invalid("log.value", message))?;
                NewLogEntry::Value { value, step }
            }
            _ => return Err(Refusal::invalid("log", "expected either `text`, or `value` with an optional `step`")),
        };
        entry.check().map(|()| entry)
    }
}

/// A line of a job's log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LogLine"))]
pub struct LogDoc {
    /// The line's number within the whole job, from 1.
    pub serial: u64,
    /// The op that was running.
    pub op: u32,
    /// Milliseconds since 1970.
    pub at: WallMs,
    /// An emitted value has the type `value`, and its JSON as `text`.
    #[serde(rename = "type")]
    pub kind: Box<str>,
    pub text: Box<str>,
}

impl From<(u64, LogLine)> for LogDoc {
    fn from((serial, line): (u64, LogLine)) -> Self {
        Self { serial, op: line.op, at: line.at, kind: line.kind, text: line.text }
    }
}
