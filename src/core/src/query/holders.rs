//! The workers that hold leases without a registration. A dead worker's long leases outlast its registration.

use raftq_types::{
    ids::ClusterMs,
    job::{Job, Lease},
    limits::WORKER_SILENCE_MS,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::state::State;

impl State {
    /// Returns the names of the remote workers that hold leases but are not registered, in order.
    pub fn unregistered_holders(&self) -> Vec<&str> {
        let mut names: Vec<&str> = self.indexes.holders("").collect();
        names.dedup();
        names.retain(|name| self.is_unregistered_holder(name));
        names
    }

    /// Returns whether this worker holds leases without a sign of life, so that an eviction needs no force.
    pub fn is_silent_holder(&self, worker: &str) -> bool {
        let now = self.position().clocks.cluster;
        self.is_unregistered_holder(worker)
            && self.leased_jobs(worker).filter_map(presumed_alive_until).all(|until| until <= now)
    }

    /// Like [`Self::jobs_leased_by`], but returns the jobs instead of their IDs.
    pub fn leased_jobs(&self, worker: &str) -> impl Iterator<Item = &Job> {
        self.jobs_leased_by(worker).filter_map(|id| self.live.get(&id)).map(AsRef::as_ref)
    }

    /// Identifies the process that holds the job: by its claim's instance, or else by its host and process ID.
    pub fn holder_instance(&self, job: &Job) -> Option<u64> {
        let holder = &job.lease()?.holder;
        if holder.instance != 0 {
            return Some(holder.instance);
        }

        let is_identifiable = holder.pid != 0 && self.rules().replaceable_workers;
        is_identifiable.then(|| xxh3_64_with_seed(holder.host.as_bytes(), holder.pid.into()))
    }

    fn is_unregistered_holder(&self, worker: &str) -> bool {
        let is_remote = |lease: &Lease| lease.holder.leader_term.is_none();
        !self.workers.all().contains_key(worker) && self.leased_jobs(worker).filter_map(Job::lease).any(is_remote)
    }
}

/// A worker does not have to register, so a claim or renewal also counts as a sign of life.
pub(crate) fn presumed_alive_until(job: &Job) -> Option<ClusterMs> {
    let lease = job.lease()?;
    Some(ClusterMs(lease.deadline?.0.saturating_sub(lease.length_ms)).after(WORKER_SILENCE_MS))
}
