//! The response of `GET /v1/stats/activity`.

use serde::{Deserialize, Serialize};

/// The attempts of one queue or of all queues over time. Each list has one value per interval, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Activity"))]
pub struct ActivityResponse {
    /// The length of an interval.
    pub step_ms: u64,
    /// The start of each interval.
    pub at: Vec<u64>,
}
