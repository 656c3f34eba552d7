//! The lines of a job's log, as workers send them and as readers see them.

use std::sync::Arc;

use raftq_types::{
    command::{NewLogEntry, ValuePlace},
    ids::WallMs,
    job::LogLine,
    limits,
    refusal::Refusal,
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::json::{lossy_text, object, raw::validate_json};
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
    /// Any JSON value of at most 64 KiB, including null.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "present")]
    pub value: Option<Box<RawValue>>,
    /// The step that emitted the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Arc<str>>,
    /// Identifies a value from outside steps, so that a replay does not repeat it. Requires a grant with `replay.places`.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "object::optional")]
    pub place: Option<PlaceSpec>,
}

/// Where in its history a handler has emitted a value.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
#[non_exhaustive]
pub struct PlaceSpec {
    /// One more than the `order` of the outcome that the handler had last received, or 0 before the first.
    pub after: u64,
    /// How many values this run had already emitted at that place.
    pub number: u32,
    /// In a replay: how many values this run has emitted there in all. They are ignored if as many are stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Whether earlier runs may have emitted the value at another place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not", deserialize_with = "object::or_absent")]
    pub uncertain: bool,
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
        self.text.is_some() && self.value.is_none() && self.step.is_none() && self.place.is_none()
    }

    pub(super) fn into_line(self) -> LogEntry {
        LogEntry { kind: self.kind, text: self.text.unwrap_or_default() }
    }

    /// Converts the item to the core's type. Unlike a line, a value is never truncated.
    pub(super) fn into_queue(self) -> Result<NewLogEntry, Refusal> {
        let validate = |value| validate_json(value).map_err(|message| Refusal::invalid("log.value", message));
        let entry = match (self.text, self.value, self.step, self.place) {
            (Some(mut text), None, None, None) => {
                let mut kind = self.kind;
                lossy_text::keep_start(&mut kind, limits::NAME_BYTES_MAX);
                lossy_text::keep_start(&mut text, limits::LOG_LINE_BYTES_MAX);
                NewLogEntry::Line { kind, text }
            }
            (None, Some(value), step, None) => NewLogEntry::Value { value: validate(value)?, step },
            (None, Some(value), None, Some(PlaceSpec { after, number, count, uncertain })) => {
                let place = ValuePlace { after, number, count, is_uncertain: uncertain };
                NewLogEntry::PlacedValue { value: validate(value)?, place }
            }
            _ => {
                let expected = "expected either `text`, or `value` with an optional `step` or `place`";
                return Err(Refusal::invalid("log", expected));
            }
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
