//! The response to GET /v1/demand, which lists jobs that could run now if there were workers.

use std::sync::Arc;

use raftq_types::demand::Demand;
use serde::{Deserialize, Serialize};

#[cfg(test)]
use crate::openapi::schema;
use crate::{NeedsSpec, ResourceAmounts, to_amounts};

/// Runnable jobs, grouped by resource requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "DemandList", deny_unknown_fields))]
pub struct DemandAnswer {
    /// Sorted with the highest priority first.
    pub demand: Vec<DemandView>,
    /// The workers that hold jobs, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_workers: Option<Vec<Box<str>>>,
    /// With `slots`, an estimate of how many idle workers can run the jobs of all pages at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers_needed: Option<u64>,
    /// The `after` parameter for the next page. Omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// Jobs in one queue with the same limit groups and similar resource requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Demand"))]
#[cfg_attr(test, schemars(transform = schema::optional_fields, deny_unknown_fields))]
pub struct DemandView {
    pub queue: Arc<str>,
    pub limits: Vec<Arc<str>>,
    /// Rounded up to whole cores, to GB of memory and disk, and to half hours, unless the query has `exact`.
    #[serde(deserialize_with = "crate::json::unknown_fields::needs")]
    pub needs: NeedsSpec,
    /// The named resources that each job requests. Omitted if empty.
    #[serde(default, skip_serializing_if = "ResourceAmounts::is_empty")]
    #[cfg_attr(test, schemars(with = "schema::Resources"))]
    pub resources: ResourceAmounts,
    pub jobs: u64,
    /// The total run time of the jobs. A job of unknown length counts as half an hour.
    pub work_s: u64,
}

impl From<Demand> for DemandView {
    fn from(demand: Demand) -> Self {
        let Demand { queue, limits, needs, resources, jobs, work_s } = demand;
        Self {
            queue,
            limits: limits.into_iter().collect(),
            needs: needs.into(),
            resources: to_amounts(&resources),
            jobs,
            work_s,
        }
    }
}
