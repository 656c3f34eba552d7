//! `raftq show`: shows all fields of one or more jobs.

use std::time::Duration;

use raftq_api::{
    AttemptView, OpView, OutputView,
    spec::exec_args::{format_command_line, output_files},
};
use serde_json::{Value, json};

use super::wait;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output,
    parse::units::{self, IdRange},
    requests::{
        decoded::Decoded,
        job_json::{self, JobJson},
    },
};

#[derive(Debug, clap::Args)]
pub struct ShowArgs {
    /// Job IDs or ranges, such as `17 20-29`
    #[arg(required = true, value_name = "ID")]
    ids: Vec<IdRange>,
    /// Show every field, including fields that have their default value
    #[arg(long, short)]
    all: bool,
    /// Print only the command's standard output and standard error
    #[arg(long)]
    output: bool,
}

impl ShowArgs {
    /// Returns the jobs if only their output was requested.
    pub fn output_only_jobs(&self) -> Option<&[IdRange]> {
        self.output.then_some(&self.ids)
    }

    /// `show --output`.
    pub fn for_output(ids: Vec<IdRange>) -> Self {
        Self { ids, all: false, output: true }
    }
}

pub async fn run(context: &CliContext, args: ShowArgs) -> CliResult {
    let mut missing = false;
    let what = if args.output { "/output" } else { "" };
    for (index, id) in args.ids.iter().flat_map(|ids| ids.iter()).enumerate() {
        match context.read::<Value>(&format!("/v1/jobs/{id}{what}"), &[]).await {
            Ok(output) if args.output => {
                print_output(context, id, &Decoded::new(output).map_err(anyhow::Error::from)?).await?;
            }
            Ok(job) => print(context, &JobJson::new(job).map_err(anyhow::Error::from)?, index > 0, &args)?,
            Err(failure) if failure.rejection().is_some() && args.ids.len() > 1 => {
                context.output.report_rejection("job", id, &failure.body());
                missing = true;
            }
            Err(failure) => return Err(failure),
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::ok_if(!missing))
}

fn print(context: &CliContext, job: &JobJson, again: bool, args: &ShowArgs) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&job.raw)?);
    }
    if again {
        context.output.line("")?;
    }
    let view = match (args.all, context.output.is_terminal()) {
        (true, _) => DetailMode::All,
        (false, true) => DetailMode::Terminal,
        (false, false) => DetailMode::Piped,
    };
    Ok(context.output.record(&record(job, view))?)
}

/// Prints the output of the running attempt so far, or of the last one.
async fn print_output(context: &CliContext, id: u64, output: &Decoded<OutputView>) -> Result<(), CliError> {
    if context.output.is_json() {
        return Ok(context.output.json(&output.raw)?);
    }
    if output.attempt == Some(0) {
        context.output.note(&format!("job {id} has not run yet"));
    }
    let stdout = output.stdout.as_deref().unwrap_or_default();
    let stderr = output.stderr.as_deref().unwrap_or_default();
    context.output.command_stdout(stdout.as_bytes())?;
    context.output.raw_stderr(stderr);
    if stdout.is_empty() || stderr.is_empty() {
        let job: JobJson = context.read(&format!("/v1/jobs/{id}"), &[("fields", "id,ops".to_owned())]).await?;
        wait::report_output_files(context, &job);
    }
    Ok(())
}

/// These fields come first, in this order. The remaining fields follow in API order.
const LEADING_FIELDS: [&str; 8] = ["id", "name", "status", "queue", "priority", "groups", "blocked_by", "held_by"];

/// These fields duplicate the last attempt, so the terminal view shows them only once.
const REDUNDANT_FIELDS: [&str; 2] = ["exit_code", "fail_reason"];

/// What to show of a job.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DetailMode {
    /// Every field.
    All,
    /// Omits default values and duplicates.
    Terminal,
    /// Omits default values, but keeps the duplicates of the first release because scripts may rely on them.
    Piped,
}

/// Returns whether a field has its default value and can be omitted.
fn is_default(name: &str, value: &Value) -> bool {
    let usual = match name {
        "lease_ms" => json!(60_000),
        "lost_limit" => json!(3),
        "rerun_on_loss" => json!(true),
        "backoff" => json!({ "base_ms": 30_000, "cap_ms": 1_800_000 }),
        "effective_needs" => json!({ "cores": 0, "disk_mb": 0, "ram_mb": 0, "time_s": 0 }),
        "priority" | "attempts" => return false,
        // These fields are derived from the ops or are intended for programs.
        "kind" | "on_failure" | "changed_at" | "version" | "log_serial" => return true,
        _ => return matches!(value, Value::Bool(false)) || *value == 0,
    };
    *value == usual
}

fn record(job: &JobJson, view: DetailMode) -> Vec<(&str, String)> {
    let Some(fields) = job.raw.as_object() else { return Vec::new() };
    let is_told = |name: &str, value: &Value| {
        let is_repeated = view == DetailMode::Terminal && REDUNDANT_FIELDS.contains(&name);
        let is_set = !value.is_null() && *value != Value::Array(Vec::new());
        is_set && !is_repeated && (view == DetailMode::All || !is_default(name, value))
    };
    let first = LEADING_FIELDS.iter().filter_map(|name| fields.get_key_value(*name));
    let rest = fields.iter().filter(|(name, _)| !LEADING_FIELDS.contains(&name.as_str()) && *name != "ops");
    let told = first.chain(rest).filter(|(name, value)| is_told(name, value));
    let cell = |name: &str, value: &Value| match view {
        DetailMode::Terminal => terminal_field(job, name, value),
        DetailMode::All | DetailMode::Piped => output::format_cell(name, value),
    };
    let mut record: Vec<(&str, String)> = told.map(|(name, value)| (name.as_str(), cell(name, value))).collect();
    let held = held_op(job).filter(|_| view == DetailMode::Terminal);
    for (index, op) in job.ops.iter().enumerate() {
        let status = match held == Some(index) {
            true => job_json::display_status(job),
            false if view == DetailMode::Terminal => {
                job_json::status_name(op.status.as_deref().unwrap_or_default(), "")
            }
            false => op.status.as_deref().unwrap_or("?"),
        };
        record.push(("op", headline(index, op, status)));
        record.extend(output_files(&op.args, job.id()));
        record.extend(outcome_fields(op));
        if let Some((last, earlier)) = op.history.split_last() {
            record.extend(earlier.iter().map(|attempt| ("attempt", summarize_attempt(attempt))));
            record.extend(attempt_fields(last));
        }
    }
    record
}

/// Formats a field with the terms of `raftq list`, which avoids the word "buried".
fn terminal_field(job: &JobJson, name: &str, value: &Value) -> String {
    match name {
        "status" => job_json::display_status(job).to_owned(),
        "held_by" if job.status() == "buried" => {
            let told = output::format_cell(name, value).replace("buried until", "waits until");
            told.replace("buried; kick it to run it again", &format!("run it again: `raftq retry {}`", job.id()))
        }
        _ => output::format_cell(name, value),
    }
}

/// Returns the next op of a buried, delayed or blocked job. The API reports this op as queued.
fn held_op(job: &JobJson) -> Option<usize> {
    let is_held = matches!(job.status(), "buried" | "delayed" | "blocked");
    job.ops.iter().position(|op| op.status.as_deref() == Some("queued")).filter(|_| is_held)
}

/// `0: exec ./extract --day 2026-11-20, success`.
fn headline(index: usize, op: &OpView, status: &str) -> String {
    let kind = op.kind.as_deref().unwrap_or("?");
    format!("{index}: {kind} {}, {status}", describe_op(op))
}

/// Summarizes the time, host, outcome and resource usage of an earlier attempt, such as
/// `1: 2026-11-21 18:00:00, on n1, exit_nonzero, exit code 3, after 1.2s, 20 MB`.
fn summarize_attempt(attempt: &AttemptView) -> String {
    let signal = attempt.error.clone().filter(|error| error.starts_with("ended by signal"));
    let parts = [
        attempt.started_at.or(attempt.ended_at).map(units::format_time),
        attempt.host.as_ref().or(attempt.worker.as_ref()).map(|place| format!("on {place}")),
        Some(attempt.fail_reason.as_deref().unwrap_or("success").to_owned()),
        attempt.exit_code.map(|code| format!("exit code {code}")).or(signal),
        attempt.wall_ms.map(|ms| format!("after {}", format_milliseconds(ms))),
        attempt.peak_ram_mb.map(|megabytes| format!("{megabytes} MB")),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    format!("{}: {}", attempt.attempt, parts.join(", "))
}

/// Formats an op's work as a user would type it.
pub fn describe_op(op: &OpView) -> String {
    let args = &op.args;
    if let Some(argv) = args["argv"].as_array() {
        return format_command_line(argv.iter().filter_map(Value::as_str));
    }
    if let Some(shell) = args["shell"].as_str() {
        return shell.to_owned();
    }
    match (&op.body, args) {
        (Value::Null, Value::Null) => String::new(),
        (Value::Null, args) => args.to_string(),
        (body, _) => output::format_cell("body", body),
    }
}

fn outcome_fields(op: &OpView) -> Vec<(&'static str, String)> {
    let nonzero = |count: Option<u64>| count.filter(|count| *count > 0).map(|count| count.to_string());
    let has_result = !op.result.is_null() && op.result != 0;
    present_fields([
        ("result", has_result.then(|| output::format_cell("result", &op.result))),
        ("retries_left", nonzero(op.retries_left)),
        ("lost", nonzero(op.lost)),
    ])
}

/// Describes the last attempt's outcome, resource usage and output.
fn attempt_fields(attempt: &AttemptView) -> Vec<(&'static str, String)> {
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
    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn show_prints_summary_first_and_ops_last() {
        let job: JobJson = sample(json!({
            "attempts": 1, "id": 17, "lease_ms": 60_000, "lost": 0, "queue": "default", "status": "buried", "name": "nightly", "groups": [], "blocked_by": null,
            "ops": [{ "index": 0, "kind": "exec", "args": { "argv": ["ls", "/my x"], "cwd": "/", "stdout_file": "o-%j" }, "status": "queued", "retries_left": 0,
                      "history": [{ "exit_code": 2, "wall_ms": 1234, "stderr": "no such file\n", "stdout": "" }] }]
        }));
        let record: Vec<String> =
            record(&job, DetailMode::Piped).into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(
            record,
            [
                "id=17",
                "name=nightly",
                "status=buried",
                "queue=default",
                "attempts=1",
                "op=0: exec ls '/my x', queued",
                "stdout_file=/o-17",
                "exit_code=2",
                "wall_ms=1.2s",
                "stderr=no such file"
            ]
        );
    }

    #[test]
    fn show_prints_each_attempt_without_duplication() {
        let attempt = |number: u64| {
            json!({ "attempt": number, "started_at": 0, "host": "n1", "exit_code": number, "fail_reason": "exit_nonzero",
                    "wall_ms": 1234, "peak_ram_mb": 20 })
        };
        let job: JobJson = sample(json!({
            "id": 17, "status": "buried", "exit_code": 2, "fail_reason": "exit_nonzero",
            "ops": [{ "kind": "exec", "args": { "shell": "make" }, "status": "queued", "history": [attempt(1), attempt(2)] },
                    { "kind": "exec", "args": { "shell": "make install" }, "status": "queued", "history": [] }]
        }));
        let shown =
            |view| record(&job, view).into_iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>();
        let earlier =
            format!("attempt=1: {}, on n1, exit_nonzero, exit code 1, after 1.2s, 20 MB", units::format_time(0));
        let last = ["exit_code=2", "fail_reason=exit_nonzero", "host=n1", "wall_ms=1.2s", "peak_ram_mb=20"];
        let ops = |status| {
            [
                vec![format!("op=0: exec make, {status}"), earlier.clone()],
                last.map(str::to_owned).to_vec(),
                vec!["op=1: exec make install, queued".to_owned()],
            ]
            .concat()
        };
        assert_eq!(
            shown(DetailMode::Terminal),
            [vec!["id=17".to_owned(), "status=failed".to_owned()], ops("failed")].concat()
        );
        let held = terminal_field(&job, "held_by", &json!(["buried; kick it to run it again"]));
        assert_eq!(held, "run it again: `raftq retry 17`");
        assert!(shown(DetailMode::Piped).ends_with(&ops("queued")));
        assert_eq!(shown(DetailMode::Piped).iter().filter(|line| *line == "exit_code=2").count(), 2);
    }
}
