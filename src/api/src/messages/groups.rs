//! The responses of `GET /v1/groups` and `GET /v1/groups/{name}`.

use serde::{Deserialize, Serialize};

use crate::StatusName;

/// One page of groups, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupListResponse {
    pub groups: Vec<GroupView>,
    /// The `after` parameter for the next page, or null on the last page.
    pub next: Option<String>,
}

/// The progress of a group. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupView {
    pub name: String,
    pub total: u64,
    pub counts: GroupCountsView,
    /// From 0 to 1.
    pub progress: f64,
    /// The estimated time remaining.
    pub eta_ms: Option<u64>,
    pub started_at: Option<u64>,
    pub last_finished_at: Option<u64>,
    /// `success`, `error` or `canceled` once the group has an outcome.
    pub outcome: Option<StatusName>,
    /// Whether no member is ready, delayed or running.
    pub settled: bool,
}

/// The members of a group by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupCountsView {
    pub waiting: u64,
    pub running: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub on_hold: u64,
    pub canceled: u64,
}
