//! The terminal view of `raftq show`: the job's state and what to do about it, its settings, and then each op.

use raftq_api::{AttemptRecord, JobStatus, OpRecord, ReasonRecord, Suspension, spec::exec_args::output_files};
use serde_json::Value;

use super::{DetailMode, describe_result, is_default};
use crate::{
    commands::list::table::{command, state_of},
    output::{
        control_lines::{visible_text, without_control_lines},
        details::Details,
        format::{Style, progress_bar},
        humanize,
        vocabulary::{describe_failure, state_name},
        waits,
    },
    parse::units,
    requests::job_json::{self, JobJson},
};

/// The fields that have a dedicated entry, or that duplicate the ops. Any other field gets a generic entry.
const DEDICATED_FIELDS: &[&str] = &[
    "id",
    "name",
    "status",
    "suspended",
    "lease_phase",
    "wait_reasons",
    "held_by",
    "blocked_by",
    "reasons",
    "progress",
    "ops",
    "submitted_by",
    "received_at",
    "ready_at",
    "started_at",
    "run_started_at",
    "ended_at",
    "failed_at",
    "attempts",
    "exit_code",
    "fail_reason",
    "error_line",
    "signal",
    "process_started",
    "worker",
    "run_ms",
    "peak_ram_mb",
    "retries_left",
    "lost",
    "buries",
    "kicks",
    "releases",
    "step_count",
];
const PROGRESS_BAR_WIDTH: usize = 20;

pub fn describe(job: &JobJson, mode: DetailMode, now: u64) -> Details {
    let mut details = Details::default();
    details.add("Job", job.id().to_string());
    details.add_optional("Name", job.name.as_ref());
    add_state(&mut details, job, now);
    add_times(&mut details, job, now);
    match mode {
        DetailMode::All => add_fields(&mut details, &job.raw, |name, _| !DEDICATED_FIELDS.contains(&name)),
        DetailMode::Brief => add_settings(&mut details, &job.raw, DEDICATED_FIELDS),
    }
    let current = job.ops.iter().position(|op| op.status == JobStatus::Queued);
    for (index, op) in job.ops.iter().enumerate() {
        details.start_section();
        if job.ops.len() > 1 {
            // The API reports the next op of a suspended job as queued.
            let state = match current == Some(index) && job.status == JobStatus::Buried {
                true => state_of(job),
                false => state_name(&op.status, None),
            };
            details.add_styled(&format!("Op {index}"), state, Style::for_status(state));
        }
        add_op(&mut details, op, job.id());
    }
    details
}

/// Adds the fields of a job or spec that differ from their defaults, except for those in `omitted`.
pub fn add_settings(details: &mut Details, job: &Value, omitted: &[&str]) {
    add_fields(details, job, |name, value| {
        let is_implied = match name {
            "priority" => *value == 0,
            "effective_needs" => humanize::capacity(value) == humanize::capacity(&job["needs"]),
            _ => is_default(name, value),
        };
        !is_implied && !omitted.contains(&name)
    });
}

fn add_fields(details: &mut Details, job: &Value, is_shown: impl Fn(&str, &Value) -> bool) {
    let mut fields: Vec<(&String, &Value)> = job.as_object().into_iter().flatten().collect();
    fields.sort_by_key(|(name, _)| *name != "queue");
    for (name, value) in fields {
        let is_set = !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty());
        if is_set && is_shown(name, value) {
            details.add(&humanize::label(name), format_setting(name, value));
        }
    }
}

fn format_setting(name: &str, value: &Value) -> String {
    match name {
        "needs" | "effective_needs" => humanize::capacity(value).join(", "),
        "resources" => humanize::named_resources(value).join(", "),
        "backoff" => ["base_ms", "cap_ms"].map(|bound| humanize::value(bound, &value[bound])).join(" to "),
        "on_failure" if value == "bury" => "wait for a retry".to_owned(),
        "grace_s" => value.as_f64().map(format_seconds).unwrap_or_default(),
        _ => humanize::value(name, value),
    }
}

fn format_seconds(seconds: f64) -> String {
    humanize::duration((seconds * 1000.0).round() as u64)
}

fn add_state(details: &mut Details, job: &JobJson, now: u64) {
    let (id, state) = (job.id(), state_of(job));
    let status = match (state, job.last_attempt()) {
        ("failed", Some(attempt)) => format!("failed: {}", attempt_outcome(attempt)),
        _ if job.status == JobStatus::Canceling => "running (being canceled)".to_owned(),
        _ => state.to_owned(),
    };
    details.add_styled("Status", status, Style::for_status(state));
    if matches!(state, "waiting" | "on hold") {
        let messages = job.timed_wait_messages(|at| format!("at {}", humanize::timestamp(at, now))).into_iter();
        details.add("Reason", messages.filter(|message| *message != state).collect::<Vec<_>>().join("\n"));
    }
    for ReasonRecord { source, text, .. } in &job.reasons {
        details.add("Note", format!("{text} ({source})"));
    }
    details.add_optional("Progress", describe_progress(&job.progress.to_value()));
    let next_step = match state {
        "failed" => Some(format!("raftq logs {id}, then raftq retry {id}")),
        "on hold" if job_json::suspension(job) == Some(Suspension::OnHold) => Some(format!("raftq unhold {id}")),
        "on hold" | "waiting" => {
            let signal = job.wait_reasons.iter().find_map(|reason| waits::signal_command(id, &reason.cause));
            Some(signal.unwrap_or_else(|| format!("raftq why {id}")))
        }
        _ => None,
    };
    details.add_optional("Next step", next_step);
}

/// Formats a command's progress as a bar. Other workers can report arbitrary JSON.
fn describe_progress(progress: &Value) -> Option<String> {
    let Some(fraction) = progress["fraction"].as_f64() else {
        return (!progress.is_null()).then(|| humanize::value("progress", progress));
    };
    let text = progress["text"].as_str().unwrap_or_default();
    Some(format!("{} {text}", progress_bar(fraction, PROGRESS_BAR_WIDTH)).trim_end().to_owned())
}

fn add_times(details: &mut Details, job: &JobJson, now: u64) {
    let time = |at: Option<u64>| at.map(|at| humanize::timestamp(at, now));
    let submitter = job.submitted_by.as_ref().map(|user| format!(" by {user}")).unwrap_or_default();
    details.add_optional("Submitted", time(job.received_at).map(|at| at + &submitter));
    details.add_optional("Starts", time(job.ready_at));
    details.add_optional("Started", time(job.started_at));
    details.add_optional("Failed", time(job.failed_at.filter(|_| job.ended_at.is_none())));
    details.add_optional("Finished", time(job.ended_at));
}

fn add_op(details: &mut Details, op: &OpRecord, job: u64) {
    let args = op.args.to_value();
    details.add("Command", command(std::slice::from_ref(op)));
    details.add_optional("Directory", args["cwd"].as_str());
    let time_limit_s = op.timeout_s.as_ref().map_or_else(|| args["timeout_s"].as_f64(), serde_json::Number::as_f64);
    details.add_optional("Time limit", time_limit_s.map(format_seconds));
    details.add_optional("Memory limit", args["max_ram_mb"].as_u64().map(humanize::megabytes));
    for (name, file) in output_files(&args, job) {
        details.add(&humanize::label(name), file);
    }
    for attempt in &op.history {
        details.add(&format!("Attempt {}", attempt.attempt), summarize_attempt(attempt));
    }
    details.add_optional("Worker", location(op.worker.as_deref(), op.host.as_deref()));
    details.add_optional("Retries left", (op.retries_left > 0).then(|| op.retries_left.to_string()));
    details.add_optional("Result", describe_result(op));
    let Some(last) = op.history.last() else { return };
    details.add_optional("Error", last.error.as_deref().map(visible_text));
    details.add_optional("Stdout", last.stdout.as_deref().map(|text| visible_text(&without_control_lines(text))));
    details.add_optional("Stderr", last.stderr.as_deref().map(visible_text));
}

/// Returns a line such as `exit code 3 after 1.2s, 2026-11-21 18:00:00, w1 on n1, CPU 1s, 20 MB`.
fn summarize_attempt(attempt: &AttemptRecord) -> String {
    let duration = attempt.wall_ms.map(|ms| format!(" after {}", humanize::duration(ms))).unwrap_or_default();
    let parts = [
        Some(attempt_outcome(attempt) + &duration),
        attempt.started_at.or(attempt.ended_at).map(units::format_time),
        location(attempt.worker.as_deref(), attempt.host.as_deref()),
        attempt.cpu_ms.map(|ms| format!("CPU {}", humanize::duration(ms))),
        attempt.peak_ram_mb.filter(|mb| *mb > 0).map(humanize::megabytes),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

pub fn attempt_outcome(attempt: &AttemptRecord) -> String {
    match attempt.fail_reason.as_deref() {
        None => "succeeded".to_owned(),
        reason => {
            describe_failure(reason, attempt.exit_code.map(i64::from), attempt.terminating_signal().map(i64::from))
        }
    }
}

fn location(worker: Option<&str>, host: Option<&str>) -> Option<String> {
    let names: Vec<&str> = [worker, host].into_iter().flatten().filter(|name| !name.is_empty()).collect();
    (!names.is_empty()).then(|| names.join(" on "))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    /// Renders a job with single spaces between labels and values.
    fn lines(job: Value) -> Vec<String> {
        let text = describe(&sample(job), DetailMode::Brief, 0).render(false);
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn describe_failed_job_shows_each_fact_once_without_api_names() {
        let attempt = json!({ "attempt": 1, "fail_reason": "exit_nonzero", "exit_code": 3, "wall_ms": 2048, "worker": "w1",
                              "peak_ram_mb": 20, "stdout": "::raftq progress 0.5\n1%\r\u{1b}[1m50%\u{7}\n" });
        let job = json!({
            "id": 17, "status": "buried", "suspended": "failed", "queue": "etl", "priority": 0, "run_ms": 2048,
            "peak_ram_mb": 20, "buries": 1, "tenant": "acme", "resources": { "gpu": 0.5 },
            "ops": [{ "kind": "exec", "args": { "shell": "make" }, "status": "queued", "history": [attempt] }]
        });
        let expected = [
            "Job 17",
            "Status failed: exit code 3",
            "Next step raftq logs 17, then raftq retry 17",
            "Queue etl",
            "Resources gpu 0.5",
            "Tenant acme",
            "",
            "Command make",
            "Attempt 1 exit code 3 after 2.0s, w1, 20 MB",
            "Stdout 50%\\x07",
        ];
        assert_eq!(lines(job), expected);
    }

    #[test]
    fn describe_job_on_hold_shows_note_and_unhold_command() {
        let job = json!({ "id": 17, "status": "buried", "suspended": "on_hold",
                          "wait_reasons": [{ "code": "on_hold", "message": "on hold" }],
                          "reasons": [{ "source": "ops", "text": "not before Monday" }] });
        assert_eq!(
            lines(job),
            ["Job 17", "Status on hold", "Note not before Monday (ops)", "Next step raftq unhold 17"]
        );
    }
}
