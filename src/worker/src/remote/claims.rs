//! How the remote worker claims jobs. At most one claim is in flight: either a long poll, or a claim that accompanies a
//! finish.
//!
//! A long poll is an offer that the leader holds. The worker never drops one, because the response may carry leases. It
//! withdraws the offer instead, and reads the response.

use std::time::Duration;

use raftq_api::{
    ClaimAnswer, ClaimRequest,
    endpoints::{Claim, WithdrawOffers},
};
use raftq_client::ClientError;
use raftq_common::clock::boottime::Boottime;
use raftq_types::limits::CLAIM_MAX;
use tokio::time::Instant;

use super::{CLAIM_TIMEOUT, RemoteWorker, predecessors, starts::ClaimTerms};

/// How long an offer stays open.
const OFFER_WAIT: Duration = Duration::from_secs(20);
/// The client retries a claim with its full wait, so an offer that is this late is withdrawn.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// A withdrawal can overtake its claim, and is therefore repeated until the claim returns.
const WITHDRAW_INTERVAL: Duration = Duration::from_millis(250);
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);
/// A proxy can hide the cluster's ID, which must not prevent claims.
const CLUSTER_ID_TIMEOUT: Duration = Duration::from_secs(10);

/// What the worker remembers about its long poll.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    terms: ClaimTerms,
    sent_at: Boottime,
    /// Whether the worker held no job. Otherwise, an empty response does not show that the worker is idle, because jobs
    /// might be waiting for the worker's resources or results.
    shows_idleness: bool,
    /// An earlier response does not show idleness either. The leader ends an offer early when a lease under the worker's
    /// name expires, such as that of a crashed predecessor, whose job is then waiting.
    complete_at: Instant,
    /// When to send the next withdrawal.
    withdraw_at: Instant,
    /// Whether the offer no longer describes the worker.
    is_stale: bool,
}

impl RemoteWorker<'_> {
    /// Sends a claim for the free slots.
    pub(super) fn send_claim(&mut self, now: Instant) {
        let is_claiming = self.pending_claim.is_some() || (self.pending_report.is_some() && self.report_has_claim);
        if is_claiming || self.pending_cluster_id.is_some() || now < self.next_request_at() {
            return;
        }

        let wait = self.claim_wait(now);
        let Some(mut request) = self.next_claim(wait) else { return };
        if !self.has_connected {
            // The first claim takes no job, because a worker with GPUs must learn the cluster's ID before it uses them.
            request.queues = None;
            request.ids = Some(Vec::new());
        }

        self.offer = Some(Offer {
            terms: ClaimTerms::of(&request),
            sent_at: Boottime::now(),
            shows_idleness: self.has_connected && self.holder.table().is_idle(),
            // The margin allows for rounding, and for a leader whose clock runs slightly faster.
            complete_at: now + wait.mul_f64(0.9),
            withdraw_at: now + wait + OVERDUE_AFTER,
            is_stale: false,
        });
        let call = self.context.client.endpoint(Claim).body(&request).waiting(wait).deadline(now + CLAIM_TIMEOUT);
        let call = call.map_call(|call| self.offer_credentials(call));
        self.pending_claim = Some(Box::pin(async move { call.send().await }));
    }

    /// These are headers, which a node that does not support credentials ignores.
    pub(super) fn offer_credentials(&self, call: raftq_client::Call) -> raftq_client::Call {
        call.with_credential_key(&self.runner.credential_key(), self.runner.switches_user())
    }

    /// The first claim does not wait, because it takes no job.
    fn claim_wait(&self, now: Instant) -> Duration {
        if !self.has_connected {
            return Duration::ZERO;
        }
        let until_idle_exit = (self.config.exit_when_idle && self.holder.table().is_idle())
            .then(|| self.config.idle_time.unwrap_or_default().saturating_sub(self.last_exit_at.elapsed()));
        [until_idle_exit, self.lifetime.longest_wait(now)].into_iter().flatten().fold(OFFER_WAIT, Duration::min)
    }

    /// Builds the next claim. A claim that does not wait starts the granted jobs and can prefetch, because the worker
    /// is known to be running. A long poll can complete while the worker is frozen, so it starts only jobs that can be
    /// rerun. The other jobs are reserved until the worker sends `start`.
    pub(super) fn next_claim(&mut self, wait: Duration) -> Option<ClaimRequest> {
        let capacity = match self.config.disk_mb {
            Some(_) => self.capacity,
            None => self.capacity.with_disk(self.runner.free_disk_mb(), self.holder.table().resource_requests()),
        };
        self.disk.update(capacity.disk_mb);
        let requests = self.holder.table().resource_requests();
        let free_capacity = if self.config.reserves_default_share {
            capacity.remaining_after_default_shares(requests)
        } else {
            capacity.remaining_after(requests)
        };

        // A prefetched job starts as soon as a slot is free, whatever the cores and memory.
        let may_prefetch = wait.is_zero() && self.has_connected && !self.config.reserves_default_share;
        let prefetch = if may_prefetch { self.holder.prefetch_capacity(capacity.slots) } else { 0 };
        let prefetch = prefetch.min(CLAIM_MAX.saturating_sub(free_capacity.slots));
        if free_capacity.slots + prefetch == 0 || !self.accepts_jobs() {
            return None;
        }

        // A job must also fit if it is granted at the end of the wait.
        let time_s = self.lifetime.time_for_jobs(Instant::now() + wait).map(|time| time.as_secs());

        // The first claim takes no job, so it offers no GPUs.
        let mut named_resources = self.holder.offer_resources();
        let gpu_ids = self.holder.gpu_ids();
        let is_probe = !self.has_connected && !gpu_ids.is_empty();
        if is_probe {
            named_resources = named_resources.with_gpus_at(|_| false);
        }

        self.holder.record_claim();
        Some(ClaimRequest {
            worker: self.worker_ref.clone(),
            queues: Some(self.config.queues.iter().map(|queue| queue.as_str().into()).collect()),
            kinds: Some(crate::claimable_kinds(&self.config.kinds).into_iter().map(Into::into).collect()),
            max: Some(free_capacity.slots + prefetch),
            prefetch,
            wait_ms: wait.as_millis() as u64,
            lease_ms: self.config.lease.map(|lease| lease.as_millis() as u64),
            start: wait.is_zero(),
            start_rerunnable: !wait.is_zero(),
            free: Some(free_capacity.to_claim_resources(time_s).into()),
            named_resources: named_resources.into(),
            gpu_ids: if self.has_connected { gpu_ids } else { Vec::new() },
            gpu_jobs_only: self.config.gpu_jobs_only && self.has_connected,
            largest_first: self.largest_first,
            ..ClaimRequest::default()
        })
    }

    pub(super) fn handle_claim_response(&mut self, response: Result<ClaimAnswer, ClientError>) {
        let offer = self.offer.take().expect("a claim in flight has an offer");
        self.pending_claim = None;
        // A withdrawal that is still being retried would end the next offer.
        self.pending_withdrawal = None;

        let response = match response {
            Ok(response) => response,
            Err(error) => return self.handle_error(error),
        };
        self.is_idle = response.jobs.is_empty() && offer.shows_idleness && Instant::now() >= offer.complete_at;

        let is_first_response = !self.has_connected;
        if is_first_response && !self.holder.gpu_ids().is_empty() {
            let id = tokio::time::timeout(CLUSTER_ID_TIMEOUT, predecessors::cluster_id(self.context.client));
            self.pending_cluster_id = Some(Box::pin(async move { id.await.unwrap_or_default() }));
        }
        self.record_success();
        self.claims_separately = false;

        // The response may have been delayed, so the leases count from the earliest moment at which they can have begun.
        let leased_at = offer.sent_at.after_ms(response.waited_ms.unwrap_or(0));
        self.take_grants(leased_at, response.jobs, offer.terms);
    }

    /// Schedules the withdrawal of the open offer, if there is one.
    pub(super) fn mark_offer_stale(&mut self) {
        if let Some(offer) = self.offer.as_mut().filter(|offer| !offer.is_stale && !offer.terms.starts_jobs) {
            offer.is_stale = true;
            offer.withdraw_at = Instant::now();
        }
    }

    /// Withdraws an offer that is stale or overdue. A failed withdrawal is simply repeated.
    pub(super) fn send_withdrawal(&mut self) {
        let delays_idle_exit = self.config.exit_when_idle
            && self.holder.table().is_idle()
            && self.offer.is_some_and(|offer| !offer.shows_idleness);
        if delays_idle_exit || !self.accepts_jobs() {
            self.mark_offer_stale();
        }

        let now = Instant::now();
        let is_due = self.next_withdrawal_at().is_some_and(|at| at <= now);
        let Some(offer) = self.offer.as_mut().filter(|_| is_due) else { return };
        offer.withdraw_at = now + WITHDRAW_INTERVAL;

        let call = self.context.client.endpoint(WithdrawOffers(self.worker_ref.id.to_string()));
        let call = call.without_key().deadline(now + WITHDRAW_TIMEOUT);
        self.pending_withdrawal = Some(Box::pin(async move { drop(call.send_raw().await) }));
    }

    pub(super) fn next_withdrawal_at(&self) -> Option<Instant> {
        let can_withdraw = self.pending_withdrawal.is_none();
        self.offer.filter(|_| can_withdraw).map(|offer| offer.withdraw_at)
    }
}
