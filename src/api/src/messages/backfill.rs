//! The request and response of `POST /v1/schedules/{name}/backfill`.

use serde::{Deserialize, Serialize};

use crate::JobId;

/// Submits a schedule's job for each of its occurrences in a past range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Backfill"))]
pub struct BackfillRequest {
    /// The start of the range, in milliseconds since 1970.
    pub from: u64,
    /// The end of the range, which includes this time.
    pub to: u64,
    /// Only lists the occurrences.
    #[serde(default)]
    pub dry_run: bool,
    /// Selects only the occurrences that have no run, or whose newest run has failed or was canceled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing: Option<bool>,
}

/// The runs of a backfill, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "BackfillRuns"))]
pub struct BackfillResponse {
    pub runs: Vec<BackfillRun>,
}

/// One occurrence of a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackfillRun {
    /// In milliseconds since 1970.
    pub slot_at: u64,
    /// Null in a dry run.
    pub id: Option<JobId>,
    /// Whether another job had the unique key, so that no job was created.
    pub existed: bool,
}
