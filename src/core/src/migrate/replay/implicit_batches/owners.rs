//! Remembers which keyed jobs have filled a batch.
//!
//! A kept owner does not submit its jobs again, so whatever its batch loses is missing from every later merge. The batch
//! therefore stays open for the other owners, and its callbacks get a warning if it loses jobs anyway.

use raftq_types::{
    ids::JobId,
    job::{Origin, Spec},
};

use crate::{
    context::batches::Batches,
    rows::{
        batches::{BatchId, BatchOwners, Lineage},
        keys,
    },
};

impl Batches<'_, '_> {
    /// Call this before a new job joins its batches. The jobs of one more sample belong with those of the others.
    ///
    /// A job with a unique key but no revision outlives its owner, so a continued batch would keep its old versions.
    pub(in crate::context::batches) fn continue_merged_batches(&mut self, spec: &Spec, origin: Option<Origin>) {
        if spec.groups.is_empty() || spec.unique.is_some() || !self.follows_owner(origin) {
            return;
        }
        if self.inherited_lineage(origin).owner.is_none() {
            return;
        }

        for batch in self.resubmitted_batches(spec, origin) {
            if !batch.is_reset && self.owners_of(batch.id).is_some_and(|owners| owners.is_merged) {
                self.discard_next_batch(batch.id);
                self.reopen_batch(batch);
            }
        }
    }

    /// Call this after a new job has joined its batches.
    pub(in crate::context::batches) fn record_owner(&mut self, id: JobId, spec: &Spec, origin: Option<Origin>) {
        let is_merge = spec.revision.is_some() && spec.names_a_group();
        if (spec.groups.is_empty() && !is_merge) || self.rules.explicit_batches {
            return;
        }
        let lineage = self.inherited_lineage(origin);
        let owner = lineage.owner.map(|owner| owner.job);

        // Each run of a schedule has its own batches, and an owner that merges only its own jobs expects a new one too.
        if is_merge && lineage.run.is_none() && self.rules.descendants_follow_parents {
            for (_, batch) in self.context.state.bindings(self.rows, id) {
                if let Some(owners) = self.owners_of(batch).filter(|owners| !owners.is_merged && owners.last != owner) {
                    self.context.state.changes.put(keys::BatchOwners(batch), BatchOwners { is_merged: true, ..owners });
                }
            }
        }

        let Some(owner) = owner else { return };
        for membership in self.index().memberships(id).into_iter().filter(|membership| membership.is_in_group()) {
            let owners = self.owners_of(membership.batch).unwrap_or_default();
            if owners.last != Some(owner) {
                let unrelated = owners.last.filter(|last| self.share_no_group(*last, owner)).or(owners.unrelated);
                let first = owners.first.or(Some(owner));
                self.context.state.changes.put(
                    keys::BatchOwners(membership.batch),
                    BatchOwners { first, last: Some(owner), unrelated, ..owners },
                );
            }
        }
    }

    /// Call this when a job with this spec and lineage replaces job `id`, which has the `earlier` lineage.
    pub(in crate::context::batches) fn note_replaced_owner(
        &mut self,
        id: JobId,
        earlier: &Lineage,
        spec: &Spec,
        lineage: &Lineage,
    ) {
        // A correction by hand is deliberate, whereas two jobs can pick the same key by accident.
        let is_other_owner = lineage.owner.is_some() && lineage.owner_key() != earlier.owner_key();
        if is_other_owner && self.context.spec(id).is_some_and(|old| old.revision != spec.revision) {
            for membership in self.places_of(id).into_iter().filter(|membership| membership.is_counted()) {
                self.note_overridden_owner(membership.batch, id);
            }
        }
    }

    /// Call this when a submission replaces or prunes job `id`.
    pub(in crate::context::batches) fn note_overridden_owner(&mut self, batch: BatchId, id: JobId) {
        if self.rules.explicit_batches {
            return;
        }
        let Some(owners) = self.owners_of(batch) else { return };

        let owner =
            self.context.first_of_chain(id).and_then(|first| self.context.state.lineage(self.rows, first).owner);
        if let Some(owner) = owner.filter(|owner| self.context.state.is_current_owner(self.rows, owner.job)) {
            let other = owners.overridden.into_iter().flatten().find(|other| *other != owner.job);
            let overridden = [Some(owner.job), other];
            self.context.state.changes.put(keys::BatchOwners(batch), BatchOwners { overridden, ..owners });
        }
    }

    /// Call this when batch `new` follows batch `old`, and so leaves the jobs of its owners behind.
    pub(in crate::context::batches) fn note_abandoned_batch(&mut self, old: BatchId, new: BatchId) {
        let Some(owners) = self.owners_of(old).filter(|owners| owners.is_merged) else { return };

        // In an owner's own group, its jobs follow it into the new batch.
        let group = self.batch(old).group;
        let is_left_behind = |owner: &JobId| {
            self.context.state.is_current_owner(self.rows, *owner)
                && self.context.spec(*owner).is_some_and(|spec| !spec.groups.contains(&group))
        };
        let mut left_behind =
            owners.overridden.into_iter().chain([owners.first, owners.last]).flatten().filter(is_left_behind);
        if let Some(owner) = left_behind.next() {
            let overridden = [Some(owner), left_behind.next_back()];
            self.context
                .state
                .changes
                .put(keys::BatchOwners(new), BatchOwners { overridden, ..BatchOwners::default() });
        }
    }

    pub(in crate::context::batches) fn forget_owners(&mut self, batch: BatchId) {
        if self.owners_of(batch).is_some() {
            self.context.state.changes.delete(keys::BatchOwners(batch));
        }
    }

    fn owners_of(&self, batch: BatchId) -> Option<BatchOwners> {
        self.rules.descendants_follow_parents.then(|| self.context.read(keys::BatchOwners(batch)))?
    }

    fn share_no_group(&self, first: JobId, second: JobId) -> bool {
        self.context
            .spec(first)
            .zip(self.context.spec(second))
            .is_some_and(|(first, second)| first.groups.is_disjoint(&second.groups))
    }
}
