//! The response of `GET /v1/stats/activity`.

use serde::{Deserialize, Serialize};

/// The attempts of one queue or of all queues over time. Each list has one value per interval, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Activity"))]
pub struct ActivityResponse {
    /// The length of an interval.
    pub step_ms: u64,
    /// The start of each interval. The last interval is still in progress.
    pub at: Vec<u64>,
    pub total: ActivitySeries,
    /// The same attempts by job name, or by queue with `by=queue`. Lists at most 50 names, most attempts first,
    /// followed by an entry for the remainder if there is one.
    pub names: Vec<ActivitySeries>,
}

/// The attempts of a set of jobs over time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ActivitySeries {
    /// Null for the total and for the remainder, which includes jobs without a name.
    pub name: Option<String>,
    /// Attempts that succeeded in the interval.
    pub succeeded: Vec<u64>,
    /// Attempts that failed in the interval, including those that are retried.
    pub failed_attempts: Vec<u64>,
    /// How long the attempts that started in the interval had been ready to run.
    pub wait_ms: PercentileSeries,
    /// The duration of the attempts that succeeded or failed in the interval.
    pub run_ms: PercentileSeries,
    pub summary: ActivitySummary,
}

/// Estimated percentiles for each interval. Null if the interval has no samples.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PercentileSeries {
    pub p50: Vec<Option<u64>>,
    pub p95: Vec<Option<u64>>,
    pub p99: Vec<Option<u64>>,
}

/// The attempts of the entire range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ActivitySummary {
    pub succeeded: u64,
    pub failed_attempts: u64,
    pub wait_ms: Percentiles,
    pub run_ms: Percentiles,
}

/// Estimated percentiles. Null if there are no samples.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Percentiles {
    pub p50: Option<u64>,
    pub p95: Option<u64>,
    pub p99: Option<u64>,
}
