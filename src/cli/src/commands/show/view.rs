//! The terminal view of `raftq show`: the job's state and what to do about it, its settings, and then each op.

use raftq_api::{
    AttemptRecord, FieldDisplay, JobState, JobStatus, OpRecord, ReasonRecord, Suspension, spec::exec_args::output_files,
};
use raftq_types::{fail_reason::INTERRUPTED, job::is_command};
use serde_json::Value;

use super::{DetailMode, has_display};
use crate::{
    output::{
        control_lines::{visible_text, without_control_lines},
        details::Details,
        format::{Style, progress_bar},
        humanize,
        job_settings::{add_fields, add_settings, format_seconds},
        job_text::{self, command},
        vocabulary::{describe_failure, state_label},
        waits,
    },
    parse::units,
    requests::{job_json::JobJson, states},
};

/// The number of lines of a JSON value that are shown without `--all`.
const JSON_LINES_MAX: usize = 40;
const PROGRESS_BAR_WIDTH: usize = 20;

/// `stored_failure` is the step of a workflow whose failure a plain retry would only replay.
pub fn describe(job: &JobJson, stored_failure: Option<&str>, mode: DetailMode, now: u64) -> Details {
    let mut details = Details::default();
    details.add("Job", job.id().to_string());
    details.add_optional("Name", job_text::indexed_name(job, usize::MAX).or_else(|| job.name.clone()));
    details.add_optional("Title", job.title.as_ref().filter(|_| job.ops.iter().any(has_arguments)));
    details.add_optional("Parameters", job_text::params(job));
    add_state(&mut details, job, stored_failure, now);
    add_times(&mut details, job, now);
    match mode {
        DetailMode::All => add_fields(&mut details, &job.raw, |name, _| !is_dedicated(name)),
        DetailMode::Brief => add_settings(&mut details, &job.raw, is_dedicated),
    }

    for (index, op) in job.ops.iter().enumerate() {
        details.start_section();
        if job.ops.len() > 1 {
            let state = states::of_op(job, index);
            details.add_styled(&format!("Op {index}"), state_label(state), Style::for_state(state));
        }
        add_op(&mut details, op, job, mode);
    }
    details
}

fn is_dedicated(name: &str) -> bool {
    has_display(name, FieldDisplay::Dedicated)
}

fn add_state(details: &mut Details, job: &JobJson, stored_failure: Option<&str>, now: u64) {
    let state = job.state();
    let label = state_label(state);
    let text = match (state, job.last_attempt()) {
        (Some(JobState::Failed | JobState::Retrying), Some(attempt)) => {
            format!("{label}: {}", attempt_outcome(attempt))
        }
        _ if job.status == JobStatus::Canceling => format!("{label} (being canceled)"),
        _ if job.continued_as.is_some() => "continued".to_owned(),
        _ => label.to_owned(),
    };
    details.add_styled("State", text, if job.continued_as.is_some() { Style::Plain } else { Style::for_state(state) });

    if matches!(state, Some(JobState::Waiting | JobState::Scheduled | JobState::Retrying | JobState::OnHold)) {
        let messages = job.timed_wait_messages(|at| format!("at {}", humanize::timestamp(at, now))).into_iter();
        details.add("Reason", messages.filter(|message| *message != label).collect::<Vec<_>>().join("\n"));
    }
    for ReasonRecord { source, text, .. } in &job.reasons {
        details.add("Note", format!("{text} ({source})"));
    }
    details.add_optional("Progress", describe_progress(&job.progress.to_value()));

    let handover = if job.continued_as.is_some() { "Continued as" } else { "Signals went to" };
    details.add_optional(handover, job.successor.map(|successor| format!("job {successor}")));
    details.add_optional("Failure went to", job.failure_owner.map(|parent| format!("job {parent}")));
    details.add_optional("Next step", next_step(job, stored_failure));
}

/// Suggests the command that a user most likely needs for a job in this state.
fn next_step(job: &JobJson, stored_failure: Option<&str>) -> Option<String> {
    let id = job.id();
    match job.state() {
        Some(JobState::Failed) => Some(match (job.failure_owner, stored_failure) {
            (Some(parent), _) => format!("raftq logs {id}, then raftq show {parent}"),
            (None, Some(step)) => format!(
                "raftq logs {id}, then raftq retry {id} --from STEP\n\
                 (a plain retry only replays the stored failure of step {step})"
            ),
            (None, None) => format!("raftq logs {id}, then raftq retry {id}"),
        }),
        Some(JobState::Succeeded) => job.continuation().map(|continuation| format!("raftq show {continuation}")),
        Some(JobState::Retrying) => Some(format!("raftq logs {id}")),
        Some(JobState::Scheduled) => Some(format!("raftq retry {id} starts it now")),
        Some(JobState::OnHold) if job.known_suspension() == Some(Suspension::OnHold) => {
            Some(format!("raftq unhold {id}"))
        }
        Some(JobState::OnHold | JobState::Waiting) => {
            let signal = job.wait_reasons.iter().find_map(|reason| waits::signal_command(id, &reason.cause));
            Some(signal.unwrap_or_else(|| format!("raftq why {id}")))
        }
        _ => None,
    }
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
    let submitter = job.submitted_by.as_ref().map_or_default(|user| format!(" by {user}"));
    details.add_optional("Submitted", time(job.received_at).map(|at| at + &submitter));
    details.add_optional("Starts", time(job.ready_at));
    details.add_optional("Expires", time(job.expires_at));
    details.add_optional("Started", time(job.started_at));
    details.add_optional("Failed", time(job.failed_at.filter(|_| job.ended_at.is_none())));
    details.add_optional("Finished", time(job.ended_at));
    details.add_optional("Run time", run_ms(job).map(humanize::duration));
}

/// A workflow spreads its work over many runs, so its time counts from its first start.
fn run_ms(job: &JobJson) -> Option<u64> {
    match job.step_count {
        0 => job.run_ms,
        _ => Some(job.ended_at.or(job.failed_at)?.saturating_sub(job.started_at?)),
    }
}

/// Returns whether the op belongs to an application, which defines the meaning of its JSON arguments.
fn has_arguments(op: &OpRecord) -> bool {
    !is_command(&op.kind) && op.kind != "sleep" && !op.args.is_null()
}

/// Shows the arguments of a Python function without the envelope in which the client submits them.
fn add_call(details: &mut Details, kind: &str, args: &serde_json::Value, lines_max: usize) {
    let Some(function) = args["function"].as_str().filter(|_| raftq_api::is_python_kind(kind)) else {
        details.add("Kind", kind);
        details.add("Arguments", job_text::indented_json(args, lines_max));
        return;
    };
    details.add("Function", function);
    if args["args"].as_array().is_some_and(|values| !values.is_empty()) {
        details.add("Arguments", job_text::indented_json(&args["args"], lines_max));
    }
    if args["kwargs"].as_object().is_some_and(|values| !values.is_empty()) {
        details.add("Keyword arguments", job_text::indented_json(&args["kwargs"], lines_max));
    }
}

fn add_op(details: &mut Details, op: &OpRecord, job: &JobJson, mode: DetailMode) {
    let lines_max = if mode == DetailMode::All { usize::MAX } else { JSON_LINES_MAX };
    let mut args = op.args.to_value();
    if has_arguments(op) {
        add_call(details, &op.kind, &args.take(), lines_max);
    } else {
        details.add("Command", command(std::slice::from_ref(op)));
    }
    details.add_optional("Directory", args["cwd"].as_str());
    let time_limit_s = op.timeout_s.as_ref().map_or_else(|| args["timeout_s"].as_f64(), serde_json::Number::as_f64);
    details.add_optional("Time limit", time_limit_s.map(format_seconds));
    details.add_optional("Memory limit", args["max_ram_mb"].as_u64().map(humanize::megabytes));
    for (name, file) in output_files(&args, job.id()) {
        details.add(&humanize::label(name), file);
    }

    for (number, run) in job.runs(op) {
        // A record without a worker only says why the op failed.
        let label = if run.worker.is_some() { format!("Run {number}") } else { "Outcome".to_owned() };
        details.add(&label, summarize_attempt(run));
    }
    details.add_optional("Worker", location(op.worker.as_deref(), op.host.as_deref()));
    details.add_optional("GPUs", op.worker.as_ref().map(|_| job.gpus.join(", ")));
    // A permanent error fails a job without using its retries.
    let can_retry = op.retries_left > 0 && job.failed_at.is_none();
    details.add_optional("Retries left", can_retry.then(|| op.retries_left.to_string()));
    // A command without a result file has the result 0.
    let result =
        Some(op.result.to_value()).filter(|result| !(result.is_null() || is_command(&op.kind) && *result == 0));
    details.add_optional("Result", result.map(|result| job_text::indented_json(&result, lines_max)));

    let Some(last) = op.history.last() else { return };
    details.add_optional("Error", last.error.as_deref().map(visible_text));
    details.add_optional("Stdout", last.stdout.as_deref().map(|text| visible_text(&without_control_lines(text))));
    details.add_optional("Stderr", last.stderr.as_deref().map(visible_text));
}

/// Returns a line such as `exit code 3 after 1.2s, 2026-11-21 18:00:00, w1 on n1, CPU 1s, 20 MB`.
fn summarize_attempt(attempt: &AttemptRecord) -> String {
    let elapsed = || attempt.ended_at?.checked_sub(attempt.started_at?);
    let duration = attempt.wall_ms.or_else(elapsed).map_or_default(|ms| format!(" after {}", humanize::duration(ms)));

    let is_interrupted = attempt.fail_reason.as_deref() == Some(INTERRUPTED);
    let cause = attempt.error.as_deref().filter(|_| is_interrupted).and_then(raftq_api::last_line);
    let cause = cause.map_or_default(|cause| format!(" ({cause})"));

    let end_time = || attempt.ended_at.map(|at| format!("ended {}", units::format_time(at)));
    let parts = [
        Some(attempt_outcome(attempt) + &duration + &cause),
        attempt.started_at.map(units::format_time).or_else(end_time),
        location(attempt.worker.as_deref(), attempt.host.as_deref()),
        (!attempt.gpus.is_empty()).then(|| format!("GPU {}", attempt.gpus.join("+"))),
        attempt.cpu_ms.map(|ms| format!("CPU {}", humanize::duration(ms))),
        attempt.peak_ram_mb.filter(|mb| *mb > 0).map(humanize::megabytes),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn attempt_outcome(attempt: &AttemptRecord) -> String {
    match attempt.fail_reason.as_deref() {
        None => "succeeded".to_owned(),
        reason => describe_failure(reason, attempt.exit_code.map(i64::from), attempt.signal.map(i64::from)),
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
        let text = describe(&sample(job), None, DetailMode::Brief, 0).render(false);
        text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    }

    #[test]
    fn describe_failed_job_shows_each_fact_once_without_api_names() {
        let attempt = json!({ "attempt": 1, "fail_reason": "exit_nonzero", "exit_code": 3, "wall_ms": 2048,
                              "worker": "w1", "gpus": ["2", "3"], "peak_ram_mb": 20,
                              "stdout": "::raftq progress 0.5\n1%\r\u{1b}[1m50%\u{7}\n" });
        let job = json!({
            "id": 17, "status": "buried", "state": "failed", "suspended": "failed", "queue": "etl", "priority": 0, "run_ms": 2048,
            "peak_ram_mb": 20, "buries": 1, "tenant": "acme", "resources": { "gpu": 0.5 },
            "ops": [{ "kind": "exec", "args": { "shell": "make" }, "status": "queued", "history": [attempt] }]
        });

        let expected = [
            "Job 17",
            "State failed: exit code 3",
            "Next step raftq logs 17, then raftq retry 17",
            "Run time 2.0s",
            "Queue etl",
            "Resources gpu 0.5",
            "Tenant acme",
            "",
            "Command make",
            "Run 1 exit code 3 after 2.0s, w1, GPU 2+3, 20 MB",
            "Stdout 50%\\x07",
        ];
        assert_eq!(lines(job), expected);
    }

    #[test]
    fn describe_job_on_hold_shows_note_and_unhold_command() {
        let job = json!({ "id": 17, "status": "buried", "state": "on_hold", "suspended": "on_hold",
                          "wait_reasons": [{ "code": "on_hold", "message": "on hold" }],
                          "reasons": [{ "source": "ops", "text": "not before Monday" }] });
        assert_eq!(
            lines(job),
            ["Job 17", "State on hold", "Note not before Monday (ops)", "Next step raftq unhold 17"]
        );
    }

    #[test]
    fn summarize_attempt_without_start_time_labels_its_end_time() {
        let attempt = serde_json::from_value(json!({ "fail_reason": INTERRUPTED, "ended_at": 5_000 })).unwrap();
        let summary = summarize_attempt(&attempt);
        assert!(summary.ends_with(&format!(", ended {}", units::format_time(5_000))), "{summary}");
    }
}
