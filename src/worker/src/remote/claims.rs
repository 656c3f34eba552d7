//! How the remote worker claims jobs. At most one claim is in flight: either a long poll, or a claim that accompanies a
//! finish.

use std::time::Duration;

use raftq_api::{ClaimAnswer, ClaimRequest, ClaimedJob, ErrorBody, to_requests};
use raftq_client::{Call, ClientError, Method};
use raftq_common::clock::boottime::Boottime;
use raftq_types::job::Needs;
use tokio::time::Instant;

use super::{CLAIM_TIMEOUT, RemoteWorker, SHUTDOWN_GRACE, task_input};
use crate::leases::{LeaseGrant, actions};
use crate::older_nodes::rejects_field;

/// The long-poll duration of a claim. A worker that is shutting down must wait for the response, because the leases in
/// a dropped response are treated as lost.
const CLAIM_WAIT: Duration = Duration::from_secs(3);
/// The long-poll duration while jobs use named resources. A resource that becomes free during a poll stays idle until
/// the next poll offers it.
const RESOURCE_CLAIM_WAIT: Duration = Duration::from_millis(250);

impl RemoteWorker<'_> {
    /// Sends a long poll for free slots.
    pub(super) fn send_claim(&mut self) {
        let now = Instant::now();
        let is_asking = self.claiming.is_some() || (self.telling.is_some() && self.telling_claims);
        if is_asking || now < self.not_before {
            return;
        }
        let wait = if self.holder.uses_resources() { RESOURCE_CLAIM_WAIT } else { CLAIM_WAIT };
        let Some(request) = self.next_claim(wait) else { return };
        self.offers_everything = !self.holder.uses_resources()
            && self.holder.table().resource_requests().all(|needs| needs == Needs::default());
        let call = Call::write(Method::POST, "/v1/claim", &request, now + CLAIM_TIMEOUT).map(|call| call.waiting(wait));
        let (client, sent) = (self.context.client, Boottime::now());
        self.claiming = Some(Box::pin(async move { (sent, async { client.call(call?).await?.json() }.await) }));
    }

    /// Builds the next claim. A claim that accompanies a finish starts its jobs immediately, because the worker is
    /// known to be running. A long poll can complete while the worker is frozen, so its jobs are started by a separate
    /// call and use no attempt until then.
    pub(super) fn next_claim(&mut self, wait: Duration) -> Option<ClaimRequest> {
        let room = match self.config.disk_mb {
            Some(_) => self.room,
            None => self.room.with_disk(self.runner.free_disk_mb(), self.holder.table().resource_requests()),
        };
        self.disk.update(room.disk_mb);
        let left = room.remaining_after(self.holder.table().resource_requests());
        if left.slots == 0 || self.ending_since.is_some() || self.fault.is_some() {
            return None;
        }
        let time_s = self.ends_at.map(|at| at.saturating_duration_since(Instant::now() + SHUTDOWN_GRACE).as_secs());
        Some(ClaimRequest {
            worker: self.me.clone(),
            queues: Some(self.config.queues.iter().map(|queue| queue.as_str().into()).collect()),
            kinds: Some(crate::claimable_kinds(&self.config.kinds).into_iter().map(Into::into).collect()),
            max: Some(left.slots),
            wait_ms: wait.as_millis() as u64,
            lease_ms: self.config.lease.map(|lease| lease.as_millis() as u64),
            start: wait.is_zero(),
            free: Some(left.to_claim_resources(time_s).into()),
            named_resources: self.holder.offer_resources().into(),
            largest_first: self.largest_first,
            ..ClaimRequest::default()
        })
    }

    pub(super) fn handle_claim_response(&mut self, answer: Result<ClaimAnswer, ClientError>) {
        self.claiming = None;
        match answer {
            Ok(answer) => {
                self.idle = answer.jobs.is_empty() && self.offers_everything;
                self.record_success();
                self.claims_apart = false;
                for grant in self.take_grants(answer.jobs) {
                    match self.ending_since {
                        None => self.holder.reserve(grant, actions::start(&self.me.host, self.me.pid)),
                        Some(_) => self.holder.release(grant, actions::release()),
                    }
                }
            }
            Err(ClientError::Refused(error)) if self.drop_rejected_preference(&error) => {}
            Err(error) => self.handle_error(error),
        }
    }

    /// Allocates the resources of each granted lease, and stores its job until it runs.
    pub(super) fn take_grants(&mut self, jobs: Vec<ClaimedJob>) -> Vec<LeaseGrant> {
        let mut grants = Vec::new();
        for claimed in jobs {
            let Some(grant) = task_input::to_grant(&claimed) else {
                let id = claimed.job.id;
                self.context.observer.note(&format!("cannot run job {id}: the grant has no lease or no op"));
                continue;
            };
            self.idle = false;
            // Nodes report this field since the same release in which they accept a finish's facts.
            self.sends_facts = claimed.job.scheduled_at.is_some();
            if self.holder.allocate_resources(grant, &to_requests(&claimed.job.resources)) {
                self.granted.insert(grant.lease, claimed);
                grants.push(grant);
            }
        }
        grants
    }

    /// Stops requesting large jobs first if the cluster runs a release that rejects the field. Returns whether the
    /// error was such a rejection.
    pub(super) fn drop_rejected_preference(&mut self, error: &ErrorBody) -> bool {
        rejects_field(error, "largest_first") && std::mem::take(&mut self.largest_first)
    }
}
