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
    applied::{Answer, Claimed},
    command::{
        Claim, Wanted,
        panic_record::{self, Chore},
    },
    ids::{JobId, Priority},
    job::{Holder, Job, Lease, Needs, Shape, Status, dependency},
    refusal::Refusal,
};

use crate::{
    commands::placement::{
        claim_context::Taker,
        reservation::{self, Kept},
        start_failure,
    },
    query::jobs::HeldBy,
    state::indexes::ShapeKey,
    step::{Step, authorized_job::Named},
};

pub fn claim(step: &mut Step, claim: &Claim) -> Answer {
    match take(step, claim) {
        Ok(claimed) => Answer::Claimed(claimed),
        Err(refusal) => Answer::Refused(refusal),
    }
}

pub fn take(step: &mut Step, claim: &Claim) -> Result<Vec<Result<Claimed, Refusal>>, Refusal> {
    claim.check()?;
    let mut taker = Taker::new(step, claim);
    let claimed: Vec<_> = match &claim.wanted {
        Wanted::Queues(queues) => take_for_slots(step, &mut taker, queues, claim.max).into_iter().map(Ok).collect(),
        Wanted::Ahead { queues, slots } => {
            let mut claimed = take_for_slots(step, &mut taker, queues, claim.max.min(*slots));
            if claimed.len() == *slots as usize {
                claimed.extend(take_ahead(step, &mut taker, queues, claim.max - slots));
            }
            claimed.into_iter().map(Ok).collect()
        }
        Wanted::Ids(ids) | Wanted::AnyState(ids) => ids.iter().map(|id| take_one(step, &mut taker, *id)).collect(),
    };
    claimed.iter().flatten().for_each(|claimed| step.note_holder(claimed.job));
    Ok(claimed)
}

fn take_for_slots(step: &mut Step, taker: &mut Taker, queues: &[Arc<str>], max: u32) -> Vec<Claimed> {
    let worker = &taker.claim.worker;
    let max = start_failure::may_claim(step, worker).min(max);
    let claimed = take_most_urgent(step, taker, queues, max);
    if !claimed.is_empty() {
        start_failure::begin_rest(step, worker);
    }
    claimed
}

/// The first job of each shape, ordered by priority and then by ID.
type Heads = BinaryHeap<Reverse<(Priority, JobId, usize)>>;

fn take_most_urgent(step: &mut Step, taker: &mut Taker, queues: &[Arc<str>], max: u32) -> Vec<Claimed> {
    let (max, mut claimed) = (max as usize, Vec::new());
    if max == 0 {
        return claimed;
    }
    let mut kept_for = None;
    match reservation::kept(step, taker, queues) {
        Kept::None => {}
        Kept::Waits(urgency) => kept_for = Some(urgency),
        Kept::Fits(id) => claimed.extend(taker.take(step, id)),
    }
    let shapes = taker.shapes(step, queues);
    reservation::keep_places(step, &shapes);
    let kept_out = kept_for.or_else(|| reservation::kept_out(step, taker, queues));
    let mut heads: Heads = (0..shapes.len()).filter_map(|at| head(step, &shapes, at)).collect();
    while claimed.len() < max {
        let Some(Reverse((priority, id, at))) = heads.pop() else { break };
        if kept_out.is_some_and(|first| first < (priority, id)) {
            break;
        }
        if step.state.full_limit(&shapes[at].1, id).is_some() || !taker.free.fits(&step.state.needs(&shapes[at].1)) {
            continue;
        }
        claimed.extend(taker.take(step, id));
        heads.extend(head(step, &shapes, at));
    }
    if let Some((_, id)) = kept_out.filter(|_| claimed.len() < max) {
        reservation::keep(step, id, Some(&taker.claim.worker));
    }
    claimed
}

/// Prefetches jobs for the pool. Stops at the first job that cannot be prefetched, whether or not that job fits.
fn take_ahead(step: &mut Step, taker: &mut Taker, queues: &[Arc<str>], max: u32) -> Vec<Claimed> {
    let mut claimed = Vec::new();
    if start_failure::may_claim(step, &taker.claim.worker) < u32::MAX {
        return claimed;
    }
    // A process ID of 0 marks the lease as prefetched. See `Lease::waits_for_slot`.
    taker.holder = Arc::new(Holder { pid: 0, ..(*taker.holder).clone() });
    let shapes: Vec<ShapeKey> = taker.keys(step, queues).cloned().collect();
    let mut heads: Heads = (0..shapes.len()).filter_map(|at| head(step, &shapes, at)).collect();
    while claimed.len() < max as usize {
        let Some(Reverse((_, id, at))) = heads.pop().filter(|Reverse((_, id, at))| may_wait(step, &shapes[*at].1, *id))
        else {
            break;
        };
        claimed.extend(taker.take(step, id));
        heads.extend(head(step, &shapes, at));
    }
    claimed
}

/// Returns whether a job can be prefetched. The job must need nothing but a slot. It must also be safe to rerun,
/// because it is unknown whether the job ran if the pool is lost.
fn may_wait(step: &Step, shape: &Shape, id: JobId) -> bool {
    let takes_a_slot_only = shape.limits.is_empty() && step.state.needs(shape) == Needs::default();
    takes_a_slot_only && step.live(id).is_some_and(|job| job.policy.rerun_on_loss)
}

fn head(step: &Step, shapes: &[ShapeKey], at: usize) -> Option<Reverse<(Priority, JobId, usize)>> {
    let (priority, id) = step.state.indexes.head(&shapes[at], |id| !step.state.faults.holds_job(id))?;
    Some(Reverse((priority, id, at)))
}

impl Taker<'_> {
    fn take(&mut self, step: &mut Step, id: JobId) -> Option<Claimed> {
        step.chore(Chore::Job(id), |step| self.grant(step, Named::by_queue(id)))
    }

    fn grant(&mut self, step: &mut Step, named: Named) -> Claimed {
        let id = named.id();
        let (lease_id, now) = (step.next_lease_id(), step.now());
        let (claim, holder) = (self.claim, self.holder.clone());
        // Subtract the effective needs, including learned and raised values. Otherwise a claim could overcommit the
        // worker.
        self.free.take(&step.state.needs(&step.live(id).expect("a job in the index is live").shape));
        step.grant(named, |job, writer| {
            let length_ms = claim.lease_ms.unwrap_or(job.policy.lease_ms);
            let deadline = (!claim.pool).then(|| now.after(length_ms));
            let lease = Lease { id: lease_id, holder, length_ms, deadline, log_next: 0, cancel_after: false };
            job.grant(lease, claim.start, writer.clocks.wall);
            let attempts = job.current_op().runs().attempts;
            Claimed { job: id, op: job.current() as u32, lease: lease_id, lease_ms: length_ms, attempts }
        })
    }
}

/// Claims a job that the request specifies by ID.
fn take_one(step: &mut Step, taker: &mut Taker, id: JobId) -> Result<Claimed, Refusal> {
    let found = step.find(id)?;
    let named = found.named();
    let job = found.waiting()?;
    let status = job.status();
    match obstacle(step, taker, job) {
        Some(why) => Err(Refusal::NotClaimable { status, why: why.into() }),
        None => step.chore(Chore::Job(id), |step| taker.grant(step, named)).ok_or_else(panic_record::refusal),
    }
}

fn obstacle(step: &Step, taker: &Taker, job: &Job) -> Option<String> {
    let takes_any = matches!(taker.claim.wanted, Wanted::AnyState(_));
    let is_held_back = matches!(job.status(), Status::Delayed | Status::Buried);
    if job.status() != Status::Queued && !(takes_any && is_held_back) {
        return step.state.held_by(job.id).first().map(|held| match held {
            HeldBy::Job(id) if !step.may_name(*id) => "it waits for a job out of this token's reach".to_owned(),
            held => held.to_string(),
        });
    }
    if is_held_back && !dependency::are_met(step.state.dependencies.of(job.id), job.current()) {
        return Some("it also waits for other jobs".to_owned());
    }
    if !takes_any && step.state.is_paused(&job.shape.queue) {
        return Some(format!("claims from queue {} are paused", job.shape.queue));
    }
    let fits = taker.free.fits(&step.state.needs(&job.shape));
    if !fits || !taker.wants(&job.current_op().kind, &job.shape) {
        return Some("its kind, resource group or needs do not fit this claim".to_owned());
    }
    step.state.full_limit(&job.shape, job.id).map(|limit| format!("limit group {limit} is full"))
}
