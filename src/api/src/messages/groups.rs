//! The responses of the routes under `/v1/groups`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::openapi::schema;
use crate::{JobId, StatusName};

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

/// Starts a new batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StartBatch"))]
pub struct StartBatchRequest {
    /// Keeps an existing batch, as a submission without jobs does: that of the run whose job the header
    /// `raftq-parent-job` names, or else the user's.
    #[cfg_attr(test, schemars(extend("default" = false)))]
    pub only_for_run: bool,
}

/// The group that has a new batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BatchStarted"))]
pub struct StartBatchResponse {
    pub name: String,
}

/// Replaces or removes members of the user's current batch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ReplaceMembers"))]
pub struct ReplaceMembersRequest {
    #[cfg_attr(test, schemars(length(max = raftq_types::limits::REPLACEMENTS_PER_REQUEST_MAX)))]
    pub jobs: Vec<ReplacedMember>,
}

/// A member that leaves its batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ReplacedMember {
    pub old: JobId,
    /// The member that takes its place. Callbacks that were waiting for the old job wait for this job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<JobId>,
}

/// The outcome of replacing members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MembersReplaced"))]
pub struct ReplaceMembersResponse {
    /// The jobs that have left the batch. An entry is skipped unless its jobs are members of the batch.
    pub replaced: Vec<JobId>,
}

/// The progress of a group's current batch, including jobs that were deleted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Group"))]
pub struct GroupView {
    pub name: String,
    pub total: u64,
    pub counts: GroupCountsView,
    /// The members by state.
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

/// Explains the rejection of a dependency on a group that does not exist.
#[doc(hidden)]
pub fn unknown_group(name: &str) -> String {
    format!(
        "there is no group `{name}`; submit its jobs first, or if it has none, start an empty batch with `raftq group new-batch`"
    )
}
