//! Whether a worker may take such jobs, and has what they need.

use raftq_types::{
    feature_level::FeatureLevel,
    job::{KIND_EXEC, KIND_EXEC_AS, KIND_EXEC_TO_FILES, KIND_SLEEP, Shape},
};

use crate::state::{State, workers::Offer};

/// Whether every known worker is too small. A worker that does not say what it has might have anything, and without
/// known workers nothing is impossible.
pub fn is_impossible(state: &State, kind: &str, shape: &Shape) -> bool {
    let is_for_pool = is_for_pool(state, kind, shape);
    let has_slots = is_for_pool && state.pool.size > 0;
    // A pool without slots may get some again.
    let with_pools = if state.level >= FeatureLevel(7) { is_for_pool } else { has_slots };
    let needs = state.needs(shape);
    let gone = state.looks.gone().filter(|offer| offer.takes(state.level, kind, shape));
    let pool_is_silent = has_slots && !state.workers.offers().any(|offer| offer.is_pool);
    let is_too_small = |offer: &Offer| offer.resources.is_some_and(|resources| !resources.fits(&needs));
    let mut known = for_shape(state, kind, shape, with_pools).peekable();
    !pool_is_silent && known.peek().is_some() && known.chain(gone).all(is_too_small)
}

/// Whether the built-in pool takes such jobs when it is active.
pub fn is_for_pool(state: &State, kind: &str, shape: &Shape) -> bool {
    let level = match kind {
        KIND_EXEC | KIND_SLEEP => FeatureLevel::FIRST,
        KIND_EXEC_TO_FILES => FeatureLevel(3),
        KIND_EXEC_AS => FeatureLevel(4),
        _ => return false,
    };
    state.level >= level && state.pool.queues.contains(&shape.queue)
}

/// The offers of all workers that may take such jobs, `with_pools` or without.
pub fn for_shape<'a>(state: &'a State, kind: &str, shape: &Shape, with_pools: bool) -> impl Iterator<Item = &'a Offer> {
    state
        .workers
        .offers()
        .filter(move |offer| if offer.is_pool { with_pools } else { offer.takes(state.level, kind, shape) })
}
