//! The outcomes of a schedule's runs. Views, the overlap policy and backfills all use the same summary.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, JobState, Status},
    limits::RECENT_RUNS,
    schedule::Taken,
};

use crate::{
    rows::{
        RowReader,
        batches::{Batch, NO_GROUP, failure_key},
        keys,
        runs::{BatchTotals, RunHistory},
    },
    state::{State, batches::Activity, group_counts::GroupCounts},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSummary {
    pub job: JobId,
    pub slot: Option<WallMs>,
    pub submitted_at: WallMs,
    pub state: JobState,
    /// Whether some of the work continues without user intervention, which is possible after a failure.
    pub is_in_progress: bool,
    pub batches: BatchTotals,
}

impl RunSummary {
    /// Returns whether the run has ended without doing its work.
    pub fn is_unsuccessful(&self) -> bool {
        !self.is_in_progress && matches!(self.state, JobState::Failed | JobState::Canceled)
    }
}

impl State {
    /// A schedule has no stored history until its first run at feature level 14.
    pub fn run_history(&self, rows: &dyn RowReader, name: &Arc<str>) -> RunHistory {
        if let Some(history) = self.changes.read(rows, keys::RunHistory(name.clone())) {
            return *history;
        }

        let used = self.schedules.all().get(name).filter(|schedule| schedule.submitted > 0);
        let unknown_through = used.and_then(|schedule| Some(schedule.last.as_ref()?.slot));
        RunHistory { unknown_through, ..RunHistory::default() }
    }

    /// Returns the runs of up to `limit` latest slots, oldest first.
    pub fn recent_runs(&self, rows: &dyn RowReader, name: &Arc<str>, limit: usize) -> Vec<RunSummary> {
        self.recent_run_jobs(rows, name, limit).into_iter().filter_map(|job| self.schedule_run(rows, job)).collect()
    }

    /// Returns the recent slots that have submitted no job and have not been backfilled, oldest first.
    pub fn skipped_slots(&self, rows: &dyn RowReader, name: &Arc<str>) -> Vec<Taken> {
        let Some(mut slots) = self.changes.read(rows, keys::SkippedSlots(name.clone())) else { return Vec::new() };
        let runs = self.run_history(rows, name).recent;

        // A slot before the recent runs may have a backfill that is no longer among them.
        let first = runs.first().filter(|_| runs.len() == RECENT_RUNS).map(|(slot, _)| *slot);
        slots.retain(|skipped| Some(skipped.slot) > first && runs.iter().all(|(slot, _)| *slot != skipped.slot));
        slots
    }

    /// Returns the jobs of [`Self::recent_runs`].
    pub(crate) fn recent_run_jobs(&self, rows: &dyn RowReader, name: &Arc<str>, limit: usize) -> Vec<JobId> {
        let recent = self.run_history(rows, name).recent;
        recent[recent.len().saturating_sub(limit)..].iter().map(|(_, job)| *job).collect()
    }

    /// Returns whether `--overlap skip-run` waits for the run that began with this job. Jobs without a group don't count,
    /// because a cleanup that is delayed by a week would stop the schedule.
    pub fn blocks_next_run(&self, rows: &dyn RowReader, job: JobId) -> bool {
        self.summarize_run(rows, job, |batch| *batch.group != *NO_GROUP).is_some_and(|run| run.is_in_progress)
    }

    /// Returns the job of the newest stored run of each slot.
    pub fn runs_by_slot(&self, rows: &dyn RowReader, name: &Arc<str>) -> BTreeMap<WallMs, JobId> {
        self.stored_runs(rows, name).into_iter().collect()
    }

    /// Returns the slot and the job of each stored run, oldest first. A manual run has no slot, and is omitted.
    pub(super) fn stored_runs(&self, rows: &dyn RowReader, name: &Arc<str>) -> Vec<(WallMs, JobId)> {
        let history = self.run_history(rows, name);
        let index = self.changes.scan_prefix(rows, keys::RunOfSchedule(name.clone(), history.first_job));

        let mut runs = Vec::new();
        for job in index.map_first(history.count as usize, |keys::RunOfSchedule(_, job), ()| job) {
            runs.extend(self.changes.read(rows, keys::RunRecord(job)).and_then(|record| Some((record.slot?, job))));
        }
        runs
    }

    /// Returns the job that identifies the run of a live job, which may be a continuation or a descendant.
    pub(crate) fn first_job_of_run(&self, rows: &dyn RowReader, id: JobId) -> JobId {
        let first = self.job(id).and_then(Job::chain).unwrap_or(id);
        self.lineage(rows, first).run.map_or(first, |run| run.job)
    }

    /// Describes the run that began with this job.
    pub fn schedule_run(&self, rows: &dyn RowReader, job: JobId) -> Option<RunSummary> {
        self.summarize_run(rows, job, |_| true)
    }

    fn summarize_run(&self, rows: &dyn RowReader, job: JobId, counts_batch: fn(&Batch) -> bool) -> Option<RunSummary> {
        let record = self.changes.read(rows, keys::RunRecord(job))?;
        let current = self.changes.read(rows, keys::LatestContinuation(job)).map_or(job, JobId);
        let live_job = self.job(current);
        let job_state = match live_job {
            Some(job) => job.state(),
            None => record.deleted_as.or_else(|| Some(self.changes.read_finished(rows, current)?.job.state()))?,
        };

        let index = &self.dependencies.batches;
        let mut batches = record.expired_batches;
        let mut live = GroupCounts::default();
        let mut has_live_member = false;
        let mut can_run = live_job.is_some_and(|job| job.status() != Status::Suspended || job.is_unschedulable());

        let counted = self.changes.scan_prefix(rows, keys::CountedRunBatch(job, 0));
        for (id, last_older_job) in counted.map_all(|keys::CountedRunBatch(_, id), last| (id, JobId(last))) {
            let batch = self.batch(rows, id);
            if !counts_batch(&batch) {
                continue;
            }

            self.add_run_batch(rows, &mut batches, &batch, last_older_job);
            index.live_counts(id).for_each(|(_, counts)| live.add_live(counts));
            has_live_member |= index.is_live(id);
            can_run |= [Activity::Active, Activity::Deferred, Activity::Delayed]
                .into_iter()
                .any(|activity| index.first_rank(id, activity).is_some());
        }
        if record.slot_has_jobs {
            batches.reused_batches = 0;
        }

        // Without a failure or a hold to explain it, a blocked member waits for a job outside the run.
        let awaits_other_work = live.blocked > 0 && batches.failed + live.on_hold == 0;
        let is_in_progress = can_run || awaits_other_work || live.unschedulable > 0;
        let state = match job_state {
            _ if batches.failed > 0 => JobState::Failed,
            JobState::Succeeded if can_run || awaits_other_work => JobState::Running,
            JobState::Succeeded if has_live_member => JobState::OnHold,
            JobState::Succeeded if batches.canceled > 0 => JobState::Canceled,
            state => state,
        };
        Some(RunSummary { job, slot: record.slot, submitted_at: record.submitted_at, state, is_in_progress, batches })
    }

    /// Adds a batch that started after job `last_older_job` to the totals of its run.
    pub(crate) fn add_run_batch(
        &self,
        rows: &dyn RowReader,
        totals: &mut BatchTotals,
        batch: &Batch,
        last_older_job: JobId,
    ) {
        // A descendant outside the group affects the outcome, although the counts omit it.
        let counts = self.batch_counts(batch, |_| true);
        let failures = self.changes.scan_prefix(rows, failure_key(batch.id, Status::Error, JobId(0), JobId(0)));
        let has_error = batch.failures > 0 && matches!(failures.first_key(), Some(keys::BatchFailure(_, 0, ..)));
        let has_failed = has_error || self.dependencies.batches.first_rank(batch.id, Activity::Failed).is_some();

        totals.jobs += counts.total();
        totals.failed += counts.failures().max(u64::from(has_failed));
        totals.canceled += counts.canceled.max(u64::from(batch.failures > 0 && !has_error));
        totals.reused_batches += u64::from(batch.last_member.is_some_and(|id| id.0 > 0 && id <= last_older_job));
    }
}
