//! The values that a job streams to its readers. They are entries of the job's log, and share its serial numbers and its
//! size limit.
//!
//! A replay emits its values outside steps again. Such a value is identified by its *place*, which is the outcome that
//! the handler had last received, and by its number at that place. Its content may differ between runs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    ids::WallMs,
    job::{Json, LogLine},
};

/// An entry of a job's log that readers of the stream receive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamEvent {
    pub op: u32,
    pub at: WallMs,
    pub content: StreamContent,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamContent {
    /// A value, and the step that emitted it.
    Value { value: Json, step: Option<Arc<str>> },
    /// The job runs again, and can repeat values.
    Retry { attempt: u32 },
}

impl StreamEvent {
    /// Returns the event as readers of the log see it.
    pub fn into_line(self) -> LogLine {
        let (kind, text) = match self.content {
            StreamContent::Value { value, .. } => ("value", (&*value.0).into()),
            StreamContent::Retry { attempt } => ("retry", format!("attempt {attempt} begins").into()),
        };
        LogLine { op: self.op, at: self.at, kind: kind.into(), text }
    }
}

impl StreamContent {
    pub fn bytes(&self) -> usize {
        match self {
            Self::Value { value, step } => value.0.len() + step.as_ref().map_or(0, |step| step.len()),
            Self::Retry { .. } => 0,
        }
    }
}
