//! How the remote worker claims jobs. At most one claim is in flight: either a long poll, or a claim that accompanies a
//! finish.

use std::time::Duration;

use raftq_api::{ClaimAnswer, ClaimRequest, ClaimedJob, ErrorBody, endpoints::Claim, to_requests};
use raftq_client::ClientError;
use raftq_common::clock::boottime::Boottime;
use raftq_types::{job::Needs, limits::CLAIM_MAX};
use tokio::time::Instant;

use super::{CLAIM_TIMEOUT, RemoteWorker, SHUTDOWN_GRACE, starts::GrantedJob, task_input};
use crate::leases::{LeaseGrant, actions};
use crate::older_nodes::rejects_field;

/// The long-poll duration of a claim. A worker that is shutting down must wait for the response, because the leases in
/// a dropped response are treated as lost.
const CLAIM_WAIT: Duration = Duration::from_secs(3);
/// The long-poll duration while jobs use named resources. A resource that becomes free during a poll stays idle until
/// the next poll.
const RESOURCE_CLAIM_WAIT: Duration = Duration::from_millis(250);

impl RemoteWorker<'_> {
    /// Sends a long poll for free slots.
    pub(super) fn send_claim(&mut self, now: Instant) {
        let is_claiming = self.pending_claim.is_some() || (self.pending_report.is_some() && self.report_has_claim);
        if is_claiming || now < self.next_request_at() {
            return;
        }
        let wait = if self.holder.uses_resources() { RESOURCE_CLAIM_WAIT } else { CLAIM_WAIT };
        let Some(request) = self.next_claim(wait) else { return };
        self.offers_everything = !self.holder.uses_resources()
            && self.holder.table().resource_requests().all(|needs| needs == Needs::default());
        let call = self.context.client.endpoint(Claim).body(&request).waiting(wait).deadline(now + CLAIM_TIMEOUT);
        let sent = Boottime::now();
        self.pending_claim = Some(Box::pin(async move { (sent, call.send().await) }));
    }

    /// Builds the next claim. A claim that is sent with a job's result starts the granted jobs immediately and can
    /// prefetch, because the worker is known to be running. A long poll can complete while the worker is frozen, so a
    /// long poll only reserves jobs. The attempt is counted when the worker sends `start`.
    pub(super) fn next_claim(&mut self, wait: Duration) -> Option<ClaimRequest> {
        let capacity = match self.config.disk_mb {
            Some(_) => self.capacity,
            None => self.capacity.with_disk(self.runner.free_disk_mb(), self.holder.table().resource_requests()),
        };
        self.disk.update(capacity.disk_mb);
        let left = capacity.remaining_after(self.holder.table().resource_requests());
        let may_prefetch = wait.is_zero() && self.sends_new_fields && self.can_prefetch;
        let prefetch = if may_prefetch { self.holder.prefetch_capacity(capacity.slots) } else { 0 };
        let prefetch = prefetch.min(CLAIM_MAX.saturating_sub(left.slots));
        if left.slots + prefetch == 0 || !self.accepts_jobs() {
            return None;
        }
        let time_s = self.ends_at.map(|at| at.saturating_duration_since(Instant::now() + SHUTDOWN_GRACE).as_secs());
        Some(ClaimRequest {
            worker: self.worker_ref.clone(),
            queues: Some(self.config.queues.iter().map(|queue| queue.as_str().into()).collect()),
            kinds: Some(crate::claimable_kinds(&self.config.kinds).into_iter().map(Into::into).collect()),
            max: Some(left.slots + prefetch),
            prefetch,
            wait_ms: wait.as_millis() as u64,
            lease_ms: self.config.lease.map(|lease| lease.as_millis() as u64),
            start: wait.is_zero(),
            free: Some(left.to_claim_resources(time_s).into()),
            named_resources: self.holder.offer_resources().into(),
            largest_first: self.largest_first,
            ..ClaimRequest::default()
        })
    }

    pub(super) fn handle_claim_response(&mut self, sent: Boottime, answer: Result<ClaimAnswer, ClientError>) {
        self.pending_claim = None;
        match answer {
            Ok(answer) => {
                self.idle = answer.jobs.is_empty() && self.offers_everything;
                self.record_success();
                self.claims_separately = false;
                for grant in self.take_grants(sent, answer.jobs, None) {
                    match self.stopping_since {
                        None => self.holder.reserve(grant, actions::start(&self.worker_ref.host, self.worker_ref.pid)),
                        Some(_) => self.holder.release(grant, actions::release()),
                    }
                }
            }
            Err(ClientError::Refused(error)) if self.drop_rejected_preference(&error) => {}
            Err(error) => self.handle_error(error),
        }
    }

    /// Allocates the resources of each granted lease, and stores each job until the job starts. If `slots` is set,
    /// that many jobs are for free slots, and the remaining jobs are prefetched.
    pub(super) fn take_grants(
        &mut self,
        claimed_at: Boottime,
        jobs: Vec<ClaimedJob>,
        slots: Option<u32>,
    ) -> Vec<LeaseGrant> {
        let mut grants = Vec::new();
        for (position, claimed) in (0..).zip(jobs) {
            let Some(mut grant) = task_input::to_grant(&claimed) else {
                let id = claimed.job.id;
                self.context.observer.note(&format!("cannot run job {id}: the grant has no lease or no op"));
                continue;
            };
            self.idle = false;
            let is_prefetched = slots.is_some_and(|slots| position >= slots);
            // The cluster prefetches only jobs that can be rerun.
            grant.reruns |= is_prefetched;
            // `scheduled_at` was added in the same version as `prefetch` and the attempt facts.
            self.sends_new_fields = claimed.job.scheduled_at.is_some();
            if self.holder.allocate_resources(grant, &to_requests(&claimed.job.resources)) {
                self.granted.insert(grant.lease, GrantedJob { claimed, claimed_at, is_prefetched });
                grants.push(grant);
            }
        }
        grants
    }

    /// Disables an optional claim field if an older node rejected the field. Returns whether a field was disabled, in
    /// which case the request can be retried.
    pub(super) fn drop_rejected_preference(&mut self, error: &ErrorBody) -> bool {
        let preferences = [("largest_first", &mut self.largest_first), ("prefetch", &mut self.can_prefetch)];
        preferences.into_iter().any(|(field, is_enabled)| rejects_field(error, field) && std::mem::take(is_enabled))
    }
}
