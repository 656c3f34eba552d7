//! Placement before feature level 11, which is needed to replay older logs.
//!
//! Each function has its own definition of the workers that count. Do not make them consistent.

use raftq_types::{
    job::{Job, JobShape, Needs},
    needs::{self, ResourceSelector},
};

use crate::{
    rows::{WorkerOffer, WorkerRecord},
    state::State,
};

/// The number of consecutive start failures at which a worker is considered unhealthy.
pub const UNHEALTHY_STREAK_MIN: u32 = 3;

pub fn needs(state: &State, shape: &JobShape) -> Needs {
    let learned = shape.resource_group.as_ref().and_then(|group| state.learned.get(group));
    needs::effective(
        shape,
        learned,
        |resource: ResourceSelector, amount: u64| all_have_less(state, shape, resource, amount),
        |resource: ResourceSelector, amount: u64| is_out_of_reach(state, shape, resource, amount),
    )
}

/// Returns whether the job's queue has registered workers, and each of them offers less than `amount`.
fn all_have_less(state: &State, shape: &JobShape, resource: ResourceSelector, amount: u64) -> bool {
    let mut serving = state.workers.offers().filter(|offer| serves_queue(state, offer, shape)).peekable();
    state.rules().learned_needs_have_ceiling
        && serving.peek().is_some()
        && serving.all(|offer| has_less(offer, resource, amount))
}

/// Like [`all_have_less`], but also considers the workers that have departed.
fn is_out_of_reach(state: &State, shape: &JobShape, resource: ResourceSelector, amount: u64) -> bool {
    let mut departed = state.feasibility_scan.departed().filter(|offer| serves_queue(state, offer, shape));
    state.rules().unreachable_floors_lapse
        && all_have_less(state, shape, resource, amount)
        && departed.all(|offer| has_less(offer, resource, amount))
}

fn serves_queue(state: &State, offer: &WorkerOffer, shape: &JobShape) -> bool {
    if offer.is_pool {
        state.pool.queues.contains(&shape.queue)
    } else {
        offer.queues.is_empty() || offer.queues.contains(&shape.queue)
    }
}

fn has_less(offer: &WorkerOffer, resource: ResourceSelector, amount: u64) -> bool {
    offer.resources.as_ref().and_then(resource).is_some_and(|offered| offered < amount)
}

pub fn resource_ceiling(state: &State, job: &Job, resource: ResourceSelector) -> Option<u64> {
    if !state.rules().raised_needs_have_ceiling {
        return None;
    }
    let kind = &job.current_op().kind;
    let shape = &job.shape;
    let serves = |worker: &&WorkerRecord| {
        if worker.is_pool() {
            state.pool_accepts(kind, shape)
        } else {
            worker.more.queues.contains(&shape.queue) || worker.offer().accepts(state.rules(), kind, shape)
        }
    };
    let serving = state.workers.all().values().filter(serves);
    serving.map(|worker| resource(worker.resources.as_ref()?)).collect::<Option<Vec<u64>>>()?.into_iter().max()
}

pub fn is_unschedulable(state: &State, kind: &str, shape: &JobShape) -> bool {
    let is_for_pool = state.pool_accepts(kind, shape);
    let has_slots = is_for_pool && state.pool.size > 0;
    let with_pools = if state.rules().workers_declare_queues { is_for_pool } else { has_slots };
    let needs = needs(state, shape);
    let departed = state.feasibility_scan.departed().filter(|offer| offer.accepts(state.rules(), kind, shape));
    let pool_is_silent = has_slots && !state.workers.offers().any(|offer| offer.is_pool);
    let is_too_small = |offer: &WorkerOffer| offer.resources.is_some_and(|resources| !resources.fits(&needs));
    let mut known_offers = offers(state, kind, shape, with_pools).peekable();
    !pool_is_silent && known_offers.peek().is_some() && known_offers.chain(departed).all(is_too_small)
}

pub fn has_fitting_offer(state: &State, kind: &str, shape: &JobShape) -> bool {
    let needs = needs(state, shape);
    offers(state, kind, shape, state.pool_accepts(kind, shape))
        .any(|offer| offer.resources.is_none_or(|free| free.fits(&needs)))
}

fn offers<'a>(
    state: &'a State,
    kind: &str,
    shape: &JobShape,
    with_pools: bool,
) -> impl Iterator<Item = &'a WorkerOffer> {
    let serves =
        move |offer: &&WorkerOffer| if offer.is_pool { with_pools } else { offer.accepts(state.rules(), kind, shape) };
    state.workers.offers().filter(serves)
}
