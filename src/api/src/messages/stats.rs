//! The responses of `GET /v1/stats` and `GET /v1/stats/history`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The cluster's job counts, rates and measured resource usage.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StatsResponse {
    /// The number of buried jobs that are on hold rather than failed.
    pub aside: u64,
    /// The number of finished jobs that are not archived.
    pub ended: u64,
    /// The estimated time until no jobs remain. Null until the rate is known, and while no jobs are finishing.
    pub etc_ms: Option<u64>,
    /// The measured usage of each resource group.
    pub learned: BTreeMap<String, LearnedNeedsView>,
    /// The number of live jobs by status.
    pub live: BTreeMap<String, u64>,
    pub live_jobs: u64,
    /// The number of busy slots in the leader's pool.
    pub pool_running: u64,
    pub rates: RatesView,
    pub totals: TotalsView,
    /// The number of registered workers.
    pub workers: u64,
}

/// The measured resource usage of a resource group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LearnedNeedsView {
    pub ram_mb: Option<u64>,
    pub runs: u64,
    pub time_s: Option<u64>,
}

/// Recent throughput, as measured by the responding node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RatesView {
    pub ended_per_s: f64,
    pub submitted_per_s: f64,
}

/// Totals since the cluster was initialized.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TotalsView {
    pub archived: u64,
    pub canceled: u64,
    pub error: u64,
    pub leases: u64,
    pub submitted: u64,
    pub success: u64,
}

/// The queue's history. Each list has one element per data point, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryResponse {
    /// When recording began.
    pub since: Option<u64>,
    pub step_ms: u64,
    pub at: Vec<u64>,
    pub submitted: Vec<u64>,
    pub succeeded: Vec<u64>,
    pub failed: Vec<u64>,
    pub waiting: Vec<u64>,
    pub oldest_ms: Vec<u64>,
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
