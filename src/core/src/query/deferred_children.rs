//! Decides when the queue can accept deferred child jobs.

use raftq_types::ids::JobId;

use crate::state::State;

/// Returns how much of the live job limit is reserved for deferred jobs.
pub fn reserved_capacity(state: &State) -> u64 {
    if state.rules().deferred_children_count_as_live { state.deferred_children.total() } else { 0 }
}

/// The minimum number of jobs to submit together, unless fewer are deferred or the live job limit is small.
const PART_MIN: u64 = 256;

/// Returns the oldest parent with deferred jobs, if enough of them fit. Before feature level 7, all of them must fit,
/// and a list that exceeds the live job limit is tried when no other job is live.
pub fn next_parent(state: &State) -> Option<(JobId, u32)> {
    let (parent, count) = state.deferred_children.first().filter(|_| !state.drain.drained)?;
    let max = state.live_jobs_limit();
    if state.rules().deferred_children_submit_in_parts {
        // Wait until a sizable part fits, because each partial submission rewrites the rest of the list.
        let least = count.min(PART_MIN).min((max / 10).max(1));
        return (state.live.len() as u64 + least <= max).then_some(parent);
    }
    // Before feature level 6, a limit of 0 causes the jobs to be rejected and lost.
    let least = u64::from(state.rules().deferred_children_wait_at_zero_capacity);
    (state.live.len() as u64 + count.min(max.max(least)) <= max).then_some(parent)
}

/// Returns whether a tick would submit deferred jobs.
pub fn is_due(state: &State) -> bool {
    next_parent(state).is_some()
}
