//! Finds everything that cannot end before a job does.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use raftq_types::ids::JobId;

use crate::{
    query::read_budget,
    rows::{
        Cost, RowReader, TypedRows,
        batches::{Batch, BatchId},
        keys,
    },
    state::{State, batches::Activity},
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
    pub(crate) fn of(state: &State, id: JobId) -> Self {
        Self::of_all(state, vec![id])
    }

    pub(crate) fn of_all(state: &State, mut unvisited: Vec<JobId>) -> Self {
        let mut waiters = Self::default();
        while let Some(id) = unvisited.pop() {
            if !waiters.jobs.insert(id) {
                continue;
            }
            unvisited.extend(state.waits.slots_of(id).map(|(step, _)| step.job));
            unvisited.extend(state.dependencies.dependents_of(id));
            unvisited.extend(waiters.visit_groups_of(state, id));
        }

        state.changes.meter.charge(Cost::rows(waiters.jobs.len() as u64));
        waiters
    }

    /// Returns the other jobs that wait for this live job through one of its groups, once for each such dependency.
    ///
    /// Omits the dependencies that an earlier call has covered. Visiting all members of a group therefore costs the sum
    /// of its members and waiters, and not their product.
    pub fn visit_groups_of<'a>(&mut self, state: &'a State, id: JobId) -> impl Iterator<Item = JobId> + use<'a> {
        let groups = &state.dependencies.groups;
        let mut by_group = Vec::new();
        for group in groups.groups_of(id) {
            let last_unvisited = lower(self.groups.entry(group.clone()).or_insert(LAST_JOB), id);
            by_group.push(groups.waiters_after(group, id).take_while(move |waiter| *waiter <= last_unvisited));
        }

        let batches = &state.dependencies.batches;
        let mut by_batch = Vec::new();
        for membership in batches.counted_memberships(id) {
            let rank = membership.rank(id);
            let last_unvisited = lower(self.batches.entry(membership.batch).or_insert(LAST_JOB), rank);
            by_batch.push(batches.callbacks(membership.batch, JobId(rank.0 + 1)..=last_unvisited));
        }

        let callbacks = by_batch.into_iter().flatten().map(|(callback, _)| callback);
        let waiters = by_group.into_iter().flatten().chain(callbacks);
        waiters.filter(move |waiter| *waiter != id).inspect(|_| read_budget::charge(read_budget::EDGE))
    }
}

impl State {
    /// Returns the live jobs in this range that can wait for other jobs, in no particular order and with duplicates.
    pub fn possible_waiters(&self, ids: Range<JobId>) -> impl Iterator<Item = JobId> {
        let ids = ids.start..ids.end.max(ids.start);
        let waiters = self.dependencies.jobs_in(ids.clone()).chain(self.waits.jobs_in(ids));
        waiters.inspect(|_| read_budget::charge(read_budget::EDGE))
    }

    /// Returns false if canceling this live job, as one of `canceled` jobs, ends no job that waits for its groups.
    pub fn can_group_waiters_reject(&self, rows: &dyn RowReader, id: JobId, canceled: u64) -> bool {
        let groups = &self.dependencies.groups;
        let batches = &self.dependencies.batches;
        let can_decide = |batch: BatchId| {
            batches.has_selective_callbacks(batch)
                && !rows.read(keys::Batch(batch)).is_some_and(|batch| self.stays_undecided(&batch, canceled))
        };
        groups.groups_of(id).any(|group| groups.waiters_after(group, id).next().is_some())
            || batches.counted_memberships(id).iter().any(|place| can_decide(place.batch))
    }

    /// An earlier cancellation has doomed the callbacks that need success, and those that need a failure wait for the
    /// last live member. That holds only if every callback waits for all members.
    fn stays_undecided(&self, batch: &Batch, canceled: u64) -> bool {
        let counts = self.batch_counts(batch, |_| true);
        let members = JobId(0)..=batch.last_member.unwrap_or(LAST_JOB);
        counts.canceled > 0
            && counts.errors == 0
            && counts.live() > canceled + 1
            && self.dependencies.batches.callbacks(batch.id, members).next().is_none()
    }

    /// Returns the blocked members of the callback's batches that are newer than the callback, each with its group.
    pub fn later_blocked_members(&self, rows: &dyn RowReader, callback: JobId, limit: usize) -> Vec<(Arc<str>, JobId)> {
        let mut members = Vec::new();
        for (group, batch) in self.bindings(rows, callback) {
            for activity in [Activity::Stalled, Activity::Delayed] {
                let waiting = self.dependencies.batches.ranked_before(batch, activity, LAST_JOB);
                let blocked = waiting.filter(|id| *id > callback && self.dependencies.has_pending(*id));
                let remaining_capacity = limit - members.len();
                members.extend(blocked.take(remaining_capacity).map(|id| (group.clone(), id)));
            }
        }
        members
    }

    /// Returns whether a member of a batch that this callback reads depends on the callback, directly or indirectly.
    pub fn blocks_own_batch(&self, rows: &dyn RowReader, callback: JobId) -> bool {
        let bindings = self.bindings(rows, callback);
        if bindings.is_empty() {
            return false;
        }

        let waiters = Waiters::of_all(self, self.dependents(callback).collect());
        bindings.iter().any(|(_, batch)| waiters.batches.contains_key(batch))
    }
}

/// Lowers the mark to `id`, and returns its previous value. The waiters above the mark have been visited.
fn lower(mark: &mut JobId, id: JobId) -> JobId {
    std::mem::replace(mark, id.min(*mark))
}
