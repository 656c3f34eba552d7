//! Lets the descendants of a job follow it into and out of batches. Applies since feature level 15.
//!
//! A job can have any number of descendants, so a change of its places only adds the job to a stored work list.
//! Its results list the children of its finishes, and a [`DescendantKey`](workflow::DescendantKey) marks each other one.
//! Their ranks cannot identify them, because siblings and successors have the same rank.

use std::collections::BTreeSet;

use raftq_types::{
    ids::JobId,
    job::{ChildResult, Job, Origin, Spec},
};

use super::{Batches, Parent};
use crate::rows::{
    batches::{BatchRole, Membership, Standing},
    keys, workflow,
};

/// How many children move between two checks of the budget. Each step reads the parent's results again.
const CHILDREN_PER_STEP: usize = 64;

/// A job that may have to be canceled because another job has lost its place.
pub enum DisplacedJob {
    Descendant(JobId),
    /// A waiting callback that would otherwise start without the jobs that have left its batch.
    Callback(JobId),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ChildSource {
    /// A result also lists the unrelated jobs that unique keys have found.
    Result,
    Mark,
    Owned,
}

impl Batches<'_, '_> {
    /// Call this when a job has lost or gained a place.
    pub(super) fn move_descendants_of(&mut self, parent: JobId) {
        if !self.rules.descendants_follow_parents {
            return;
        }
        if !self.index_mut().moving_parents.pending.insert(parent.0) {
            self.context.state.changes.delete(workflow::next_descendant_key(parent));
        }
    }

    /// Call this for a new job that has inherited memberships.
    pub(super) fn record_descendant(&mut self, id: JobId, origin: Option<Origin>) {
        let Some(parent) = self.submitting_member(origin) else { return };
        if self.context.batch_scope.parent.is_none() {
            self.mark_descendant(parent, id);
        }

        // A replaced job can submit children until it has stopped. Its successor may have adopted the earlier ones.
        let is_replaced = self.places_of(parent).iter().any(|membership| membership.standing == Standing::Replaced);
        if is_replaced {
            self.move_late_descendant(parent, id);
        }
    }

    /// Lets a new job follow an ancestor whose earlier descendants may have moved already.
    pub(super) fn move_late_descendant(&mut self, parent: JobId, id: JobId) {
        if self.index_mut().moving_parents.pending.insert(parent.0) {
            self.context.state.changes.put(workflow::next_descendant_key(parent), id.0);
        }
    }

    /// Call this when the unique key of a submitted spec has found job `id`, before that job joins any batch.
    pub(super) fn adopt_descendant(&mut self, id: JobId, submitted: &Spec) {
        let Some(parent) = self.submitting_member(submitted.origin) else { return };
        let parent_memberships = self.places_of(parent);
        if parent == id || parent_memberships.iter().any(|membership| membership.standing == Standing::Replaced) {
            return;
        }

        let (Some(spec), Some(parent_spec)) = (self.context.spec(id), self.context.spec(parent)) else { return };
        let is_current = self.context.find_unchecked(id).is_some_and(|found| found.job().is_current());
        for membership in self.queries().inherit_from_parent(submitted, submitted.origin) {
            let own = self.places_of(id).into_iter().find(|own| own.batch == membership.batch);
            let is_adopted = match own {
                Some(own) if own.is_counted() => {
                    if own.inherited_rank.is_some() && own.inherited_rank != membership.inherited_rank {
                        self.context.state.changes.mark(workflow::shared_descendant_key(id));
                    }
                    false
                }
                Some(own) => own.standing == Standing::Replaced,
                None => parent_spec.revision.is_some() && spec.parent.is_some(),
            };

            if is_adopted && is_current {
                self.mark_descendant(parent, id);
                self.join_parent(id, &spec, membership);
            }
        }
    }

    /// Moves some children of one job, and returns the jobs that this displaces. Returns `None` if there is no work.
    pub fn move_next_descendants(&mut self) -> Option<Vec<DisplacedJob>> {
        let parent = JobId(*self.index().moving_parents.pending.first()?);
        let cursor = workflow::next_descendant_key(parent);
        let first = self.context.read(cursor);
        let mut children = self.children_from(parent, JobId(first.unwrap_or(0)));

        if let Some((next, _)) = children.get(CHILDREN_PER_STEP) {
            self.context.state.changes.put(cursor, next.0);
        } else {
            self.index_mut().moving_parents.pending.remove(&parent.0);
            first.inspect(|_| self.context.state.changes.delete(cursor));
        }
        children.truncate(CHILDREN_PER_STEP);

        let mut removed = Vec::new();
        for (child, source) in children {
            if source == ChildSource::Owned {
                removed.extend(
                    self.context.run_unit(|context| context.batches().follow_owner(parent, child)).unwrap_or_default(),
                );
            } else if source == ChildSource::Mark
                || self.context.spec(child).is_some_and(|spec| spec.parent == Some(parent))
            {
                let child = self.context.run_unit(|context| context.batches().follow_parent(parent, child)).flatten();
                removed.extend(child.map(DisplacedJob::Descendant));
            }
        }
        Some(removed)
    }

    /// Returns the children from `first` on, in order. There are more than one step's worth unless these are all.
    fn children_from(&self, parent: JobId, first: JobId) -> Vec<(JobId, ChildSource)> {
        let Some(found) = self.context.find_unchecked(parent) else { return Vec::new() };
        let mut children = BTreeSet::new();

        self.context.state.changes.scan_prefix(self.rows, keys::Result(parent, 0)).for_each(|_, result| {
            let ids = result.jobs.iter().filter_map(ChildResult::id).filter(|id| *id >= first);
            children.extend(ids.map(|id| (id, ChildSource::Result)));
        });

        let first_mark = workflow::descendant_key(found.job().first_of_chain(), first);
        let marks = self.context.state.changes.scan_prefix(self.rows, first_mark);
        children.extend(marks.map_first(CHILDREN_PER_STEP + 1, |key, ()| (key.descendant(), ChildSource::Mark)));

        if found.job().extras().unique.is_some() {
            let first_mark = workflow::owned_key(found.job().first_of_chain(), first);
            let marks = self.context.state.changes.scan_prefix(self.rows, first_mark);
            children.extend(marks.map_first(CHILDREN_PER_STEP + 1, |key, ()| (key.owned_job(), ChildSource::Owned)));
        }
        children.into_iter().collect()
    }

    /// Returns the job that does the child's work by now, if that job has lost a place.
    fn follow_parent(&mut self, parent: JobId, child: JobId) -> Option<JobId> {
        let id = self.current_descendant(parent, child)?;
        let spec = self.context.spec(id)?;

        let is_shared = self.context.read(workflow::shared_descendant_key(id)).is_some()
            || self.context.state.lineage(self.rows, self.context.first_of_chain(id)?).sharing.is_some();

        let mut has_left = false;
        for membership in self.places_of(parent) {
            let own_memberships = self.places_of(id);
            match own_memberships.iter().find(|own| own.batch == membership.batch) {
                Some(&own) if own.is_counted() && membership.standing == Standing::Replaced && !is_shared => {
                    self.give_up_place(id, own, None);
                    has_left = true;
                }
                None if membership.is_counted() => {
                    // A finished job leaves the earlier batches of a group, and must not return to them.
                    let is_newer = own_memberships.iter().all(|own| own.batch < membership.batch);
                    if is_newer || !self.batch(membership.batch).is_replaced {
                        self.join_parent(id, &spec, membership.inherited_from(parent));
                    }
                }
                _ => {}
            }
        }
        has_left.then_some(id)
    }

    /// Returns the job that does the child's work by now. A job can submit its own successor, which must not follow it.
    pub(super) fn current_descendant(&self, parent: JobId, child: JobId) -> Option<JobId> {
        let id =
            self.context.follow_continuations(self.context.state.holder_of_place(self.rows, child).unwrap_or(child));
        (id != parent && self.context.state.holder_of_place(self.rows, parent) != Some(id)).then_some(id)
    }

    fn join_parent(&mut self, id: JobId, spec: &Spec, membership: Membership) {
        let is_in_group = spec.groups.contains(&self.batch(membership.batch).group);
        let role = if is_in_group { BatchRole::Member } else { BatchRole::Outsider };

        self.take_place(id, spec, Membership { role, ..membership });
        self.move_descendants_of(id);
    }

    /// The marks of a chain of continuations belong to its first job, which retention keeps as long as its last.
    fn mark_descendant(&mut self, parent: JobId, id: JobId) {
        let owner = self.context.live_job(parent).map_or(parent, Job::first_of_chain);
        if self.context.find_unchecked(owner).is_some() {
            self.context.state.changes.mark(workflow::descendant_key(owner, id));
        }
    }

    /// Returns the job that passes its memberships on to the jobs that are being submitted.
    fn submitting_member(&self, origin: Option<Origin>) -> Option<JobId> {
        match (self.context.batch_scope.parent, origin) {
            _ if !self.rules.descendants_follow_parents => None,
            (Some(Parent::Finishing(id) | Parent::Deferred(id)), _) => Some(id),
            (None, Some(Origin::RunningJob(id))) => Some(id),
            _ => None,
        }
    }
}
