//! The terminal views of `raftq schedule`.

use raftq_api::{JobState, MaybeKnown, Missed, OpRecord, Overlap, ScheduleRunView, ScheduleView, TakenView};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
        humanize, job_settings,
        job_text::command,
        vocabulary::state_label,
    },
    parse::units,
};

pub fn render_list(schedules: &[ScheduleView], context: RenderContext) -> String {
    if schedules.is_empty() {
        return "No schedules. Create a schedule with `raftq schedule create`.\n".to_owned();
    }

    let time = |at: Option<u64>| Cell::from(at.map_or_else(|| "-".to_owned(), |at| relative_time(at, context.now)));
    let row = |schedule: &ScheduleView| {
        let (last_at, result) = last_result(schedule).unzip();
        vec![
            Cell::from(&*schedule.name),
            timing(schedule).into(),
            if schedule.paused { Cell::new("paused", Style::Held) } else { time(schedule.next_at) },
            time(last_at),
            recent_outcomes(schedule),
            result.unwrap_or_else(|| Cell::from("")),
        ]
    };

    let mut headings =
        ["SCHEDULE", "WHEN", "NEXT RUN", "LAST RUN", "RECENT"].map(|name| (name, ColumnWidth::Content)).to_vec();
    headings.push(("RESULT", ColumnWidth::Fill));
    render_columns(&headings, &schedules.iter().map(row).collect::<Vec<_>>(), context)
}

pub fn describe(schedule: &ScheduleView, application: Option<&str>, now: u64) -> Details {
    let mut details = Details::default();
    details.add("Schedule", &*schedule.name);
    details.add("When", timing(schedule));
    if schedule.paused {
        details.add_styled("Status", "paused", Style::Held);
    }

    let next_run = |at: &u64| format!("{} ({})", units::format_time_with_zone(*at), relative_time(*at, now));
    let next_runs: Vec<String> = schedule.next.iter().flatten().map(next_run).collect();
    details.add("Next runs", next_runs.join("\n"));
    if let Some(last) = slot_without_run(schedule) {
        details.add("Last run", format!("{}: {}", humanize::timestamp(last.slot_at, now), outcome(last)));
    }
    let recent = run_lines(schedule, units::format_time_with_zone);
    details.add_optional("Recent runs", (!recent.is_empty()).then(|| recent.join("\n")));
    details.add_optional("Last job", schedule.last_job.map(|job| job.to_string()));
    details.add("History", format!("{} submitted, {} skipped", pluralize(schedule.submitted, "job"), schedule.skipped));

    details.add("Missed runs", if matches!(schedule.missed, Missed::Once) { "run once" } else { "skipped" });
    let overlap = match schedule.overlap {
        Overlap::Allow => "allowed",
        Overlap::Skip if schedule.whole_run == Some(true) => "skipped, also while a run's batches are in progress",
        Overlap::Skip => "skipped",
    };
    details.add("Overlapping runs", overlap);

    details.add("Created", format!("{} by {}", humanize::timestamp(schedule.created_at, now), schedule.created_by));
    details.add_optional("Application", application.map(str::to_owned));
    for note in &schedule.notes {
        details.add_styled("Note", note, Style::Held);
    }

    if let Some(spec) = &schedule.spec {
        details.start_section();
        describe_spec(&mut details, &json!(spec));
    }
    details
}

/// Returns a line for each recent run, including those without a job, newest first.
pub fn run_lines(schedule: &ScheduleView, format_time: fn(u64) -> String) -> Vec<String> {
    let mut outcomes: Vec<_> = runs(schedule).iter().map(|run| (time_of(run), run_outcome(run))).collect();
    outcomes.extend(schedule.skipped_runs.iter().map(|slot| (slot.slot_at, outcome(slot))));
    outcomes.sort_by_key(|(at, _)| *at);
    outcomes.iter().rev().map(|(at, outcome)| format!("{}  {outcome}", format_time(*at))).collect()
}

pub fn reuse_warning(schedule: &ScheduleView) -> Option<String> {
    let job = runs(schedule).last().filter(|run| run.reused)?.job;
    Some(format!(
        "the last run of schedule {} (job {job}) only reused earlier jobs in a group; to repeat them in each run, \
         submit them with -e RUN=\"$RAFTQ_SCHEDULED_AT\"",
        schedule.name
    ))
}

pub fn failure_warning(schedule: &ScheduleView) -> Option<String> {
    let run = runs(schedule).last()?;
    let has_failed = run.state.as_ref().and_then(raftq_api::MaybeKnown::known) == Some(raftq_api::JobState::Failed);
    has_failed.then(|| format!("the last run of schedule {} (job {}) has failed", schedule.name, run.job))
}

fn runs(schedule: &ScheduleView) -> &[ScheduleRunView] {
    schedule.runs.as_deref().unwrap_or_default()
}

fn time_of(run: &ScheduleRunView) -> u64 {
    run.slot_at.unwrap_or(run.submitted_at)
}

fn state_of(run: &ScheduleRunView) -> Option<JobState> {
    if let Some(MaybeKnown::Known(state)) = &run.state { Some(*state) } else { None }
}

/// Returns the last slot if it is newer than all runs, because it was skipped or the cluster records no runs.
fn slot_without_run(schedule: &ScheduleView) -> Option<&TakenView> {
    schedule.last.as_ref().filter(|last| runs(schedule).last().is_none_or(|run| time_of(run) < last.slot_at))
}

fn last_result(schedule: &ScheduleView) -> Option<(u64, Cell)> {
    if let Some(last) = slot_without_run(schedule) {
        return Some((last.slot_at, outcome(last).into()));
    }
    let run = runs(schedule).last()?;
    Some((time_of(run), Cell::new(run_outcome(run).as_str(), Style::for_state(state_of(run)))))
}

/// `2 of 14 failed`
fn recent_outcomes(schedule: &ScheduleView) -> Cell {
    let runs = runs(schedule);
    let in_state = |state| runs.iter().filter(|run| state_of(run) == Some(state)).count();
    let without_job = |outcome| schedule.skipped_runs.iter().filter(|slot| &*slot.outcome == outcome).count();

    // A run that `--overlap` or `--unique` has skipped was not meant to happen.
    let total = runs.len() + without_job("missed") + without_job("refused");
    let worst_first = [
        (in_state(JobState::Failed), JobState::Failed.label(), JobState::Failed),
        (without_job("missed"), "missed", JobState::Failed),
        (without_job("refused"), "rejected", JobState::Failed),
        (in_state(JobState::Canceled), JobState::Canceled.label(), JobState::Canceled),
        (in_state(JobState::Succeeded), JobState::Succeeded.label(), JobState::Succeeded),
    ];
    match worst_first.into_iter().find(|(count, ..)| *count > 0) {
        Some((count, label, state)) => {
            Cell::new(format!("{count} of {total} {label}").as_str(), Style::for_state(Some(state)))
        }
        None => Cell::from("-"),
    }
}

/// `failed (job 17, 1 of its 40 jobs failed)`
fn run_outcome(run: &ScheduleRunView) -> String {
    let mut facts = vec![format!("job {}", run.job)];
    if run.slot_at.is_none() {
        facts.push("manual".to_owned());
    }
    if run.failed > 0 {
        facts.push(format!("{} of its {} failed", run.failed, pluralize(run.jobs, "job")));
    } else if run.jobs > 0 {
        facts.push(format!("with {}", pluralize(run.jobs, "job")));
    }
    if run.reused {
        facts.push("reused earlier jobs".to_owned());
    }
    format!("{} ({})", state_label(state_of(run)), facts.join(", "))
}

fn describe_spec(details: &mut Details, spec: &Value) {
    for op in spec["ops"].as_array().into_iter().flatten() {
        // A spec has the arguments of built-in kinds at the op's top level, whereas a job view nests them.

        let args = match &op["args"] {
            Value::Null if op["sleep"].is_number() => json!({ "seconds": op["sleep"] }),
            Value::Null if op["argv"].is_array() || op["shell"].is_string() => op.clone(),
            args => args.clone(),
        };
        let record = json!({ "kind": op["kind"].as_str().unwrap_or("exec"), "args": args, "body": op["body"] });
        details.add("Command", command(&[OpRecord::deserialize(record).unwrap_or_default()]));
        details.add_optional("Directory", op["cwd"].as_str());
    }
    job_settings::add_settings(details, spec, |name| name == "ops");
}

fn timing(schedule: &ScheduleView) -> String {
    match (&schedule.cron, schedule.every_ms) {
        (Some(cron), _) => format!("{cron} ({})", schedule.time_zone.as_deref().unwrap_or("UTC")),
        (None, Some(ms)) => format!("every {}", humanize::duration(ms)),
        (None, None) => "-".to_owned(),
    }
}

fn outcome(last: &TakenView) -> String {
    match (&*last.outcome, last.job, &last.error) {
        ("submitted", Some(job), _) => format!("submitted job {job}"),
        ("existed", Some(job), _) => format!("skipped: job {job} has the same unique key"),
        ("overlapped", Some(job), _) => format!("skipped: the run of job {job} had not finished"),
        (_, _, Some(error)) => format!("rejected: {}", error.message),
        (other, ..) => other.to_owned(),
    }
}
