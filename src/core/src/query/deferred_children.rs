//! Whether the queue takes jobs that were kept for later.

use raftq_types::{feature_level::FeatureLevel, ids::JobId};

use crate::state::State;

/// How many places kept jobs take of those that the queue has.
pub fn reserved(state: &State) -> u64 {
    if state.level >= FeatureLevel(3) { state.kept_jobs.total() } else { 0 }
}

/// So many are submitted at least, if there are as many and the queue is not a small one.
const PART_MIN: u64 = 256;

/// The oldest parent, if there is room for one of its jobs. Up to feature level 6 all had to fit. If they were more than
/// the queue ever takes, they were tried when no other job was live.
pub fn next(state: &State) -> Option<(JobId, u32)> {
    let (parent, count) = state.kept_jobs.first().filter(|_| !state.drain.drained)?;
    let max = state.settings.live_jobs_max;
    if state.level >= FeatureLevel(7) {
        // Each time the rest of the list is written again.
        let least = count.min(PART_MIN).min((max / 10).max(1));
        return (state.live.len() as u64 + least <= max).then_some(parent);
    }
    // Up to level 5 they were refused then, and lost.
    let least = u64::from(state.level >= FeatureLevel(6));
    (state.live.len() as u64 + count.min(max.max(least)) <= max).then_some(parent)
}

/// Whether a tick would submit kept jobs.
pub fn is_due(state: &State) -> bool {
    next(state).is_some()
}
