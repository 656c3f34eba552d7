//! Describes schedules, including their definitions and upcoming runs.

use std::sync::Arc;

use raftq_api::{Patch, ScheduleView, Spec, hidden, hide_values, long_commands};
use raftq_core::rows::{RowReader, TypedRows, keys};
use raftq_raft::{PinnedRows, StateView};
use raftq_types::{
    ids::{Index, WallMs},
    job,
    refusal::Refusal,
    schedule::{NextSlot, Schedule, Timing},
};

use crate::{
    history::History,
    views::{
        jobs::read::{AtIndex, WithRows, inherited_digest, query_and_pin},
        read_scope::ReadScope,
        redaction::Redaction,
    },
};
use raftq_calendar::{Calendar, definition};

/// The number of upcoming runs listed for a schedule.
const UPCOMING_RUNS_SHOWN: usize = 5;

/// Lists the schedules that the token can access, without their specs.
pub fn list_schedules(view: &StateView, history: &History, scope: Option<&ReadScope>) -> AtIndex<Vec<ScheduleView>> {
    let WithRows { index, rows, mut value } = query_and_pin(view, |state| {
        let known = state.schedules().all().iter();
        let listed = known.map(|(name, schedule)| {
            let mut view = schedule_view(history, name, schedule);
            view.application = state.owners().of_schedule(name).cloned();
            view
        });
        listed.collect::<Vec<_>>()
    });
    value.retain(|schedule| scope.is_none_or(|scope| is_in_scope(&*rows, &schedule.name, scope)));
    AtIndex { index, value }
}

/// Lists the names of the schedules that the token can access.
pub fn list_names(view: &StateView, scope: Option<&ReadScope>) -> AtIndex<Vec<Arc<str>>> {
    let WithRows { index, rows, mut value } =
        query_and_pin(view, |state| state.schedules().all().keys().cloned().collect::<Vec<_>>());
    value.retain(|name| scope.is_none_or(|scope| is_in_scope(&*rows, name, scope)));
    AtIndex { index, value }
}

/// Returns whether the token can access the queue that the schedule submits to.
pub fn is_in_scope(rows: &dyn RowReader, name: &Arc<str>, scope: &ReadScope) -> bool {
    let spec = rows.read(keys::ScheduleSpec(Arc::clone(name)));
    spec.is_some_and(|spec| scope.includes_queue(&spec.queue))
}

/// A schedule, and the rows of the same log index.
pub struct ScheduleWithRows {
    pub index: u64,
    pub application: Option<Arc<str>>,
    rows: Arc<PinnedRows>,
    name: Arc<str>,
    schedule: Schedule,
    /// The newest entry's time, which is right for a schedule that has just been defined.
    now: WallMs,
}

impl ScheduleWithRows {
    pub fn find(view: &StateView, name: &str) -> Result<Self, Refusal> {
        let WithRows { index, rows, value: (schedule, application, now) } = query_and_pin(view, |state| {
            let schedule = state.schedules().all().get(name).cloned();
            (schedule, state.owners().of_schedule(name).cloned(), state.position().clocks.wall)
        });
        let schedule = schedule.ok_or_else(|| Refusal::NoSchedule { name: name.into() })?;
        Ok(Self { index, application, rows, name: name.into(), schedule, now })
    }

    pub fn is_in_scope(&self, scope: &ReadScope) -> bool {
        is_in_scope(&*self.rows, &self.name, scope)
    }

    /// Returns the queue of the schedule's jobs, if they are long commands.
    pub fn long_command_queue(&self) -> Option<Arc<str>> {
        let spec = self.rows.read(keys::ScheduleSpec(Arc::clone(&self.name)))?;
        long_commands::queue_of(&spec)
    }

    /// Returns the spec of the schedule's jobs. With `is_whole`, it is complete enough to redefine the schedule.
    pub fn spec(&self, redaction: &Redaction, is_whole: bool) -> Option<Spec> {
        let spec = self.rows.read(keys::ScheduleSpec(Arc::clone(&self.name)))?;
        let mut shown = Spec::from(&*spec);
        if redaction.applies_to(Some(&self.schedule.created_by)) {
            shown = redact_spec(&*self.rows, spec, is_whole);
        } else if is_whole {
            shown = with_omitted_fields(&*self.rows, &spec, shown);
        }
        Some(shown)
    }

    /// Returns the spec with the patch applied, and the version of the schedule that it is based on.
    pub fn patched_spec(&self, patch: &Patch) -> Result<(Arc<job::Spec>, Index), Refusal> {
        let old = self.rows.read(keys::ScheduleSpec(Arc::clone(&self.name))).expect("a schedule has a spec");
        let new = patch.over(&old, inherited_digest(&*self.rows, &old)).map_err(|refusal| refusal.within("spec"))?;
        Ok((Arc::new(new), self.schedule.version))
    }

    /// Describes the schedule with its upcoming runs.
    pub fn describe(&self, history: &History) -> ScheduleView {
        let Self { name, schedule, now, .. } = self;
        let mut view = schedule_view(history, name, schedule);
        view.notes = redefinition_note(schedule, *now).into_iter().map(Into::into).collect();
        view.next = Some(upcoming_runs(schedule, *now));
        view
    }
}

/// The schedule, with its expression as the user typed it, and its last jobs.
fn schedule_view(history: &History, name: &Arc<str>, schedule: &Schedule) -> ScheduleView {
    let mut view = ScheduleView::new(Arc::clone(name), schedule);
    view.cron = view.cron.as_deref().map(|stored| definition::to_typed_form(stored).into());
    view.recent_jobs = history.recent_jobs(name, schedule.last_job);
    view
}

/// Returns the spec with the values of its variables redacted.
fn redact_spec(rows: &dyn RowReader, mut spec: Arc<job::Spec>, is_whole: bool) -> Spec {
    hide_values(&mut spec);
    let shown = Spec::from(&*spec);
    let shown = if is_whole { with_omitted_fields(rows, &spec, shown) } else { shown };
    Spec { environment: shown.environment.map(hidden), ..shown }
}

/// Adds the fields that are normally omitted: the environment, which is long, and the reason, which each job shows.
fn with_omitted_fields(rows: &dyn RowReader, spec: &job::Spec, shown: Spec) -> Spec {
    let environment = spec.environment.and_then(|digest| rows.read(keys::Environment(digest)));
    Spec {
        environment: environment.and_then(|json| serde_json::from_str(&json.0).ok()),
        reason: spec.reasons.first().map(|reason| reason.text.clone()),
        ..shown
    }
}

/// Describes what would change if the schedule were redefined with the same expression, which an older version may have
/// interpreted differently.
fn redefinition_note(schedule: &Schedule, now: WallMs) -> Option<String> {
    let Timing::Cron { expression, time_zone } = &schedule.timing else { return None };
    let expression = match definition::to_stored_form(&definition::to_typed_form(expression)) {
        Ok(stored) if *stored == **expression => return None,
        Ok(stored) => stored.into(),
        Err(refusal) => {
            return Some(format!("the schedule keeps running, but its expression is no longer accepted: {refusal}"));
        }
    };
    let calendar = Calendar::from_timing(&Timing::Cron { expression, time_zone: time_zone.clone() }, now).ok()?;
    let next = calendar.format_slot(calendar.next_after(now)?);
    Some(format!(
        "the schedule keeps its original interpretation: it runs if either day field matches. \
         After `--replace`, both must match, as in a crontab; the next slot would be {next}"
    ))
}

/// The next slots.
fn upcoming_runs(schedule: &Schedule, now: WallMs) -> Vec<u64> {
    let Ok(calendar) = Calendar::from_timing(&schedule.timing, schedule.defined_at) else { return Vec::new() };
    let first = match schedule.next {
        _ if schedule.paused => None,
        NextSlot::Slot(slot) => Some(slot),
        NextSlot::Unplanned => calendar.next_after(now),
        NextSlot::Never => None,
    };
    std::iter::successors(first, |slot| calendar.next_after(*slot))
        .take(UPCOMING_RUNS_SHOWN)
        .map(|slot| slot.0)
        .collect()
}
