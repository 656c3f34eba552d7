//! Records the outcomes of jobs in their batches. Only a retry or a successor removes a failure.

use std::{collections::VecDeque, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{Dependency, Job, Spec, Status},
    totals::Ends,
};

use super::Batches;
use crate::rows::{
    batches::{BatchFailure, BatchId, Membership, NO_GROUP, Standing},
    keys,
};

/// How many jobs are examined to find the callbacks that a job was waiting for. Beyond that, its cancellation counts
/// like any other, which can cancel a success callback but never runs one.
const CAUSES_EXAMINED_MAX: usize = 8;

/// Why a job with dependencies did not succeed.
#[derive(Default)]
struct Causes {
    /// The callbacks that the job was still waiting for, or whose outcome it did not accept.
    callbacks: Vec<JobId>,
    /// Whether the job is, or ended because of, a callback that handles a failure that did not occur.
    is_unneeded: bool,
    /// The same for a dependency on one job.
    is_unneeded_cleanup: bool,
}

impl Causes {
    /// Nobody has chosen to count the jobs that a run submits without a group, so an unneeded cleanup doesn't fail it.
    fn is_ignored_by(&self, group: &str) -> bool {
        self.is_unneeded_cleanup && group == NO_GROUP
    }
}

impl Batches<'_, '_> {
    /// Records that a job has finished with this status, or is being deleted. The job must not be counted, and must
    /// still have its dependencies.
    pub fn finish_job(&mut self, job: &Job, status: Status) {
        self.stop_reading_batches(job);
        if status == Status::Success && job.workflow().is_some() {
            self.context.release_retained_children(job.id);
        }

        let mut memberships = self.index().memberships(job.id);
        if memberships.is_empty() {
            return;
        }

        if status == Status::Error {
            self.index_mut().on_failure(job.id);
            self.context.report_failed_runs(job.id);
        }

        memberships.iter().for_each(|membership| self.index_mut().remove(job.id, *membership));
        if let Some(successor) = job.extras().replaced_by.filter(|_| !self.rules.successors_take_places) {
            return self.bequeath(job.id, memberships, successor);
        }
        if let Some(successor) = self.context.state.last_replacement(self.rows, job) {
            memberships = self.hand_over(job.id, memberships, successor);
        }
        self.record_outcome(job, status, Vec::new(), &memberships);
    }

    /// Adds a finished job to the batches of `new`. `recorded` lists its other memberships.
    pub(super) fn record_outcome(
        &mut self,
        job: &Job,
        status: Status,
        mut recorded: Vec<Membership>,
        new: &[Membership],
    ) {
        let causes =
            if status != Status::Success && job.extras().waits { self.causes(job.id) } else { Causes::default() };
        for mut membership in new.iter().copied() {
            let mut batch = self.batch(membership.batch);
            let is_unneeded = (status == Status::Canceled && causes.is_unneeded) || causes.is_ignored_by(&batch.group);
            if membership.is_counted() && is_unneeded {
                membership.standing = Standing::Dropped;
            }

            batch.references += 1;
            batch.last_finished_at = batch.last_finished_at.max(self.context.wall());
            if membership.is_counted() && membership.is_in_group() {
                batch.finished.entry(job.shape.queue.clone()).or_default().count(status);
                let started_at = job.started_at.time().or(job.ended_at.time());
                batch.started_at = batch.started_at.into_iter().chain(started_at).min();
            }
            if membership.is_counted() && status != Status::Success {
                batch.failures += 1;
                self.store_failure(job, status, (membership, &batch.group), causes.callbacks.clone());
            }
            self.save_batch(batch);
            recorded.push(membership);
        }
        self.context.state.changes.put(keys::Memberships(job.id), recorded);
    }

    pub(super) fn store_failure(
        &mut self,
        job: &Job,
        status: Status,
        (membership, group): (Membership, &Arc<str>),
        awaited_callbacks: Vec<JobId>,
    ) {
        let unique = job.extras().unique.clone().filter(|_| membership.is_in_group());
        if let Some(key) = &unique {
            self.add_failed_key(group, key, job.id, membership);
        }
        let failure = BatchFailure { queue: job.shape.queue.clone(), unique, awaited_callbacks };
        self.context.state.changes.put(membership.failure_key(job.id, status), Box::new(failure));
    }

    /// Moves a finished job that is about to be retried back among the live jobs of its batches.
    pub fn revive_job(&mut self, job: &Job, spec: &Spec) {
        if !self.rules.batches {
            return;
        }
        let memberships = self.finished_memberships(job, spec);
        memberships.iter().for_each(|membership| self.withdraw_from_batch(job, *membership));
        if !memberships.is_empty() {
            self.context.state.changes.delete(keys::Memberships(job.id));
        }
        self.rejoin_batches(job.id, spec, memberships);
    }

    /// Reverses [`Self::record_outcome`] for one batch. The caller stores the job's remaining memberships.
    pub(super) fn withdraw_from_batch(&mut self, job: &Job, membership: Membership) {
        self.remove_failure(job.id, membership);
        self.index_guests(job.id, &[membership], &[]);
        self.edit_batch(membership.batch, |batch| {
            batch.references -= 1;
            if job.status() == Status::Success && membership.is_counted() && membership.is_in_group() {
                batch.finished.get_mut(&job.shape.queue).expect("the job was counted").uncount(Status::Success);
            }
        });
    }

    /// Removes what refers to jobs that are being deleted, which must be sorted by ID. Their outcomes remain.
    /// `dependents` are those of them that have dependencies.
    pub fn delete_jobs(&mut self, ids: &[JobId], dependents: impl IntoIterator<Item = JobId>) {
        if self.index().last_id == 0 {
            return;
        }
        for (id, memberships) in self.stored_memberships_of_each(ids) {
            self.context.state.changes.delete(keys::Memberships(id));
            self.release_memberships(id, &memberships);
        }
        dependents.into_iter().for_each(|id| self.unbind_batches(id));
    }

    /// Records that the result of a finished job is no longer available to these batches.
    pub(super) fn release_memberships(&mut self, id: JobId, memberships: &[Membership]) {
        self.index_guests(id, memberships, &[]);
        for membership in memberships {
            self.edit_batch(membership.batch, |batch| {
                batch.references -= 1;
                if membership.is_counted() && membership.has_result() {
                    batch.deleted += 1;
                    batch.first_deleted = batch.first_deleted.into_iter().chain([membership.rank(id)]).min();
                }
            });
            self.schedule_expiry(membership.batch);
        }
    }

    pub(super) fn finished_memberships(&mut self, job: &Job, spec: &Spec) -> Vec<Membership> {
        self.adopt_legacy_member(job, spec);
        self.stored_memberships(job.id)
    }

    pub(super) fn stored_memberships(&self, id: JobId) -> Vec<Membership> {
        self.context.read(keys::Memberships(id)).unwrap_or_default()
    }

    /// Reads the memberships of those finished jobs that have any. The IDs must be sorted, and the result is too.
    pub(super) fn stored_memberships_of_each(&self, ids: &[JobId]) -> Vec<(JobId, Vec<Membership>)> {
        let mut jobs = Vec::new();
        self.context
            .state
            .changes
            .read_each(self.rows, ids, keys::Memberships, |id, memberships| jobs.push((id, memberships)));
        jobs.sort_unstable_by_key(|(id, _)| *id);
        jobs
    }

    /// Removes the outcome of a finished job from a batch, if the job counts as a failure there.
    pub(super) fn remove_failure(&mut self, id: JobId, membership: Membership) {
        for status in [Status::Error, Status::Canceled] {
            let key = membership.failure_key(id, status);
            let Some(failure) = self.context.read(key.clone()) else { continue };
            let mut batch = self.batch(membership.batch);
            self.delete_failure_rows(key, &failure, &batch.group);
            batch.failures -= 1;
            if membership.is_in_group() {
                batch.finished.get_mut(&failure.queue).expect("the failure was counted").uncount(status);
                batch.finished.retain(|_, ends| *ends != Ends::default());
            }
            self.save_batch(batch);
            self.index_mut().mark_due(membership.batch);
        }
    }

    pub(super) fn delete_failure_rows(&mut self, key: keys::BatchFailure, failure: &BatchFailure, group: &Arc<str>) {
        let keys::BatchFailure(batch, .., failed_job) = key;
        if let Some(unique) = &failure.unique {
            self.remove_failed_key(group, unique, failed_job, batch);
        }
        self.context.state.changes.delete(key);
    }

    /// Returns whether a batch does not count the failure of this job, which must still have its dependencies.
    pub fn ignores_failure(&self, batch: BatchId, job: JobId) -> bool {
        let group = self.batch(batch).group;
        *group == *NO_GROUP && self.causes(job).is_ignored_by(&group)
    }

    /// Follows the dependencies that a job is still waiting for or did not accept, nearest first.
    fn causes(&self, job: JobId) -> Causes {
        let mut causes = Causes::default();
        let mut unvisited = VecDeque::from([(job, true)]);
        for _ in 0..CAUSES_EXAMINED_MAX {
            let Some((id, has_ended_job)) = unvisited.pop_front() else { break };
            let Some(deps) = self.context.read(keys::Dependencies(id)) else { continue };
            if id != job && deps.iter().any(|dep| dep.group_position().is_some()) {
                causes.callbacks.push(id);
            }

            let is_unmet = |dep: &&Dependency| dep.outcome.is_none_or(|outcome| !dep.accepts(outcome));
            for dep in deps.iter().filter(is_unmet) {
                let has_ended_job = has_ended_job && !dep.is_pending();
                match dep.group_position() {
                    Some(_) => causes.is_unneeded |= has_ended_job && !dep.accepts(Status::Success),
                    None => {
                        causes.is_unneeded_cleanup |= has_ended_job && dep.outcome == Some(Status::Success);
                        unvisited.push_back((dep.on, has_ended_job));
                    }
                }
            }
        }
        causes
    }
}
