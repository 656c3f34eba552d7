//! The terminal views of `raftq schedule`.

use raftq_api::{Extended, Missed, OpRecord, Overlap, ScheduleView, ScheduledJob, TakenView};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{
    output::{
        details::Details,
        format::{Cell, ColumnWidth, RenderContext, Style, pluralize, relative_time, render_columns},
        humanize, job_settings,
        job_text::command,
    },
    parse::units,
};

pub type ShownSchedule = Extended<ScheduleView, ScheduledJob>;

pub fn render_list(schedules: &[ScheduleView], context: RenderContext) -> String {
    if schedules.is_empty() {
        return "No schedules. Create a schedule with `raftq schedule add`.\n".to_owned();
    }
    let time = |at: Option<u64>| Cell::from(at.map_or_else(|| "-".to_owned(), |at| relative_time(at, context.now)));
    let row = |schedule: &ScheduleView| {
        vec![
            Cell::from(&*schedule.name),
            timing(schedule).into(),
            if schedule.paused { Cell::new("paused", Style::Held) } else { time(schedule.next_at) },
            time(schedule.last.as_ref().map(|last| last.slot_at)),
            schedule.last.as_ref().map(outcome).unwrap_or_default().into(),
        ]
    };
    let mut headings = ["SCHEDULE", "WHEN", "NEXT RUN", "LAST RUN"].map(|name| (name, ColumnWidth::Content)).to_vec();
    headings.push(("RESULT", ColumnWidth::Fill));
    render_columns(&headings, &schedules.iter().map(row).collect::<Vec<_>>(), context)
}

pub fn describe(schedule: &ShownSchedule, application: Option<&str>, now: u64) -> Details {
    let mut details = Details::default();
    details.add("Schedule", &*schedule.name);
    details.add("When", timing(schedule));
    if schedule.paused {
        details.add_styled("Status", "paused", Style::Held);
    }
    let next_run = |at: &u64| format!("{} ({})", units::format_time_with_zone(*at), relative_time(*at, now));
    let next_runs: Vec<String> = schedule.next.iter().flatten().map(next_run).collect();
    details.add("Next runs", next_runs.join("\n"));
    if let Some(last) = &schedule.last {
        details.add("Last run", format!("{}: {}", humanize::timestamp(last.slot_at, now), outcome(last)));
    }
    details.add_optional("Last job", schedule.last_job.map(|job| job.to_string()));
    details.add("History", format!("{} submitted, {} skipped", pluralize(schedule.submitted, "job"), schedule.skipped));
    details.add("Missed runs", if matches!(schedule.missed, Missed::Once) { "run once" } else { "skipped" });
    details.add("Overlapping runs", if matches!(schedule.overlap, Overlap::Allow) { "allowed" } else { "skipped" });
    details.add("Created", format!("{} by {}", humanize::timestamp(schedule.created_at, now), schedule.created_by));
    details.add_optional("Application", application.map(str::to_owned));
    for note in &schedule.notes {
        details.add_styled("Note", note, Style::Held);
    }
    if let Some(spec) = &schedule.extra.spec {
        details.start_section();
        describe_spec(&mut details, &json!(spec));
    }
    details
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
        ("overlapped", Some(job), _) => format!("skipped: job {job} had not finished"),
        (_, _, Some(error)) => format!("rejected: {}", error.message),
        (other, ..) => other.to_owned(),
    }
}
