//! Claims jobs for the free slots: with an offer, which is a claim that waits, and together with the lease calls that
//! free slots.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use raftq_api::{
    ClaimRequest, JobId, LeaseId, ReplayState, StopCause, WallMs,
    endpoints::{Claim, UpdateLeases, WithdrawOffers},
};
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::{
    sync::OwnedSemaphorePermit,
    time::{Instant, sleep, timeout},
};

use super::{attempt, lease::LeaseStatus, session::Session, stops::StopRequest, workflow::FinalRun};
use crate::{
    Client, ClientError, TIMEOUT_DEFAULT,
    batcher::{self, BatchRequest, BatchRoute, Batcher},
    error::ResponseError,
    request::millis,
};

const JOBS_PER_CLAIM_MAX: usize = 1000;
/// Bounds the time that a worker loses at a frozen leader.
pub(super) const LONG_POLL: Duration = Duration::from_secs(10);
const ERROR_PAUSE: Duration = Duration::from_millis(500);
const LEASE_CALL_PAUSE: Duration = Duration::from_millis(15);
/// A withdrawal is repeated, because it can overtake the claim.
const WITHDRAWAL_INTERVAL: Duration = Duration::from_millis(250);
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The right to hold one job.
pub(super) type Slot = OwnedSemaphorePermit;

/// A claimed job. Unlike [`raftq_api::ClaimedJob`], this type ignores unknown fields at every level.
#[derive(Deserialize)]
pub(super) struct Grant {
    pub job: GrantedJob,
    pub op: GrantedOp,
    pub lease: LeaseId,
    pub lease_ms: u64,
    #[serde(default)]
    pub started: bool,
    #[serde(default)]
    pub replay: ReplayState,
}

#[derive(Deserialize)]
pub(super) struct GrantedJob {
    pub id: JobId,
    #[serde(default)]
    pub queue: String,
    pub meta: Option<Box<RawValue>>,
    pub checkpoint: Option<Box<RawValue>>,
    pub tenant: Option<String>,
    pub failures: Option<u32>,
    pub retries: Option<u32>,
    pub scheduled_at: Option<WallMs>,
    pub grace_ms: Option<u64>,
    /// Decoded separately, so that one job's steps cannot invalidate a whole claim.
    pub steps: Option<Box<RawValue>>,
    #[serde(default)]
    pub last_attempt: bool,
    pub final_run: Option<FinalRun>,
}

#[derive(Deserialize)]
pub(super) struct GrantedOp {
    pub kind: String,
    pub args: Option<Box<RawValue>>,
    pub attempts: u32,
    pub timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
struct ClaimResponse {
    #[serde(default)]
    results: Vec<ItemResult>,
    #[serde(default)]
    jobs: Vec<Grant>,
    waited_ms: Option<u64>,
}

#[derive(Deserialize)]
struct ItemResult {
    cancel: Option<String>,
    stop: Option<StopCause>,
    lease_ms: Option<u64>,
    steps: Option<Box<RawValue>>,
    failures: Option<u32>,
    error: Option<ResponseError>,
}

/// Claims jobs until the shutdown begins or the cluster rejects the worker.
pub(super) async fn claim_jobs(session: &Arc<Session>) -> Result<(), ClientError> {
    let mut is_first = true;
    loop {
        let slots = tokio::select! {
            biased;
            () = session.stopping.cancelled() => return Ok(()),
            slots = acquire_free_slots(session) => slots,
        };

        let mut claim = ClaimRequest { max: Some(slots.len() as u32), ..session.claim.clone() };
        if is_first {
            // Unlike an offer, this claim also starts the waiting jobs that must not run twice.
            claim.start = true;
        } else {
            claim.wait_ms = millis(LONG_POLL);
            claim.start_rerunnable = true;
        }

        let sent_at = Instant::now();
        let result = tokio::select! {
            biased;
            result = send_claim(session, &claim) => result,
            () = end_claim_on_shutdown(session, &claim) => return Ok(()),
        };

        match result {
            Ok(mut response) => {
                is_first = false;
                start_attempts(session, sent_at, &mut response, slots);
            }
            Err(error)
                if matches!(
                    error.known_code(),
                    Some(ErrorCode::Invalid | ErrorCode::Unauthorized | ErrorCode::Forbidden)
                ) =>
            {
                return Err(error);
            }
            Err(error) => pause_after(session, &error).await,
        }
    }
}

async fn acquire_free_slots(session: &Session) -> Vec<Slot> {
    let first = Arc::clone(&session.slots).acquire_owned().await.expect("the semaphore is never closed");
    let others = std::iter::from_fn(|| Arc::clone(&session.slots).try_acquire_owned().ok());
    std::iter::once(first).chain(others).take(JOBS_PER_CLAIM_MAX).collect()
}

/// Retries until the cluster responds, or until a call fails during the shutdown.
async fn send_claim(session: &Session, claim: &ClaimRequest) -> Result<ClaimResponse, ClientError> {
    let client = &session.client;
    let wait = Duration::from_millis(claim.wait_ms);
    // The key outlives each call's deadline, because only a retry under this key recovers the jobs of a lost response.
    let key = client.shared.keys.acquire();
    loop {
        let call = client.endpoint(Claim).body(claim).deadline(client.deadline() + wait);
        match call.with_key(key.text()).waiting(wait).fetch().await {
            // A rejection can be stored under the key, so the next claim needs a new key.
            Err(error) if error.code().is_none() && !session.stopping.is_cancelled() => {
                pause_after(session, &error).await;
            }
            result => return result,
        }
    }
}

async fn pause_after(session: &Session, error: &ClientError) {
    if !session.stopping.is_cancelled() {
        tracing::warn!(%error, "cannot claim jobs; retrying");
        session.stopping.run_until_cancelled(sleep(ERROR_PAUSE)).await;
    }
}

/// Makes the claim return once the shutdown begins. Completes when the response is no longer worth waiting for.
async fn end_claim_on_shutdown(session: &Session, claim: &ClaimRequest) {
    session.stopping.cancelled().await;
    let limit = session.client.shared.options.timeout;
    if claim.wait_ms == 0 {
        sleep(limit).await;
    } else {
        let _ = timeout(limit, withdraw_while_reachable(session)).await;
    }
    tracing::warn!("cannot read the response to the last claim; any jobs in it will wait for their leases to expire");
}

async fn withdraw_while_reachable(session: &Session) {
    loop {
        let call = session.client.endpoint(WithdrawOffers(session.worker_id())).without_key();
        match call.deadline(Instant::now() + WITHDRAWAL_TIMEOUT).execute().await {
            Ok(()) => {}
            Err(ClientError::Unreachable { .. }) => return,
            Err(error) => tracing::debug!(%error, "cannot withdraw the offer; retrying"),
        }
        sleep(WITHDRAWAL_INTERVAL).await;
    }
}

/// Takes the jobs from the response to a claim that was first sent at `sent_at`.
fn start_attempts(session: &Arc<Session>, sent_at: Instant, response: &mut ClaimResponse, slots: Vec<Slot>) {
    let granted_at = sent_at + Duration::from_millis(response.waited_ms.unwrap_or(0)).min(sent_at.elapsed());
    for (grant, slot) in response.jobs.drain(..).zip(slots) {
        session.attempts.spawn(attempt::run(Arc::clone(session), grant, slot, granted_at));
    }
    session.responded.notify_one();
}

/// Under load, the request that finishes jobs also claims their replacements, so each batch costs one round trip.
impl BatchRoute for Arc<Session> {
    type Attachment = Slot;
    type Reply = LeaseStatus;

    fn client(&self) -> &Client {
        &self.client
    }

    fn batcher(&self) -> &Batcher<Slot, LeaseStatus> {
        &self.lease_calls
    }

    async fn send(&self, request: BatchRequest<Slot>) -> Result<Vec<Result<LeaseStatus, ClientError>>, ClientError> {
        let slots = request.attachments;
        let mut body = batcher::begin_object("items", &request.items);
        if !slots.is_empty() && !self.stopping.is_cancelled() {
            let claim = ClaimRequest { max: Some(slots.len() as u32), start: true, ..self.claim.clone() };
            body.extend_from_slice(b",\"claim\":");
            serde_json::to_writer(&mut body, &claim).expect("a claim has only strings and numbers");
        }
        body.push(b'}');

        let sent_at = Instant::now();
        let mut response = send_lease_calls(&self.client, body.into(), &request.key, request.deadline).await?;
        start_attempts(self, sent_at, &mut response, slots);
        Ok(response.results.into_iter().map(ItemResult::into_result).collect())
    }
}

/// Outlasts an outage under one key, which recovers the jobs of a lost response. A single call with a distant deadline
/// would do that too, but the timeouts of its tries would grow beyond the length of a lease.
async fn send_lease_calls(
    client: &Client,
    body: Bytes,
    key: &str,
    deadline: Instant,
) -> Result<ClaimResponse, ClientError> {
    loop {
        let end = client.deadline().max(Instant::now() + TIMEOUT_DEFAULT).min(deadline);
        match client.endpoint(UpdateLeases).encoded_body(body.clone()).with_key(key).deadline(end).fetch().await {
            Err(error)
                if end < deadline && !matches!(error, ClientError::Refused(_) | ClientError::Protocol { .. }) =>
            {
                tracing::warn!(%error, "cannot send lease calls; retrying");
                sleep(LEASE_CALL_PAUSE).await;
            }
            result => return result,
        }
    }
}

impl ItemResult {
    fn into_result(self) -> Result<LeaseStatus, ClientError> {
        if let Some(error) = self.error {
            return Err(error.into());
        }
        let stop = self.stop.and_then(|cause| StopRequest::decode(cause, self.cancel.as_deref()));
        let duration = self.lease_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
        Ok(LeaseStatus { stop, duration, steps: self.steps, failures: self.failures })
    }
}
