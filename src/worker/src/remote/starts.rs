//! How the remote worker starts granted jobs: immediately, or once a slot is free if the job was prefetched.

use raftq_api::ClaimedJob;
use raftq_common::clock::boottime::Boottime;

use super::{RemoteWorker, SHUTDOWN_GRACE, task_input};
use crate::{ClusterAccess, leases::LeaseGrant};

/// A granted job that does not run yet.
pub(super) struct GrantedJob {
    pub claimed: ClaimedJob,
    /// When the request that granted the lease was sent.
    pub claimed_at: Boottime,
    pub is_prefetched: bool,
}

impl RemoteWorker<'_> {
    /// Handles a job whose start the cluster has confirmed, in response to a request that was sent at `sent`.
    pub(super) fn start_or_hold(&mut self, sent: Boottime, grant: LeaseGrant) {
        match self.granted.get_mut(&grant.lease) {
            Some(job) if job.is_prefetched => self.holder.wait_for_slot(grant),
            Some(job) => {
                // The confirmation of a reserved job has renewed the lease.
                job.claimed_at = sent;
                self.start(grant);
            }
            None => {}
        }
    }

    /// Starts prefetched jobs in the free slots.
    pub(super) fn start_prefetched(&mut self) {
        if !self.accepts_jobs() {
            return self.holder.release_prefetched();
        }
        for grant in self.holder.take_prefetched(self.capacity.slots, |_| true) {
            self.start(grant);
        }
    }

    fn start(&mut self, grant: LeaseGrant) {
        let Some(GrantedJob { claimed, claimed_at, .. }) = self.granted.remove(&grant.lease) else { return };
        let until = self.renewals.insert(grant.lease, claimed.lease_ms.unwrap_or(0), claimed_at);
        self.context.observer.job_started(&claimed);
        let cluster = ClusterAccess { servers: self.context.client.known_servers(), ca: self.context.ca.cloned() };
        let handle = self.holder.start(task_input::to_task(claimed, grant, cluster, until));
        self.live.insert(handle);
        if self.stopping_since.is_some() {
            self.holder.interrupt(grant.lease, SHUTDOWN_GRACE);
        }
    }
}
