//! The response to GET /v1/demand, which lists jobs that could run now if there were workers.

use std::sync::Arc;

use raftq_types::demand::Demand;
use serde::{Deserialize, Serialize};

use crate::{NeedsSpec, ResourceAmounts, to_amounts};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandAnswer {
    /// Sorted with the highest priority first.
    pub demand: Vec<DemandView>,
    /// The workers that hold jobs, if requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub busy_workers: Option<Vec<Box<str>>>,
}

/// Jobs in one queue with the same limit groups and similar resource requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DemandView {
    pub queue: Arc<str>,
    pub limits: Vec<Arc<str>>,
    /// Rounded up to whole cores, to GB of memory and disk, and to half hours.
    pub needs: NeedsSpec,
    /// The named resources that each job requests.
    #[serde(default, skip_serializing_if = "ResourceAmounts::is_empty")]
    pub resources: ResourceAmounts,
    pub jobs: u64,
    /// How long the jobs would take if run sequentially.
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
