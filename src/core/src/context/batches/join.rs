//! Decides which batches a job joins, and when a new batch starts.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{JobRef, Origin, Spec},
    limits,
};

use super::{BatchQueries, Batches, Parent};
use crate::rows::{
    batches::{Batch, BatchId, BatchRole, Membership, SUBMISSION_GROUP_PREFIX, ScheduleRun, Standing},
    keys,
};

/// How a job that rejoins no batch arrives in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Arrival {
    Work,
    /// The job is a callback of the work before it.
    Continuation,
}

impl Batches<'_, '_> {
    /// Makes the changes that affect the outcome of a new job's dependencies. Returns the places that the job has taken
    /// from its original, for [`Self::add_job`].
    pub fn prepare_job(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) -> Vec<Membership> {
        self.enter_run(id, spec, origin);
        self.bind_to_run(id, spec, origin);
        self.bind_turns(id, spec, origin);
        match origin {
            Some(Origin::Rerun(original)) if self.rules.successors_take_places => {
                self.copy_bindings(original, id, spec);
                self.take_places_of(original, id)
            }
            _ if self.rules.keyed_work_converges => self.take_callback_places(spec),
            _ => Vec::new(),
        }
    }

    /// Adds a job that is about to be created to its batches.
    pub fn add_job(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>, taken_over: Vec<Membership>) {
        if !self.rules.batches {
            return;
        }
        if !self.rules.membership_defines_batches {
            return self.join_batches_by_spec(id, spec, origin);
        }

        let mut inherited = self.queries().inherit_from_parent(spec, origin);
        for membership in
            inherited.iter_mut().filter(|membership| !spec.groups.contains(&self.batch(membership.batch).group))
        {
            membership.role = BatchRole::Outsider;
        }
        if !inherited.is_empty() {
            self.record_descendant(id, origin);
        }

        inherited.extend(taken_over);
        inherited.extend(self.place_in_run(spec, origin));
        self.record_lineage(id, origin);

        let mut is_repair = false;
        if let Some(key) = &spec.unique {
            for group in &spec.groups {
                // A job that repairs another user's batch is a guest there, so that it also joins its submitter's batch.
                let superseded = self.supersede_failures(group, key, id);
                is_repair |= !superseded.is_empty();
                inherited.extend(superseded.into_iter().map(|old| Membership { role: BatchRole::Guest, ..old }));
            }
        }

        if is_repair {
            self.add_places_in_next_batches(id, spec, origin, &mut inherited);
        }
        keep_lowest_ranks(&mut inherited);
        self.continue_merged_batches(spec, origin);
        self.complete_memberships(id, spec, inherited);
        self.record_owner(id, spec, origin);
        self.leave_run();

        if is_repair {
            self.reopen_batches(spec, origin);
        }
    }

    /// Updates the batches of a live job whose groups an edit changes.
    pub fn edit_job(&mut self, id: JobId, old: &Spec, new: &Spec) {
        if !self.rules.batches || old.groups == new.groups {
            return;
        }
        let is_left = |membership: &Membership| {
            membership.is_in_group() && self.edit_leaves(&self.batch(membership.batch), old, new)
        };
        let (left, kept): (Vec<_>, Vec<_>) = self.index().memberships(id).into_iter().partition(is_left);
        self.complete_memberships(id, &Spec { submitted_by: old.submitted_by.clone(), ..new.clone() }, kept);
        left.iter().for_each(|membership| self.schedule_expiry(membership.batch));
        self.note_waiting_again(id);
    }

    /// Returns whether an edit removes a member from this batch. A user cannot take a job away from another user.
    fn edit_leaves(&self, batch: &Batch, old: &Spec, new: &Spec) -> bool {
        if new.groups.contains(&batch.group) {
            return false;
        }
        let may_change = self.can_remove_member(batch);
        !self.rules.membership_defines_batches || (old.groups.contains(&batch.group) && may_change)
    }

    /// Counts a retried job in the batches in which it failed.
    pub(super) fn rejoin_batches(&mut self, id: JobId, spec: &Spec, mut memberships: Vec<Membership>) {
        for membership in memberships.iter_mut().filter(|membership| membership.standing == Standing::Dropped) {
            membership.standing = Standing::Counted;
        }
        self.complete_memberships(id, spec, memberships);
    }

    /// Call this before a suspended job is requeued. It counts again, and a retry is subject to its failure limit.
    pub fn requeue_job(&mut self, id: JobId) {
        if self.context.state.live[&id].awaits_retry() {
            self.note_arrival(id);
        }

        let memberships = self.index().memberships(id);
        if memberships.iter().any(|membership| membership.standing == Standing::Dropped) {
            let spec = self.context.spec(id).expect("a live job has a spec");
            self.rejoin_batches(id, &spec, memberships);
        }
    }

    /// Keeps callbacks waiting for the deferred children of a job that is about to finish.
    pub fn reserve_for_deferred_children(&mut self, parent: JobId) {
        let index = &mut self.context.state.dependencies.batches;
        for membership in index.counted_memberships(parent) {
            let role = BatchRole::Outsider;
            let standing = Standing::Deferred;
            index.add(parent, Membership { role, standing, ..membership.inherited_from(parent) });
        }
    }

    /// Reverses [`Self::reserve_for_deferred_children`] if the job has no deferred children left.
    pub fn release_deferred_children(&mut self, parent: JobId) {
        if self.context.state.deferred_children.has_parent(parent) {
            return;
        }
        for membership in self.index().deferred_memberships(parent) {
            self.index_mut().remove(parent, membership);
            self.schedule_expiry(membership.batch);
        }
    }

    /// Gives a job these memberships, and a membership in each of its other groups.
    fn complete_memberships(&mut self, id: JobId, spec: &Spec, mut memberships: Vec<Membership>) {
        if !self.rules.membership_defines_batches {
            return self.complete_memberships_by_spec(id, spec, memberships);
        }
        if memberships.is_empty() && spec.groups.is_empty() {
            self.set_memberships(id, &[]);
            return;
        }

        let owner: Arc<str> = self.context.state.batch_owner(spec.submitted_by.as_deref()).into();
        let mut missing = spec.groups.clone();
        let mut places = Vec::new();
        for membership in memberships.drain(..) {
            let batch = self.reactivate_batch(membership.batch);
            if batch.owner == owner || membership.role != BatchRole::Guest {
                missing.remove(&batch.group);
            }
            places.push((membership, batch));
        }

        for group in &missing {
            self.switch_to_next_batch(spec, group, &owner);
            let batch = self.open_batch(id, group, &owner, arrival(spec, group));
            self.note_added_member(batch, spec);
            places.push((Membership::new(batch, BatchRole::Member), self.batch(batch)));
        }

        // In each group, only one current batch can count the job as a `Member`. The submitter's batch is preferred.
        places.sort_by_key(|(_, batch)| batch.owner != owner);
        let mut groups = BTreeSet::new();
        for (membership, batch) in places {
            let role = match role(spec, &batch.group) {
                BatchRole::Outsider if !membership.is_in_group() => BatchRole::Outsider,
                _ if awaits_group(spec, &batch.group) => BatchRole::Callback,
                BatchRole::Member if batch.is_replaced || groups.insert(batch.group) => BatchRole::Member,
                _ => BatchRole::Guest,
            };
            memberships.push(Membership { role, ..membership });
        }

        memberships.sort_unstable();
        self.set_memberships(id, &memberships);
    }

    /// Returns the batch for job `id`, which rejoins no batch.
    pub(super) fn open_batch(&mut self, id: JobId, group: &Arc<str>, owner: &Arc<str>, arrival: Arrival) -> BatchId {
        self.adopt_legacy_totals(group);
        let current = self.queries().current_batch(group, owner).filter(|batch| !self.is_over(batch, arrival));
        let mut batch = current.unwrap_or_else(|| self.start_batch(id, group, owner, None));
        batch.first_member = batch.first_member.min(id);
        batch.is_outdated &= batch.is_replaced;
        if arrival == Arrival::Work {
            batch.last_member = batch.last_member.max(Some(id));
            batch.has_ended = batch.has_had_callback() && self.rules.explicit_batches;
            batch.is_reset = false;
        }
        let batch_id = batch.id;
        self.save_batch(batch);
        batch_id
    }

    /// Makes a new batch the current batch of the run, or else of the owner. The caller saves it.
    pub(super) fn start_batch(
        &mut self,
        first: JobId,
        group: &Arc<str>,
        owner: &Arc<str>,
        run: Option<&ScheduleRun>,
    ) -> Batch {
        if !self.rules.explicit_batches {
            return self.start_batch_after_others(first, group, owner);
        }
        self.adopt_run_batch(group, owner);

        let batch = Batch { run_key: run.map(|run| self.run_key(run, owner)), ..self.new_batch(first, group, owner) };
        if let Some(previous) = self.context.read(batch.current_key()) {
            self.retire_batch(previous);
        }
        self.context.state.changes.put(batch.current_key(), batch.id);
        batch
    }

    /// Takes a batch out of its group's name. Its jobs and callbacks keep it.
    pub(super) fn retire_batch(&mut self, id: BatchId) {
        let batch = self.batch(id);
        if !batch.is_replaced {
            self.context.state.changes.delete(batch.current_key());
            self.save_batch(Batch { is_replaced: true, ..batch });
            self.discard_next_batch(id);
            self.schedule_expiry(id);
        }
    }

    pub(super) fn new_batch(&mut self, first_member: JobId, group: &Arc<str>, owner: &Arc<str>) -> Batch {
        self.index_mut().last_id += 1;
        let id = self.index().last_id;
        let group = group.clone();
        let owner = owner.clone();
        self.context.state.changes.put(keys::LastBatch, id);
        Batch { id, group, owner, first_member, last_finished_at: self.context.wall(), ..Batch::default() }
    }

    /// Returns the groups in which a new job descends from a member.
    pub(super) fn inherited_groups(&self, spec: &Spec, origin: Option<Origin>) -> Vec<Arc<str>> {
        self.queries()
            .inherit_from_parent(spec, origin)
            .iter()
            .map(|membership| self.batch(membership.batch).group)
            .collect()
    }
}

impl BatchQueries<'_, '_> {
    pub(super) fn inherit_from_parent(&self, spec: &Spec, origin: Option<Origin>) -> Vec<Membership> {
        let index = &self.context.state.dependencies.batches;
        let is_in_same_group = |membership: &Membership| spec.groups.contains(&self.batch(membership.batch).group);
        match (self.context.batch_scope.parent, origin) {
            (Some(Parent::Finishing(id)), _) => inherit(self.heritable_memberships(id), id).collect(),
            (Some(Parent::Continuing(id)), _) => inherit(index.counted_memberships(id), id).collect(),
            (Some(Parent::Deferred(id)), _) => inherit(index.deferred_memberships(id), id).collect(),
            (Some(Parent::Step(id)), _) => {
                let shared = index.memberships(id).into_iter().filter(is_in_same_group);
                shared
                    .map(|membership| Membership { standing: Standing::Exempt, inherited_rank: None, ..membership })
                    .collect()
            }
            (None, Some(Origin::RunningJob(id))) if self.context.can_submit_for(id) => {
                let (mut inherited, others): (Vec<_>, Vec<_>) =
                    inherit(self.heritable_memberships(id), id).partition(is_in_same_group);

                // The member doesn't know the group of its submission, whose callbacks must wait for this job too.
                if self.context.state.rules().explicit_batches && !inherited.is_empty() {
                    let is_submission =
                        |place: &Membership| self.batch(place.batch).group.starts_with(SUBMISSION_GROUP_PREFIX);
                    inherited.extend(others.into_iter().filter(is_submission));
                }
                inherited
            }
            (None, _) => Vec::new(),
        }
    }

    /// The child of a replaced job also inherits, and then follows that job out. It would otherwise be a new member.
    fn heritable_memberships(&self, id: JobId) -> Vec<Membership> {
        let follows_parent = self.context.state.rules().descendants_follow_parents;
        let mut memberships = self.context.state.dependencies.batches.memberships(id);
        memberships.retain(|membership| {
            membership.is_counted() || (follows_parent && membership.standing == Standing::Replaced)
        });
        memberships
    }

    pub(super) fn current_batch(&self, group: &Arc<str>, owner: &Arc<str>) -> Option<Batch> {
        match self.context.batch_scope.run_batches.get(group) {
            Some(batch) => Some(self.batch(*batch)),
            None => self.context.state.batch_by_hand(self.context.rows, group, owner),
        }
    }
}

/// Returns the role that a job's own spec gives it in a group.
pub(super) fn role(spec: &Spec, group: &Arc<str>) -> BatchRole {
    if !spec.groups.contains(group) {
        return BatchRole::Outsider;
    }
    if awaits_group(spec, group) { BatchRole::Callback } else { BatchRole::Member }
}

pub(super) fn awaits_group(spec: &Spec, group: &Arc<str>) -> bool {
    spec.awaited().any(|on| matches!(on, JobRef::Group(awaited) if awaited == group))
}

/// Keeps one membership per batch. A generation of children can add groups, so only the newest batches remain.
pub(super) fn keep_lowest_ranks(inherited: &mut Vec<Membership>) {
    inherited.sort_by_key(|membership| {
        (std::cmp::Reverse(membership.batch), membership.standing, membership.inherited_rank)
    });
    inherited.dedup_by_key(|membership| membership.batch);
    inherited.truncate(limits::INHERITED_BATCHES_MAX);
}

pub(super) fn arrival(spec: &Spec, group: &Arc<str>) -> Arrival {
    let mut with_status = spec.ops.iter().flat_map(|op| &op.depends).filter(|depends| !depends.accept.is_empty());
    let is_callback = with_status.any(|depends| matches!(&depends.on, JobRef::Group(awaited) if awaited == group));
    if is_callback { Arrival::Continuation } else { Arrival::Work }
}

fn inherit(memberships: Vec<Membership>, from: JobId) -> impl Iterator<Item = Membership> {
    memberships.into_iter().map(move |membership| membership.inherited_from(from))
}
