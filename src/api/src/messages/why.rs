//! The explanation of why a job is not running.

use raftq_types::job::Suspension;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::openapi::schema;
use crate::{BlockerRecord, JobState, MaybeKnown, WaitReasonView};

/// Why a job is not running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Why"))]
pub struct WhyResponse {
    /// The jobs that this job waits for.
    pub blocked_by: Vec<BlockerRecord>,
    pub id: u64,
    /// When a delayed job will be queued.
    pub ready_at: Option<u64>,
    #[cfg_attr(test, schemars(with = "crate::StatusName"))]
    pub status: String,
    pub version: u64,
    /// A copy of `explanation`, which the Python client of version 0.16.0 requires.
    pub why: Vec<String>,
    /// The obstacles, the last failure and a hint, for people.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub explanation: Vec<String>,
    /// Why the job is not running.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub wait_reasons: Vec<WaitReasonView>,
    /// The jobs at the ends of the dependency chains that this job waits for.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub root_causes: Vec<RootCauseView>,
    /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
}

/// A job that another job waits for, directly or indirectly, and that does not itself wait for a job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RootCause"))]
pub struct RootCauseView {
    pub id: u64,
    #[cfg_attr(test, schemars(with = "crate::StatusName"))]
    pub status: String,
    pub suspended: Option<Suspension>,
    /// Why the job is not running.
    pub wait_reasons: Vec<WaitReasonView>,
    /// The state that goes with `status`. Absent if the node cannot tell which of two states the job had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<MaybeKnown<JobState>>,
}
