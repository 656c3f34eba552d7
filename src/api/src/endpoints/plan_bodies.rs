//! The bodies of the route that compares a table with a group's jobs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Depends, JobId};

/// Rows of a table.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanRequest {
    #[cfg_attr(test, schemars(length(max = raftq_types::limits::JOBS_PER_REQUEST_MAX)))]
    pub rows: Vec<RowVersion>,
}

/// One version of a row.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowVersion {
    /// The row's identity among the user's rows in the group. Without a revision, this is a job's unique key.
    pub key: Arc<str>,
    /// Any text that changes with what the row runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Whether `key` is a job's unique key even if the row has a revision.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unique_key: bool,
    /// The row's dependencies on job IDs and groups. A job with other inputs is replaced, unless the row has neither
    /// dependencies nor a revision.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends: Vec<Depends>,
}

/// What submitting the rows with `once` would do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PlanResponse {
    /// One entry per row, in order.
    pub rows: Vec<RowPlan>,
    /// The number of jobs in the user's current batch.
    pub members: u64,
    /// How many of those jobs were deleted.
    pub deleted: u64,
    /// Whether a user has ended that batch.
    pub reset: bool,
}

/// What submitting one row would do.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RowPlan {
    pub action: RowAction,
    /// The unique key with which to submit the row.
    pub unique: Arc<str>,
    /// The row's current job, or null for a new row.
    pub id: Option<JobId>,
    /// The index of that job.
    pub index: Option<i64>,
    /// Whether that job has finished.
    pub finished: bool,
    /// Whether that job is in the user's current batch.
    pub member: bool,
    /// Whether that job would be replaced if one of its inputs got a new job.
    pub repeatable: bool,
}

/// Whether a row keeps its job, retries its failed job, gets its first job, or gets another job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RowAction {
    Keep,
    Retry,
    Add,
    Replace,
}
