//! Claims before feature level 12. Before level 11, they examine every class of the requested queues and throttle
//! unhealthy workers.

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
    commands::placement::{
        self,
        claim_context::{ClaimContext, can_prefetch},
    },
    context::ApplyContext,
    migrate::replay::{
        placement::needs,
        reservation::{self, ReservationStatus},
        start_failure,
    },
    scheduler::placement::claim_accepts,
    state::{indexes::JobClass, ready::Rank},
};

/// The first job of each class with the position of the class, ordered by priority and then by ID.
type ClassHeads = BinaryHeap<Reverse<(Priority, JobId, usize)>>;

pub fn claim_from_queues(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
) -> Vec<ClaimGrant> {
    let is_level_11 = context.state.rules().unified_placement;
    let fill_slots = if is_level_11 { reservation::claim_for_slots } else { claim_for_slots };
    let prefetch_jobs = if is_level_11 { placement::claim::prefetch } else { prefetch };
    let mut claimed = fill_slots(context, claim_context, queues, claim_context.slots());
    if let Some(max) = claim_context.begin_prefetch(context, claimed.len()) {
        claimed.extend(prefetch_jobs(context, claim_context, queues, max));
    }
    claimed
}

fn claim_for_slots(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let worker = &claim_context.claim.worker;
    let max = start_failure::claim_allowance(context, worker).min(max);
    let claimed = claim_by_priority(context, claim_context, queues, max as usize);
    if !claimed.is_empty() {
        start_failure::start_cooldown(context, worker);
    }
    claimed
}

fn prefetch(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let mut claimed = Vec::new();
    if start_failure::claim_allowance(context, &claim_context.claim.worker) < u32::MAX {
        return claimed;
    }

    let classes: Vec<JobClass> = matching_classes(context, claim_context, queues).cloned().collect();
    let mut heads: ClassHeads =
        (0..classes.len()).filter_map(|class_index| head(context, &classes, class_index)).collect();
    while claimed.len() < max as usize {
        let Some(Reverse((_, id, class_index))) = heads.pop().filter(|Reverse((_, id, _))| can_prefetch(context, *id))
        else {
            break;
        };
        claimed.extend(claim_context.try_grant(context, id));
        heads.extend(head(context, &classes, class_index));
    }
    claimed
}

fn claim_by_priority(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: usize,
) -> Vec<ClaimGrant> {
    let mut claimed = Vec::new();
    if max == 0 {
        return claimed;
    }

    let mut reserved = None;
    match reservation::check_reservation(context, claim_context, queues) {
        ReservationStatus::None => {}
        ReservationStatus::Waiting(rank) => reserved = Some(rank),
        ReservationStatus::Fits(id) => claimed.extend(claim_context.try_grant(context, id)),
    }

    let fitting = matching_classes(context, claim_context, queues).filter(|class| fits(context, claim_context, class));
    let classes: Vec<JobClass> = fitting.cloned().collect();
    if context.state.rules().reservations {
        reservation::reserve_limit_slots_among(context, &classes);
    }
    let starved = reserved.or_else(|| find_starved_job(context, claim_context, queues));

    let mut heads: ClassHeads =
        (0..classes.len()).filter_map(|class_index| head(context, &classes, class_index)).collect();
    while claimed.len() < max {
        let Some(Reverse((priority, id, class_index))) = heads.pop() else { break };
        if starved.is_some_and(|starved| (starved.priority, starved.id) < (priority, id)) {
            break;
        }
        if context.state.first_full_limit(&context.state.live[&id]).is_some()
            || !fits(context, claim_context, &classes[class_index])
        {
            continue;
        }
        claimed.extend(claim_context.try_grant(context, id));
        heads.extend(head(context, &classes, class_index));
    }

    if let Some(starved) = starved.filter(|_| claimed.len() < max) {
        reservation::reserve(context, starved.id, Some(&claim_context.claim.worker));
    }
    claimed
}

fn find_starved_job(context: &ApplyContext, claim_context: &ClaimContext, queues: &[Arc<str>]) -> Option<Rank> {
    if !context.state.rules().reservations || claim_context.claim.free.is_none() {
        return None;
    }
    let too_large =
        matching_classes(context, claim_context, queues).filter(|class| !fits(context, claim_context, class));
    let candidates = too_large.filter_map(|class| context.moment().candidate(class));
    let is_starved = |job: &&Job| reservation::is_starved_on_worker(context, claim_context, job);
    candidates.filter(is_starved).map(|job| context.state.rank(job)).min()
}

fn matching_classes<'s>(
    context: &'s ApplyContext,
    claim_context: &ClaimContext,
    queues: &[Arc<str>],
) -> impl Iterator<Item = &'s JobClass> {
    let queues: BTreeSet<&Arc<str>> = queues.iter().filter(|queue| !context.state.is_paused(queue)).collect();
    let classes = queues.into_iter().flat_map(|queue| context.state.indexes.ready(queue)).map(|(class, _)| class);
    classes.filter(|class| {
        !class.excluded.contains_key(&claim_context.claim.worker)
            && claim_accepts(claim_context.claim, &class.kind, &class.shape)
    })
}

fn fits(context: &ApplyContext, claim_context: &ClaimContext, class: &JobClass) -> bool {
    claim_context.capacity.free.fits(&needs(context.state, &class.shape))
}

fn head(context: &ApplyContext, classes: &[JobClass], class_index: usize) -> Option<Reverse<(Priority, JobId, usize)>> {
    let (priority, id) =
        context.state.indexes.first_ready(&classes[class_index], |id| !context.state.faults.is_job_suspended(id))?;
    Some(Reverse((priority, id, class_index)))
}
