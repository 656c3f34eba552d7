//! Applies the retention policy in ticks (docs/reference/jobs.md, Retention).
//!
//! Jobs that finish together usually have adjacent IDs. Their rows are therefore read with scans, and each index row is
//! updated once for up to 64 jobs.

use std::collections::BTreeMap;

use raftq_types::{
    ids::{JobId, WallMs},
    job::Job,
};

use crate::{
    commands::{archive, delete, legacy},
    rows::{FinishedJob, RowKey},
    state::ended_index::FinishedPlace,
    step::ApplyContext,
};

/// The bounds of one tick's step. Later entries, including renewals, wait for that step.
const STEP_JOBS_MIN: u64 = 1_024;
const STEP_JOBS_MAX: u64 = 8_192;
const STEP_BYTES_MAX: u64 = 32 << 20;
/// A step grows by one job for this many recent jobs that retention has not reached yet. Older jobs are ignored, so
/// that a new policy works through years of history in small steps.
const RECENT_JOBS_PER_STEP_JOB: u64 = 4;
/// The number of jobs that are in memory at once.
const BATCH_JOBS: usize = 256;

#[derive(Clone, Copy)]
pub enum RetentionAction {
    Archive,
    Delete(FinishedPlace),
}

/// How much more work a command can do. The job that exhausts `bytes` is still processed.
pub struct RetentionBudget {
    jobs: usize,
    bytes: u64,
}

impl RetentionBudget {
    pub fn of_jobs(jobs: usize) -> Self {
        Self { jobs, bytes: u64::MAX }
    }

    fn admit(&mut self, job: &Job) -> bool {
        if self.bytes == 0 {
            return false;
        }
        let sizes = [job.spec_bytes, job.extras().output_bytes, job.extras().log_bytes];
        self.bytes = self.bytes.saturating_sub(sizes.map(u64::from).iter().sum());
        self.jobs -= 1;
        true
    }
}

/// Deletes and archives the jobs that are due. `tick_chunk` is the part of the tick's budget that is left.
pub fn apply_policy(step: &mut ApplyContext, tick_chunk: usize) {
    let (now, settings) = (step.wall(), &step.state.settings);
    if step.state.ended_index.next_deadline(settings).is_none_or(|due| due > now) {
        return;
    }
    // No job has finished before a cutoff of 0.
    let cutoff = |age_ms: Option<u64>| WallMs(age_ms.map_or(0, |age_ms| now.0.saturating_sub(age_ms)));
    let (archive_before, delete_before) = (cutoff(settings.archive_after_ms), cutoff(settings.delete_after_ms));
    if !step.state.rules().retention_follows_backlog {
        return legacy::retention::apply_policy(step, tick_chunk, archive_before, delete_before);
    }
    let jobs =
        (step.state.ended_index.recent_count(now) / RECENT_JOBS_PER_STEP_JOB).clamp(STEP_JOBS_MIN, STEP_JOBS_MAX);
    let budget = &mut RetentionBudget { jobs: jobs as usize, bytes: STEP_BYTES_MAX };
    process(step, RetentionAction::Delete(FinishedPlace::Archived), None, delete_before, budget);
    process(step, RetentionAction::Delete(FinishedPlace::Unarchived), None, delete_before.min(archive_before), budget);
    process(step, RetentionAction::Archive, None, archive_before, budget);
}

/// Applies the action to the oldest jobs that finished before `cutoff` and sort after `after`, and returns those jobs.
pub fn process(
    step: &mut ApplyContext,
    action: RetentionAction,
    after: Option<(WallMs, JobId)>,
    cutoff: WallMs,
    budget: &mut RetentionBudget,
) -> Vec<(WallMs, JobId)> {
    let place = match action {
        RetentionAction::Archive => FinishedPlace::Unarchived,
        RetentionAction::Delete(place) => place,
    };
    let (state, limit) = (&*step.state, budget.jobs);
    let mut due = state.ended_index.oldest_jobs((&state.changes, step.rows), place, after, cutoff, limit);
    for batch in due.chunks(BATCH_JOBS) {
        if budget.bytes == 0 {
            break;
        }
        let finished: Vec<FinishedJob> =
            load(step, place, batch).take_while(|ended| budget.admit(&ended.job)).collect();
        match action {
            RetentionAction::Archive => archive::move_all_to_archive(step, finished),
            RetentionAction::Delete(_) => {
                delete::remove_finished(step, &finished.iter().map(|ended| &*ended.job).collect::<Vec<_>>());
            }
        }
    }
    due.truncate(limit - budget.jobs);
    due
}

/// Reads the rows of these jobs, and returns them in the same order.
fn load(step: &ApplyContext, place: FinishedPlace, jobs: &[(WallMs, JobId)]) -> impl Iterator<Item = FinishedJob> {
    let key_of = match place {
        FinishedPlace::Unarchived => RowKey::Ended,
        FinishedPlace::Archived => RowKey::Archived,
    };
    let mut ids: Vec<JobId> = jobs.iter().map(|(_, id)| *id).collect();
    ids.sort_unstable();
    let mut found = BTreeMap::new();
    step.state
        .changes
        .read_each(step.rows, &ids, key_of, |id, row| found.extend(row.into_finished().map(|it| (id, it))));
    jobs.iter().map(move |(_, id)| found.remove(id).expect("an indexed job has a row"))
}
