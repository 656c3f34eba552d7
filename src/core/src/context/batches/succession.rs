//! Lets a job take the place of another job in batches and in waiting steps. Applies since feature level 13.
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
    workflow::Child,
};

use super::role;
use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob},
    query::{revisions, waiters::Waiters},
    rows::{
        FinishedPlace,
        batches::{BatchId, BatchRole, Membership, Standing},
        keys,
    },
    state::workflows::ChildSlot,
};

impl ApplyContext<'_> {
    /// Takes a job out of a batch, whatever its status, and returns the membership for the job that takes its place.
    pub fn give_up_place(&mut self, id: JobId, membership: Membership, successor: Option<JobId>) -> Membership {
        let is_live = self.live_job(id).is_some();
        let mut memberships = self.places_of(id);
        self.remove_failure(id, membership);
        let is_final = self.state.rules().successors_take_places;
        match memberships.iter_mut().find(|other| **other == membership) {
            Some(own) => own.standing = if is_final { Standing::Replaced } else { Standing::Dropped },
            None if membership.has_result() => self.edit_batch(membership.batch, |batch| batch.deleted -= 1),
            None => {}
        }
        if is_live {
            self.set_memberships(id, &memberships);
        } else if !memberships.is_empty() {
            self.state.changes.put(keys::Memberships(id), memberships);
        }
        if is_final {
            self.uncount_success(id, membership);
            self.note_replaced_member(membership.batch, id);
            self.move_descendants_of(id);
            successor.inspect(|successor| self.record_successor(id, *successor));
        }
        membership.inherited_from(id)
    }

    /// Returns the places of a rerun's original for the copy. If a successor holds them by now, that job gives them up.
    pub(super) fn take_places_of(&mut self, original: JobId, copy: JobId) -> Vec<Membership> {
        let Some(job) = self.changeable_job(original) else { return Vec::new() };
        let own = self.memberships_of(&job);
        let mut memberships = self.give_up_places(&job, own.clone(), copy);
        let holder = self.current_job(&job).or_else(|| self.latest_continuation(&job));
        if let Some(current) = holder.and_then(|id| self.changeable_job(id)) {
            let mut passed_on = self.memberships_of(&current);
            passed_on.retain(|membership| {
                own.iter().any(|own| own.batch == membership.batch && own.standing == Standing::Replaced)
            });
            memberships.extend(self.give_up_places(&current, passed_on, copy));

            // The original's dependents have moved to that job, even if it is in no batch.
            if self.state.rules().dependencies_follow_repairs {
                self.record_successor(current.id, copy);
            }
        }
        self.record_successor(original, copy);
        memberships
    }

    /// Returns the places of a finished callback for the keyed job that replaces it. If the old job kept them until the new
    /// job exists, its failure would cancel the new job.
    pub(super) fn take_callback_places(&mut self, spec: &Spec) -> Vec<Membership> {
        let Some(key) = spec.unique.as_ref().filter(|_| spec.revision.is_some() && spec.names_a_group()) else {
            return Vec::new();
        };
        let Some(old) = revisions::last_finished(&self.state.changes, self.rows, key) else { return Vec::new() };

        let owner = self.owner_of(spec);
        let mut memberships = self.stored_memberships(old);
        memberships.retain(|membership| {
            let group = self.batch(membership.batch).group;
            membership.is_counted()
                && role(spec, &group) == BatchRole::Callback
                && self.current_batch(&group, &owner).is_some_and(|batch| batch.id == membership.batch)
        });
        memberships.into_iter().map(|membership| self.give_up_place(old, membership, None)).collect()
    }

    /// Lets one member of the user's current batch take the place of another, or removes a member. Returns whether the
    /// old job was current. Several jobs can take the same place, so that a callback waits for all of them.
    ///
    /// Either job can belong to another user, because a unique key may have found it.
    pub fn replace_member(&mut self, group: &Arc<str>, replacement: MemberReplacement) -> Result<bool, Refusal> {
        let MemberReplacement { old, new } = replacement;
        let owner = self.state.batch_owner(Some(&self.principal)).into();
        let batch = self.current_batch(group, &owner).filter(|batch| self.can_remove_member(batch));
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

            let successor = new.filter(|_| self.can_change(old));
            self.give_up_place(old, membership, successor);
        }
        if let Some(new) = new {
            let spec = self.spec(new).expect("each job has a spec");
            self.take_place(new, &spec, membership.inherited_from(old));
        }
        Ok(membership.is_counted())
    }

    /// Gives the places of a job to the next job with its key. A finished job stays in the batches of earlier runs.
    pub fn pass_row_to(&mut self, id: JobId, successor: JobId) {
        let spec = self.spec(successor).expect("each job has a spec");
        let joined = self.places_of(successor);
        let is_live = self.live_job(id).is_some();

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
        if self.can_change(id) {
            self.record_successor(id, successor);
        }
    }

    /// Returns the memberships of a live or finished job.
    pub fn places_of(&self, id: JobId) -> Vec<Membership> {
        if self.live_job(id).is_some() { self.batch_memberships(id) } else { self.stored_memberships(id) }
    }

    /// Moves the steps that wait for a live job to its successor. If the budget runs out, the other steps keep waiting
    /// for the job, and follow the successor unless the job succeeds.
    pub fn hand_over_steps(&mut self, id: JobId) {
        if self.live_job(id).is_none_or(|job| job.extras().place_taken_by.is_none()) {
            return;
        }
        let slots: Vec<ChildSlot> = self.state.waits.slots_of(id).collect();
        for slot in slots {
            if !self.has_budget() {
                return;
            }
            self.follow_successor(slot);
        }
    }

    /// Returns the job that holds this job's place by now, or `None` if there is no successor or one was deleted.
    pub fn current_job(&self, job: &Job) -> Option<JobId> {
        self.state.current_job(self.rows, job)
    }

    /// Transfers a live job's memberships to the job's successor, if there is one.
    pub fn hand_over_batches(&mut self, id: JobId) {
        if let Some(successor) = self.live_job(id).and_then(|job| self.successor(job)) {
            self.pass_batches_to(id, successor);
        }
    }

    /// Transfers a live job's memberships to this job.
    pub fn pass_batches_to(&mut self, id: JobId, successor: JobId) {
        let memberships = self.hand_over(id, self.batch_memberships(id), successor);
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
        let spec = self.spec(successor).expect("each job has a spec");
        for membership in memberships.iter_mut().filter(|membership| membership.is_counted()) {
            self.take_place(successor, &spec, membership.inherited_from(id));
            membership.standing = Standing::Replaced;
        }
        memberships
    }

    /// Makes a step wait for the successor of a child that has ended. Returns false if the step must receive the
    /// child's own outcome.
    pub(in crate::context) fn follow_successor(&mut self, slot: ChildSlot) -> bool {
        if !self.state.rules().successors_take_places {
            return false;
        }
        let (step, _) = slot;
        let successor =
            self.find_unchecked(self.state.waits.child(slot).id).and_then(|found| self.current_job(found.job()));
        let Some(successor) = successor.filter(|successor| self.can_await(step.job, *successor)) else { return false };
        // Someone else submitted the successor, so it is neither canceled nor retried with the parent.
        self.replace_child(slot, Child { id: successor, is_owned: false });
        true
    }

    /// Returns the last job in the chain of replacements, or `None` if there is no successor or one was deleted.
    pub(super) fn successor(&self, job: &Job) -> Option<JobId> {
        self.state.last_replacement(self.rows, job)
    }

    /// A job that has not failed stays in the batches of other users, who may rely on its result.
    fn give_up_places(&mut self, job: &Job, mut memberships: Vec<Membership>, successor: JobId) -> Vec<Membership> {
        let is_repair = job.has_failed() || job.status() == Status::Canceled;
        memberships.retain(|membership| {
            membership.is_counted() && (is_repair || self.can_remove_member(&self.batch(membership.batch)))
        });
        memberships.into_iter().map(|membership| self.give_up_place(job.id, membership, Some(successor))).collect()
    }

    pub(super) fn changeable_job(&self, id: JobId) -> Option<Job> {
        self.find_unchecked(id).map(|found| found.job().clone()).filter(|job| self.can_change_job(job))
    }

    fn membership_in(&mut self, id: JobId, batch: BatchId) -> Result<Membership, Refusal> {
        let job = self.find_unchecked(id).map(|found| found.job().clone());
        let memberships = job.map(|job| self.memberships_of(&job)).unwrap_or_default();
        memberships
            .into_iter()
            .find(|membership| membership.batch == batch && membership.is_in_group())
            .ok_or(Refusal::NotFound { id })
    }

    fn memberships_of(&mut self, job: &Job) -> Vec<Membership> {
        if !job.status().is_final() {
            return self.batch_memberships(job.id);
        }
        let spec = self.spec(job.id).expect("each job has a spec");
        self.finished_memberships(job, &spec)
    }

    fn uncount_success(&mut self, id: JobId, membership: Membership) {
        let Some(job) = self.finished_job(id).filter(|job| job.status() == Status::Success) else { return };
        if membership.is_in_group() {
            self.edit_batch(membership.batch, |batch| {
                batch.finished.get_mut(&job.shape.queue).expect("the job was counted").uncount(Status::Success);
                batch.finished.retain(|_, ends| *ends != Ends::default());
            });
        }
    }

    /// Only a newer job is recorded, so that a chain of successors has no cycle.
    fn record_successor(&mut self, id: JobId, successor: JobId) {
        if successor <= id {
            return;
        }
        if self.live_job(id).is_some() {
            self.change_silently(AuthorizedJob::system(id), |job, _| job.extras_mut().place_taken_by = Some(successor));
        } else if let Some(mut ended) = self.finished_row(id) {
            ended.job.extras_mut().place_taken_by = Some(successor);
            self.state.changes.put(FinishedPlace::of(&ended.job).key_of(id), ended);
        }
        self.hand_over_dependents(id);
    }

    /// Returns whether the parent's submitter can see job `id`, and waiting for that job would not create a cycle.
    pub(in crate::context) fn can_await(&mut self, parent: JobId, id: JobId) -> bool {
        let can_wait = self.state.dependencies.has_pending(id) || self.state.waits.of_job(id).next().is_some();
        if can_wait && Waiters::of(self.state, parent).jobs.contains(&id) {
            return false;
        }
        let submitter = self.spec(parent).and_then(|spec| spec.submitted_by.clone());
        self.with_permissions_of(submitter.as_deref(), |context| context.view().is_visible(id))
    }
}
