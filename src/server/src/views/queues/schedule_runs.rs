//! Describes the runs of a schedule, and finds the slots that still need one.

use std::sync::Arc;

use raftq_api::{ScheduleRunView, ScheduleView};
use raftq_calendar::Calendar;
use raftq_core::{
    query::runs::RunSummary,
    rows::{TypedRows, keys},
};
use raftq_raft::StateView;
use raftq_types::{ids::WallMs, limits::RECENT_RUNS, refusal::Refusal};

/// The maximum number of runs in a response, which its schedules share.
const LISTED_RUNS_MAX: usize = 2_000;

/// Adds the recent runs to one of the `listed` schedules of a response.
pub fn add_recent_runs(view: &StateView, schedule: &mut ScheduleView, listed: usize) {
    let name = &schedule.name;
    let limit = (LISTED_RUNS_MAX / listed).clamp(1, RECENT_RUNS);
    view.query(|reading| {
        let rows = &**reading.rows();
        let runs: Vec<_> = reading.state().recent_runs(rows, name, limit).iter().map(describe).collect();
        let skipped = reading.state().skipped_slots(rows, name);

        schedule.skipped_runs = skipped[skipped.len().saturating_sub(limit)..].iter().map(Into::into).collect();
        schedule.runs = (!runs.is_empty()).then_some(runs);
        schedule.whole_run = rows.read(keys::WholeRunOverlap(name.clone())).map(|()| true);
    });
}

/// Rejects a range that begins under an earlier timing, whose good runs would all look missing under the current one.
pub fn check_same_timing(view: &StateView, name: &Arc<str>, calendar: &Calendar, from: WallMs) -> Result<(), Refusal> {
    let changed_at = view.query(|reading| {
        let (state, rows) = (reading.state(), &**reading.rows());
        let schedule =
            state.schedules().all().get(name).filter(|schedule| schedule.defined_at != schedule.created_at)?;

        // Correcting the timing before the first run changes no history.
        let history = state.run_history(rows, name);
        let first_run = rows.read(keys::RunRecord(history.first_job));
        let has_earlier_runs = history.unknown_through.is_some()
            || (history.count > 0 && first_run.is_none_or(|run| run.submitted_at <= schedule.defined_at));
        has_earlier_runs.then_some(schedule.defined_at)
    });

    let Some(changed_at) = changed_at.filter(|at| from < *at) else { return Ok(()) };
    let message = format!(
        "the schedule's times changed at {}, so its earlier runs would look missing; start the range after that, or \
         backfill all runs of the days that you want to repeat",
        calendar.format_slot(changed_at)
    );
    Err(Refusal::invalid("from", message.as_str()))
}

/// Returns those of the sorted slots that have no run, or whose newest run was unsuccessful.
pub fn missing_slots(
    view: &StateView,
    name: &Arc<str>,
    calendar: &Calendar,
    slots: &[WallMs],
) -> Result<Vec<WallMs>, Refusal> {
    let (runs, history) = view.query(|reading| {
        let rows = &**reading.rows();
        (reading.state().runs_by_slot(rows, name), reading.state().run_history(rows, name))
    });

    // A guess would either repeat a good run or skip a bad one.
    if let Some(slot) = slots.iter().rfind(|slot| !runs.contains_key(*slot) && Some(**slot) <= history.unknown_through)
    {
        let slot = calendar.format_slot(*slot);
        let message = format!("the schedule's history does not reach back to {slot}; start the range after that run");
        return Err(Refusal::invalid("from", message.as_str()));
    }

    let is_missing = |slot: &WallMs| {
        let Some(job) = runs.get(slot) else { return true };
        let run = view.query(|reading| reading.state().schedule_run(&**reading.rows(), *job));
        run.is_some_and(|run| run.is_unsuccessful())
    };
    Ok(slots.iter().copied().filter(is_missing).collect())
}

fn describe(run: &RunSummary) -> ScheduleRunView {
    let mut view = ScheduleRunView::default();
    view.job = run.job;
    view.slot_at = run.slot.map(|slot| slot.0);
    view.submitted_at = run.submitted_at.0;
    view.state = Some(run.state.into());
    view.jobs = run.batches.jobs;
    view.failed = run.batches.failed;
    view.reused = run.batches.reused_batches > 0;
    view
}
