//! The values that a job streams to its readers.

use std::sync::Arc;

use raftq_types::ids::JobId;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::job_status::JobStatus;
use crate::{JobState, MaybeKnown};

/// A part of a job's stream.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct StreamPage {
    pub events: Vec<StreamEventView>,
    /// The `after` parameter for the next read.
    pub next: u64,
    /// Whether the job has finished or failed, and no events follow this page.
    pub done: bool,
    pub status: JobStatus,
    /// The job's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
    /// With `done`: the job whose stream continues this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<JobId>,
}

/// One event of a job's stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StreamEvent"))]
pub struct StreamEventView {
    /// Increases with each event, but not always by 1. It is the same on every node.
    pub id: u64,
    /// `value`, `retry` if the job runs again and can repeat values, or `gap` if the log has dropped events.
    #[serde(rename = "type")]
    pub kind: Box<str>,
    /// For `value`: any JSON value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Box<RawValue>>,
    /// For `value`: the step that emitted it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<Arc<str>>,
    /// For `retry`: the attempt that begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
}
