//! Knows whether a callback's inputs are still the members of its batch. Applies since feature level 14.
//!
//! A batch that has a callback with a unique key stores one ID, up to which its callbacks have missed a change.
//! Comparing the members instead would read the whole batch for each resubmitted callback.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{JobRef, Spec},
};

use super::{BatchQueries, Batches, join::awaits_group};
use crate::{
    query::revisions,
    rows::{
        batches::{BatchId, Membership},
        keys,
    },
};

/// How many jobs are examined to find out whether a member waits for a callback. Beyond that, the member counts as an
/// input, which can repeat a callback but never keeps a stale one.
const ANCESTORS_EXAMINED_MAX: usize = 32;
/// Beyond this many later jobs, a waiting callback stays outdated, with the same consequence.
const ADDED_MEMBERS_EXAMINED_MAX: usize = 1000;

impl Batches<'_, '_> {
    /// Starts to record the changes of a callback's batches, if a resubmission can find that callback.
    pub(super) fn watch_batches(&mut self, spec: &Spec, bindings: &[(Arc<str>, BatchId)]) {
        if !self.rules.dependencies_follow_repairs || spec.unique.is_none() {
            return;
        }
        for (_, batch) in bindings {
            if self.context.read(keys::OutdatedCallbacks(*batch)).is_none() {
                self.context.state.changes.put(keys::OutdatedCallbacks(*batch), 0);
            }
        }
    }

    pub(super) fn stop_watching(&mut self, batch: BatchId) {
        if self.last_outdated_callback(batch).is_some() {
            self.context.state.changes.delete(keys::OutdatedCallbacks(batch));
        }
    }

    /// No existing callback waits for a member that is added now.
    pub(super) fn note_added_member(&mut self, batch: BatchId, spec: &Spec) {
        let last = self.last_earlier_job();
        if self.last_outdated_callback(batch).is_some_and(|old| old < last)
            && !self.queries().follows_callback(batch, spec)
            && !self.replaces_member(batch, spec)
        {
            self.context.state.changes.put(keys::OutdatedCallbacks(batch), last.0);
        }
    }

    /// Call this after members were replaced. The waiting callbacks have missed nothing if every added member has taken
    /// the place of an earlier one.
    pub fn recheck_outdated_callbacks(&mut self, group: &Arc<str>) {
        if !self.rules.keyed_work_converges {
            return;
        }
        let owner = self.requesting_owner();
        let Some(batch) = self.queries().current_batch(group, &owner) else { return };
        let Some(last) = self.last_outdated_callback(batch.id) else { return };
        let Some((waiting, _)) = self.index().callbacks(batch.id, JobId(0)..=last).next() else {
            return;
        };

        let (later, is_complete) =
            self.context.state.later_members(self.rows, &batch, waiting, ADDED_MEMBERS_EXAMINED_MAX);
        if is_complete
            && later.iter().all(|(id, membership)| !membership.has_result() || membership.rank(*id) < waiting)
        {
            self.context.state.changes.put(keys::OutdatedCallbacks(batch.id), waiting.0 - 1);
        }
    }

    /// Returns whether a keyed job is about to take the place of a member.
    fn replaces_member(&self, batch: BatchId, spec: &Spec) -> bool {
        let applies = spec.revision.is_some() && self.rules.keyed_work_converges;
        let Some(key) = spec.unique.as_ref().filter(|_| applies) else { return false };

        let finished = revisions::last_finished(&self.context.state.changes, self.rows, key);
        let predecessors = self.context.state.indexes.jobs_with_unique_key(key).chain(finished);
        predecessors.filter_map(|id| self.context.state.membership(self.rows, id, batch)).any(Membership::is_counted)
    }

    /// A callback that is still waiting receives the member's successor, so only the earlier callbacks miss the change.
    pub(super) fn note_replaced_member(&mut self, batch: BatchId, id: JobId) {
        let Some(old) = self.last_outdated_callback(batch) else { return };
        let newest = self.last_earlier_job();
        let first_waiting = self.index().callbacks(batch, JobId(old.0 + 1)..=newest).next();
        let last = first_waiting.map_or(newest, |(callback, _)| JobId(callback.0 - 1));

        if old < last && self.context.spec(id).is_none_or(|spec| !self.queries().follows_callback(batch, &spec)) {
            self.context.state.changes.put(keys::OutdatedCallbacks(batch), last.0);
        }
    }

    fn last_outdated_callback(&self, batch: BatchId) -> Option<JobId> {
        self.rules.dependencies_follow_repairs.then(|| self.context.read(keys::OutdatedCallbacks(batch)))?.map(JobId)
    }

    fn last_earlier_job(&self) -> JobId {
        self.context.batch_scope.last_job_before_list.unwrap_or(self.context.state.counters.last_job)
    }
}

impl BatchQueries<'_, '_> {
    /// Returns whether a member is a callback of its group, or waits for one. If such a member outdated the callback,
    /// the two would repeat each other with every resubmission.
    pub(super) fn follows_callback(&self, batch: BatchId, member: &Spec) -> bool {
        let group = self.batch(batch).group;
        if awaits_group(member, &group) {
            return true;
        }

        let mut unvisited: BTreeSet<JobId> = awaited_ids(member).collect();
        for _ in 0..ANCESTORS_EXAMINED_MAX {
            let Some(id) = unvisited.pop_last() else { break };
            let Some(spec) = self.context.spec(id) else { continue };
            if awaits_group(&spec, &group) {
                return true;
            }
            unvisited.extend(awaited_ids(&spec));
        }
        false
    }
}

fn awaited_ids(spec: &Spec) -> impl Iterator<Item = JobId> {
    spec.awaited().filter_map(|on| if let JobRef::Id(id) = on { Some(*id) } else { None })
}
