//! The retention of a single queue, which finishes failed jobs and overrides the cluster's deletion age.
//!
//! The cluster's policy walks one index of all finished jobs by time, which cannot serve several ages. A queue with its
//! own age therefore has its own index. When the cluster's policy reaches one of its jobs, [`hand_over`] takes the job
//! out of the cluster's index, and the job returns there if the queue's setting is removed.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, Effect},
    ids::{JobId, WallMs},
    job::Job,
    limits,
    refusal::Refusal,
    retention::RetentionChange,
};

use crate::{
    commands::{archive, delete, retention},
    context::ApplyContext,
    rows::{FinishedJob, JobSpan, keys, search::SearchTerm},
};

/// The number of jobs that one tick processes for all queues, which leaves part of its budget to the cluster's policy.
const JOBS_PER_TICK: usize = 1_024;

pub fn configure(context: &mut ApplyContext, queue: &Arc<str>, change: &RetentionChange) -> CommandResponse {
    if let Err(refusal) = check(context, queue, change) {
        return CommandResponse::Refused(refusal);
    }
    context.state.retention.edit(&mut context.state.changes, queue, |record| {
        let had_deletion = record.settings.deletion.is_some();
        record.settings = change.applied_to(record.settings);
        if record.settings.deletion.is_some() != had_deletion {
            record.unindexed_span = record.settings.deletion.map(|_| 0);
        }
    });
    context.schedule_failure_expiry(queue);
    context.emit(Effect::SettingsChanged);
    CommandResponse::Done
}

fn check(context: &ApplyContext, queue: &str, change: &RetentionChange) -> Result<(), Refusal> {
    limits::check_queue("queue", queue)?;
    change.check()?;
    let queues = context.state.retention.all();
    limits::check_count("queue", queues.len() + usize::from(!queues.contains_key(queue)), limits::QUEUES_MAX)
}

/// Does the work of the queues that are due.
pub fn apply_policies(context: &mut ApplyContext) {
    let now = context.wall();
    let due = context.state.retention.due().take_while(|(at, _)| *at <= now).take(JOBS_PER_TICK);
    let queues: Vec<Arc<str>> = due.map(|(_, queue)| queue.clone()).collect();
    for queue in &queues {
        // Equal shares keep one queue's backlog from delaying the others.
        let share = JOBS_PER_TICK / queues.len();
        let finished = finish_failed_jobs(context, queue, share);
        // Later steps get at least one job, so that a steady stream of failures cannot stop the deletions.
        let left = (share - finished).max(1);
        index_older_jobs(context, queue, left);
        process_index(context, queue, left);
    }
}

/// Takes the jobs whose queue has its own deletion age away from the cluster's policy, and returns the other jobs.
/// An unarchived job is archived first, because the index of unarchived jobs has other uses.
pub fn hand_over(context: &mut ApplyContext, due: Vec<FinishedJob>) -> Vec<FinishedJob> {
    let (kept, others): (Vec<_>, Vec<_>) =
        due.into_iter().partition(|ended| context.state.retention.overrides_deletion(&ended.job.shape.queue));
    let (archived, unarchived): (Vec<_>, Vec<_>) = kept.into_iter().partition(|ended| ended.job.archived);
    archive::move_all_to_archive(context, unarchived);
    for FinishedJob { job, .. } in archived {
        context.index_for_queue_retention(&job);
        context.state.ended_index.remove_archived(&mut context.state.changes, context.rows, end_of(&job), job.id);
    }
    others
}

/// Returns the number of jobs that have finished.
fn finish_failed_jobs(context: &mut ApplyContext, queue: &Arc<str>, max: usize) -> usize {
    let mut finished = 0;
    while finished < max && context.has_budget() {
        let Some((_, id)) = context.next_failure_to_finish(queue).filter(|(at, _)| *at <= context.wall()) else {
            break;
        };
        context.finish_failed_job(id);
        finished += 1;
    }
    context.schedule_failure_expiry(queue);
    finished
}

/// Indexes the jobs that finished before the queue had its own deletion age.
fn index_older_jobs(context: &mut ApplyContext, queue: &Arc<str>, max: usize) {
    let Some(first) = context.state.retention.get(queue).unindexed_span else { return };
    let first = keys::Search(SearchTerm::Queue(queue.clone()), first);
    let mut spans = Vec::new();
    let mut job_count = 0;
    context.state.changes.scan_prefix(context.rows, first).visit_while(|keys::Search(_, span), bits| {
        spans.push(JobSpan { span, bits });
        job_count += bits.count_ones() as usize;
        job_count < max
    });

    let mut next = None;
    for jobs in spans {
        next = Some(jobs.span);
        if !context.has_budget() {
            break;
        }
        for id in jobs.ids() {
            let job = context.finished_job(id).expect("an indexed job has a row");
            context.index_for_queue_retention(&job);
        }
        next = Some(jobs.span + 1);
    }
    context.state.retention.edit(&mut context.state.changes, queue, |record| record.unindexed_span = next);
}

/// Deletes the indexed jobs that are due, or returns them to the cluster's policy.
fn process_index(context: &mut ApplyContext, queue: &Arc<str>, max: usize) {
    let record = context.state.retention.get(queue);
    let now = context.wall();
    let is_due = |end: WallMs| record.index_due(end).is_some_and(|due| due <= now);
    let Some(oldest) = record.oldest_end.filter(|oldest| is_due(*oldest)) else { return };

    let first = keys::QueueEndedAt(queue.clone(), oldest, 0);
    let mut due = Vec::new();
    let index = context.state.changes.scan_prefix(context.rows, first.clone());
    index.visit_while(|keys::QueueEndedAt(_, end, span), bits| {
        if !is_due(end) {
            return false;
        }
        due.extend(JobSpan { span, bits }.ids().map(|id| (end, id)));
        due.len() < max
    });

    for (end, id) in due {
        if !context.has_budget() {
            break;
        }
        process_job(context, queue, end, id);
    }

    let oldest_key = context.state.changes.scan_prefix(context.rows, first).first_key();
    let oldest_end = oldest_key.map(|keys::QueueEndedAt(_, end, _)| end);
    context.state.retention.edit(&mut context.state.changes, queue, |record| record.oldest_end = oldest_end);
}

fn process_job(context: &mut ApplyContext, queue: &Arc<str>, end: WallMs, id: JobId) {
    context.remove_from_retention_index(queue, end, id.into());
    let ended = context.finished_row(id).expect("an indexed job has a row");
    if context.state.retention.overrides_deletion(queue) {
        for unneeded in retention::spare_needed_jobs(context, vec![ended]) {
            delete::remove_finished(context, &[&unneeded.job]);
        }
    } else if ended.job.archived {
        let state = &mut *context.state;
        // The job may still have a legacy row in the cluster's index, and must not be listed twice.
        state.ended_index.remove_archived(&mut state.changes, context.rows, end, id);
        state.ended_index.add_archived(&mut state.changes, context.rows, end, id);
    }
}

fn end_of(job: &Job) -> WallMs {
    job.ended_at.time().expect("a finished job has a finish time")
}
