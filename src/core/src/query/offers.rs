//! Matches job shapes with the kinds, queues and resources that workers offer.

use raftq_types::{
    feature_level::FeatureLevel,
    job::{JobShape, KIND_EXEC, KIND_EXEC_AS, KIND_EXEC_TO_FILES, KIND_SLEEP},
};

use crate::state::{State, workers::WorkerOffer};

/// Returns whether every known worker is too small. A worker that does not report its resources is assumed to fit.
/// Returns `false` if no workers are known.
pub fn is_unschedulable(state: &State, kind: &str, shape: &JobShape) -> bool {
    let is_for_pool = pool_accepts(state, kind, shape);
    let has_slots = is_for_pool && state.pool.size > 0;
    // Since feature level 7, a pool of size 0 is considered too, because it can be resized.
    let with_pools = if state.level >= FeatureLevel(7) { is_for_pool } else { has_slots };
    let needs = state.needs(shape);
    let gone = state.looks.departed().filter(|offer| offer.accepts(state.level, kind, shape));
    let pool_is_silent = has_slots && !state.workers.offers().any(|offer| offer.is_pool);
    let is_too_small = |offer: &WorkerOffer| offer.resources.is_some_and(|resources| !resources.fits(&needs));
    let mut known = for_shape(state, kind, shape, with_pools).peekable();
    !pool_is_silent && known.peek().is_some() && known.chain(gone).all(is_too_small)
}

/// Returns whether the built-in pool runs jobs of this kind and shape when it is active.
pub fn pool_accepts(state: &State, kind: &str, shape: &JobShape) -> bool {
    let level = match kind {
        KIND_EXEC | KIND_SLEEP => FeatureLevel::FIRST,
        KIND_EXEC_TO_FILES => FeatureLevel(3),
        KIND_EXEC_AS => FeatureLevel(4),
        _ => return false,
    };
    state.level >= level && state.pool.queues.contains(&shape.queue)
}

/// Returns the offers of all workers that accept jobs of this kind and shape. Pools are included if `with_pools` is
/// set.
pub fn for_shape<'a>(
    state: &'a State,
    kind: &str,
    shape: &JobShape,
    with_pools: bool,
) -> impl Iterator<Item = &'a WorkerOffer> {
    state
        .workers
        .offers()
        .filter(move |offer| if offer.is_pool { with_pools } else { offer.accepts(state.level, kind, shape) })
}
