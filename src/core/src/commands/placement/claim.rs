//! The `claim` command, which reserves queued jobs for a worker with free slots (docs/workers.md, Claim).
//!
//! To find the highest-priority op, a claim compares the first job of each eligible shape. The cost therefore depends
//! on the number of shapes in the requested queues, never on the number of jobs. The free capacity of limit groups and
//! of the worker only shrinks during a claim, so a shape that does not fit is not examined again.
//!
//! The leader's pool also prefetches jobs, so that a slot does not wait for the log between two short commands.
//! Prefetching must not delay other jobs. A prefetched job therefore needs nothing but a slot, and prefetching never
//! skips a job with a higher priority.

use std::{cmp::Reverse, collections::BinaryHeap, sync::Arc};

use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{
        Claim, ClaimTarget,
        panic_record::{self, BackgroundTask},
    },
    ids::{JobId, Priority},
    job::{Job, JobShape, Lease, LeaseOwner, Needs, Status, dependency},
    refusal::Refusal,
};

use crate::{
    commands::placement::{
        claim_context::ClaimContext,
        reservation::{self, ReservationStatus},
        start_failure,
    },
    query::jobs::WaitReason,
    state::indexes::ShapeKey,
    step::{ApplyContext, authorized_job::AuthorizedJob},
};

pub fn claim(step: &mut ApplyContext, claim: &Claim) -> CommandResponse {
    match claim_jobs(step, claim) {
        Ok(claimed) => CommandResponse::Claimed(claimed),
        Err(refusal) => CommandResponse::Refused(refusal),
    }
}

pub fn claim_jobs(step: &mut ApplyContext, claim: &Claim) -> Result<Vec<Result<ClaimGrant, Refusal>>, Refusal> {
    claim.check()?;
    let mut taker = ClaimContext::new(step, claim);
    let claimed: Vec<_> = match &claim.wanted {
        ClaimTarget::Queues(queues) => {
            claim_for_slots(step, &mut taker, queues, claim.max).into_iter().map(Ok).collect()
        }
        ClaimTarget::Ahead { queues, slots } => {
            let mut claimed = claim_for_slots(step, &mut taker, queues, claim.max.min(*slots));
            if claimed.len() == *slots as usize {
                claimed.extend(prefetch(step, &mut taker, queues, claim.max - slots));
            }
            claimed.into_iter().map(Ok).collect()
        }
        ClaimTarget::Ids(ids) | ClaimTarget::AnyState(ids) => {
            ids.iter().map(|id| claim_by_id(step, &mut taker, *id)).collect()
        }
    };
    claimed.iter().flatten().for_each(|claimed| step.record_holder(claimed.job));
    Ok(claimed)
}

fn claim_for_slots(
    step: &mut ApplyContext,
    taker: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let worker = &taker.claim.worker;
    let max = start_failure::claim_allowance(step, worker).min(max);
    let claimed = claim_by_priority(step, taker, queues, max);
    if !claimed.is_empty() {
        start_failure::start_cooldown(step, worker);
    }
    claimed
}

/// The first job of each shape, ordered by priority and then by ID.
type ShapeHeads = BinaryHeap<Reverse<(Priority, JobId, usize)>>;

fn claim_by_priority(
    step: &mut ApplyContext,
    taker: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let (max, mut claimed) = (max as usize, Vec::new());
    if max == 0 {
        return claimed;
    }
    let mut kept_for = None;
    match reservation::check_reservation(step, taker, queues) {
        ReservationStatus::None => {}
        ReservationStatus::Waiting(urgency) => kept_for = Some(urgency),
        ReservationStatus::Fits(id) => claimed.extend(taker.try_grant(step, id)),
    }
    let shapes = taker.fitting_shapes(step, queues);
    reservation::reserve_limit_slots(step, &shapes);
    let kept_out = kept_for.or_else(|| reservation::find_starved_job(step, taker, queues));
    let mut heads: ShapeHeads = (0..shapes.len()).filter_map(|at| head(step, &shapes, at)).collect();
    while claimed.len() < max {
        let Some(Reverse((priority, id, at))) = heads.pop() else { break };
        if kept_out.is_some_and(|first| first < (priority, id)) {
            break;
        }
        if step.state.first_full_limit(&shapes[at].1, id).is_some()
            || !taker.free.fits(&step.state.needs(&shapes[at].1))
        {
            continue;
        }
        claimed.extend(taker.try_grant(step, id));
        heads.extend(head(step, &shapes, at));
    }
    if let Some((_, id)) = kept_out.filter(|_| claimed.len() < max) {
        reservation::reserve(step, id, Some(&taker.claim.worker));
    }
    claimed
}

/// Prefetches jobs for the pool. Stops at the first job that cannot be prefetched, whether or not that job fits.
fn prefetch(step: &mut ApplyContext, taker: &mut ClaimContext, queues: &[Arc<str>], max: u32) -> Vec<ClaimGrant> {
    let mut claimed = Vec::new();
    if start_failure::claim_allowance(step, &taker.claim.worker) < u32::MAX {
        return claimed;
    }
    // A process ID of 0 marks the lease as prefetched. See `Lease::is_prefetched`.
    taker.holder = Arc::new(LeaseOwner { pid: 0, ..(*taker.holder).clone() });
    let shapes: Vec<ShapeKey> = taker.matching_shapes(step, queues).cloned().collect();
    let mut heads: ShapeHeads = (0..shapes.len()).filter_map(|at| head(step, &shapes, at)).collect();
    while claimed.len() < max as usize {
        let Some(Reverse((_, id, at))) =
            heads.pop().filter(|Reverse((_, id, at))| can_prefetch(step, &shapes[*at].1, *id))
        else {
            break;
        };
        claimed.extend(taker.try_grant(step, id));
        heads.extend(head(step, &shapes, at));
    }
    claimed
}

/// Returns whether a job can be prefetched. The job must need nothing but a slot. It must also be safe to rerun,
/// because it is unknown whether the job ran if the pool is lost.
fn can_prefetch(step: &ApplyContext, shape: &JobShape, id: JobId) -> bool {
    let takes_a_slot_only = shape.limits.is_empty() && step.state.needs(shape) == Needs::default();
    takes_a_slot_only && step.live_job(id).is_some_and(|job| job.policy.rerun_on_loss)
}

fn head(step: &ApplyContext, shapes: &[ShapeKey], at: usize) -> Option<Reverse<(Priority, JobId, usize)>> {
    let (priority, id) = step.state.indexes.first_ready(&shapes[at], |id| !step.state.faults.is_job_suspended(id))?;
    Some(Reverse((priority, id, at)))
}

impl ClaimContext<'_> {
    fn try_grant(&mut self, step: &mut ApplyContext, id: JobId) -> Option<ClaimGrant> {
        step.run_background_task(BackgroundTask::Job(id), |step| self.grant(step, AuthorizedJob::system(id)))
    }

    fn grant(&mut self, step: &mut ApplyContext, named: AuthorizedJob) -> ClaimGrant {
        let id = named.id();
        let (lease_id, now) = (step.next_lease_id(), step.now());
        let (claim, holder) = (self.claim, self.holder.clone());
        // Subtract the effective needs, including learned and raised values. Otherwise a claim could overcommit the
        // worker.
        self.free.take(&step.state.needs(&step.live_job(id).expect("a job in the index is live").shape));
        step.grant(named, |job, writer| {
            let length_ms = claim.lease_ms.unwrap_or(job.policy.lease_ms);
            let deadline = (!claim.pool).then(|| now.after(length_ms));
            let lease = Lease { id: lease_id, holder, length_ms, deadline, log_next: 0, cancel_after: false };
            job.grant(lease, claim.start, writer.clocks.wall);
            let attempts = job.current_op().runs().attempts;
            ClaimGrant { job: id, op: job.current() as u32, lease: lease_id, lease_ms: length_ms, attempts }
        })
    }
}

/// Claims a job that the request specifies by ID.
fn claim_by_id(step: &mut ApplyContext, taker: &mut ClaimContext, id: JobId) -> Result<ClaimGrant, Refusal> {
    let found = step.find_authorized(id)?;
    let named = found.authorized();
    let job = found.require_waiting()?;
    let status = job.status();
    match obstacle(step, taker, job) {
        Some(why) => Err(Refusal::NotClaimable { status, why: why.into() }),
        None => step
            .run_background_task(BackgroundTask::Job(id), |step| taker.grant(step, named))
            .ok_or_else(panic_record::panic_rejection),
    }
}

fn obstacle(step: &ApplyContext, taker: &ClaimContext, job: &Job) -> Option<String> {
    let takes_any = matches!(taker.claim.wanted, ClaimTarget::AnyState(_));
    let is_held_back = matches!(job.status(), Status::Delayed | Status::Buried);
    if job.status() != Status::Queued && !(takes_any && is_held_back) {
        return step.state.wait_reasons(job.id).first().map(|held| match held {
            WaitReason::Job(id) if !step.can_disclose(*id) => "it waits for a job out of this token's reach".to_owned(),
            held => held.to_string(),
        });
    }
    if is_held_back && !dependency::are_met(step.state.dependencies.for_job(job.id), job.current()) {
        return Some("it also waits for other jobs".to_owned());
    }
    if !takes_any && step.state.is_paused(&job.shape.queue) {
        return Some(format!("claims from queue {} are paused", job.shape.queue));
    }
    let fits = taker.free.fits(&step.state.needs(&job.shape));
    if !fits || !taker.accepts(&job.current_op().kind, &job.shape) {
        return Some("its kind, resource group or needs do not fit this claim".to_owned());
    }
    step.state.first_full_limit(&job.shape, job.id).map(|limit| format!("limit group {limit} is full"))
}
