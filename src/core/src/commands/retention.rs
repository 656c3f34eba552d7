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
    commands::{archive, delete, delete_plain, queue_retention},
    context::{ApplyContext, budget::deletion_cost, plain_jobs::counted_bytes},
    migrate::replay,
    rows::{Cost, FinishedJob, FinishedPlace},
};

/// The bounds of the number of jobs that one tick selects. The entry's budget decides how many of them it processes.
const SELECTED_JOBS_MIN: u64 = 1_024;
const SELECTED_JOBS_MAX: u64 = 8_192;
/// A tick selects one more job for this many recent jobs that retention has not reached yet. Older jobs are ignored, so
/// that a new policy works through years of history in small portions.
const RECENT_JOBS_PER_SELECTED_JOB: u64 = 4;
/// The number of jobs that are in memory at once.
const BATCH_JOBS: usize = 256;

#[derive(Clone, Copy)]
pub enum RetentionAction {
    Archive,
    Delete(FinishedPlace),
}

impl RetentionAction {
    fn place(self) -> FinishedPlace {
        match self {
            Self::Archive => FinishedPlace::Unarchived,
            Self::Delete(place) => place,
        }
    }
}

/// How much more work a command can do. The job that exhausts `size` is still processed.
pub struct RetentionBudget {
    jobs: usize,
    size: SizeLimit,
}

enum SizeLimit {
    None,
    /// What is left of the entry's budget once the admitted jobs are processed.
    Entry(Cost),
    /// The bytes that are left at feature level 12.
    Legacy(u64),
}

impl RetentionBudget {
    pub fn of_jobs(jobs: usize) -> Self {
        Self { jobs, size: SizeLimit::None }
    }

    fn has_size_left(&self) -> bool {
        match self.size {
            SizeLimit::None => true,
            SizeLimit::Entry(left) => Cost::default().is_below(left),
            SizeLimit::Legacy(bytes) => bytes > 0,
        }
    }

    fn admit(&mut self, job: &Job, action: RetentionAction) -> bool {
        if !self.has_size_left() {
            return false;
        }
        match (&mut self.size, action) {
            (SizeLimit::Entry(left), RetentionAction::Delete(_)) => *left = left.saturating_sub(deletion_cost(job)),
            (SizeLimit::Legacy(bytes), _) => *bytes = bytes.saturating_sub(counted_bytes(job)),
            _ => {}
        }
        self.jobs -= 1;
        true
    }

    /// Replaces the estimate with what the admitted jobs have cost.
    fn update(&mut self, context: &ApplyContext) {
        if let SizeLimit::Entry(left) = &mut self.size {
            *left = context.budget_left();
        }
    }
}

/// Deletes and archives the jobs that are due. `tick_chunk` is the part of the tick's budget that is left.
pub fn apply_policy(context: &mut ApplyContext, tick_chunk: usize) {
    let now = context.wall();
    let settings = &context.state.settings;
    if context.state.ended_index.next_deadline(settings).is_none_or(|due| due > now) {
        return;
    }

    // No job has finished before a cutoff of 0.
    let cutoff = |age_ms: Option<u64>| WallMs(age_ms.map_or(0, |age_ms| now.0.saturating_sub(age_ms)));
    let archive_before = cutoff(settings.archive_after_ms);
    let delete_before = cutoff(settings.delete_after_ms);
    if !context.state.rules().retention_follows_backlog {
        return replay::retention::apply_policy(context, tick_chunk, archive_before, delete_before);
    }

    let backlog = context.state.ended_index.recent_count(now) / RECENT_JOBS_PER_SELECTED_JOB;
    let size = if context.state.rules().entry_budget {
        SizeLimit::Entry(context.budget_left())
    } else {
        SizeLimit::Legacy(replay::retention::BYTES_PER_TICK)
    };
    let budget = &mut RetentionBudget { jobs: backlog.clamp(SELECTED_JOBS_MIN, SELECTED_JOBS_MAX) as usize, size };

    delete_due(context, FinishedPlace::Archived, delete_before, budget);
    delete_due(context, FinishedPlace::Unarchived, delete_before.min(archive_before), budget);
    process(context, RetentionAction::Archive, None, archive_before, budget);
}

/// Like [`process`], but avoids reading the plain jobs.
fn delete_due(context: &mut ApplyContext, place: FinishedPlace, cutoff: WallMs, budget: &mut RetentionBudget) {
    let state = &*context.state;
    let action = RetentionAction::Delete(place);
    let limit = budget.jobs;
    let due = state.ended_index.oldest_jobs(&state.changes, context.rows, place, None, cutoff, limit);
    let mut is_plain = context.plain_job_filter();
    let (mut plain, others): (Vec<_>, Vec<_>) = due.into_iter().partition(move |(_, id)| is_plain(*id));

    read_and_process(context, action, &others, budget);
    if !budget.has_size_left() {
        let last_deleted = others[..limit - budget.jobs].last();
        plain.retain(|job| Some(job) < last_deleted);
    }

    budget.jobs -= plain.len();
    let deleted = delete_plain::delete_among(context, place, &plain);
    plain.retain(|(_, id)| deleted.binary_search(id).is_err());
    read_and_process(context, action, &plain, &mut RetentionBudget::of_jobs(plain.len()));
}

/// Applies the action to the oldest jobs that finished before `cutoff` and sort after `after`, and returns those jobs.
pub fn process(
    context: &mut ApplyContext,
    action: RetentionAction,
    after: Option<(WallMs, JobId)>,
    cutoff: WallMs,
    budget: &mut RetentionBudget,
) -> Vec<(WallMs, JobId)> {
    let state = &*context.state;
    let limit = budget.jobs;
    let mut due = state.ended_index.oldest_jobs(&state.changes, context.rows, action.place(), after, cutoff, limit);
    read_and_process(context, action, &due, budget);
    due.truncate(limit - budget.jobs);
    due
}

fn read_and_process(
    context: &mut ApplyContext,
    action: RetentionAction,
    due: &[(WallMs, JobId)],
    budget: &mut RetentionBudget,
) {
    for batch in due.chunks(BATCH_JOBS) {
        if !budget.has_size_left() {
            break;
        }

        let finished: Vec<FinishedJob> =
            load(context, action.place(), batch).take_while(|ended| budget.admit(&ended.job, action)).collect();
        match action {
            RetentionAction::Archive => archive::move_all_to_archive(context, finished),
            RetentionAction::Delete(_) => {
                let finished = queue_retention::hand_over(context, finished);
                let finished = spare_needed_jobs(context, finished);
                delete::remove_finished(context, &finished.iter().map(|ended| &*ended.job).collect::<Vec<_>>());
            }
        }
        budget.update(context);
    }
}

/// Like [`spare_inputs`], but also spares the children that a retry of their parent needs.
pub fn spare_needed_jobs(context: &mut ApplyContext, finished: Vec<FinishedJob>) -> Vec<FinishedJob> {
    let mut others = Vec::with_capacity(finished.len());
    for ended in spare_inputs(context, finished) {
        match context.parent_that_needs(&ended.job) {
            Some(parent) => retain_for(context, ended, parent),
            None => others.push(ended),
        }
    }
    others
}

/// Archives the jobs whose results a live job can still read, or whose IDs still name a workflow. Returns the others.
pub fn spare_inputs(context: &mut ApplyContext, finished: Vec<FinishedJob>) -> Vec<FinishedJob> {
    let readers = context.batches().readers_of(finished.iter().map(|ended| ended.job.id).collect());
    let mut others = Vec::with_capacity(finished.len());
    for ended in finished {
        let id = ended.job.id;
        if context.is_start_of_stored_chain(&ended.job) {
            let ended_at = ended.job.ended_at.time().expect("a finished job has a finish time");
            if !ended.job.archived {
                archive::move_all_to_archive(context, vec![ended]);
            }
            context.retain_start_of_chain(id, ended_at);
            continue;
        }

        match readers.get(&id).copied().or_else(|| context.reader_by_id(id)) {
            Some(reader) => retain_for(context, ended, reader),
            None => others.push(ended),
        }
    }
    others
}

fn retain_for(context: &mut ApplyContext, ended: FinishedJob, reader: JobId) {
    let id = ended.job.id;
    let ended_at = ended.job.ended_at.time().expect("a finished job has a finish time");
    if !ended.job.archived {
        archive::move_all_to_archive(context, vec![ended]);
    }
    context.retain_input(id, ended_at, reader);
}

/// Reads the rows of these jobs, and returns them in the same order.
fn load(context: &ApplyContext, place: FinishedPlace, jobs: &[(WallMs, JobId)]) -> impl Iterator<Item = FinishedJob> {
    let key_of = |id| place.key_of(id);
    let mut ids: Vec<JobId> = jobs.iter().map(|(_, id)| *id).collect();
    ids.sort_unstable();
    let mut found = BTreeMap::new();
    context.state.changes.read_each(context.rows, &ids, key_of, |id, finished| {
        found.insert(id, finished);
    });
    jobs.iter().map(move |(_, id)| found.remove(id).expect("an indexed job has a row"))
}
