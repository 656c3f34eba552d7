//! Binds dependencies on groups to batches, and delivers the outcomes of those batches.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Dependency, JobRef, OnConflict, Origin, Spec, Status, dependency::group_dependencies},
};

use super::{
    BatchQueries, Batches,
    join::{Arrival, arrival, awaits_group},
};
use crate::{
    query::{revisions, waiters::Waiters},
    rows::{
        batches::{Batch, BatchId, Membership, SHARED_OWNER},
        keys,
    },
};

impl Batches<'_, '_> {
    /// Binds a job's dependencies on groups to the current batches. A retried job keeps the batches that it has. Call
    /// this before the job joins its groups, which can start a new batch.
    pub fn bind(&mut self, id: JobId, spec: &Spec, deps: &[Dependency]) {
        if !self.rules.batches || deps.iter().all(|dep| dep.group_position().is_none()) {
            return;
        }

        let groups: BTreeMap<u32, Arc<str>> = group_dependencies(spec).collect();
        let mut bindings = self.context.state.bindings(self.rows, id);
        for (dep, group) in deps.iter().filter_map(|dep| Some((dep, &groups[&dep.group_position()?]))) {
            if bindings.iter().all(|(bound, _)| bound != group) {
                self.adopt_legacy_totals(group);
                for batch in self.context.state.batches_for(self.rows, group, spec.submitted_by.as_deref()) {
                    bindings.push((group.clone(), batch.id));
                    self.save_batch(Batch { references: batch.references + 1, ..batch });
                }
            }

            if !dep.is_pending() && dep.group_position().is_some_and(|position| self.reads_outcome(spec, position)) {
                let batches: Vec<BatchId> =
                    bindings.iter().filter(|(bound_group, _)| bound_group == group).map(|(_, id)| *id).collect();
                self.record_callback(&batches, id, spec.submitted_by.as_deref());
            }
        }

        self.start_reading_batches(id, &bindings);
        self.watch_batches(spec, &bindings);
        if !bindings.is_empty() {
            self.context.state.changes.put(keys::AwaitedBatches(id), bindings);
        }
    }

    /// Binds a job that waits for its turn outside a run. Its group protects something, so the job also waits for the
    /// operators' jobs, and for a run whose job is ahead of it.
    pub(super) fn bind_turns(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        let applies = self.rules.explicit_batches && !matches!(origin, Some(Origin::Rerun(_)));
        if !applies || !spec.names_a_group() {
            return;
        }

        let owner = self.queries().owner_of(spec);
        let bound = self.context.state.bindings(self.rows, id);
        let mut bindings = Vec::new();
        for group in spec.groups.iter().filter(|group| awaits_group(spec, group) && !is_callback_of(spec, group)) {
            if bound.iter().any(|(other, _)| other == group) {
                continue;
            }

            let own = self.batch_with_turn(id, group, &owner);
            let mut batches = self.context.state.batches_of_users(self.rows, group);
            let ahead = self.context.state.live_members(group, JobId(0)..id).next_back();
            let places = ahead.map_or_default(|ahead| self.index().memberships(ahead));
            let of_ahead = places.into_iter().map(|place| self.batch(place.batch));
            batches.extend(of_ahead.filter(|batch| batch.group == *group && batch.run_key.is_some()));

            batches.retain(|batch| {
                own.as_ref().is_none_or(|own| {
                    self.context.state.may_change_batch(self.rows, &batch.owner, batch.last_member, own)
                })
            });
            bindings.extend(batches.into_iter().map(|batch| (group.clone(), batch.id)));
        }

        if !bindings.is_empty() {
            bindings.iter().for_each(|(_, batch)| self.edit_batch(*batch, |batch| batch.references += 1));
            self.context.state.changes.put(keys::AwaitedBatches(id), [bound, bindings].concat());
        }
    }

    /// Returns the owner's batch if it had members before. Without any binding, the job would wait for finished runs.
    fn batch_with_turn(&mut self, id: JobId, group: &Arc<str>, owner: &Arc<str>) -> Option<Batch> {
        self.adopt_legacy_totals(group);
        let own = self.queries().current_batch(group, owner);
        if own.is_none() && !self.context.state.batches_for(self.rows, group, Some(owner)).is_empty() {
            self.open_batch(id, group, owner, Arrival::Continuation);
        }
        own.filter(|batch| batch.last_member.is_some())
    }

    /// Binds the rerun of a callback to the batches of the original, which may no longer be current.
    pub(super) fn copy_bindings(&mut self, original: JobId, copy: JobId, spec: &Spec) {
        if self.context.find_unchecked(original).is_some_and(|found| self.context.can_change_job(found.job())) {
            let mut bindings = self.context.state.bindings(self.rows, original);
            bindings.retain(|(group, _)| awaits_group(spec, group));
            self.bind_to(copy, bindings);
        }
    }

    /// Binds a new job to these batches. [`Self::bind`] adds those of its other groups.
    pub(super) fn bind_to(&mut self, id: JobId, bindings: Vec<(Arc<str>, BatchId)>) {
        bindings.iter().for_each(|(_, batch)| self.edit_batch(*batch, |batch| batch.references += 1));
        if !bindings.is_empty() {
            self.context.state.changes.put(keys::AwaitedBatches(id), bindings);
        }
    }

    pub(super) fn unbind_batches(&mut self, id: JobId) {
        for (_, batch) in self.context.state.bindings(self.rows, id) {
            self.context.state.changes.delete(keys::AwaitedBatches(id));
            self.edit_batch(batch, |batch| batch.references -= 1);
            self.schedule_expiry(batch);
        }
    }

    /// Call this when an existing job waits again. A descendant that waits for this job may now wait for its own
    /// callback, which must then ignore the descendant.
    pub fn note_waiting_again(&mut self, id: JobId) {
        if !self.context.state.dependencies.has_pending(id) {
            return;
        }
        if !self.rules.entry_budget {
            return self.index_mut().recheck_descendants();
        }
        self.context.batch_scope.waiting_again.push(id);
    }

    /// Schedules a check of the batches in which a job waits for one of the jobs that wait again. One traversal serves
    /// all of those jobs, because a traversal per job would be quadratic for a chain.
    pub fn recheck_callbacks(&mut self) {
        let ids = std::mem::take(&mut self.context.batch_scope.waiting_again);
        if ids.is_empty() || !self.index().has_descendants() {
            return;
        }
        let waiters = Waiters::of_all(self.context.state, ids);
        for batch in waiters.batches.into_keys() {
            self.index_mut().mark_due(batch);
        }
    }

    /// Delivers the outcome of one callback's batches, and returns the callback.
    pub fn resolve_next_callback(&mut self) -> Option<JobId> {
        loop {
            let batch = *self.index().due.pending.first()?;
            if !self.context.has_budget() || self.index().has_moving_descendants() {
                return None;
            }
            self.context.charge_visits(1);
            let Some(due) = self.context.state.next_due_callback(self.rows, batch) else {
                self.index_mut().due.pending.remove(&batch);
                continue;
            };
            let state = &mut *self.context.state;
            let wait = state.dependencies.resolve_batches(&mut state.changes, due.id, due.position, due.outcome);
            let spec = self.context.spec(due.id).expect("a live job has a spec");
            if self.reads_outcome(&spec, due.position) {
                self.record_callback(&wait.batches, due.id, spec.submitted_by.as_deref());
            }
            return Some(due.id);
        }
    }

    /// Returns whether the dependency at this position does more than wait for its turn.
    fn reads_outcome(&self, spec: &Spec, position: u32) -> bool {
        let depends = spec.ops.iter().flat_map(|op| &op.depends).nth(position as usize);
        depends.is_some_and(|depends| match &depends.on {
            JobRef::Group(group) if self.rules.explicit_batches => is_callback_of(spec, group),
            _ => !depends.accept.is_empty(),
        })
    }

    /// Records that a callback has received the outcome. That of a mere observer must not get the owner's rejected.
    fn record_callback(&mut self, batches: &[BatchId], callback: JobId, user: Option<&str>) {
        if !self.rules.explicit_batches {
            return self.end_by_callback(batches, callback, user);
        }

        for id in batches {
            let batch = self.batch(*id);
            let may_change = *batch.owner == *SHARED_OWNER
                || user.is_none_or(|user| self.context.state.may_change_batch(self.rows, user, Some(callback), &batch));
            if may_change && batch.last_member > Some(JobId(0)) && batch.last_callback < Some(callback) {
                let is_ambiguous = batch.is_ambiguous && batch.last_member > Some(callback);
                self.save_batch(Batch { has_ended: true, last_callback: Some(callback), is_ambiguous, ..batch });
            }
        }
    }

    /// Records that a job without a key has joined the batch after a callback.
    pub fn mark_ambiguous(&mut self, id: BatchId) {
        self.edit_batch(id, |batch| batch.is_ambiguous = true);
    }
}

impl BatchQueries<'_, '_> {
    /// Returns whether a line is or replaces a member, descends from one, or waits for the batch's callback. `found` is the
    /// job that its unique key has found.
    pub fn continues_work(&self, batch: &Batch, spec: &Spec, found: Option<JobId>, policy: OnConflict) -> bool {
        let state = &*self.context.state;
        let is_member =
            |id: JobId| state.membership(self.context.rows, id, batch.id).is_some_and(Membership::is_counted);
        if let Some(id) = found {
            return is_member(id);
        }

        // A member that has succeeded has released its key, unless the submission would have skipped it.
        let replaces_member = spec.unique.as_ref().is_some_and(|key| {
            let has_key = |id: &JobId| {
                policy == OnConflict::SkipSucceeded
                    || self.context.finished_job(*id).is_some_and(|job| job.status() != Status::Success)
            };
            let finished = revisions::last_finished(&state.changes, self.context.rows, key).filter(has_key);
            state.job_with_unique_key(key).into_iter().chain(finished).any(is_member)
                || self.failures_with_key(&batch.group, key).iter().any(|(_, place)| place.batch == batch.id)
        });

        let is_in_group = |membership: &Membership| self.batch(membership.batch).group == batch.group;
        replaces_member
            || self.inherit_from_parent(spec, spec.origin).iter().any(is_in_group)
            || self.follows_callback(batch.id, spec)
    }
}

/// Returns whether the job depends on the group for more than its turn among the group's jobs.
pub fn is_callback_of(spec: &Spec, group: &Arc<str>) -> bool {
    arrival(spec, group) == Arrival::Continuation || (awaits_group(spec, group) && !spec.groups.contains(group))
}
