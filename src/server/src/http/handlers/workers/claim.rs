//! POST /v1/claim: grants jobs to a worker, either immediately or when jobs become ready.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_api::{ClaimAnswer, ClaimRequest, ClaimedJob};
use raftq_raft::{Committed, Consistency};
use raftq_types::{
    applied::{Answer, Claimed},
    command::{Claim, Command, Wanted},
    ids::JobId,
    refusal::Refusal,
};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    http::{
        error::Failure,
        request::{Call, off_the_runtime, params, response::Reply},
    },
    views::jobs::claimed,
    waiters::{QueuedClaim, Wake},
};

/// Larger grants are serialized on a blocking thread. Each job can be megabytes in size, and must not delay heartbeats.
const DESCRIBED_AT_ONCE_MAX: usize = 16;

pub(crate) type Grants = Vec<Result<Claimed, Refusal>>;

/// Proposes the claim immediately. A waiting claim that finds no jobs is proposed again whenever jobs become ready.
pub async fn claim(mut call: Call) -> Result<Reply, Failure> {
    params::refuse_any(&call.context.path)?;
    let request: ClaimRequest = call.decode().await?;
    let until = Instant::now() + Duration::from_millis(request.wait_ms);
    let waits = request.wait_ms > 0;
    let claim = request.into_queue()?;
    match (&claim.wanted, waits) {
        (Wanted::Queues(queues), true) => {
            let queues = queues.iter().cloned().collect();
            call.release_read_buffer();
            call.context.wait = until.saturating_duration_since(Instant::now());
            wait_for_work(&call, &claim, queues, until).await
        }
        (Wanted::Queues(_) | Wanted::Ids(_) | Wanted::AnyState(_) | Wanted::Ahead { .. }, _) => {
            let command = Command::Claim(claim.clone());
            call.check_level(&command)?;
            let committed = call.propose(command).await?;
            let (index, grants) = grants(committed)?;
            reply(&call, &claim, index, grants).await
        }
    }
}

async fn wait_for_work(
    call: &Call,
    claim: &Claim,
    queues: BTreeSet<Arc<str>>,
    until: Instant,
) -> Result<Reply, Failure> {
    let is_selective = claim.kinds.is_some() || claim.resource_groups.is_some() || claim.free.is_some();
    // Registers before the first attempt, so that jobs which become ready in between are noticed.
    let key = call.context.key(&call.body).map(|key| (key.name, key.number));
    let Some(mut waiting) = call.http.waiters.claims.register(queues, key, is_selective) else {
        return Err(Failure::busy());
    };
    loop {
        let (index, grants) = propose(call, claim).await?;
        let time_is_up = Instant::now() >= until;
        if !grants.is_empty() || time_is_up || call.http.waiters.has_ended() {
            waiting.took(queues_of(call, &grants));
            return reply(call, claim, index, grants).await;
        }
        if is_passed_over(call, claim) {
            waiting.becomes_selective();
        }
        waiting.found_nothing();
        if !wait_until_ready(call, &waiting, until).await? {
            return reply(call, claim, index, grants).await;
        }
    }
}

/// Returns whether there may be jobs for other workers, although this worker found none.
fn is_passed_over(call: &Call, claim: &Claim) -> bool {
    let Wanted::Queues(queues) = &claim.wanted else { return false };
    call.http.node.look(|reading| queues.iter().any(|queue| reading.state().passes_over(&claim.worker, queue)))
}

/// Returns the queue of each granted job, omitting jobs that have already finished.
fn queues_of(call: &Call, grants: &Grants) -> Vec<Arc<str>> {
    let jobs = grants.iter().flatten().map(|claimed| claimed.job);
    call.http
        .node
        .look(|reading| jobs.filter_map(|job| reading.state().job(job).map(|job| job.shape.queue.clone())).collect())
}

/// Waits until jobs may be ready. Returns false if the wait times out or the client stops sending.
async fn wait_until_ready(call: &Call, waiting: &QueuedClaim<'_>, until: Instant) -> Result<bool, Failure> {
    match call.wait(until, waiting.woken()).await {
        None => Ok(false),
        Some(Wake::Try) => Ok(true),
        Some(Wake::Ended) if call.http.waiters.has_ended() => Err(Failure::no_leader()),
        Some(Wake::Ended) => match call.http.other_leader() {
            Some(leader) => Err(call.send_to_leader(leader).await),
            None => Err(Failure::no_leader()),
        },
    }
}

/// Proposes one attempt. All attempts use the same idempotency key, because empty results are not stored and the first
/// result with jobs is. Each attempt has the normal request timeout, so a waiting claim quickly detects a lost
/// majority.
async fn propose(call: &Call, claim: &Claim) -> Result<(u64, Grants), Failure> {
    let deadline = Instant::now() + call.context.timeout;
    let committed = call.propose_until(call.context.key(&call.body), Command::Claim(claim.clone()), deadline).await?;
    grants(committed)
}

fn grants(committed: Committed) -> Result<(u64, Grants), Failure> {
    match committed.answer {
        Answer::Claimed(grants) => Ok((committed.index, grants)),
        Answer::Refused(refusal) => Err(refusal.into()),
        _ => Err(Failure::odd_answer()),
    }
}

async fn reply(call: &Call, claim: &Claim, index: u64, grants: Grants) -> Result<Reply, Failure> {
    reply_with(call, index, claim.wanted.ids().to_vec(), grants, |jobs| ClaimAnswer { jobs }).await
}

/// Describes the jobs granted at `index` for the worker, and builds the response with `answer`.
pub(crate) async fn reply_with<A: Serialize>(
    call: &Call,
    index: u64,
    named_ids: Vec<JobId>,
    grants: Grants,
    answer: impl FnOnce(Vec<ClaimedJob>) -> A + Send + 'static,
) -> Result<Reply, Failure> {
    let reply = move |jobs| Reply::json(&answer(jobs)).at(index);
    if grants.is_empty() {
        return Ok(reply(Vec::new()));
    }
    let view = call.http.view(Consistency::Local, index, call.context.deadline).await?;
    let is_small = grants.len() <= DESCRIBED_AT_ONCE_MAX;
    let describe = move || Ok(reply(claimed::describe(&view, &named_ids, grants)));
    if is_small { describe() } else { off_the_runtime(describe).await }
}
