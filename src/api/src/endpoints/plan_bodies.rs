//! The bodies of the route that compares a table with a group's jobs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::Depends;
pub use crate::messages::plan::{PlanResponse, RowAction, RowPlan};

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
