//! A line of a job's log.

use raftq_types::{ids::WallMs, job::LogLine};
use serde::{Deserialize, Serialize};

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
    #[serde(rename = "type")]
    pub kind: Box<str>,
    pub text: Box<str>,
}

impl From<(u64, LogLine)> for LogDoc {
    fn from((serial, line): (u64, LogLine)) -> Self {
        Self { serial, op: line.op, at: line.at, kind: line.kind, text: line.text }
    }
}
