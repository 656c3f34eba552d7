//! Finds the schedules that have missed runs, or keep skipping their runs because of one job.

use std::sync::Arc;

use raftq_api::HealthProblemView;
use raftq_calendar::Calendar;
use raftq_core::{
    State,
    query::successors::latest_of_chain,
    rows::{RowReader, TypedRows, keys},
};
use raftq_types::{
    ids::{JobId, WallMs},
    job::{Job, Status},
    schedule::{Overlap, Schedule, SlotOutcome, Taken},
};

use super::{queues::largest_problems, to_sentence};
use crate::views::{
    jobs::why::limit_holders, queues::schedules::is_in_scope, read_scope::ReadScope, stepwise::Stepwise,
};

/// A frequent schedule is expected to skip the runs that a slow job overlaps, so a shorter blockage is no problem.
const BLOCKED_MS_MIN: u64 = 3_600_000;

struct BlockingJob {
    id: JobId,
    submitted_at: WallMs,
}

pub fn schedule_problems(view: &impl Stepwise, scope: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let names: Vec<Arc<str>> = view.step(|state, _| {
        let skipping = state.schedules().all().iter().filter(|(_, schedule)| !schedule.paused && schedule.skipped > 0);
        skipping.map(|(name, _)| Arc::clone(name)).collect()
    });
    let missed = view.select(names.clone(), |state, rows, name| Some((1, check_missed(state, rows, &name, scope)?)));
    let blocked = view.select(names, |state, rows, name| Some((1, check_blocked(state, rows, &name, scope)?)));

    let mut problems = largest_problems(blocked, "schedules keep skipping their runs");
    problems.extend(largest_problems(missed, "schedules have missed runs"));
    problems
}

/// Reports the runs that the schedule's last step has found missed or rejected, so the problem ends with the next run or
/// a backfill.
fn check_missed(
    state: &State,
    rows: &dyn RowReader,
    name: &Arc<str>,
    scope: Option<&ReadScope>,
) -> Option<HealthProblemView> {
    let last = state.schedules().all().get(name)?.last.as_ref()?;
    let is_news =
        |slot: &Taken| matches!(slot.outcome, SlotOutcome::Missed | SlotOutcome::Refused(_)) && slot.at == last.at;
    if !state.skipped_slots(rows, name).iter().any(is_news)
        || scope.is_some_and(|scope| !is_in_scope(rows, name, scope))
    {
        return None;
    }

    let cause = if matches!(last.outcome, SlotOutcome::Refused(_)) { ", because its job was rejected" } else { "" };
    let message = format!(
        "Schedule {name} has missed runs{cause}. See `raftq schedule show {name}`, and backfill those that you need."
    );
    Some(HealthProblemView::warning("schedule_missed", message))
}

fn check_blocked(
    state: &State,
    rows: &dyn RowReader,
    name: &Arc<str>,
    scope: Option<&ReadScope>,
) -> Option<HealthProblemView> {
    let schedule = state.schedules().all().get(name).filter(|schedule| schedule.skipped > 1)?;
    let last = schedule.last.as_ref()?;
    let BlockingJob { id, submitted_at } = match last.outcome {
        SlotOutcome::Existed(id) => BlockingJob { id, submitted_at: state.job(id)?.received_at },
        SlotOutcome::Overlapped(id) if schedule.overlap == Overlap::Skip => {
            unfinished_run(state, rows, name, schedule, id)?
        }
        _ => return None,
    };
    if !has_skipped_repeatedly(schedule, submitted_at, last.slot) {
        return None;
    }

    let is_visible = |job: &Job| scope.is_none_or(|scope| scope.includes_queue(&job.shape.queue));
    if !(scope.is_none_or(|scope| is_in_scope(rows, name, scope)) && state.job(id).is_none_or(is_visible)) {
        return None;
    }

    let mut sentences =
        vec![format!("Schedule {name} keeps skipping its runs, because the work of job {id} is unfinished.")];
    sentences.extend(limit_holders::describe(state, id, &is_visible).iter().map(|clause| to_sentence(clause)));
    sentences.push(format!("See `raftq show {id}`."));
    Some(HealthProblemView { job: Some(id), ..HealthProblemView::warning("schedule_blocked", sentences.join(" ")) })
}

/// Returns the current job of the run that caused the last skip, unless that run has ended since.
fn unfinished_run(
    state: &State,
    rows: &dyn RowReader,
    name: &Arc<str>,
    schedule: &Schedule,
    overlapped: JobId,
) -> Option<BlockingJob> {
    // A run is recorded under its first job, whereas the skip can name a continuation.
    let run = state.schedule_run(rows, overlapped).or_else(|| state.schedule_run(rows, schedule.last_job?));
    let id = run.as_ref().and_then(|run| latest_of_chain(rows, run.job)).unwrap_or(overlapped);

    if let Some(job) = state.job(id).filter(|job| job.status() != Status::Suspended || job.is_unschedulable()) {
        return Some(BlockingJob { id, submitted_at: run.map_or(job.received_at, |run| run.submitted_at) });
    }

    let waits_for_batches = rows.read(keys::WholeRunOverlap(Arc::clone(name))).is_some();
    run.filter(|run| waits_for_batches && state.blocks_next_run(rows, run.job))
        .map(|run| BlockingJob { id, submitted_at: run.submitted_at })
}

/// A schedule stores only the outcome of its last slot, so the calendar tells whether the job also covered an earlier one.
fn has_skipped_repeatedly(schedule: &Schedule, submitted_at: WallMs, last_slot: WallMs) -> bool {
    let since = submitted_at.max(schedule.defined_at);
    let first_slot = || Calendar::from_timing(&schedule.timing, schedule.defined_at).ok()?.next_after(since);
    last_slot.0.saturating_sub(since.0) >= BLOCKED_MS_MIN && first_slot().is_some_and(|slot| slot < last_slot)
}
