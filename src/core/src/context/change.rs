//! The primitives through which commands change jobs. Each primitive maintains the indexes and applies the consequences
//! of the change.
//!
//! ```text
//!   admit     a new job              ─┐
//!   revive    a finished job          ├─► insert_live ───────┐
//!   reshape   what jobs share        ─┘                      ├─► announce, or retire if finished
//!   change    anything else, in place ───────────────────────┘
//!   grant     the same, for a claim: the first claim needs no separate row
//! ```
//!
//! `change_silently` changes a job in place, without a new version or an effect.
//!
//! Most changes are made in place, which is cheaper than removing the job from the map and reinserting it.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    applied::{Activity, Effect},
    ids::JobId,
    job::{Dependency, Job, JobState, LossHistory, NotBefore, Status},
};

use crate::{
    context::{
        ApplyContext, activity,
        authorized_job::AuthorizedJob,
        counts, notices,
        resolve_dependencies::apply_dependency_outcomes,
        writer::{JobRowWriter, PendingAttempt},
    },
    rows::{FinishedJob, Row, RowKey, keys, submitted_only},
    state::State,
};

impl ApplyContext<'_> {
    /// Changes a live job. If the change finishes the job, the job is removed from memory.
    pub fn change<T>(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T) -> T {
        let id = target.id();
        // The job's row is written once for all entries that are stored together, so it is charged here.
        self.charge_visits(1);
        let mut writer = JobRowWriter::new(&mut self.state.changes, self.rows, self.clocks, self.state.level.rules());
        let job = self.state.live.get_mut(&id).expect("a verb changes a job that it found");
        self.state.indexes.remove(job);
        self.state.dependencies.uncount(job);
        let (was, held, shape) = (job.status(), job.lease().is_some(), job.shape.clone());
        let reserved_worker = job.reservation().map(|reservation| reservation.worker.is_some());
        let (lease, unchanged_since) = (job.lease().map(|lease| lease.id), job.changed_at);
        let was_compensating = job.is_compensating();
        let answer = edit(job, &mut writer);
        let begins_compensation = job.is_compensating() && !was_compensating;
        let kills_children = job.workflow().is_some_and(|workflow| workflow.kills_children);
        job.end_if_superseded(self.clocks.wall);
        if writer.rules.lost_jobs_are_isolated {
            job.update_shape();
        }
        self.state.units.record_job_change(job);
        apply_dependency_outcomes(job, self.state.dependencies.for_job(id), &mut writer);
        let (attempt, ran, given_up) = (writer.attempt, writer.ran, writer.given_up);
        match (lease, job.lease()) {
            (None, Some(_)) => {
                let waited_ms = self.clocks.wall.0.saturating_sub(unchanged_since.0);
                self.activity.push(Activity::Started { job: id, queue: shape.queue.clone(), waited_ms });
            }
            (Some(lease), None) => {
                let attempt = attempt.as_ref().map(|(_, attempt)| &**attempt);
                self.activity.push(activity::lease_ended(job, lease, attempt));
            }
            _ => {}
        }
        (job.version, job.changed_at) = (self.index, self.clocks.wall);
        if !Arc::ptr_eq(&job.shape, &shape) {
            self.state.shared.shapes.release(&shape);
            self.state.shared.shapes.intern(&mut job.shape);
        }
        if held && job.lease().is_none() {
            let waiting = job.shape.limits.iter().flat_map(|limit| self.state.indexes.waiting_for(limit));
            self.ready.extend(waiting.cloned());
            self.state.clear_holder(id, ran);
        }
        let job = self.state.live.get_mut(&id).expect("the job was found above");
        let frees_worker = held && job.lease().is_none() && shape.loss_history != LossHistory::Clean;
        let failure_limit = job.policy.max_fails.filter(|_| given_up.is_some() && job.has_failed());
        let (status, has_lost_lease) = (job.status(), held && job.lease().is_none());
        if status.is_final() {
            let job = self.state.live.remove(&id).expect("the job was found above");
            self.retire(job, was, attempt);
        } else {
            self.state.indexes.insert(job);
            self.state.dependencies.count(job);
            mark_ready(&mut self.ready, job, status);
            self.state.changes.put_attempt(attempt);
            self.state.live_rows.mark_changed(id);
            let (queue, state) = (job.shape.queue.clone(), job.state_with(status));
            self.announce(id, queue, was, (status, state));
            if has_lost_lease {
                self.note_arrival(id);
            }
        }
        // A reservation that remains can also hold back fewer jobs now, for example after a priority change.
        if reserved_worker == Some(true) || frees_worker {
            self.wake_all();
        } else if reserved_worker.is_some() {
            shape.limits.iter().for_each(|limit| self.wake_limit(limit));
        }
        if begins_compensation {
            self.cancel_waits(id, kills_children);
        }
        if let Some(max_fails) = failure_limit {
            self.check_failure_limit(id, max_fails);
        }
        self.effects.extend(given_up.map(|reason| Effect::GivenUp { job: id, reason }));
        answer
    }

    /// Like [`Self::change`], but for a claim. A job that was unchanged since its submission does not need a separate
    /// row, unless the lease has a time limit or GPUs.
    pub fn grant<T>(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T) -> T {
        let was_fresh = self.state.live_rows.submitted.contains(target.id());
        let answer = self.change(target, edit);
        let lease = self.state.live[&target.id()].lease();
        if was_fresh && lease.is_some_and(|lease| lease.time_limit.is_none() && lease.gpus.is_empty()) {
            self.state.live_rows.mark_granted(target.id());
        }
        answer
    }

    /// Changes a live job without updating its version or emitting an effect.
    pub fn change_silently<T>(
        &mut self,
        target: AuthorizedJob,
        edit: impl FnOnce(&mut Job, &mut JobRowWriter) -> T,
    ) -> T {
        let id = target.id();
        self.charge_visits(1);
        let State { level, live, indexes, changes, .. } = &mut *self.state;
        let job = live.get_mut(&id).expect("a verb changes a job that it found");
        indexes.remove(job);
        let mut writer = JobRowWriter::new(changes, self.rows, self.clocks, level.rules());
        let answer = edit(job, &mut writer);
        let attempt = writer.attempt;
        changes.put_attempt(attempt);
        indexes.insert(job);
        self.state.live_rows.mark_changed(id);
        answer
    }

    /// Changes fields of a live job that it shares with other jobs.
    pub fn reshape(&mut self, target: AuthorizedJob, edit: impl FnOnce(&mut Job, &mut JobRowWriter)) {
        let id = target.id();
        let mut job = self.state.live.remove(&id).expect("a verb changes a job that it found");
        self.state.indexes.remove(&job);
        self.state.dependencies.uncount(&job);
        self.state.shared.release(&job);
        let was = job.status();
        if job.reservation().is_some() {
            self.wake_all();
        }
        let mut writer = JobRowWriter::new(&mut self.state.changes, self.rows, self.clocks, self.state.level.rules());
        edit(&mut job, &mut writer);
        let attempt = writer.attempt;
        self.state.changes.put_attempt(attempt);
        (job.version, job.changed_at) = (self.index, self.clocks.wall);
        self.state.live_rows.mark_changed(job.id);
        self.insert_live(job, was);
    }

    /// Adds a new job. The job finishes immediately if a dependency has already failed.
    pub fn admit(&mut self, job: Box<Job>, deps: Box<[Dependency]>) {
        self.effects.push(Effect::Posted { job: job.id, queue: job.shape.queue.clone() });
        // A job whose `run_at` has passed waits for a tick. That fact cannot be derived from the spec, so the job needs
        // a row.
        let awaits_tick = matches!(job.wait.not_before, Some(NotBefore::Wall(at)) if at <= self.wall());
        if deps.is_empty() && job.spec_bytes <= submitted_only::SPEC_BYTES_MAX && !awaits_tick {
            self.state.live_rows.submitted.add(job.id);
        } else {
            self.state.live_rows.mark_changed(job.id);
        }
        if !deps.is_empty() {
            self.state.changes.put(keys::Dependencies(job.id), deps.clone());
            self.state.dependencies.add(job.id, deps);
            self.await_groups(job.id);
        }
        self.insert_live(job, Status::Queued);
    }

    /// Replaces a live job's dependencies and their recorded outcomes.
    pub fn replace_dependencies(&mut self, id: JobId, deps: Box<[Dependency]>) {
        let (spec, _) = self.spec(id).expect("a live job has a spec");
        self.bind_batches(id, &spec, &deps);
        self.state.dependencies.remove(id);
        self.state.changes.put(keys::Dependencies(id), deps.clone());
        self.state.dependencies.add(id, deps);
        self.note_waiting_again(id);
        self.await_groups(id);
    }

    /// Makes a finished job live again.
    pub fn revive(&mut self, mut job: Box<Job>, deps: Box<[Dependency]>, edit: impl FnOnce(&mut Job)) {
        let (spec, _) = self.spec(job.id).expect("a job that is kicked has a spec");
        spec.groups.iter().for_each(|group| self.uncount_finished(group, &[&job]));
        self.bind_batches(job.id, &spec, &deps);
        self.revive_in_batches(&job, &spec);
        self.unindex_finished(&job, job.id.into());
        if let Some(end) = job.ended_at.time() {
            self.remove_from_retention_index(&job.shape.queue, end, job.id.into());
        }
        let (state, was) = (&mut *self.state, job.status());
        let end = job.ended_at.time().expect("an ended job has the time of its end");
        let key = if job.archived {
            state.ended_index.remove_archived(&mut state.changes, self.rows, end, job.id);
            state.counters.archived = state.counters.archived.saturating_sub(1);
            job.archived = false;
            RowKey::Archived(job.id)
        } else {
            state.ended_index.remove_finished(&mut state.changes, self.rows, end, job.id);
            RowKey::Ended(job.id)
        };
        if let Some(Row::Done(_, attempt)) = state.changes.read(self.rows, &key) {
            // More attempts can follow now, so move the inlined attempt to a separate row.
            state.changes.put(keys::Attempt(job.id, 0, 0), attempt);
        }
        state.counters.ended = state.counters.ended.saturating_sub(1);
        state.changes.delete(key);
        if let Some(unique) = &job.extras().unique {
            state.changes.delete(keys::Unique(unique.clone(), job.id));
        }
        if !deps.is_empty() {
            state.changes.put(keys::Dependencies(job.id), deps.clone());
            state.dependencies.add(job.id, deps);
            self.note_waiting_again(job.id);
        } else if job.extras().waits {
            // No dependencies remain. Delete the row, or a restart would load the old dependencies.
            state.changes.delete(keys::Dependencies(job.id));
            job.extras_mut().waits = false;
        }
        edit(&mut job);
        (job.version, job.changed_at) = (self.index, self.clocks.wall);
        self.state.live_rows.mark_changed(job.id);
        self.await_groups(job.id);
        self.join_groups(job.id, &spec.groups);
        self.insert_live(job, was);
    }

    pub(super) fn await_groups(&mut self, id: JobId) {
        self.state.dependencies.await_groups(&self.state.changes, self.rows, id);
    }

    /// Inserts a new, revived or reshaped job into the live jobs.
    fn insert_live(&mut self, mut job: Box<Job>, was: Status) {
        self.charge_visits(1);
        let id = job.id;
        let state = &mut *self.state;
        if state.rules().lost_jobs_are_isolated {
            job.update_shape();
        }
        state.shared.intern_job(&mut job);
        let mut writer = JobRowWriter::new(&mut state.changes, self.rows, self.clocks, state.level.rules());
        apply_dependency_outcomes(&mut job, state.dependencies.for_job(id), &mut writer);
        let attempt = writer.attempt;
        let status = job.status();
        if status.is_final() {
            return self.retire(job, was, attempt);
        }
        state.changes.put_attempt(attempt);
        state.indexes.insert(&job);
        state.dependencies.count(&job);
        mark_ready(&mut self.ready, &job, status);
        let (queue, job_state) = (job.shape.queue.clone(), job.state_with(status));
        let has_failure_limit = job.policy.max_fails.is_some();
        state.live.insert(id, job);
        if has_failure_limit {
            self.note_arrival(id);
        }
        self.announce(id, queue, was, (status, job_state));
    }

    /// Reports a change to a live job. The `bury_impossible` policy can bury the job here if no worker can run it.
    fn announce(&mut self, id: JobId, queue: Arc<str>, was: Status, (status, state): (Status, JobState)) {
        if state == JobState::Failed {
            self.schedule_failure_expiry(&queue);
        }
        self.effects.push(Effect::Changed { job: id, queue, was, status, state });
        if was == Status::Buried && was != status {
            self.state.dependencies.on_requeued(&mut self.state.changes, id);
        }
        if was != status && (was == Status::Buried || was.is_final()) {
            self.withdraw_outcome(id);
        }
        match status {
            Status::Queued => {
                self.bound_gpu_avoidance(id);
                self.recheck_if_stranded(id);
                self.bury_if_unschedulable(id);
            }
            Status::Buried if was != status => {
                counts::update(self, id, |counts| counts.buries += 1);
                let job = &self.state.live[&id];
                let has_failed = job.awaits_retry() && self.state.rules().burial_meets_failure_dependencies;
                // A job that a user put on hold has not failed.
                if !job.is_on_hold() {
                    let policy = job.policy.clone();
                    notices::record_job_failure(self, id, &policy, status);
                }
                if has_failed {
                    self.hand_over_batches(id);
                    self.state.dependencies.on_buried(&mut self.state.changes, id);
                    self.state.dependencies.batches.on_failure(id);
                    self.report_to_parents(id);
                }
            }
            _ => {}
        }
    }

    /// Moves a finished job from memory to its row, and schedules its dependents to be woken.
    fn retire(&mut self, job: Box<Job>, was: Status, attempt: Option<PendingAttempt>) {
        let groups: Vec<Arc<str>> = self.state.dependencies.groups.groups_of(job.id).cloned().collect();
        groups.iter().for_each(|group| self.count_finished(group, &job));
        self.finish_in_batches(&job, job.status());
        self.index_finished(&job);
        self.classify_finished(&job);
        self.index_for_queue_retention(&job);
        let (state, status) = (&mut *self.state, job.status());
        state.shared.release(&job);
        state.live_rows.remove(&mut state.changes, job.id);
        state.counters.count_finished(status);
        state.totals.count(&job.shape.queue, status);
        let end = job.ended_at.time().expect("an ended job has the time of its end");
        state.ended_index.add_finished(&mut state.changes, self.rows, end, job.id);
        state.dependencies.remove(job.id);
        state.dependencies.groups.leave(job.id);
        state.dependencies.on_finished(&mut state.changes, job.id, status);
        if let Some(unique) = &job.extras().unique {
            state.changes.mark(keys::Unique(unique.clone(), job.id));
            if status == Status::Success && state.rules().submit_once {
                state.changes.mark(keys::Succeeded(unique.clone(), job.id));
            }
        }
        let queue = job.shape.queue.clone();
        self.effects.push(Effect::Changed { job: job.id, queue, was, status, state: job.state_with(status) });
        let (only, others) = if job.has_one_attempt() { (attempt, None) } else { (None, attempt) };
        state.changes.put_attempt(others);
        let (id, policy) = (job.id, job.policy.clone());
        let kills_children = job.workflow().is_some_and(|workflow| workflow.kills_children);
        let ended = FinishedJob { job, attempt: only.map(|(_, attempt)| attempt) };
        state.changes.put(RowKey::Ended(id), ended.into());
        if self.reported_failure != Some(id) {
            notices::record_job_failure(self, id, &policy, status);
        }
        self.settle_waits(id, kills_children);
    }
}

/// Marks the job's queue as ready if the job can be claimed.
fn mark_ready(ready: &mut BTreeSet<Arc<str>>, job: &Job, status: Status) {
    if status == Status::Queued && !ready.contains(&job.shape.queue) {
        ready.insert(job.shape.queue.clone());
    }
}
