//! Finds everything that cannot end before a job does.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::ids::JobId;

use crate::{
    rows::{Cost, batches::BatchId},
    state::State,
};

const LAST_JOB: JobId = JobId(u64::MAX);

/// A live job and the jobs that wait for it, directly or indirectly.
#[derive(Default)]
pub struct Waiters {
    pub jobs: BTreeSet<JobId>,
    /// The groups of these jobs, each with the lowest ID among them.
    pub groups: BTreeMap<Arc<str>, JobId>,
    /// The batches of these jobs, each with the lowest rank among them.
    pub batches: BTreeMap<BatchId, JobId>,
}

impl Waiters {
    pub fn of(state: &State, id: JobId) -> Self {
        Self::of_all(state, vec![id])
    }

    pub fn of_all(state: &State, mut unvisited: Vec<JobId>) -> Self {
        let mut waiters = Self::default();
        let (groups, batches) = (&state.dependencies.groups, &state.dependencies.batches);
        while let Some(id) = unvisited.pop() {
            if !waiters.jobs.insert(id) {
                continue;
            }
            unvisited.extend(state.waits.slots_of(id).map(|(step, _)| step.job));
            unvisited.extend(state.dependencies.dependents_of(id));
            for group in groups.groups_of(id) {
                let visited = lower(waiters.groups.entry(group.clone()).or_insert(LAST_JOB), id);
                unvisited.extend(groups.waiters_after(group, id).take_while(|waiter| *waiter <= visited));
            }
            for membership in batches.counted_memberships(id) {
                let rank = membership.rank(id);
                let visited = lower(waiters.batches.entry(membership.batch).or_insert(LAST_JOB), rank);
                unvisited.extend(batches.callbacks(membership.batch, JobId(rank.0 + 1)..=visited).map(|(id, _)| id));
            }
        }
        state.changes.meter.charge(Cost::rows(waiters.jobs.len() as u64));
        waiters
    }
}

/// Lowers the mark to `id`, and returns its previous value. The waiters above the mark have been visited.
fn lower(mark: &mut JobId, id: JobId) -> JobId {
    std::mem::replace(mark, id.min(*mark))
}
