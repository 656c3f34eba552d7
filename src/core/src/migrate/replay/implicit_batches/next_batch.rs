//! Gives a list that overlaps an ended batch a batch of its own.
//!
//! A list can take several requests, and begin with jobs that the ended batch already has. Until a new job arrives, it
//! may be only a repetition or a repair, which must leave the batch whole. Its jobs therefore also join a hidden *next
//! batch*, which becomes current with the first new job. Moving them only then would take unbounded work in one entry.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Origin, Spec, dependency::group_dependencies},
};

use crate::{
    context::batches::{Arrival, BatchQueries, Batches, arrival},
    rows::{
        batches::{Batch, BatchId, BatchRole, Membership},
        keys,
    },
};

impl Batches<'_, '_> {
    /// Call this when a spec's unique key has found job `id`, before its batches are reopened.
    pub(in crate::context::batches) fn join_next_batches(&mut self, id: JobId, spec: &Spec) {
        if !self.queries().collects_next_batches() {
            return;
        }

        for batch in self.resubmitted_batches(spec, spec.origin) {
            if let Some(membership) = self.place_in_next_batch(id, spec, &batch) {
                let stored = self.context.spec(id).expect("each job has a spec");
                self.take_place(id, &stored, membership);
            }
        }
        self.end_next_batches(spec);
    }

    /// Like [`Self::join_next_batches`], for a new job that takes the `memberships` of failures.
    pub(in crate::context::batches) fn add_places_in_next_batches(
        &mut self,
        id: JobId,
        spec: &Spec,
        origin: Option<Origin>,
        memberships: &mut Vec<Membership>,
    ) {
        if !self.queries().collects_next_batches() {
            return;
        }

        for batch in self.resubmitted_batches(spec, origin) {
            if memberships.iter().any(|membership| membership.batch == batch.id) {
                memberships.extend(self.place_in_next_batch(id, spec, &batch));
            }
        }
    }

    /// Call this before a job that the owner's current batch lacks joins the group.
    pub(in crate::context::batches) fn switch_to_next_batch(
        &mut self,
        spec: &Spec,
        group: &Arc<str>,
        owner: &Arc<str>,
    ) {
        let is_in_run = self.context.batch_scope.run_batches.contains_key(group);
        if !self.queries().collects_next_batches() || is_in_run || arrival(spec, group) != Arrival::Work {
            return;
        }
        let Some(current) = self.queries().current_batch(group, owner) else { return };
        let Some(next) = self.next_batch(current.id).filter(|next| !self.trails_list(next, spec)) else { return };

        if self.live_members(current.id) > self.live_members(next.id) {
            // The batch has become active again, for example through a retry, so it continues.
            self.discard_next_batch(current.id);
        } else if self.is_over(&current, Arrival::Work) || self.is_over(&next, Arrival::Work) {
            // The collected jobs belong to an earlier list.
            self.discard_next_batch(current.id);
            self.save_batch(Batch { has_ended: true, ..current });
        } else {
            self.retire_batches(group, owner);
            self.context.state.changes.put(keys::CurrentBatch(group.clone(), owner.clone()), next.id);
            self.save_batch(Batch { is_replaced: false, is_outdated: false, ..self.batch(next.id) });
        }
    }

    /// The next batch then expires like any batch that is not current.
    pub(in crate::context::batches) fn discard_next_batch(&mut self, current: BatchId) {
        let Some(next) = self.next_batch(current) else { return };
        self.context.state.changes.delete(keys::NextBatch(current));
        self.edit_batch(next.id, |batch| batch.references -= 1);
        self.schedule_expiry(next.id);
    }

    /// Returns `None` if the job merely continues the current batch.
    fn place_in_next_batch(&mut self, id: JobId, spec: &Spec, current: &Batch) -> Option<Membership> {
        // Only pruning removes keyed rows.
        if spec.revision.is_some() {
            return None;
        }

        let next = match self.next_batch(current.id) {
            _ if self.is_over(current, Arrival::Work) => self.create_next_batch(id, current),
            Some(next) if self.trails_list(&next, spec) => return None,
            Some(next) if self.is_over(&next, Arrival::Work) => self.create_next_batch(id, current),
            next => next?,
        };

        let membership = Membership::new(next.id, BatchRole::Member);
        self.reopen_batch(next);
        Some(membership)
    }

    /// The caller saves the batch.
    fn create_next_batch(&mut self, first_member: JobId, current: &Batch) -> Batch {
        self.discard_next_batch(current.id);

        let batch = self.new_batch(first_member, &current.group, &current.owner);
        self.context.state.changes.put(keys::NextBatch(current.id), batch.id);
        Batch { is_replaced: true, is_outdated: true, references: 1, ..batch }
    }

    /// A reused callback does not run again, but it still marks the end of its list.
    fn end_next_batches(&mut self, spec: &Spec) {
        for (_, group) in group_dependencies(spec) {
            if arrival(spec, &group) == Arrival::Continuation
                && let Some(current) = self.queries().current_batch(&group, &self.queries().owner_of(spec))
                && let Some(next) = self.next_batch(current.id)
            {
                self.save_batch(Batch { has_ended: true, ..next });
            }
        }
    }

    /// Returns whether a job waits for the callback that has ended a list, so that it does not begin another list.
    fn trails_list(&self, next: &Batch, spec: &Spec) -> bool {
        next.has_ended && self.queries().follows_callback(next.id, spec)
    }

    fn next_batch(&self, current: BatchId) -> Option<Batch> {
        if !self.rules.lists_own_batches {
            return None;
        }
        self.context.read(keys::NextBatch(current)).map(|id| self.batch(id))
    }

    pub(in crate::context::batches) fn live_members(&self, batch: BatchId) -> u64 {
        self.index().live_counts(batch).map(|(_, counts)| counts.total()).sum()
    }
}

impl BatchQueries<'_, '_> {
    pub(in crate::context::batches) fn is_current_or_next(&self, batch: &Batch) -> bool {
        if !batch.is_replaced || !self.collects_next_batches() {
            return !batch.is_replaced;
        }
        let current = self.context.read(keys::CurrentBatch(batch.group.clone(), batch.owner.clone()));
        current.and_then(|current| self.context.read(keys::NextBatch(current))) == Some(batch.id)
    }

    /// Later levels only discard the next batches that they find.
    fn collects_next_batches(&self) -> bool {
        self.context.state.rules().lists_own_batches && !self.context.state.rules().explicit_batches
    }
}
