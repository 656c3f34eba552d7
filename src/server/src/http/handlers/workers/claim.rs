//! POST /v1/claim: grants jobs to a worker, either immediately or when jobs become ready.
//!
//! A claim from queues enters the log only if it would change something. An empty response is a read instead, so the
//! node first confirms that it has applied every committed entry.

use std::{sync::Arc, time::Duration};

use raftq_api::{ClaimAnswer, ClaimRequest, ClaimedJob, endpoints::WithdrawResponse};
use raftq_raft::{CommittedResponse, Consistency, ProposeError, SMALL_BYTES_MAX, StateView};
use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{Claim, ClaimTarget, Command, CommandRequest},
    ids::JobId,
    refusal::Refusal,
};
use tokio::time::Instant;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            blocking::run_reserved,
            params::{self, NamePath},
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::{claimed, step_history::HistoryReader},
    waiters::{Offer, QueuedClaim, SharedAttempt, WakeReason},
};

/// Larger grants are serialized on a blocking thread. Each job can be megabytes in size, and must not delay heartbeats.
const INLINE_GRANTS_MAX: usize = 16;
/// Enough for the JSON of a typical grant with a small payload, and for that of a lease call's result.
const GRANT_BYTES: usize = 704;
const RESULT_BYTES: usize = 64;

pub(crate) type Grants = Vec<Result<ClaimGrant, Refusal>>;

/// The result of one attempt of a claim.
struct Attempt {
    began_at: Instant,
    index: u64,
    grants: Grants,
}

pub async fn claim(mut call: ApiRequest) -> JsonResult<ClaimAnswer> {
    params::reject_any(&call.context.path)?;
    let request: ClaimRequest = call.decode().await?;
    let arrived_at = Instant::now();
    let wait = Duration::from_millis(request.wait_ms);
    let claim = to_claim(request)?;
    let offer = build_offer(&call, Claim { credential_key: call.credential_key()?, ..claim })?;

    let is_long_poll = !wait.is_zero() && matches!(offer.claim.wanted, ClaimTarget::Queues(_));
    let attempt = if is_long_poll {
        call.release_read_buffer();
        call.context.wait = wait;
        wait_for_work(&call, &offer, call.http.idle_pacing.end_of_wait(arrived_at, wait)).await?
    } else {
        let attempt = claim_now(&call, &offer).await?;
        record_response(&call, &offer.claim, &attempt.grants);
        attempt
    };

    // A worker counts its leases from when it sent the request, so it must learn how much of that time was waiting.
    let waited_ms = if is_long_poll { waited_ms(&call, &attempt, arrived_at).await? } else { None };
    let named_ids = offer.claim.wanted.ids().to_vec();
    reply_with(call, attempt.index, named_ids, attempt.grants, 0, move |jobs| ClaimAnswer { jobs, waited_ms }).await
}

/// DELETE /v1/workers/{id}/offers. A user can withdraw only their own claims, because a claim can use any name.
pub async fn withdraw(NamePath(id): NamePath, call: ApiRequest) -> JsonResult<WithdrawResponse> {
    call.leader_only().await?;
    let withdrawn = call.http.waiters.claims.withdraw(&id, |offer| offer.request.principal == call.context.principal);
    // A success would tell a stopping worker that the cluster is available and that its claim is about to return.
    if !call.http.is_leader() {
        return Err(ApiError::no_leader());
    }
    Ok(JsonResponse::json(&WithdrawResponse { withdrawn }))
}

/// The state machine accepts `steps` without `step_outcomes`, because stored log entries have such claims.
pub(super) fn to_claim(request: ClaimRequest) -> Result<Claim, ApiError> {
    if (request.steps || request.undo) && !request.step_outcomes {
        let message = "this option requires `step_outcomes`; upgrade the worker's client, or send both fields";
        return Err(ApiError::invalid(if request.steps { "steps" } else { "undo" }, message));
    }
    Ok(request.into_queue()?)
}

fn build_offer(call: &ApiRequest, claim: Claim) -> Result<Arc<Offer>, ApiError> {
    let command = Command::Claim(claim.clone());
    call.check_level(&command)?;

    let request = call.proposal(call.context.idempotency_key(&call.body), command);
    Ok(Arc::new(Offer { claim, request, timeout: call.context.timeout }))
}

async fn claim_now(call: &ApiRequest, offer: &Offer) -> Result<Attempt, ApiError> {
    // The local check comes first, so that a claim that finds work does not also pay for a confirmation of leadership.
    let request = &offer.request;
    if skip_if_idle(call, request, &open_view(call, Consistency::Local).await?).is_some()
        && let Some(empty) = skip_if_idle(call, request, &open_view(call, Consistency::Linearizable).await?)
    {
        return Ok(empty);
    }

    propose(call, offer).await
}

async fn wait_for_work(call: &ApiRequest, offer: &Arc<Offer>, until: Instant) -> Result<Attempt, ApiError> {
    // Register before the first attempt, so that jobs that become ready in between are noticed.
    let queued = call.http.waiters.claims.register(Arc::clone(offer)).ok_or_else(ApiError::busy)?;
    let request = &offer.request;
    let mut attempt = match skip_if_idle(call, request, &open_view(call, Consistency::Local).await?) {
        Some(empty) if !call.http.waiters.claims.take_unclaimed_job(&offer.claim) => empty,
        _ => propose(call, offer).await?,
    };

    while attempt.grants.is_empty() {
        queued.report_empty(attempt.index);
        if call.http.waiters.is_shut_down() || !wait_until_ready(call, &queued, until).await? {
            attempt = Box::pin(end_wait(call, offer, &queued)).await?;
            break;
        }
        attempt = match queued.take_shared_attempt() {
            Some(shared) => join(call, shared).await?,
            None => propose(call, offer).await?,
        };
    }

    // The claim is still registered, so the worker counts as available without a gap.
    record_response(call, &offer.claim, &attempt.grants);
    Ok(attempt)
}

pub(super) fn record_response(call: &ApiRequest, claim: &Claim, grants: &Grants) {
    call.http.waiters.claims.record_claim(&claim.worker);
    if call.http.waiters.claims.may_have_rivals() && grants.iter().all(Result::is_ok) {
        call.http.waiters.claims.record_response(claim, grants.len());
    }
}

/// Returns the offers that compete with a claim. `ending` are the jobs whose leases end in the same request.
pub(super) fn rivals_of(call: &ApiRequest, claim: &Claim, ending: &[JobId]) -> Vec<Claim> {
    let claims = &call.http.waiters.claims;
    if !claims.may_have_rivals() {
        return Vec::new();
    }
    call.http.node.with_state(|reading| claims.rivals_of(reading.state(), claim, ending))
}

/// Waits until jobs may be ready. Returns false if the wait times out, the claim is withdrawn or the client stops
/// sending.
async fn wait_until_ready(call: &ApiRequest, queued: &QueuedClaim<'_>, until: Instant) -> Result<bool, ApiError> {
    match call.wait(until, queued.woken()).await {
        None | Some(WakeReason::Withdrawn) => Ok(false),
        Some(WakeReason::Retry) => Ok(true),
        Some(WakeReason::Closed) if call.http.waiters.is_shut_down() => Err(ApiError::no_leader()),
        Some(WakeReason::Closed) => match call.http.other_leader() {
            Some(leader) => Err(call.send_to_leader(leader).await),
            None => Err(ApiError::no_leader()),
        },
    }
}

/// Takes no new job, but returns any jobs that were already granted to this request or to an earlier try of it.
async fn end_wait(call: &ApiRequest, offer: &Offer, queued: &QueuedClaim<'_>) -> Result<Attempt, ApiError> {
    if let Some(shared) = queued.stop_waiting()
        && let Some(attempt) = Some(join(call, shared).await?).filter(|attempt| !attempt.grants.is_empty())
    {
        return Ok(attempt);
    }

    // An earlier try with the same key may have taken jobs. Proposing the claim then returns its stored response.
    let view = open_view(call, Consistency::Linearizable).await?;
    if view.with_state(|reading| reading.state().may_have_response(reading, &offer.request)) {
        propose(call, offer).await
    } else {
        Ok(Attempt::empty(view.min_index()))
    }
}

async fn open_view(call: &ApiRequest, consistency: Consistency) -> Result<StateView, ApiError> {
    Box::pin(call.command_view(consistency, 0, Instant::now() + call.context.timeout)).await
}

/// Returns an empty attempt if proposing the claim would change nothing. Only the leader can tell, and only after it
/// has applied the entries of earlier terms.
fn skip_if_idle(call: &ApiRequest, request: &CommandRequest, view: &StateView) -> Option<Attempt> {
    let term = call.http.leadership().borrow().term;
    let wall = call.now();

    view.with_state(|reading| {
        call.http.waiters.claims.observe(reading.state());
        let is_current = call.http.is_leader() && reading.state().position().leader_term.term == term;
        (is_current && reading.state().is_idle_claim(reading, request, wall)).then(|| Attempt::empty(reading.index()))
    })
}

/// Proposes one attempt. All attempts use the same idempotency key, because empty results are not stored and the first
/// result with jobs is. Each attempt has the normal request timeout.
async fn propose(call: &ApiRequest, offer: &Offer) -> Result<Attempt, ApiError> {
    let began_at = Instant::now();
    let claim = Claim { rivals: rivals_of(call, &offer.claim, &[]), ..offer.claim.clone() };
    let request = call.proposal(offer.request.key.clone(), Command::Claim(claim));

    let committed = call.send_proposal(request, Vec::new(), began_at + call.context.timeout).await?;
    Attempt::from_response(began_at, committed)
}

async fn join(call: &ApiRequest, shared: SharedAttempt) -> Result<Attempt, ApiError> {
    match shared.response.await {
        Ok(committed) => Attempt::from_response(shared.began_at, committed),
        // The submission was never proposed, so the claim has seen no entry.
        Err(ProposeError::Deadline) => Ok(Attempt::empty(0)),
        Err(error) => Err(call.proposal_error(error).await),
    }
}

impl Attempt {
    fn empty(index: u64) -> Self {
        Self { began_at: Instant::now(), index, grants: Vec::new() }
    }

    fn from_response(began_at: Instant, committed: CommittedResponse) -> Result<Self, ApiError> {
        match committed.answer {
            CommandResponse::Claimed(grants) => Ok(Self { began_at, index: committed.index, grants }),
            CommandResponse::Refused(refusal) => Err(refusal.into()),
            _ => Err(ApiError::unexpected_result()),
        }
    }
}

/// Returns a lower bound for the time from the request's arrival to the start of its leases. A replayed response has
/// leases that are older than the attempt.
async fn waited_ms(call: &ApiRequest, attempt: &Attempt, arrived_at: Instant) -> Result<Option<u64>, ApiError> {
    if attempt.grants.is_empty() {
        return Ok(None);
    }

    let view = call.command_view(Consistency::Local, attempt.index, Instant::now() + call.context.timeout).await?;
    let age_ms = view.with_state(|reading| claimed::oldest_lease_ms(reading.state(), &attempt.grants));
    Ok(Some(((attempt.began_at - arrived_at).as_millis() as u64).saturating_sub(age_ms)))
}

/// Describes the jobs granted at `index` for the worker, and passes them to `build_response`.
pub(crate) async fn reply_with<A: serde::Serialize + 'static>(
    mut call: ApiRequest,
    index: u64,
    named_ids: Vec<JobId>,
    grants: Grants,
    result_count: usize,
    build_response: impl FnOnce(Vec<ClaimedJob>) -> A + Send + 'static,
) -> JsonResult<A> {
    let reply = move |jobs: Vec<ClaimedJob>| {
        let list_bytes = jobs.len() * GRANT_BYTES + result_count * RESULT_BYTES;
        JsonResponse::with_size_hint(&build_response(jobs), list_bytes).at_index(index)
    };
    if grants.is_empty() {
        return Ok(reply(Vec::new()));
    }

    let view = call.command_view(Consistency::Local, index, call.context.deadline).await?;
    let bytes = view.with_state(|reading| claimed::granted_bytes(reading.state(), &grants));
    let memory = if bytes > SMALL_BYTES_MAX { Some(Box::pin(call.reserve_for_grants(bytes)).await?) } else { None };

    let is_small = grants.len() <= INLINE_GRANTS_MAX && memory.is_none();
    let history = HistoryReader::new(&call.http.node, &view);
    let describe = move || Ok((reply(claimed::describe_grants(&view, history, &named_ids, grants)), memory));
    let (response, _memory) = if is_small { describe() } else { run_reserved(describe).await }?;
    Ok(response)
}
