//! POST /v1/claim: grants jobs to a worker, either immediately or when jobs become ready.

use std::{sync::Arc, time::Duration};

use raftq_api::{ClaimAnswer, ClaimRequest, ClaimedJob};
use raftq_raft::{CommittedResponse, Consistency};
use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{Claim, ClaimTarget, Command},
    ids::JobId,
    refusal::Refusal,
};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest, params,
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::jobs::claimed,
    waiters::{QueuedClaim, WakeReason},
};

/// Larger grants are serialized on a blocking thread. Each job can be megabytes in size, and must not delay heartbeats.
const INLINE_GRANTS_MAX: usize = 16;

pub(crate) type Grants = Vec<Result<ClaimGrant, Refusal>>;

/// Proposes the claim immediately. A waiting claim that finds no jobs is proposed again when a job fits.
pub async fn claim(mut call: ApiRequest) -> JsonResult<ClaimAnswer> {
    params::reject_any(&call.context.path)?;
    let request: ClaimRequest = call.decode().await?;
    let until = Instant::now() + Duration::from_millis(request.wait_ms);
    let waits = request.wait_ms > 0;
    let claim = request.into_queue()?;
    match (&claim.wanted, waits) {
        (ClaimTarget::Queues(_), true) => {
            call.release_read_buffer();
            call.context.wait = until.saturating_duration_since(Instant::now());
            wait_for_work(&call, Arc::new(claim), until).await
        }
        (ClaimTarget::Queues(_) | ClaimTarget::Ids(_) | ClaimTarget::AnyState(_) | ClaimTarget::Ahead { .. }, _) => {
            let command = Command::Claim(claim.clone());
            call.check_level(&command)?;
            let committed = call.propose(command).await?;
            let (index, grants) = grants(committed)?;
            reply(&call, &claim, index, grants).await
        }
    }
}

async fn wait_for_work(call: &ApiRequest, claim: Arc<Claim>, until: Instant) -> JsonResult<ClaimAnswer> {
    // Register before the first attempt, so that jobs that become ready in between are noticed.
    let key = call.context.idempotency_key(&call.body).map(|key| (key.name, key.number));
    let waiting = call.http.waiters.claims.register(Arc::clone(&claim), key).ok_or_else(ApiError::busy)?;
    let (index, grants) = loop {
        let (index, grants) = propose(call, &claim).await?;
        if !grants.is_empty() {
            break (index, grants);
        }
        waiting.report_empty(index);
        if call.http.waiters.is_shut_down() || !wait_until_ready(call, &waiting, until).await? {
            break (index, grants);
        }
    };
    // The next claim need not wait until the response is built.
    drop(waiting);
    reply(call, &claim, index, grants).await
}

/// Waits until jobs may be ready. Returns false if the wait times out or the client stops sending.
async fn wait_until_ready(call: &ApiRequest, waiting: &QueuedClaim<'_>, until: Instant) -> Result<bool, ApiError> {
    match call.wait(until, waiting.woken()).await {
        None => Ok(false),
        Some(WakeReason::Retry) => Ok(true),
        Some(WakeReason::Closed) if call.http.waiters.is_shut_down() => Err(ApiError::no_leader()),
        Some(WakeReason::Closed) => match call.http.other_leader() {
            Some(leader) => Err(call.send_to_leader(leader).await),
            None => Err(ApiError::no_leader()),
        },
    }
}

/// Proposes one attempt. All attempts use the same idempotency key, because empty results are not stored and the first
/// result with jobs is. Each attempt has the normal request timeout, so a waiting claim quickly detects a lost
/// majority.
async fn propose(call: &ApiRequest, claim: &Claim) -> Result<(u64, Grants), ApiError> {
    let deadline = Instant::now() + call.context.timeout;
    let committed =
        call.propose_until(call.context.idempotency_key(&call.body), Command::Claim(claim.clone()), deadline).await?;
    grants(committed)
}

fn grants(committed: CommittedResponse) -> Result<(u64, Grants), ApiError> {
    match committed.answer {
        CommandResponse::Claimed(grants) => Ok((committed.index, grants)),
        CommandResponse::Refused(refusal) => Err(refusal.into()),
        _ => Err(ApiError::unexpected_result()),
    }
}

async fn reply(call: &ApiRequest, claim: &Claim, index: u64, grants: Grants) -> JsonResult<ClaimAnswer> {
    reply_with(call, index, claim.wanted.ids().to_vec(), grants, |jobs| ClaimAnswer { jobs }).await
}

/// Describes the jobs granted at `index` for the worker, and builds the response with `answer`.
pub(crate) async fn reply_with<A: Serialize + 'static>(
    call: &ApiRequest,
    index: u64,
    named_ids: Vec<JobId>,
    grants: Grants,
    answer: impl FnOnce(Vec<ClaimedJob>) -> A + Send + 'static,
) -> JsonResult<A> {
    let reply = move |jobs| JsonResponse::json(&answer(jobs)).at_index(index);
    if grants.is_empty() {
        return Ok(reply(Vec::new()));
    }
    let view = call.http.view(Consistency::Local, index, call.context.deadline).await?;
    let is_small = grants.len() <= INLINE_GRANTS_MAX;
    let describe = move || Ok(reply(claimed::describe_grants(&view, &named_ids, grants)));
    if is_small { describe() } else { run_blocking(describe).await }
}
