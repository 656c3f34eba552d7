//! The responses of `GET /v1/stats` and `GET /v1/stats/history`.

use std::collections::BTreeMap;

#[cfg(test)]
use crate::openapi::schema;
use serde::{Deserialize, Serialize};

/// Statistics for all queues.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Stats"))]
pub struct StatsResponse {
    /// The number of jobs on hold, including those that fit no worker.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub aside: u64,
    /// The number of finished jobs that are not archived.
    pub ended: u64,
    /// The estimated time until no jobs remain. Null until the rate is known, and while no jobs are finishing.
    pub etc_ms: Option<u64>,
    /// The measured usage of each resource group.
    pub learned: BTreeMap<String, LearnedNeedsView>,
    /// The number of live jobs by status.
    #[cfg_attr(test, schemars(with = "schema::Counts"))]
    pub live: BTreeMap<String, u64>,
    pub live_jobs: u64,
    /// The number of jobs that the built-in pool is running.
    pub pool_running: u64,
    /// For the last minute, as observed by the responding node.
    pub rates: RatesView,
    /// Jobs that are not archived, by state.
    #[cfg_attr(test, schemars(with = "schema::Counts", transform = schema::optional))]
    pub states: BTreeMap<String, u64>,
    /// Since the cluster was initialized.
    pub totals: TotalsView,
    /// The number of registered workers.
    pub workers: u64,
    /// How much time the node's test clock has skipped. Omitted if it has skipped none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_ms: Option<u64>,
}

/// The measured resource usage of a resource group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Learned"))]
pub struct LearnedNeedsView {
    #[cfg_attr(test, schemars(with = "u64"))]
    pub ram_mb: Option<u64>,
    /// The number of measured runs.
    pub runs: u64,
    #[cfg_attr(test, schemars(with = "u64"))]
    pub time_s: Option<u64>,
}

/// Recent throughput, as measured by the responding node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct RatesView {
    pub ended_per_s: f64,
    pub submitted_per_s: f64,
}

/// Totals since the cluster was initialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub struct TotalsView {
    pub archived: u64,
    pub canceled: u64,
    pub error: u64,
    pub leases: u64,
    pub submitted: u64,
    pub success: u64,
}

/// Time series. Each list has one value per interval, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "History"))]
pub struct HistoryResponse {
    /// When the earliest recording started.
    pub since: Option<u64>,
    /// The length of an interval.
    pub step_ms: u64,
    /// The end of each interval. Intervals that no node observed are omitted.
    pub at: Vec<u64>,
    /// Jobs submitted in the interval.
    pub submitted: Vec<u64>,
    /// Jobs that succeeded in the interval.
    pub succeeded: Vec<u64>,
    /// Jobs that failed in the interval.
    pub failed: Vec<u64>,
    /// Jobs that waited for a worker in the interval.
    pub waiting: Vec<u64>,
    /// The longest time that a job had waited.
    pub oldest_ms: Vec<u64>,
    /// The newest job ID at the end of the interval.
    pub last_job: Vec<u64>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decode_history_without_last_job_uses_empty_list() {
        let history = HistoryResponse::deserialize(json!({ "since": null, "step_ms": 10, "at": [20] })).unwrap();
        assert_eq!(history, HistoryResponse { step_ms: 10, at: vec![20], ..HistoryResponse::default() });
    }
}
