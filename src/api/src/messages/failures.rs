//! The response of `GET /v1/failures`.

use serde::{Deserialize, Serialize};

/// Recent failures, grouped by cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailuresResponse {
    /// The groups that block the most jobs come first.
    pub groups: Vec<FailureGroupView>,
    /// Failed jobs up to this ID were not examined. Null if the scan was complete.
    pub after: Option<String>,
}

/// Jobs that failed in the same way. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureGroupView {
    pub count: u64,
    /// The number of jobs that wait for these jobs, directly or indirectly.
    pub blocks: u64,
    pub status: String,
    pub fail_reason: String,
    pub exit_code: Option<i32>,
    /// The worker's description of the signal, for example `ended by signal 9`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signal_number: Option<i32>,
    /// The last line of the newest job's standard error.
    pub error_line: Option<String>,
    /// The first few queues that the jobs belong to.
    pub queues: Vec<String>,
    /// The ID of the newest job.
    pub example: u64,
    pub first_at: u64,
    pub last_at: u64,
    pub select: FailureSelector,
}

/// Selects the jobs of a failure group in `POST /v1/jobs/bulk` and `GET /v1/jobs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureSelector {
    pub status: String,
    pub filter: String,
}
