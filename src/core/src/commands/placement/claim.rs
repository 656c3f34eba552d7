//! The `claim` command, which reserves ready jobs for a worker with free slots (docs/reference/worker-protocol.md,
//! Claim).
//!
//! A claim repeatedly takes the first job that the [`crate::scheduler`] finds for its remaining resources. If that job
//! would overtake a waiting job, the claim first reserves what the waiting job needs, and then chooses again.
//!
//! A worker can also prefetch jobs, so that a slot does not wait for the log between two short commands.
//! Prefetching must not delay other jobs. A prefetched job therefore needs nothing but a slot, and prefetching never
//! skips a job with a higher priority.

use std::sync::Arc;

use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{Claim, ClaimTarget, panic_record},
    ids::JobId,
    job::{Job, Status, dependency},
    refusal::{ClaimCause, Refusal},
    remainder::POSTPONED,
};

use crate::{
    commands::{
        placement::{
            claim_context::{ClaimContext, can_prefetch},
            reservation,
        },
        settle, start_deadline,
        workflow::orphans,
    },
    context::ApplyContext,
    migrate::replay,
    query::wait_reasons::WaitReason,
    scheduler::{
        placement::{Capacity, Fit},
        reservation::ReservationPlanner,
        search::Search,
    },
    state::ready::Rank,
};

pub fn claim(context: &mut ApplyContext, claim: &Claim) -> CommandResponse {
    match claim_jobs(context, claim) {
        Ok(grants) => CommandResponse::Claimed(grants),
        Err(refusal) => CommandResponse::Refused(refusal),
    }
}

pub fn claim_jobs(context: &mut ApplyContext, claim: &Claim) -> Result<Vec<Result<ClaimGrant, Refusal>>, Refusal> {
    claim.check()?;

    // A finish in the same request may have unblocked jobs, and this claim should see them.
    settle::settle_before_claim(context);

    let mut claim_context = ClaimContext::new(context, claim);
    let grants: Vec<_> = match &claim.wanted {
        ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => {
            ids.iter().map(|id| claim_by_id(context, &mut claim_context, *id)).collect()
        }
        _ if context.state.is_worker_paused(&claim.worker) => Vec::new(),
        ClaimTarget::Queues(queues) | ClaimTarget::Ahead { queues, .. } => {
            claim_from_queues(context, &mut claim_context, queues).into_iter().map(Ok).collect()
        }
    };

    // An empty response would tell the worker that no job is ready, although the search was cut short.
    if grants.is_empty() && claim_context.has_run_out_of_budget(context) {
        return Ok(vec![Err(POSTPONED)]);
    }

    for grant in grants.iter().flatten() {
        context.record_holder(grant.job);
    }
    Ok(grants)
}

fn claim_from_queues(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
) -> Vec<ClaimGrant> {
    if !context.state.rules().backfilling {
        return replay::claim::claim_from_queues(context, claim_context, queues);
    }

    let mut grants = claim_for_slots(context, claim_context, claim_context.slots());
    if let Some(max) = claim_context.begin_prefetch(context, grants.len()) {
        grants.extend(prefetch(context, claim_context, queues, max));
    }
    grants
}

fn claim_for_slots(context: &mut ApplyContext, claim_context: &mut ClaimContext, max: u32) -> Vec<ClaimGrant> {
    let mut planner = ReservationPlanner::new(context.state, claim_context.claim);
    let mut grants = Vec::new();

    while grants.len() < max as usize && !claim_context.is_full(context) {
        // The previous grant has changed the first job of a class, and may have filled a limit group.
        context.state.refresh_ready();
        let Some(next) = Search::new(context.state, claim_context.claim, &claim_context.capacity).next_job() else {
            break;
        };
        if claim_context.yield_to_wakeups(context, next) {
            break;
        }
        if claim_context.withdraw_if_due(context, next) {
            continue;
        }

        // A new reservation can rule out this job, so the loop then searches again.
        match planner.before_grant(context.state, &claim_context.capacity, &context.state.live[&next]) {
            Some((overtaken_job, capacity)) => reservation::reserve(context, overtaken_job, capacity),
            None => grants.extend(claim_context.try_grant(context, next)),
        }
    }
    grants
}

/// Prefetches jobs. Stops at the first job that cannot be prefetched, whether or not that job fits.
pub fn prefetch(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let mut grants = Vec::new();
    while grants.len() < max as usize
        && !claim_context.is_full(context)
        && let Some(next) = first_of_any_size(context, claim_context.claim, queues)
        && can_prefetch(context, next.id)
        && !follows_constrained_job(context, queues, next)
        && !claim_context.yield_to_wakeups(context, next.id)
    {
        if !claim_context.withdraw_if_due(context, next.id) {
            grants.extend(claim_context.try_grant(context, next.id));
        }
    }
    grants
}

fn first_of_any_size(context: &mut ApplyContext, claim: &Claim, queues: &[Arc<str>]) -> Option<Rank> {
    context.state.refresh_ready();
    Search::new(context.state, claim, &Capacity::default()).run(queues)
}

/// Returns whether an earlier job waits for a limit group or a named resource. A search skips those jobs.
fn follows_constrained_job(context: &ApplyContext, queues: &[Arc<str>], next: Rank) -> bool {
    let open = queues.iter().filter(|queue| !context.state.is_paused(queue));
    open.filter_map(|queue| context.state.ready.constrained(queue).next()).any(|first| first < (next.priority, next.id))
}

/// Claims a job that the request specifies by ID.
fn claim_by_id(context: &mut ApplyContext, claim_context: &mut ClaimContext, id: JobId) -> Result<ClaimGrant, Refusal> {
    orphans::cancel_if_due(context, id);
    context.batches().hold_if_due(id);
    context.move_if_due(id);
    start_deadline::expire_if_due(context, id);
    let job = context.find_authorized(id)?.require_waiting()?;

    if let Some(cause) = obstacle(context, claim_context, job) {
        return Err(Refusal::Claim { status: job.status(), cause });
    }
    if claim_context.is_full(context) {
        return Err(Refusal::Claim { status: job.status(), cause: ClaimCause::ResponseFull });
    }
    claim_context.try_grant(context, id).ok_or_else(panic_record::panic_rejection)
}

/// Returns the first reason why the claim cannot have this job.
fn obstacle(context: &ApplyContext, claim_context: &ClaimContext, job: &Job) -> Option<ClaimCause> {
    let state = &*context.state;
    let claim = claim_context.claim;

    // A claim for any state overrides a delay, a suspension and a paused queue, but never a dependency.
    let takes_any_state = matches!(claim.wanted, ClaimTarget::AnyState(_));
    let is_held_back = matches!(job.status(), Status::Delayed | Status::Suspended);
    if job.status() != Status::Queued && !(takes_any_state && is_held_back) {
        return state.wait_reasons(job.id).first().map(|reason| not_ready_cause(context, reason));
    }
    if is_held_back && !dependency::are_met(state.dependencies.for_job(job.id), job.current()) {
        return Some(ClaimCause::PendingDependencies);
    }
    if !takes_any_state && state.is_paused(&job.shape.queue) {
        return Some(ClaimCause::QueuePaused { name: (&*job.shape.queue).into() });
    }

    if state.is_worker_paused(&claim.worker) {
        return Some(ClaimCause::WorkerPaused { name: (&*claim.worker).into() });
    }
    // An excluded worker can still ask for the job explicitly.
    if matches!(state.place_on_claim(job, claim, &claim_context.capacity), None | Some(Fit::TooSmall)) {
        return Some(ClaimCause::Mismatch);
    }

    state.first_full_limit(job).map(|limit| ClaimCause::LimitFull { name: (&**limit).into() })
}

fn not_ready_cause(context: &ApplyContext, reason: &WaitReason) -> ClaimCause {
    match reason {
        WaitReason::Failed => ClaimCause::Failed,
        WaitReason::Held => ClaimCause::OnHold,
        WaitReason::Unschedulable => ClaimCause::Unschedulable,
        WaitReason::Delay => ClaimCause::Delay,
        WaitReason::RunAt => ClaimCause::StartTime,
        WaitReason::Job(id) if context.view().can_disclose(*id) => ClaimCause::Dependency { id: *id },
        WaitReason::Job(_) => ClaimCause::HiddenDependency,
        WaitReason::Group(name) => ClaimCause::Group { name: (&**name).into() },
        WaitReason::Step(_) => ClaimCause::AwaitsSteps,
        reason => panic!("{reason:?} applies only to ready or leased jobs"),
    }
}
