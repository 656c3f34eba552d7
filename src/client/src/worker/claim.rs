//! Claims jobs for the free slots: by long polling, and together with the lease calls that free slots.

use std::{sync::Arc, time::Duration};

use raftq_api::{
    ClaimRequest, JobId, LeaseId, WallMs,
    endpoints::{Claim, UpdateLeases},
};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::{sync::OwnedSemaphorePermit, time::Instant};

use super::{attempt, lease::LeaseStatus, session::Session};
use crate::{
    Client, ClientError,
    batcher::{self, BatchRequest, BatchRoute, Batcher},
    error::ResponseError,
    request::millis,
};

const JOBS_PER_CLAIM_MAX: usize = 1000;
/// Bounds the time that a worker loses at a frozen leader.
const LONG_POLL: Duration = Duration::from_secs(10);
const ERROR_PAUSE: Duration = Duration::from_millis(500);

/// The right to hold one job.
pub(super) type Slot = OwnedSemaphorePermit;

/// A claimed job. Unlike [`raftq_api::ClaimedJob`], this type ignores unknown fields at every level.
#[derive(Deserialize)]
pub(super) struct Grant {
    pub job: GrantedJob,
    pub op: GrantedOp,
    pub lease: LeaseId,
    pub lease_ms: u64,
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
}

#[derive(Deserialize)]
pub(super) struct GrantedOp {
    pub kind: String,
    pub args: Option<Box<RawValue>>,
    pub attempts: u32,
}

/// How the worker received a job.
#[derive(Clone, Copy)]
pub(super) enum ClaimOrigin {
    /// The job still needs a `start`, because the lease began at an unknown time during the wait.
    LongPoll,
    /// A claim that was first sent at this time started the job.
    StartedAt(Instant),
}

#[derive(Deserialize)]
struct ClaimResponse {
    #[serde(default)]
    results: Vec<ItemResult>,
    #[serde(default)]
    jobs: Vec<Grant>,
}

#[derive(Deserialize)]
struct ItemResult {
    cancel: Option<String>,
    lease_ms: Option<u64>,
    error: Option<ResponseError>,
}

/// Claims jobs until the cluster rejects the worker, and returns that error.
pub(super) async fn claim_jobs(session: &Arc<Session>) -> ClientError {
    loop {
        let slots = acquire_free_slots(session).await;
        match long_poll(session, slots.len()).await {
            Ok(grants) => start_attempts(session, grants, slots, ClaimOrigin::LongPoll),
            Err(error) => return error,
        }
    }
}

async fn acquire_free_slots(session: &Session) -> Vec<Slot> {
    let first = Arc::clone(&session.slots).acquire_owned().await.expect("the semaphore is never closed");
    let others = std::iter::from_fn(|| Arc::clone(&session.slots).try_acquire_owned().ok());
    std::iter::once(first).chain(others).take(JOBS_PER_CLAIM_MAX).collect()
}

async fn long_poll(session: &Session, count: usize) -> Result<Vec<Grant>, ClientError> {
    let client = &session.client;
    let claim = ClaimRequest { max: Some(count as u32), wait_ms: millis(LONG_POLL), ..session.claim.clone() };
    // The key outlives each call's deadline, because only a retry under this key recovers the jobs of a lost response.
    let key = client.shared.keys.acquire();
    loop {
        let call = client.endpoint(Claim).body(&claim).deadline(client.deadline() + LONG_POLL);
        let error = match call.with_key(key.text()).waiting(LONG_POLL).fetch::<ClaimResponse>().await {
            Ok(response) => return Ok(response.jobs),
            Err(error) if matches!(error.code(), Some("invalid" | "unauthorized" | "forbidden")) => return Err(error),
            Err(error) => error,
        };
        tracing::warn!(%error, "cannot claim jobs; retrying");
        tokio::time::sleep(ERROR_PAUSE).await;
        // A rejection can be stored under the key, so the next claim needs a new key.
        if error.code().is_some() {
            return Ok(Vec::new());
        }
    }
}

fn start_attempts(session: &Arc<Session>, grants: Vec<Grant>, slots: Vec<Slot>, origin: ClaimOrigin) {
    for (grant, slot) in grants.into_iter().zip(slots) {
        session.attempts.spawn(attempt::run(Arc::clone(session), grant, slot, origin));
    }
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
        let call = self.client.endpoint(UpdateLeases).encoded_body(body).deadline(request.deadline);
        let response: ClaimResponse = call.with_key(request.key).fetch().await?;
        start_attempts(self, response.jobs, slots, ClaimOrigin::StartedAt(sent_at));
        Ok(response.results.into_iter().map(ItemResult::into_result).collect())
    }
}

impl ItemResult {
    fn into_result(self) -> Result<LeaseStatus, ClientError> {
        if let Some(error) = self.error {
            return Err(error.into());
        }
        let is_canceled = self.cancel.is_some_and(|signal| signal != "none");
        Ok(LeaseStatus { is_canceled, duration: self.lease_ms.filter(|ms| *ms > 0).map(Duration::from_millis) })
    }
}
