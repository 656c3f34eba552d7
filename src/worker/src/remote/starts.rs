//! How the remote worker starts granted jobs: immediately, after the cluster has confirmed the start, or once a slot is
//! free if the job was prefetched.

use raftq_api::{ClaimRequest, ClaimedJob, to_requests};
use raftq_common::clock::boottime::Boottime;
use tokio::time::Instant;

use super::{RemoteWorker, task_input};
use crate::{
    ClusterAccess,
    leases::{LeaseGrant, actions},
};

const SHUTDOWN_REASON: &str = "the worker is shutting down";

/// A granted job that does not run yet.
pub(super) struct GrantedJob {
    claimed: ClaimedJob,
    /// The earliest time at which the cluster can have granted or renewed the lease.
    leased_at: Boottime,
}

/// The parts of a claim that determine what its grants mean.
#[derive(Clone, Copy)]
pub(super) struct ClaimTerms {
    /// How many jobs are for free slots. The remaining jobs are prefetched.
    slots: u32,
    pub starts_jobs: bool,
}

impl ClaimTerms {
    pub fn of(claim: &ClaimRequest) -> Self {
        Self { slots: claim.max.unwrap_or(1) - claim.prefetch, starts_jobs: claim.start }
    }
}

impl RemoteWorker<'_> {
    /// Allocates the resources of each granted job, and starts, confirms, holds or releases the job.
    pub(super) fn take_grants(&mut self, leased_at: Boottime, jobs: Vec<ClaimedJob>, terms: ClaimTerms) {
        for (position, mut claimed) in (0..).zip(jobs) {
            claimed.started |= terms.starts_jobs;
            let Some(grant) = task_input::to_grant(&claimed) else {
                let id = claimed.job.id;
                self.context.observer.note(&format!("cannot run job {id}: the grant has no lease or no op"));
                continue;
            };

            self.is_idle = false;
            // With only `start_with_largest`, the preference ends at the first job.
            self.largest_first &= self.config.largest_first;

            let is_prefetched = position >= terms.slots;
            let is_started = claimed.started;
            let requests = to_requests(&claimed.job.resources);
            let gpus = claimed.job.gpus.clone();
            let job = GrantedJob { claimed, leased_at };
            let needs_confirmation = !is_prefetched && self.needs_confirmation(&job);
            self.unstarted_jobs.insert(grant.lease, job);

            if self.stopping_since.is_some() {
                let release = if is_started { actions::release_unstarted(SHUTDOWN_REASON) } else { actions::release() };
                self.holder.release(grant, release);
                continue;
            }
            if !self.holder.allocate_resources(grant, &requests, &gpus) {
                continue;
            }

            if needs_confirmation {
                self.holder.reserve(grant, actions::start(&self.worker_ref.host, self.worker_ref.pid));
            } else if self.holder.grant(grant).is_some() {
                if is_prefetched { self.holder.wait_for_slot(grant) } else { self.start(grant) }
            }
        }
    }

    /// Whether to send `start` before running the job. That call also renews a lease that is half over.
    fn needs_confirmation(&self, GrantedJob { claimed, leased_at }: &GrantedJob) -> bool {
        let is_half_over = Boottime::now().ms_since(*leased_at) > claimed.lease_ms.unwrap_or(0) / 2;
        !claimed.started || is_half_over
    }

    /// Starts a job whose start the cluster has confirmed, in response to a request that was sent at `sent_at`.
    pub(super) fn start_confirmed(&mut self, sent_at: Boottime, grant: LeaseGrant) {
        if self.stopping_since.is_some() {
            return self.holder.release_unstarted(grant, SHUTDOWN_REASON);
        }

        if let Some(job) = self.unstarted_jobs.get_mut(&grant.lease) {
            job.leased_at = sent_at;
            self.start(grant);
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
        let Some(GrantedJob { claimed, leased_at }) = self.unstarted_jobs.remove(&grant.lease) else { return };

        // The supervisor stops the command at this deadline unless a renewal extends it, even if this process freezes.
        let until = self.renewals.insert(grant.lease, claimed.lease_ms.unwrap_or(0), leased_at);
        if let Some(limit_ms) = claimed.op.as_ref().and_then(|op| op.timeout_ms) {
            self.renewals.set_time_limit(grant.lease, Boottime::now().after_ms(limit_ms));
        }

        self.context.observer.job_started(&claimed);
        let cluster = ClusterAccess { servers: self.context.client.confirmed_servers(), ca: self.context.ca.cloned() };
        let handle = self.holder.start(task_input::to_task(claimed, grant, cluster, until));
        self.live_output.insert(handle);
        self.lifetime.record_start(grant.lease, self.grace(grant.lease), Instant::now());
    }
}
