//! Maintains the records of a schedule's runs ([`crate::rows::runs`]). Applies since feature level 14.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{Job, JobState, Spec},
    limits,
    notice::FailureNotice,
};

use crate::{
    context::{ApplyContext, notices},
    rows::{
        batches::{Batch, BatchId, ScheduleRun},
        keys,
        runs::{RunHistory, RunRecord},
    },
};

impl ApplyContext<'_> {
    /// Records that a job runs the slot in its spec, if it belongs to a schedule.
    pub fn record_run(&mut self, job: JobId, spec: &Spec) {
        let Some(name) = &spec.schedule else { return };
        if !self.state.rules().run_outcomes || !self.state.schedules.all().contains_key(name) {
            return;
        }

        // A conflict policy can give an existing job a new slot. That job may also predate the history.
        let mut history = self.state.run_history(self.rows, name);
        if history.count == 0 {
            history.first_job = job;
        }
        if job < history.first_job {
            return;
        }
        if history.count == 0 || self.read(keys::RunRecord(job)).is_none() {
            history.count += 1;
        }

        let earlier = history.recent.iter().find(|(at, other)| Some(*at) == spec.slot && *other != job);
        let slot_has_jobs = earlier.is_some_and(|(_, earlier)| self.slot_has_jobs(*earlier));
        let record = RunRecord { slot: spec.slot, submitted_at: self.wall(), slot_has_jobs, ..RunRecord::default() };
        self.state.changes.put(keys::RunRecord(job), Box::new(record));
        self.state.changes.mark(keys::RunOfSchedule(name.clone(), job));

        history.recent.retain(|(at, other)| *other != job && Some(*at) != spec.slot);
        history.recent.push((spec.slot.unwrap_or(self.wall()), job));
        history.recent.sort_unstable();
        if history.recent.len() > limits::RECENT_RUNS {
            history.recent.remove(0);
        }

        if history.count > limits::RUNS_KEPT {
            self.forget_oldest_run(name, &mut history);
        }
        self.state.changes.put(keys::RunHistory(name.clone()), Box::new(history));

        // Each new run deletes one that a removal has left behind, so those cannot accumulate.
        self.delete_discarded_runs(1);
    }

    /// Deletes the runs of a schedule that is being removed, as far as the budget allows.
    pub fn discard_runs(&mut self, name: &Arc<str>) {
        if !self.state.rules().run_outcomes || self.read(keys::RunHistory(name.clone())).is_none() {
            return;
        }

        let last_job = self.state.counters.last_job;
        self.state.changes.delete(keys::RunHistory(name.clone()));
        self.state.changes.put(keys::DiscardedRuns(name.clone()), last_job.0);
        if self.has_budget() {
            self.delete_discarded_runs(limits::RUNS_KEPT as usize + 1);
        }
    }

    /// Keeps the outcome of a job that is being deleted, if a run began with that job or has continued as it.
    pub fn keep_run_outcome(&mut self, job: &Job) {
        if !self.state.rules().run_outcomes || job.continued_as().is_some() {
            return;
        }

        let key = keys::RunRecord(job.chain().unwrap_or(job.id));
        let Some(mut record) = self.read(key.clone()) else { return };
        let has_outcome = job.status().is_final() || job.has_failed();
        record.deleted_as = Some(if has_outcome { job.state() } else { JobState::Canceled });
        self.state.changes.put(key, record);
    }

    /// Makes a new batch part of its run's outcome. Any token can name a run, so the batch counts only if the token
    /// has access to the run's queue.
    pub(super) fn count_run_batch(&mut self, run: JobId, batch: BatchId) {
        if self.state.rules().run_outcomes
            && self.live_job(self.follow_continuations(run)).is_none_or(|job| self.has_queue_access(&job.shape.queue))
        {
            // A job that starts the batch already has its ID, but does not exist yet.
            let newest = self.state.counters.last_job;
            let last_older_job = newest.0 - u64::from(self.find_unchecked(newest).is_none());
            self.state.changes.put(keys::CountedRunBatch(run, batch), last_older_job);
        }
    }

    /// Moves the outcome of a batch that is about to be deleted to the record of its run.
    pub(super) fn keep_batch_outcome(&mut self, batch: &Batch) {
        let Some((run, last_older_job)) = self.run_of_batch(batch.id) else { return };
        self.state.changes.delete(keys::CountedRunBatch(run.job, batch.id));

        if let Some(mut record) = self.read(keys::RunRecord(run.job)) {
            self.state.add_run_batch(self.rows, &mut record.expired_batches, batch, last_older_job);
            self.state.changes.put(keys::RunRecord(run.job), record);
        }
    }

    /// Reports the runs whose batches have their first failure in this job, which must still have its memberships.
    pub(super) fn report_failed_runs(&mut self, job: JobId) {
        for membership in self.state.dependencies.batches.counted_memberships(job) {
            let Some((run, _)) = self.run_of_batch(membership.batch) else { continue };
            let Some(mut record) = self.read(keys::RunRecord(run.job)).filter(|record| !record.is_reported) else {
                continue;
            };
            // The schedule's own job has its own notification.
            let is_own_job = || self.state.rules().explicit_batches && self.follow_continuations(run.job) == job;
            let batch = membership.batch;
            if is_own_job() || self.state.rules().runs_own_jobs && self.batches().ignores_failure(batch, job) {
                continue;
            }

            let at = record.slot.unwrap_or(record.submitted_at);
            let notice = FailureNotice::Run { schedule: run.schedule.clone(), at, job };
            notices::record_failed_run(self, &run.schedule, notice);
            record.is_reported = true;
            self.state.changes.put(keys::RunRecord(run.job), record);
        }
    }

    /// Returns whether this run, or an earlier run of its slot, has submitted jobs of its own.
    fn slot_has_jobs(&self, run: JobId) -> bool {
        self.read(keys::RunRecord(run)).is_some_and(|record| record.slot_has_jobs)
            || self
                .state
                .schedule_run(self.rows, run)
                .is_some_and(|run| run.batches.jobs > 0 && run.batches.reused_batches == 0)
    }

    /// Returns the run whose outcome includes the batch, and the last job that is older than the batch.
    fn run_of_batch(&self, batch: BatchId) -> Option<(ScheduleRun, JobId)> {
        if !self.state.rules().run_outcomes {
            return None;
        }

        let run = self.read(keys::DeclaredBatch(batch))??;
        let last_older_job = self.read(keys::CountedRunBatch(run.job, batch))?;
        Some((run, JobId(last_older_job)))
    }

    fn forget_oldest_run(&mut self, name: &Arc<str>, history: &mut RunHistory) {
        let runs = self.state.changes.scan_prefix(self.rows, keys::RunOfSchedule(name.clone(), history.first_job));
        let keys::RunOfSchedule(_, job) = runs.first_key().expect("a run was just stored");
        let slot = self.read(keys::RunRecord(job)).and_then(|record| record.slot);

        history.count -= 1;
        history.first_job = JobId(job.0 + 1);
        history.unknown_through = history.unknown_through.max(slot);
        history.recent.retain(|(_, other)| *other != job);
        self.delete_run(name, job);
        self.batches().retire_run_batches(job);
    }

    fn delete_discarded_runs(&mut self, limit: usize) {
        let discarded = self.state.changes.scan_from(self.rows, keys::DiscardedRuns::default());
        let Some((name, last_job)) = discarded.find_map(|keys::DiscardedRuns(name), last| Some((name, last))) else {
            return;
        };

        // A new schedule can have the same name, but its runs have later jobs.
        let runs = self.state.changes.scan_prefix(self.rows, keys::RunOfSchedule(name.clone(), JobId(0)));
        let runs = runs.before(keys::RunOfSchedule(name.clone(), JobId(last_job + 1)));
        let jobs = runs.map_first(limit, |keys::RunOfSchedule(_, job), ()| job);

        jobs.iter().for_each(|job| self.delete_run(&name, *job));
        if jobs.len() < limit {
            self.state.changes.delete(keys::DiscardedRuns(name));
        }
    }

    fn delete_run(&mut self, name: &Arc<str>, job: JobId) {
        self.state.changes.delete(keys::RunRecord(job));
        self.state.changes.delete(keys::RunOfSchedule(name.clone(), job));
    }
}
