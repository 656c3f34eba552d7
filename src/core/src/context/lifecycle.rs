//! Moves jobs into and out of memory, and reports their changes of status.
//!
//! ```text
//!   admit     a new job       ─┐
//!   revive    a finished job   ├─► insert_live ─┐    ┌─► announce   the job stays live
//!   reshape   a live job      ─┘                ├────┤
//!   change    a live job, in place ─────────────┘    └─► retire     the job has finished
//! ```
//!
//! `reshape` and `change` are in [`super::change`].

use std::sync::Arc;

use raftq_types::{
    applied::Effect,
    ids::JobId,
    job::{Dependency, Job, JobState, NotBefore, Status},
};

use crate::{
    context::{
        ApplyContext,
        continuations::status_of_work,
        counts, notices,
        resolve_dependencies::apply_dependency_outcomes,
        waits::child_cancellation,
        writer::{JobRowWriter, PendingAttempt},
    },
    rows::{FinishedJob, FinishedPlace, keys, submitted_only},
};

/// A job's status before and after a change. The two can be equal.
pub(super) struct StatusChange {
    id: JobId,
    queue: Arc<str>,
    old_status: Status,
    status: Status,
    state: JobState,
}

impl StatusChange {
    pub fn new(job: &Job, old_status: Status) -> Self {
        let status = job.status();
        Self { id: job.id, queue: job.shape.queue.clone(), old_status, status, state: job.state_with(status) }
    }

    pub fn is_final(&self) -> bool {
        self.status.is_final()
    }

    fn into_effect(self) -> Effect {
        Effect::Changed {
            job: self.id,
            queue: self.queue,
            was: self.old_status,
            status: self.status,
            state: self.state,
        }
    }
}

impl ApplyContext<'_> {
    /// Adds a new job. The job finishes immediately if a dependency has already failed.
    pub fn admit(&mut self, job: Box<Job>, dependencies: Box<[Dependency]>) {
        self.emit(Effect::Posted { job: job.id, queue: job.shape.queue.clone() });

        // A job needs no row if its spec suffices to rebuild it. The spec does not show that a job whose `run_at` has
        // passed still waits for a tick.
        let awaits_tick = matches!(job.wait.not_before, Some(NotBefore::Wall(at)) if at <= self.wall());
        if dependencies.is_empty() && job.spec_bytes <= submitted_only::SPEC_BYTES_MAX && !awaits_tick {
            self.state.live_rows.submitted.add(job.id);
        } else {
            self.state.live_rows.mark_changed(job.id);
        }

        if !dependencies.is_empty() {
            self.store_dependencies(job.id, dependencies);
            self.await_groups(job.id);
        }
        self.insert_live(job, Status::Queued);
    }

    /// Makes a finished job live again.
    pub fn revive(&mut self, mut job: Box<Job>, dependencies: Box<[Dependency]>, edit: impl FnOnce(&mut Job)) {
        let id = job.id;
        let old_status = job.status();
        let spec = self.spec(id).expect("a finished job has a spec");

        // The totals and indexes know the job by its final status, so it must leave them before the edit.
        spec.groups.iter().for_each(|group| self.uncount_finished(group, &[&job]));
        self.batches().bind(id, &spec, &dependencies);
        self.batches().revive_job(&job, &spec);
        self.remove_from_finished_indexes(&job);
        self.delete_finished_rows(&job);
        job.archived = false;

        if !dependencies.is_empty() {
            self.store_dependencies(id, dependencies);
            self.batches().note_waiting_again(id);
        } else if job.extras().waits {
            // No dependencies remain. Delete the row, or a restart would load the old dependencies.
            self.state.changes.delete(keys::Dependencies(id));
            job.extras_mut().waits = false;
        }

        edit(&mut job);
        self.record_new_version(&mut job);

        self.await_groups(id);
        self.join_groups(id, &spec.groups);
        self.insert_live(job, old_status);
    }

    /// Replaces a live job's dependencies and their recorded outcomes.
    pub fn replace_dependencies(&mut self, id: JobId, dependencies: Box<[Dependency]>) {
        let spec = self.spec(id).expect("a live job has a spec");
        self.batches().bind(id, &spec, &dependencies);

        self.state.dependencies.remove(id);
        self.store_dependencies(id, dependencies);
        self.batches().note_waiting_again(id);
        self.await_groups(id);
    }

    pub fn await_groups(&mut self, id: JobId) {
        self.state.dependencies.await_groups(&self.state.changes, self.rows, id);
    }

    pub(super) fn record_new_version(&mut self, job: &mut Job) {
        job.version = self.index;
        job.changed_at = self.clocks.wall;
        self.state.live_rows.mark_changed(job.id);
    }

    /// Inserts a new, revived or reshaped job into the live jobs.
    pub(super) fn insert_live(&mut self, mut job: Box<Job>, old_status: Status) {
        self.charge_visits(1);
        let id = job.id;
        let state = &mut *self.state;

        if state.rules().lost_jobs_are_isolated {
            job.update_shape();
        }
        state.shared.intern_job(&mut job);

        // A dependency that has already failed ends the job before it reaches the indexes.
        let mut writer = JobRowWriter::new(&mut state.changes, self.rows, self.clocks, state.level.rules());
        apply_dependency_outcomes(&mut job, state.dependencies.for_job(id), &mut writer);
        let attempt = writer.attempt;
        let status_change = StatusChange::new(&job, old_status);
        if status_change.is_final() {
            return self.retire(job, status_change, attempt);
        }

        let has_failure_limit = job.policy.max_fails.is_some();
        state.changes.put_attempt(attempt);
        state.indexes.insert(&job);
        state.dependencies.count(&job);
        state.live.insert(id, job);

        if has_failure_limit {
            self.batches().note_arrival(id);
        }
        self.announce(status_change);
    }

    /// Reports a change to a job that stays live.
    pub(super) fn announce(&mut self, change: StatusChange) {
        let StatusChange { id, old_status, status, .. } = change;
        if status == Status::Queued {
            self.wake(&change.queue);
        }
        if change.state == JobState::Failed {
            self.schedule_failure_expiry(&change.queue);
        }
        self.emit(change.into_effect());

        // A retried job takes back the outcome that its dependents and parents have not received yet.
        let has_new_status = status != old_status;
        if has_new_status && old_status == Status::Suspended {
            self.state.dependencies.on_requeued(&mut self.state.changes, id);
        }
        if has_new_status && (old_status == Status::Suspended || old_status.is_final()) {
            self.withdraw_outcome(id);
        }

        // This can change the job again, so it comes last to keep the effects in order.
        match status {
            Status::Queued => {
                self.bound_gpu_avoidance(id);
                self.recheck_if_stranded(id);
                self.suspend_if_unschedulable(id);
            }
            Status::Suspended if has_new_status => self.announce_suspension(id),
            _ => {}
        }
    }

    /// Moves a finished job from memory to its row, and schedules its dependents to be woken.
    pub(super) fn retire(&mut self, mut job: Box<Job>, change: StatusChange, attempt: Option<PendingAttempt>) {
        let StatusChange { id, status, .. } = change;
        let policy = job.policy.clone();
        let child_cancellation = child_cancellation(&job);

        // An orphan can finish while its cancellation is postponed.
        if self.state.waits.orphan(id).is_some() && self.outlives_step(&job) {
            job.extras_mut().outlived_step = true;
        }

        // Memory knows the groups and batches of live jobs only, so count the outcome before the job leaves them.
        let groups: Vec<Arc<str>> = self.state.dependencies.groups.groups_of(id).cloned().collect();
        groups.iter().for_each(|group| self.count_finished(group, &job));
        self.batches().finish_job(&job, status);
        if job.extras().replaced_by.or(job.extras().superseded_by).is_some() {
            self.hand_over_dependents(id);
        }

        self.index_finished(&job);
        self.classify_finished(&job);
        self.index_for_queue_retention(&job);
        self.move_to_finished_tables(&job, status);
        self.put_finished_rows(job, attempt);
        self.emit(change.into_effect());

        // Parents read the outcome from the finished job's row, so it must be written by now.
        if self.reported_failure != Some(id) {
            notices::record_job_failure(self, id, &policy, status);
        }
        self.settle_waits(id, child_cancellation);
    }

    fn store_dependencies(&mut self, id: JobId, dependencies: Box<[Dependency]>) {
        self.state.changes.put(keys::Dependencies(id), dependencies.clone());
        self.state.dependencies.add(id, dependencies);
    }

    fn announce_suspension(&mut self, id: JobId) {
        counts::update(self, id, |counts| counts.suspensions += 1);
        let job = &self.state.live[&id];
        let reports_failure = job.awaits_retry() && self.state.rules().live_failures_meet_dependencies;

        // A job that a user put on hold has not failed.
        if !job.is_on_hold() {
            let policy = job.policy.clone();
            notices::record_job_failure(self, id, &policy, Status::Suspended);
        }

        // A failed job stays live so that a user can retry it, but the jobs that wait for its failure proceed now.
        if reports_failure {
            self.batches().pass_to_successor(id);
            if self.state.live[&id].extras().superseded_by.is_some() {
                self.hand_over_dependents(id);
            }
            self.state.dependencies.on_failed(&mut self.state.changes, id);
            self.state.dependencies.batches.on_failure(id);
            self.report_failed_runs(id);
            self.report_to_parents(id);
        }
    }

    fn move_to_finished_tables(&mut self, job: &Job, status: Status) {
        let state = &mut *self.state;
        state.shared.release(job);
        state.live_rows.remove(&mut state.changes, job.id);

        let end = job.ended_at.time().expect("a finished job has a finish time");
        state.counters.count_finished(status);
        state.totals.count(&job.shape.queue, status);
        state.ended_index.add_finished(&mut state.changes, self.rows, end, job.id);

        state.dependencies.remove(job.id);
        state.dependencies.groups.leave(job.id);
        state.dependencies.on_finished(&mut state.changes, job.id, status_of_work(job));
    }

    fn put_finished_rows(&mut self, job: Box<Job>, mut attempt: Option<PendingAttempt>) {
        let state = &mut *self.state;
        if let Some(unique) = &job.extras().unique {
            state.changes.mark(keys::Unique(unique.clone(), job.id));
            if status_of_work(&job) == Status::Success && state.rules().submit_once {
                state.changes.mark(keys::Succeeded(unique.clone(), job.id));
            }
        }

        // Most jobs run once, and save a row by sharing it with their attempt.
        let only_attempt = attempt.take_if(|_| job.has_one_attempt()).map(|pending| pending.attempt);
        state.changes.put_attempt(attempt);
        state.changes.put(keys::Ended(job.id), FinishedJob { job, attempt: only_attempt });
    }

    fn remove_from_finished_indexes(&mut self, job: &Job) {
        let end = job.ended_at.time().expect("a finished job has a finish time");
        self.unindex_finished(job, job.id.into());
        self.remove_from_retention_index(&job.shape.queue, end, job.id.into());

        let state = &mut *self.state;
        if job.archived {
            state.ended_index.remove_archived(&mut state.changes, self.rows, end, job.id);
            state.counters.archived = state.counters.archived.saturating_sub(1);
        } else {
            state.ended_index.remove_finished(&mut state.changes, self.rows, end, job.id);
        }
        state.counters.ended = state.counters.ended.saturating_sub(1);
    }

    fn delete_finished_rows(&mut self, job: &Job) {
        // More attempts can follow now, so move the inlined attempt to a separate row.
        let key = FinishedPlace::of(job).key_of(job.id);
        if let Some(attempt) = self.read(key).and_then(|finished| finished.attempt) {
            self.state.changes.put(keys::Attempt(job.id, 0, 0), attempt);
        }

        self.state.changes.delete(key);
        if let Some(unique) = &job.extras().unique {
            self.state.changes.delete(keys::Unique(unique.clone(), job.id));
        }
    }
}
