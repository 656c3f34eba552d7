//! Binds dependencies on groups to batches, and delivers the outcomes of those batches.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Dependency, Spec, dependency::group_dependencies},
};

use super::join::awaits_group;
use crate::{
    context::ApplyContext,
    query::waiters::Waiters,
    rows::{
        batches::{Batch, BatchId, SHARED_OWNER},
        keys,
    },
};

impl ApplyContext<'_> {
    /// Binds a job's dependencies on groups to the current batches. A retried job keeps the batches that it has. Call
    /// this before the job joins its groups, which can start a new batch.
    pub fn bind_batches(&mut self, id: JobId, spec: &Spec, deps: &[Dependency]) {
        if !self.state.rules().batches || deps.iter().all(|dep| dep.group_position().is_none()) {
            return;
        }

        let groups: BTreeMap<u32, Arc<str>> = group_dependencies(spec).collect();
        let mut bindings = self.state.bindings(self.rows, id);
        for (dep, group) in deps.iter().filter_map(|dep| Some((dep, &groups[&dep.group_position()?]))) {
            if bindings.iter().all(|(bound, _)| bound != group) {
                self.adopt_legacy_totals(group);
                for batch in self.state.batches_for(self.rows, group, spec.submitted_by.as_deref()) {
                    bindings.push((group.clone(), batch.id));
                    self.save_batch(Batch { references: batch.references + 1, ..batch });
                }
            }

            if !dep.is_pending() && dep.group_position().is_some_and(|position| lists_statuses(spec, position)) {
                let batches: Vec<BatchId> =
                    bindings.iter().filter(|(bound_group, _)| bound_group == group).map(|(_, id)| *id).collect();
                self.end_by_callback(&batches, id, spec.submitted_by.as_deref());
            }
        }

        self.start_reading_batches(id, &bindings);
        self.watch_batches(spec, &bindings);
        if !bindings.is_empty() {
            self.state.changes.put(keys::AwaitedBatches(id), bindings);
        }
    }

    /// Binds the rerun of a callback to the batches of the original, which may no longer be current.
    pub(super) fn copy_bindings(&mut self, original: JobId, copy: JobId, spec: &Spec) {
        if self.find_unchecked(original).is_some_and(|found| self.can_change_job(found.job())) {
            let mut bindings = self.state.bindings(self.rows, original);
            bindings.retain(|(group, _)| awaits_group(spec, group));
            self.bind_to(copy, bindings);
        }
    }

    /// Binds a new job to these batches. [`Self::bind_batches`] adds those of its other groups.
    pub(super) fn bind_to(&mut self, id: JobId, bindings: Vec<(Arc<str>, BatchId)>) {
        bindings.iter().for_each(|(_, batch)| self.edit_batch(*batch, |batch| batch.references += 1));
        if !bindings.is_empty() {
            self.state.changes.put(keys::AwaitedBatches(id), bindings);
        }
    }

    pub(super) fn unbind_batches(&mut self, id: JobId) {
        for (_, batch) in self.state.bindings(self.rows, id) {
            self.state.changes.delete(keys::AwaitedBatches(id));
            self.edit_batch(batch, |batch| batch.references -= 1);
            self.schedule_expiry(batch);
        }
    }

    /// Call this when an existing job waits again. A descendant that waits for this job may now wait for its own
    /// callback, which must then ignore the descendant.
    pub(in crate::context) fn note_waiting_again(&mut self, id: JobId) {
        if !self.state.dependencies.has_pending(id) {
            return;
        }
        if !self.state.rules().entry_budget {
            return self.state.dependencies.batches.recheck_descendants();
        }
        self.waiting_again.push(id);
    }

    /// Schedules a check of the batches in which a job waits for one of the jobs that wait again. One traversal serves
    /// all of those jobs, because a traversal per job would be quadratic for a chain.
    pub fn recheck_callbacks(&mut self) {
        let ids = std::mem::take(&mut self.waiting_again);
        if ids.is_empty() || !self.state.dependencies.batches.has_descendants() {
            return;
        }
        let waiters = Waiters::of_all(self.state, ids);
        for batch in waiters.batches.into_keys() {
            self.state.dependencies.batches.mark_due(batch);
        }
    }

    /// Delivers the outcome of one callback's batches, and returns the callback.
    pub(in crate::context) fn resolve_next_callback(&mut self) -> Option<JobId> {
        loop {
            let batch = *self.state.dependencies.batches.due.pending.first()?;
            if !self.has_budget() || self.state.dependencies.batches.has_moving_descendants() {
                return None;
            }
            self.charge_visits(1);
            let Some(due) = self.state.next_due_callback(self.rows, batch) else {
                self.state.dependencies.batches.due.pending.remove(&batch);
                continue;
            };
            let state = &mut *self.state;
            let wait = state.dependencies.resolve_batches(&mut state.changes, due.id, due.position, due.outcome);
            let spec = self.spec(due.id).expect("a live job has a spec");
            if lists_statuses(&spec, due.position) {
                self.end_by_callback(&wait.batches, due.id, spec.submitted_by.as_deref());
            }
            return Some(due.id);
        }
    }

    /// Ends the batches whose entire outcome has reached a callback. The callback of a mere observer ends nothing,
    /// because the owner's later callbacks would miss the failures.
    fn end_by_callback(&mut self, batches: &[BatchId], callback: JobId, user: Option<&str>) {
        for id in batches {
            let batch = self.batch(*id);
            let may_end =
                *batch.owner == *SHARED_OWNER || user.is_none_or(|user| self.state.may_change_batch(user, &batch));
            if may_end && !batch.has_ended && batch.last_member < Some(callback) {
                self.save_batch(Batch { has_ended: true, ..batch });
            }
        }
    }
}

/// Returns whether the dependency at this position lists statuses. One that does not ignores the batch's outcome.
fn lists_statuses(spec: &Spec, position: u32) -> bool {
    let mut depends = spec.ops.iter().flat_map(|op| &op.depends);
    depends.nth(position as usize).is_some_and(|depends| !depends.accept.is_empty())
}
