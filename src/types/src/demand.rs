//! Runnable work, summarized for the autoscaler.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    command::Free,
    job::Needs,
    resources::{GPU, ResourceRequests, Supplies},
};

/// Jobs of one queue with the same limit groups and similar needs, which could run now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    pub queue: Arc<str>,
    pub limits: BTreeSet<Arc<str>>,
    /// Rounded up to whole cores, gigabytes of memory and disk, and half hours. Zero is not rounded up.
    pub needs: Needs,
    pub resources: ResourceRequests,
    pub jobs: u64,
    /// The total run time of all jobs. A job of unknown length is assumed to take half an hour.
    pub work_s: u64,
}

/// What each worker of a pool offers while it is idle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WorkerCapacity {
    pub slots: u32,
    pub free: Free,
    pub named: Supplies,
    pub gpu_jobs_only: bool,
}

impl WorkerCapacity {
    /// Returns how many jobs with these requests one worker can run at once.
    pub fn concurrency(&self, needs: &Needs, requests: &ResourceRequests) -> u64 {
        if self.gpu_jobs_only && !requests.contains_key(GPU) {
            return 0;
        }
        let Free { cores_milli, ram_mb, disk_mb, .. } = self.free;
        let amounts = [(cores_milli, u64::from(needs.cores_milli)), (ram_mb, needs.ram_mb), (disk_mb, needs.disk_mb)];
        let standard = amounts.into_iter().filter_map(|(free, need)| free?.checked_div(need));
        let named = requests.iter().filter_map(|(name, milli)| self.named.largest_request(name).checked_div(*milli));
        standard.chain(named).fold(u64::from(self.slots), u64::min)
    }

    /// Estimates how many workers can run all of these jobs at once. Jobs of different sizes can share a worker.
    pub fn workers_for(&self, demands: &[Demand]) -> u64 {
        // Fixed-point shares round down, so that three thirds never need a second worker.
        const WHOLE: u128 = 1 << 32;
        let shares = demands.iter().filter_map(|demand| {
            let concurrency = self.concurrency(&demand.needs, &demand.resources);
            (u128::from(demand.jobs) * WHOLE).checked_div(u128::from(concurrency))
        });
        shares.sum::<u128>().div_ceil(WHOLE) as u64
    }
}
