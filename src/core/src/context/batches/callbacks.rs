//! Binds dependencies on groups to batches, and delivers the outcomes of those batches.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Dependency, Spec, dependency::group_dependencies},
};

use crate::{
    context::ApplyContext,
    query::waiters::Waiters,
    rows::{
        Row, RowKey,
        batches::{Batch, BatchId, SHARED_OWNER},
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
            if !dep.accept.is_empty() && !dep.is_pending() {
                let batches: Vec<BatchId> = bindings.iter().filter(|(of, _)| of == group).map(|(_, id)| *id).collect();
                self.end_by_callback(&batches, id, spec.submitted_by.as_deref());
            }
        }
        if !bindings.is_empty() {
            self.state.changes.put(RowKey::AwaitedBatches(id), Row::AwaitedBatches(bindings));
        }
    }

    pub(super) fn unbind_batches(&mut self, id: JobId) {
        for (_, batch) in self.state.bindings(self.rows, id) {
            self.state.changes.delete(RowKey::AwaitedBatches(id));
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
            if !self.has_budget() {
                return None;
            }
            self.charge_visits(1);
            let Some(due) = self.state.next_due_callback(self.rows, batch) else {
                self.state.dependencies.batches.due.pending.remove(&batch);
                continue;
            };
            let state = &mut *self.state;
            let wait = state.dependencies.resolve_batches(&mut state.changes, due.id, due.position, due.outcome);
            let user = self.spec(due.id).and_then(|(spec, _)| spec.submitted_by.clone());
            self.end_by_callback(&wait.batches, due.id, user.as_deref());
            return Some(due.id);
        }
    }

    /// Ends the batches whose entire outcome has reached a callback. The callback of a mere observer ends nothing,
    /// because the owner's later callbacks would miss the failures.
    fn end_by_callback(&mut self, batches: &[BatchId], callback: JobId, user: Option<&str>) {
        for id in batches {
            let batch = self.batch(*id);
            let may_end =
                *batch.owner == *SHARED_OWNER || user.is_none_or(|it| self.state.may_change_batch(it, &batch));
            if may_end && !batch.has_ended && batch.last_member < Some(callback) {
                self.save_batch(Batch { has_ended: true, ..batch });
            }
        }
    }
}
