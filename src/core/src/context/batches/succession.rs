//! Lets a job take the place of another job in batches. Applies since feature level 13.
//!
//! A rerun, a corrected row and a resubmitted key take the place immediately. A debounced job hands it over only when
//! that job fails or is canceled. Otherwise, a steady stream of debounced submissions would keep a callback waiting
//! although every job succeeds.

use std::sync::Arc;

use raftq_types::{
    command::MemberReplacement,
    ids::JobId,
    job::{Job, Spec, Status},
    refusal::Refusal,
    totals::Ends,
};

use super::{Batches, role};
use crate::{
    query::revisions,
    rows::{
        batches::{BatchId, BatchRole, Membership, Standing},
        keys,
    },
};

impl Batches<'_, '_> {
    /// Takes a job out of a batch, whatever its status, and returns the membership for the job that takes its place.
    pub(super) fn give_up_place(&mut self, id: JobId, membership: Membership, successor: Option<JobId>) -> Membership {
        let is_live = self.context.live_job(id).is_some();
        let mut memberships = self.places_of(id);
        self.remove_failure(id, membership);
        let is_final = self.rules.successors_take_places;
        match memberships.iter_mut().find(|other| **other == membership) {
            Some(own) => own.standing = if is_final { Standing::Replaced } else { Standing::Dropped },
            None if membership.has_result() => self.edit_batch(membership.batch, |batch| batch.deleted -= 1),
            None => {}
        }
        if is_live {
            self.set_memberships(id, &memberships);
        } else if !memberships.is_empty() {
            self.context.state.changes.put(keys::Memberships(id), memberships);
        }
        if is_final {
            self.uncount_success(id, membership);
            self.note_replaced_member(membership.batch, id);
            self.move_descendants_of(id);
            successor.inspect(|successor| self.context.record_successor(id, *successor));
        }
        membership.inherited_from(id)
    }

    /// Returns the places of a rerun's original for the copy. If a successor holds them by now, that job gives them up.
    pub(super) fn take_places_of(&mut self, original: JobId, copy: JobId) -> Vec<Membership> {
        let Some(job) = self.context.changeable_job(original) else { return Vec::new() };
        let own = self.memberships_of(&job);
        let mut memberships = self.give_up_places(&job, own.clone(), copy);
        let holder = self.context.current_job(&job).or_else(|| self.context.latest_continuation(&job));
        if let Some(current) = holder.and_then(|id| self.context.changeable_job(id)) {
            let mut passed_on = self.memberships_of(&current);
            passed_on.retain(|membership| {
                own.iter().any(|own| own.batch == membership.batch && own.standing == Standing::Replaced)
            });
            memberships.extend(self.give_up_places(&current, passed_on, copy));

            // The original's dependents have moved to that job, even if it is in no batch.
            if self.rules.dependencies_follow_repairs {
                self.context.record_successor(current.id, copy);
            }
        }
        self.context.record_successor(original, copy);
        memberships
    }

    /// Returns the places of a finished callback for the keyed job that replaces it. If the old job kept them until the new
    /// job exists, its failure would cancel the new job.
    pub(super) fn take_callback_places(&mut self, spec: &Spec) -> Vec<Membership> {
        let Some(key) = spec.unique.as_ref().filter(|_| spec.revision.is_some() && spec.names_a_group()) else {
            return Vec::new();
        };
        let Some(old) = revisions::last_finished(&self.context.state.changes, self.rows, key) else {
            return Vec::new();
        };

        let owner = self.queries().owner_of(spec);
        let mut memberships = self.stored_memberships(old);
        memberships.retain(|membership| {
            let group = self.batch(membership.batch).group;
            membership.is_counted()
                && role(spec, &group) == BatchRole::Callback
                && self.queries().current_batch(&group, &owner).is_some_and(|batch| batch.id == membership.batch)
        });
        memberships.into_iter().map(|membership| self.give_up_place(old, membership, None)).collect()
    }

    /// Lets one member of the user's current batch take the place of another, or removes a member. Returns whether the
    /// old job was current. Several jobs can take the same place, so that a callback waits for all of them.
    ///
    /// Either job can belong to another user, because a unique key may have found it.
    pub fn replace_member(&mut self, group: &Arc<str>, replacement: MemberReplacement) -> Result<bool, Refusal> {
        let MemberReplacement { old, new } = replacement;
        let owner = self.requesting_owner();
        let batch = self.queries().current_batch(group, &owner).filter(|batch| self.can_remove_member(batch));
        let batch = batch.ok_or(Refusal::NotFound { id: old })?.id;
        let membership = self.membership_in(old, batch)?;
        if let Some(new) = new {
            self.membership_in(new, batch)?;
        }
        if new == Some(old) {
            return Ok(false);
        }

        if membership.is_counted() {
            // The next batch could otherwise bring the old job back.
            self.discard_next_batch(batch);
            if new.is_none() {
                self.note_overridden_owner(batch, old);
            }

            let successor = new.filter(|_| self.context.can_change(old));
            self.give_up_place(old, membership, successor);
        }
        if let Some(new) = new {
            let spec = self.context.spec(new).expect("each job has a spec");
            self.take_place(new, &spec, membership.inherited_from(old));
        }
        Ok(membership.is_counted())
    }

    /// Gives the places of a job to the next job with its key. A finished job stays in the batches of earlier runs.
    pub fn pass_row_to(&mut self, id: JobId, successor: JobId) {
        let spec = self.context.spec(successor).expect("each job has a spec");
        let joined = self.places_of(successor);
        let is_live = self.context.live_job(id).is_some();

        // A job that keeps its places in earlier batches still takes the jobs of other groups with it.
        let memberships = self.places_of(id);
        if spec.revision.is_some() && memberships.iter().all(|membership| membership.standing != Standing::Replaced) {
            self.move_descendants_of(id);
        }

        for membership in memberships {
            if membership.is_counted() && (is_live || joined.iter().any(|place| place.batch == membership.batch)) {
                let place = self.give_up_place(id, membership, None);
                self.take_place(successor, &spec, place);
            }
        }
        if self.context.can_change(id) {
            self.context.record_successor(id, successor);
        }
    }

    /// Returns the memberships of a live or finished job.
    pub(super) fn places_of(&self, id: JobId) -> Vec<Membership> {
        self.context.state.places_of(self.rows, id)
    }

    /// Transfers a live job's memberships to the job's successor, if there is one.
    pub fn pass_to_successor(&mut self, id: JobId) {
        if let Some(successor) =
            self.context.live_job(id).and_then(|job| self.context.state.last_replacement(self.rows, job))
        {
            self.pass_to(id, successor);
        }
    }

    /// Transfers a live job's memberships to this job.
    pub fn pass_to(&mut self, id: JobId, successor: JobId) {
        let memberships = self.hand_over(id, self.index().memberships(id), successor);
        self.set_memberships(id, &memberships);
    }

    /// Transfers the counted memberships of job `id` to `successor`, and returns the updated memberships of job `id`.
    pub(super) fn hand_over(
        &mut self,
        id: JobId,
        mut memberships: Vec<Membership>,
        successor: JobId,
    ) -> Vec<Membership> {
        if memberships.is_empty() {
            return memberships;
        }
        let spec = self.context.spec(successor).expect("each job has a spec");
        for membership in memberships.iter_mut().filter(|membership| membership.is_counted()) {
            self.take_place(successor, &spec, membership.inherited_from(id));
            membership.standing = Standing::Replaced;
        }
        memberships
    }

    /// A job that has not failed stays in the batches of other users, who may rely on its result.
    fn give_up_places(&mut self, job: &Job, mut memberships: Vec<Membership>, successor: JobId) -> Vec<Membership> {
        let is_repair = job.has_failed() || job.status() == Status::Canceled;
        memberships.retain(|membership| {
            membership.is_counted() && (is_repair || self.can_remove_member(&self.batch(membership.batch)))
        });
        memberships.into_iter().map(|membership| self.give_up_place(job.id, membership, Some(successor))).collect()
    }

    fn membership_in(&mut self, id: JobId, batch: BatchId) -> Result<Membership, Refusal> {
        let job = self.context.find_unchecked(id).map(|found| found.job().clone());
        let memberships = job.map_or_default(|job| self.memberships_of(&job));
        memberships
            .into_iter()
            .find(|membership| membership.batch == batch && membership.is_in_group())
            .ok_or(Refusal::NotFound { id })
    }

    fn memberships_of(&mut self, job: &Job) -> Vec<Membership> {
        if !job.status().is_final() {
            return self.index().memberships(job.id);
        }
        let spec = self.context.spec(job.id).expect("each job has a spec");
        self.finished_memberships(job, &spec)
    }

    fn uncount_success(&mut self, id: JobId, membership: Membership) {
        let Some(job) = self.context.finished_job(id).filter(|job| job.status() == Status::Success) else { return };
        if membership.is_in_group() {
            self.edit_batch(membership.batch, |batch| {
                batch.finished.get_mut(&job.shape.queue).expect("the job was counted").uncount(Status::Success);
                batch.finished.retain(|_, ends| *ends != Ends::default());
            });
        }
    }
}
