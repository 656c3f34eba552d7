//! The responses of the routes under `/v1/groups`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::StatusName;
#[cfg(test)]
use crate::openapi::schema;

/// One page of groups, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GroupList"))]
pub struct GroupListResponse {
    pub groups: Vec<GroupView>,
    /// The `after` parameter for the next page, or null on the last page.
    pub next: Option<String>,
}

/// The group whose batch has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GroupReset"))]
pub struct GroupResetResponse {
    pub name: String,
}

/// The progress of a group's current batch, including jobs that were deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Group"))]
pub struct GroupView {
    pub name: String,
    pub total: u64,
    pub counts: GroupCountsView,
    /// The members by state. Older nodes omit this field.
    #[cfg_attr(test, schemars(with = "schema::Counts", transform = schema::optional))]
    pub states: BTreeMap<String, u64>,
    /// From 0 to 1.
    pub progress: f64,
    /// The estimated time remaining.
    pub eta_ms: Option<u64>,
    /// In milliseconds since 1970.
    pub started_at: Option<u64>,
    /// In milliseconds since 1970.
    pub last_finished_at: Option<u64>,
    /// `success`, `error` or `canceled` once the group has an outcome.
    pub outcome: Option<StatusName>,
    /// Whether no member is ready, delayed or running.
    pub settled: bool,
}

/// The members of a group by status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "GroupCounts"))]
pub struct GroupCountsView {
    pub waiting: u64,
    pub running: u64,
    pub succeeded: u64,
    pub failed: u64,
    pub on_hold: u64,
    pub canceled: u64,
}
