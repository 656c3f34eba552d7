//! Claims before feature level 11, which examine every class of the requested queues and throttle unhealthy workers.

use std::{
    cmp::Reverse,
    collections::{BTreeSet, BinaryHeap},
    sync::Arc,
};

use raftq_types::{
    applied::ClaimGrant,
    ids::{JobId, Priority},
    job::Job,
};

use crate::{
    commands::{
        legacy::{
            reservation::{self, ReservationStatus},
            start_failure,
        },
        placement::claim_context::{ClaimContext, can_prefetch},
    },
    scheduler::{legacy::needs, placement::claim_accepts},
    state::{indexes::JobClass, ready::Rank},
    step::ApplyContext,
};

/// The first job of each class with the position of the class, ordered by priority and then by ID.
type ClassHeads = BinaryHeap<Reverse<(Priority, JobId, usize)>>;

pub fn claim_for_slots(
    step: &mut ApplyContext,
    context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let worker = &context.claim.worker;
    let max = start_failure::claim_allowance(step, worker).min(max);
    let claimed = claim_by_priority(step, context, queues, max as usize);
    if !claimed.is_empty() {
        start_failure::start_cooldown(step, worker);
    }
    claimed
}

pub fn prefetch(step: &mut ApplyContext, context: &mut ClaimContext, queues: &[Arc<str>], max: u32) -> Vec<ClaimGrant> {
    let mut claimed = Vec::new();
    if start_failure::claim_allowance(step, &context.claim.worker) < u32::MAX {
        return claimed;
    }
    let classes: Vec<JobClass> = matching_classes(step, context, queues).cloned().collect();
    let mut heads: ClassHeads = (0..classes.len()).filter_map(|at| head(step, &classes, at)).collect();
    while claimed.len() < max as usize {
        let Some(Reverse((_, id, at))) = heads.pop().filter(|Reverse((_, id, _))| can_prefetch(step, *id)) else {
            break;
        };
        claimed.extend(context.try_grant(step, id));
        heads.extend(head(step, &classes, at));
    }
    claimed
}

fn claim_by_priority(
    step: &mut ApplyContext,
    context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: usize,
) -> Vec<ClaimGrant> {
    let mut claimed = Vec::new();
    if max == 0 {
        return claimed;
    }
    let mut reserved = None;
    match reservation::check_reservation(step, context, queues) {
        ReservationStatus::None => {}
        ReservationStatus::Waiting(rank) => reserved = Some(rank),
        ReservationStatus::Fits(id) => claimed.extend(context.try_grant(step, id)),
    }
    let fitting = matching_classes(step, context, queues).filter(|class| fits(step, context, class));
    let classes: Vec<JobClass> = fitting.cloned().collect();
    if step.state.rules().reservations {
        reservation::reserve_limit_slots_among(step, &classes);
    }
    let starved = reserved.or_else(|| find_starved_job(step, context, queues));
    let mut heads: ClassHeads = (0..classes.len()).filter_map(|at| head(step, &classes, at)).collect();
    while claimed.len() < max {
        let Some(Reverse((priority, id, at))) = heads.pop() else { break };
        if starved.is_some_and(|starved| (starved.priority, starved.id) < (priority, id)) {
            break;
        }
        if step.state.first_full_limit(&step.state.live[&id]).is_some() || !fits(step, context, &classes[at]) {
            continue;
        }
        claimed.extend(context.try_grant(step, id));
        heads.extend(head(step, &classes, at));
    }
    if let Some(starved) = starved.filter(|_| claimed.len() < max) {
        reservation::reserve(step, starved.id, Some(&context.claim.worker));
    }
    claimed
}

fn find_starved_job(step: &ApplyContext, context: &ClaimContext, queues: &[Arc<str>]) -> Option<Rank> {
    if !step.state.rules().reservations || context.claim.free.is_none() {
        return None;
    }
    let too_large = matching_classes(step, context, queues).filter(|class| !fits(step, context, class));
    let candidates = too_large.filter_map(|class| step.moment().candidate(class));
    let is_starved = |job: &&Job| reservation::is_starved_on_worker(step, context, job);
    candidates.filter(is_starved).map(|job| step.state.rank(job)).min()
}

fn matching_classes<'s>(
    step: &'s ApplyContext,
    context: &ClaimContext,
    queues: &[Arc<str>],
) -> impl Iterator<Item = &'s JobClass> {
    let queues: BTreeSet<&Arc<str>> = queues.iter().filter(|queue| !step.state.is_paused(queue)).collect();
    let classes = queues.into_iter().flat_map(|queue| step.state.indexes.ready(queue)).map(|(class, _)| class);
    classes.filter(|class| {
        !class.excluded.contains_key(&context.claim.worker) && claim_accepts(context.claim, &class.kind, &class.shape)
    })
}

fn fits(step: &ApplyContext, context: &ClaimContext, class: &JobClass) -> bool {
    context.capacity.free.fits(&needs(step.state, &class.shape))
}

fn head(step: &ApplyContext, classes: &[JobClass], at: usize) -> Option<Reverse<(Priority, JobId, usize)>> {
    let (priority, id) = step.state.indexes.first_ready(&classes[at], |id| !step.state.faults.is_job_suspended(id))?;
    Some(Reverse((priority, id, at)))
}
