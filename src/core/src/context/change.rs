//! The primitives through which commands change live jobs. Each primitive maintains the indexes and applies the
//! consequences of the change, so that a command contains only its rule.
//!
//! | Primitive | Use |
//! |---|---|
//! | `change` | Most changes. It edits the job in place, which is cheaper than removing and reinserting it. |
//! | `grant` | A claim. A job's first claim needs no separate row. |
//! | `change_silently` | Bookkeeping that deserves neither a new version nor an effect |
//! | `reshape` | The values that jobs share, such as the queue and the policy |
//!
//! [`super::lifecycle`] adds jobs to the live jobs and removes them.

use std::sync::Arc;

use raftq_types::{
    applied::{Activity, Effect},
    command::{CancelHow, panic_record::ApplyUnits},
    ids::{JobId, LeaseId, WallMs},
    job::{Dependency, Job, JobShape, LossHistory, Status},
};

use crate::context::{
    ApplyContext, activity,
    authorized_job::AuthorizedJob,
    lifecycle::StatusChange,
    resolve_dependencies::apply_dependency_outcomes,
    waits::child_cancellation,
    writer::{JobRowWriter, PendingAttempt},
};

/// A live job that has left the indexes in order to be edited.
struct UnindexedJob<'a> {
    job: &'a mut Job,
    writer: JobRowWriter<'a>,
    before: JobBeforeEdit,
    dependencies: &'a [Dependency],
    units: &'a mut ApplyUnits,
    activity: &'a mut Vec<Activity>,
}

/// The facts that an edit can overwrite, and on which its consequences depend.
struct JobBeforeEdit {
    status: Status,
    shape: Arc<JobShape>,
    lease: Option<LeaseId>,
    reservation: Option<ReservedCapacity>,
    changed_at: WallMs,
    is_compensating: bool,
    is_undoing: bool,
    has_final_run: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ReservedCapacity {
    Worker,
    OnlyLimitSlots,
}

/// What an edit has done. The job itself is no longer in memory once it has finished.
struct JobChange {
    id: JobId,
    before: JobBeforeEdit,
    attempt: Option<PendingAttempt>,
    ended_lease: Option<EndedLease>,
    begins_compensation: bool,
    /// Also true if the job begins to undo its steps.
    begins_final_run: bool,
    child_cancellation: CancelHow,
    give_up_reason: Option<&'static str>,
    /// The job's `max_fails`, if this change is its final failure.
    failure_limit: Option<u32>,
}

struct EndedLease {
    /// The lease's ID, if an attempt was recorded for it.
    recorded: Option<LeaseId>,
    /// Names the limit groups in which a slot is now free.
    shape: Arc<JobShape>,
}

impl ApplyContext<'_> {
    /// Changes a live job. If the change finishes the job, the job is removed from memory.
    pub fn change<T>(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T) -> T {
        // The job's row is written once for all entries that are stored together, so it is charged here.
        self.charge_visits(1);

        // The indexes are keyed by the job's fields, so the job must leave them before it changes.
        let mut unindexed = self.unindex(target.id());
        let result = edit(unindexed.job, &mut unindexed.writer);
        let mut change = unindexed.complete_edit();

        self.release_ended_lease(&change);
        self.reindex_or_retire(&mut change);

        // These phases look at other jobs and can change them, so the indexes must be whole again.
        self.wake_blocked_claims(&change);
        self.propagate_failure(&change);
        result
    }

    /// Like [`Self::change`], but for a claim.
    pub fn grant<T>(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T) -> T {
        let id = target.id();
        let was_only_submitted = self.state.live_rows.submitted.contains(id);
        let result = self.change(target, edit);

        // The row that 64 grants share has no room for a time limit or for GPUs.
        let lease = self.state.live[&id].lease();
        if was_only_submitted && lease.is_some_and(|lease| lease.time_limit.is_none() && lease.gpus.is_empty()) {
            self.state.live_rows.mark_granted(id);
        }
        result
    }

    /// Changes a live job without updating its version or emitting an effect.
    pub fn change_silently<T>(
        &mut self,
        target: AuthorizedJob,
        edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T,
    ) -> T {
        self.charge_visits(1);
        let state = &mut *self.state;
        let job = state.live.get_mut(&target.id()).expect("an edited job is live");
        state.indexes.remove(job);

        let mut writer = JobRowWriter::new(&mut state.changes, self.rows, self.clocks, state.level.rules());
        let result = edit(job, &mut writer);
        writer.flush_attempt();

        state.indexes.insert(job);
        state.live_rows.mark_changed(job.id);
        result
    }

    /// Changes fields of a live job that it shares with other jobs.
    pub fn reshape(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter)) {
        let mut job = self.state.live.remove(&target.id()).expect("an edited job is live");
        let old_status = job.status();
        self.state.indexes.remove(&job);
        self.state.dependencies.uncount(&job);
        self.state.shared.release(&job);

        // With another shape, the job may no longer need what its reservation withholds from other jobs.
        if job.reservation().is_some() {
            self.wake_all();
        }

        let mut writer = JobRowWriter::new(&mut self.state.changes, self.rows, self.clocks, self.state.level.rules());
        edit(&mut job, &mut writer);
        writer.flush_attempt();

        self.record_new_version(&mut job);
        self.insert_live(job, old_status);
    }

    fn unindex(&mut self, id: JobId) -> UnindexedJob<'_> {
        let state = &mut *self.state;
        let job = state.live.get_mut(&id).expect("an edited job is live");
        state.indexes.remove(job);
        state.dependencies.uncount(job);

        UnindexedJob {
            before: JobBeforeEdit::of(job),
            job,
            writer: JobRowWriter::new(&mut state.changes, self.rows, self.clocks, state.level.rules()),
            dependencies: state.dependencies.for_job(id),
            units: &mut state.units,
            activity: &mut self.activity,
        }
    }

    fn release_ended_lease(&mut self, change: &JobChange) {
        let Some(lease) = &change.ended_lease else { return };
        lease.shape.limits.iter().for_each(|limit| self.wake_limit(limit));
        self.state.clear_holder(change.id, lease.recorded);
    }

    fn reindex_or_retire(&mut self, change: &mut JobChange) {
        let state = &mut *self.state;
        let job = state.live.get_mut(&change.id).expect("an edited job is live");
        job.version = self.index;
        job.changed_at = self.clocks.wall;

        // Shapes are copied on write, so another pointer means that the job has a private copy.
        if !Arc::ptr_eq(&job.shape, &change.before.shape) {
            state.shared.shapes.release(&change.before.shape);
            state.shared.shapes.intern(&mut job.shape);
        }

        let status_change = StatusChange::new(job, change.before.status);
        if status_change.is_final() {
            let job = state.live.remove(&change.id).expect("an edited job is live");
            return self.retire(job, status_change, change.attempt.take());
        }

        state.indexes.insert(job);
        state.dependencies.count(job);
        state.changes.put_attempt(change.attempt.take());
        state.live_rows.mark_changed(change.id);
        self.announce(status_change);

        // The job's batch may have reached its failure limit while the job was running.
        if change.ended_lease.is_some() {
            self.batches().note_arrival(change.id);
        }
    }

    /// Wakes the claims that this job may have kept from receiving other jobs.
    fn wake_blocked_claims(&mut self, change: &JobChange) {
        let before = &change.before;

        // A job that was lost before restricts which other jobs its worker can take.
        let ends_isolation = change.ended_lease.is_some() && before.shape.loss_history != LossHistory::Clean;

        // A reservation that remains can also hold back fewer jobs now, for example after a priority change.
        if ends_isolation || before.reservation == Some(ReservedCapacity::Worker) {
            self.wake_all();
        } else if before.reservation == Some(ReservedCapacity::OnlyLimitSlots) {
            before.shape.limits.iter().for_each(|limit| self.wake_limit(limit));
        }
    }

    /// Tells the children and the batches of a job that it will not succeed.
    fn propagate_failure(&mut self, change: &JobChange) {
        if change.begins_final_run && self.state.rules().final_runs_follow_work {
            self.prepare_final_run(change.id, change.child_cancellation);
        } else if change.begins_compensation {
            self.cancel_waits(change.id, change.child_cancellation);
        }
        if let Some(max_fails) = change.failure_limit {
            self.check_failure_limit(change.id, max_fails);
        }
        if let Some(reason) = change.give_up_reason {
            self.emit(Effect::GivenUp { job: change.id, reason });
        }
    }
}

impl UnindexedJob<'_> {
    /// Applies the rules that hold after every edit, and summarizes the result.
    fn complete_edit(mut self) -> JobChange {
        // The rules can end the job, so note first what the edit itself has decided.
        let begins_compensation = self.job.is_compensating() && !self.before.is_compensating;
        let begins_final_run = begins_compensation || (self.job.final_run().is_some() && !self.before.has_final_run);
        let child_cancellation = child_cancellation(self.job);

        self.job.end_if_superseded(self.writer.clocks.wall);
        if self.writer.rules.lost_jobs_are_isolated {
            self.job.update_shape();
        }
        self.units.record_job_change(self.job);
        apply_dependency_outcomes(self.job, self.dependencies, &mut self.writer);
        self.report_lease_activity();

        // A failed dependency can also begin the undo.
        let begins_undo = self.job.is_undoing() && !self.before.is_undoing;

        let Self { job, writer, before, .. } = self;
        let has_lease_ended = before.lease.is_some() && job.lease().is_none();
        JobChange {
            id: job.id,
            before,
            ended_lease: has_lease_ended
                .then(|| EndedLease { recorded: writer.recorded_lease, shape: job.shape.clone() }),
            begins_compensation,
            begins_final_run: begins_final_run || begins_undo,
            child_cancellation,
            give_up_reason: writer.give_up_reason,
            failure_limit: job.policy.max_fails.filter(|_| writer.give_up_reason.is_some() && job.has_failed()),
            attempt: writer.attempt,
        }
    }

    fn report_lease_activity(&mut self) {
        match (self.before.lease, self.job.lease()) {
            (None, Some(_)) => self.activity.push(Activity::Started {
                job: self.job.id,
                queue: self.before.shape.queue.clone(),
                waited_ms: self.writer.clocks.wall.0.saturating_sub(self.before.changed_at.0),
            }),
            (Some(lease), None) => {
                self.activity.push(activity::lease_ended(self.job, lease, self.writer.latest_attempt()));
            }
            _ => {}
        }
    }
}

impl JobBeforeEdit {
    fn of(job: &Job) -> Self {
        Self {
            status: job.status(),
            shape: job.shape.clone(),
            lease: job.lease().map(|lease| lease.id),
            reservation: job.reservation().map(|reservation| match reservation.worker {
                Some(_) => ReservedCapacity::Worker,
                None => ReservedCapacity::OnlyLimitSlots,
            }),
            changed_at: job.changed_at,
            is_compensating: job.is_compensating(),
            is_undoing: job.is_undoing(),
            has_final_run: job.final_run().is_some(),
        }
    }
}
