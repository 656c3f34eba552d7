//! The piped output of `raftq show`: API names and values, in the format that scripts rely on.

use std::time::Duration;

use raftq_api::{AttemptRecord, FieldDisplay, JobState, OpRecord, spec::exec_args::output_files};
use serde_json::Value;

use super::{DetailMode, describe_result, has_display};
use crate::{
    output::{self, job_settings::is_default, job_text::describe_op, vocabulary::state_name},
    parse::units,
    requests::{job_json::JobJson, states},
};

/// These fields come first, in this order. The remaining fields follow in API order.
const LEADING_FIELDS: [&str; 7] = ["id", "name", "state", "queue", "priority", "groups", "blocked_by"];

pub fn record(job: &JobJson, mode: DetailMode) -> Vec<(&str, String)> {
    let Some(fields) = job.raw.as_object() else { return Vec::new() };
    let is_shown = |name: &str, value: &Value| {
        let is_set = !value.is_null() && *value != Value::Array(Vec::new());
        let is_derived = match name {
            "state" => false,
            // The lines of an attempt that has ended name its worker.
            "worker" => job.raw["lease_phase"].is_null(),
            "tenant" => *value == job.raw["submitted_by"],
            _ => has_display(name, FieldDisplay::Derived),
        };
        is_set && (mode == DetailMode::All || !(is_derived || is_default(name, value)))
    };

    let first = LEADING_FIELDS.iter().filter_map(|name| fields.get_key_value(*name));
    let rest = fields.iter().filter(|(name, _)| !LEADING_FIELDS.contains(&name.as_str()));
    let rest = rest.filter(|(name, _)| !matches!(name.as_str(), "ops" | "status"));
    let shown = first.chain(rest).filter(|(name, value)| is_shown(name, value));
    let mut record: Vec<(&str, String)> = shown.map(|(name, value)| field_line(name, value)).collect();
    record.extend(job.wait_messages().into_iter().map(|message| ("wait_reason", message.to_owned())));

    for (index, op) in job.ops.iter().enumerate() {
        record.push(("op", headline(index, op, states::of_op(job, index))));
        record.extend(op.timeout_s.as_ref().map(|seconds| ("timeout_s", seconds.to_string())));
        record.extend(output_files(&op.args.to_value(), job.id()));
        record.extend(outcome_fields(op));
        if let Some((last, earlier)) = op.history.split_last() {
            record.extend(earlier.iter().map(|attempt| ("attempt", summarize_attempt(attempt))));
            record.extend(attempt_fields(last));
        }
    }
    record
}

/// Replaces the API's names that stem from statuses.
fn field_line<'j>(name: &'j str, value: &Value) -> (&'j str, String) {
    match (name, value.as_str()) {
        ("on_failure", Some("bury")) => (name, "keep".to_owned()),
        ("on_failure", Some("error")) => (name, "finish".to_owned()),
        ("buries", _) => ("suspensions", value.to_string()),
        ("kicks", _) => ("requeues", value.to_string()),
        _ => (name, output::format_cell(name, value)),
    }
}

/// `0: exec ./extract --day 2026-11-20, succeeded`.
fn headline(index: usize, op: &OpRecord, state: Option<JobState>) -> String {
    format!("{index}: {} {}, {}", op.kind, describe_op(op), state_name(state))
}

/// Summarizes the time, host, outcome and resource usage of an earlier attempt, such as
/// `1: 2026-11-21 18:00:00, on n1, exit_nonzero, exit code 3, after 1.2s, 20 MB`.
fn summarize_attempt(attempt: &AttemptRecord) -> String {
    let signal = attempt.signal.map(|signal| format!("ended by signal {signal}"));
    let parts = [
        attempt.started_at.or(attempt.ended_at).map(units::format_time),
        attempt.host.as_ref().or(attempt.worker.as_ref()).map(|place| format!("on {place}")),
        Some(attempt.fail_reason.clone().unwrap_or_else(|| JobState::Succeeded.name().to_owned())),
        attempt.exit_code.map(|code| format!("exit code {code}")).or(signal),
        attempt.wall_ms.map(|ms| format!("after {}", format_milliseconds(ms))),
        attempt.peak_ram_mb.map(|megabytes| format!("{megabytes} MB")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    format!("{}: {}", attempt.attempt, parts.join(", "))
}

fn outcome_fields(op: &OpRecord) -> Vec<(&'static str, String)> {
    let nonzero = |count: u32| (count > 0).then(|| count.to_string());

    present_fields([
        ("result", describe_result(op)),
        ("retries_left", nonzero(op.retries_left)),
        ("lost", nonzero(op.lost)),
    ])
}

/// Describes the last attempt's outcome, resource usage and output.
fn attempt_fields(attempt: &AttemptRecord) -> Vec<(&'static str, String)> {
    let written =
        |text: Option<&str>| text.filter(|text| !text.is_empty()).map(|text| text.trim_end_matches('\n').to_owned());
    present_fields([
        ("exit_code", attempt.exit_code.map(|code| code.to_string())),
        ("fail_reason", attempt.fail_reason.clone()),
        ("error", attempt.error.clone()),
        ("worker", attempt.worker.clone()),
        ("host", attempt.host.clone()),
        ("pid", attempt.pid.map(|pid| pid.to_string())),
        ("wall_ms", attempt.wall_ms.map(format_milliseconds)),
        ("cpu_ms", attempt.cpu_ms.map(format_milliseconds)),
        ("peak_ram_mb", attempt.peak_ram_mb.map(|megabytes| megabytes.to_string())),
        ("stdout", written(attempt.stdout.as_deref())),
        ("stderr", written(attempt.stderr.as_deref())),
    ])
}

fn present_fields(fields: impl IntoIterator<Item = (&'static str, Option<String>)>) -> Vec<(&'static str, String)> {
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn format_milliseconds(ms: u64) -> String {
    units::format_duration(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn show_prints_summary_first_and_ops_last() {
        let job: JobJson = sample(json!({
            "attempts": 1, "id": 17, "lease_ms": 60_000, "lost": 0, "queue": "default", "status": "buried", "state": "failed", "name": "nightly", "groups": [], "blocked_by": null,
            "suspended": "failed", "failed_at": 5, "resources": {}, "process_started": true,
            "ops": [{ "index": 0, "kind": "exec", "args": { "argv": ["ls", "/my x"], "cwd": "/", "stdout_file": "o-%j" }, "status": "queued", "retries_left": 0,
                      "history": [{ "exit_code": 2, "wall_ms": 1234, "stderr": "no such file\n", "stdout": "" }] }]
        }));

        let record: Vec<String> =
            record(&job, DetailMode::Brief).into_iter().map(|(name, value)| format!("{name}={value}")).collect();

        assert_eq!(
            record,
            [
                "id=17",
                "name=nightly",
                "state=failed",
                "queue=default",
                "attempts=1",
                "op=0: exec ls '/my x', failed",
                "stdout_file=/o-17",
                "exit_code=2",
                "wall_ms=1.2s",
                "stderr=no such file"
            ]
        );
    }

    #[test]
    fn show_retried_op_summarizes_earlier_attempts() {
        let attempt = |number: u64| {
            json!({ "attempt": number, "started_at": 0, "host": "n1", "exit_code": number, "fail_reason": "exit_nonzero",
                    "wall_ms": 1234, "peak_ram_mb": 20 })
        };
        let job: JobJson = sample(json!({
            "id": 17, "status": "buried", "state": "failed", "exit_code": 2, "fail_reason": "exit_nonzero",
            "ops": [{ "kind": "exec", "args": { "shell": "make" }, "status": "queued", "history": [attempt(1), attempt(2)] },
                    { "kind": "exec", "args": { "shell": "make install" }, "status": "queued", "history": [] }]
        }));
        let lines: Vec<String> =
            record(&job, DetailMode::Brief).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        let earlier =
            format!("attempt=1: {}, on n1, exit_nonzero, exit code 1, after 1.2s, 20 MB", units::format_time(0));
        let last = ["exit_code=2", "fail_reason=exit_nonzero", "host=n1", "wall_ms=1.2s", "peak_ram_mb=20"];
        let ops = [&["op=0: exec make, failed", earlier.as_str()][..], &last, &["op=1: exec make install, waiting"]];
        assert_eq!(lines[4..], ops.concat());
    }
}
