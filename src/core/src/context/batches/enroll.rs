//! Gives a job that already exists a place in a batch, because a submission found it or because it succeeds another
//! job. The cost does not grow with the number of batches that the job has been in.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Job, Spec},
    limits,
    refusal::{ClusterLimit, Refusal, StateCause},
};

use super::{
    BatchQueries, Batches,
    join::{Arrival, arrival, awaits_group},
};
use crate::rows::batches::{Batch, BatchId, BatchRole, Membership, Standing};

/// How many of a finished job's newest batches are examined to find the previous run of a group.
const RECENT_BATCHES: usize = 8;

impl Batches<'_, '_> {
    /// Gives job `id`, which the unique key of a submitted spec has found, what a new job of that spec would have.
    pub fn add_found_job(&mut self, id: JobId, submitted: &Spec) {
        self.share_job(id, submitted);
        self.adopt_descendant(id, submitted);
        self.join_by_key(id, submitted);
        self.count_in_run(id, submitted);
        self.move_to_run(id, submitted);
        self.join_next_batches(id, submitted);
        self.reopen_batches(submitted, submitted.origin);
    }

    /// Adds job `id`, which has the unique key of a submitted spec, to the submitter's batches in the groups of that
    /// spec. The job is a member there even if the submitter may not change its groups.
    pub fn join_by_key(&mut self, id: JobId, submitted: &Spec) {
        if !self.rules.batches || submitted.groups.is_empty() {
            return;
        }

        self.enter_run(id, submitted, submitted.origin);
        let stored = self.context.spec(id).expect("each job has a spec");
        let owner = self.queries().owner_of(submitted);
        let exempt = self
            .queries()
            .inherit_from_parent(submitted, None)
            .into_iter()
            .filter(|membership| !membership.is_counted());
        let exempt: Vec<Arc<str>> = exempt.map(|membership| self.batch(membership.batch).group).collect();

        for group in submitted.groups.iter().filter(|group| !exempt.contains(group)) {
            if self.rules.membership_defines_batches {
                self.repair_failures(id, &stored, group);
            }
            self.enroll(id, &stored, group, &owner, arrival(&stored, group));
        }
        self.leave_run();
    }

    /// Makes an existing job a member of the owner's current batch.
    pub(super) fn enroll(&mut self, id: JobId, spec: &Spec, group: &Arc<str>, owner: &Arc<str>, arrival: Arrival) {
        if !self.rules.membership_defines_batches {
            return self.enroll_by_spec(id, spec, group, owner, arrival);
        }

        // A member of the current batch stays as it is, unless it has finished and that batch was reset and is over.
        let (finished, memberships) = self.read_member(id, spec, group);
        let in_batch = |batch: BatchId| memberships.iter().find(|membership| membership.batch == batch);
        if let Some(batch) = self.queries().current_batch(group, owner) {
            let is_abandoned = finished.is_some() && batch.is_reset && self.is_over(&batch, arrival);
            if !is_abandoned
                && in_batch(batch.id).is_some_and(|membership| membership.is_counted() && membership.is_in_group())
            {
                return;
            }
        }

        self.switch_to_next_batch(spec, group, owner);
        let batch = self.open_batch(id, group, owner, arrival);

        // A successor with the same key already does this job's work. A job that was removed or corrected returns.
        let is_superseded = match in_batch(batch).map(|membership| membership.standing) {
            Some(Standing::Dropped) => true,
            Some(Standing::Replaced) => self.has_successor_with_key(id, spec),
            _ => false,
        };
        if !is_superseded {
            self.note_added_member(batch, spec);
            self.take_place(id, spec, Membership::new(batch, BatchRole::Member));
            if spec.revision.is_some() {
                self.move_descendants_of(id);
            }
        }
    }

    fn has_successor_with_key(&self, id: JobId, spec: &Spec) -> bool {
        let successor = self.context.find_unchecked(id).and_then(|found| self.context.current_job(found.job()));
        let successor = successor.and_then(|successor| self.context.find_unchecked(successor));
        successor.is_some_and(|found| found.job().extras().unique == spec.unique)
    }

    /// Gives an existing job this place. If the job is already in the batch, the earlier of its two ranks applies.
    pub(super) fn take_place(&mut self, id: JobId, spec: &Spec, place: Membership) {
        let Batch { group, owner, .. } = self.batch(place.batch);
        let (finished, mut others) = self.read_member(id, spec, &group);
        let old = others
            .iter()
            .position(|membership| membership.batch == place.batch)
            .map(|position| others.remove(position));

        let role = match old {
            Some(old) if old.is_in_group() => old.role,
            _ if place.is_in_group() => self.member_role(spec, &group, &owner, &others),
            _ => BatchRole::Outsider,
        };
        let earliest = old.filter(|old| old.rank(id) <= place.rank(id)).unwrap_or(place);
        let new = Membership { inherited_rank: earliest.inherited_rank, role, ..place };
        if old == Some(new) {
            return;
        }

        self.edit_batch(place.batch, |batch| {
            batch.first_member = batch.first_member.min(id);
            batch.is_outdated &= batch.is_replaced;
        });
        match finished {
            Some(job) => self.place_finished_job(&job, others, old, new),
            None => self.place_live_job(id, others, new),
        }
    }

    pub(super) fn place_live_job(&mut self, id: JobId, mut others: Vec<Membership>, new: Membership) {
        others.push(new);
        self.set_memberships(id, &others);
        self.note_arrival(id);
        self.note_waiting_again(id);
        if self.context.state.live[&id].has_failed() {
            self.index_mut().on_failure(id);
        }
    }

    fn place_finished_job(&mut self, job: &Job, mut others: Vec<Membership>, old: Option<Membership>, new: Membership) {
        match old {
            Some(old) => self.withdraw_from_batch(job, old),
            None => {
                let left = self.batches_to_leave(&mut others, new.batch);
                self.release_memberships(job.id, &left);
            }
        }
        self.index_guests(job.id, &[], &[new]);
        self.record_outcome(job, job.status(), others, &[new]);
        self.index_mut().mark_due(new.batch);
    }

    /// Removes and returns the memberships that a finished job gives up to join another batch. A list can be
    /// resubmitted indefinitely, so the job leaves the previous run of the same group, unless a callback still needs
    /// that run, or else its oldest batch.
    fn batches_to_leave(&self, memberships: &mut Vec<Membership>, joined: BatchId) -> Vec<Membership> {
        let joined = self.batch(joined);
        let is_previous = |batch: Batch| {
            let is_older_run = batch.id < joined.id && batch.group == joined.group && batch.owner == joined.owner;
            let is_still_current = self.rules.lists_own_batches && !batch.is_replaced;
            is_older_run && !is_still_current && self.first_reader(batch.id, JobId(0)).is_none()
        };

        memberships.sort_unstable();
        let recent = memberships.len().saturating_sub(RECENT_BATCHES);
        let mut left: Vec<Membership> =
            memberships.extract_if(recent.., |membership| is_previous(self.batch(membership.batch))).collect();
        let excess = (memberships.len() + 1).saturating_sub(limits::INHERITED_BATCHES_MAX);
        left.extend(memberships.drain(..excess));
        left
    }

    /// Lets an existing job take the places of older jobs that failed with its unique key.
    fn repair_failures(&mut self, id: JobId, spec: &Spec, group: &Arc<str>) {
        let Some(key) = &spec.unique else { return };
        for membership in self.supersede_failures(group, key, id) {
            self.take_place(id, spec, membership);
        }
    }

    fn member_role(&self, spec: &Spec, group: &Arc<str>, owner: &Arc<str>, others: &[Membership]) -> BatchRole {
        if awaits_group(spec, group) {
            return BatchRole::Callback;
        }
        if !self.rules.explicit_batches {
            return self.role_among_users(spec, group, owner, others);
        }

        let mut members = others.iter().filter(|membership| membership.role == BatchRole::Member);
        let is_current = |batch: Batch| batch.group == *group && !batch.is_replaced;
        let is_first = spec.groups.contains(group) && !members.any(|member| is_current(self.batch(member.batch)));
        if is_first { BatchRole::Member } else { BatchRole::Guest }
    }

    /// Returns the job if it is finished, and its memberships. These are complete for the batches of this group.
    fn read_member(&mut self, id: JobId, spec: &Spec, group: &Arc<str>) -> (Option<Box<Job>>, Vec<Membership>) {
        if self.context.live_job(id).is_some() {
            return (None, self.index().memberships(id));
        }
        let job = self.context.finished_job(id).expect("a job that is not live has finished");
        self.adopt_legacy_member_of(&job, spec, group);
        (Some(job), self.stored_memberships(id))
    }
}

impl BatchQueries<'_, '_> {
    /// Checks that live job `id` can join the batches of a spec with its unique key. A finished job leaves its oldest
    /// batch instead, but those of a live job still need its outcome.
    pub fn check_batch_count(&self, id: JobId, submitted: &Spec) -> Result<(), Refusal> {
        if !self.context.state.rules().membership_defines_batches || submitted.groups.is_empty() {
            return Ok(());
        }
        if self.context.state.dependencies.batches.memberships(id).len() < limits::INHERITED_BATCHES_MAX {
            return Ok(());
        }
        if self.context.state.rules().resubmissions_reopen_batches && self.is_in_all_batches_of(id, submitted) {
            return Ok(());
        }
        let max = limits::INHERITED_BATCHES_MAX as u64;
        Err(StateCause::LimitReached { kind: ClusterLimit::BatchesOfJob, max }.into())
    }

    /// Returns whether live job `id` is known to count in every batch that the spec would join.
    fn is_in_all_batches_of(&self, id: JobId, submitted: &Spec) -> bool {
        // A submission from a job can join other batches than the current ones.
        if submitted.origin.is_some() || self.context.batch_scope.parent.is_some() {
            return false;
        }

        let owner = self.owner_of(submitted);
        let memberships = self.context.state.dependencies.batches.memberships(id);
        submitted.groups.iter().all(|group| {
            let current = self.current_batch(group, &owner).map(|batch| batch.id);
            memberships.iter().any(|membership| {
                Some(membership.batch) == current && membership.is_counted() && membership.is_in_group()
            })
        })
    }
}
