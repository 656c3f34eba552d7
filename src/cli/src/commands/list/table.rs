//! The terminal view of `raftq list`: one line per job, with the newest job last, just above the prompt.

use std::{pin::pin, time::Duration};

use futures::TryStreamExt;
use raftq_api::{JobView, OpView, StatsResponse, json::big_numbers};
use serde_json::Value;

use crate::{
    commands::show,
    context::CliContext,
    error::CliError,
    output::format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
    parse::units::format_duration,
    requests::{
        job_json::{JobJson, UNSERVED, display_status},
        pagination::{PAGE_MAX, Query},
    },
};

/// The job fields that the view requires.
pub const FIELDS: [&str; 11] = [
    "id",
    "status",
    "queue",
    "name",
    "received_at",
    "started_at",
    "ended_at",
    "changed_at",
    "ready_at",
    "held_by",
    "ops",
];
/// The minimum terminal width for showing memory usage and limits.
const WIDE_LAYOUT_WIDTH: usize = 100;
/// The page size, which is small because ops can contain output.
const JOBS_PER_REQUEST: usize = 200;

/// Returns the newest `limit` matching jobs, oldest first, and whether older jobs match.
pub async fn fetch_newest(
    context: &CliContext,
    mut query: Query,
    limit: u64,
) -> Result<(Vec<JobJson>, bool), CliError> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    let at_once = limit.saturating_add(1).min(JOBS_PER_REQUEST);
    query.extend([("fields", FIELDS.join(",")), ("limit", at_once.to_string())]);
    let by_age = [&query[..], &[("order", "newest".to_owned())]].concat();
    let mut pages = pin!(context.list_jobs(by_age));
    let mut jobs = Vec::new();
    while jobs.len() <= limit {
        match pages.try_next().await {
            Ok(Some(page)) => jobs.extend(page),
            Ok(None) => break,
            Err(failure) if is_order_unsupported(&failure) => return fetch_newest_legacy(context, query, limit).await,
            Err(failure) => return Err(failure),
        }
    }
    let has_older = jobs.len() > limit;
    jobs.truncate(limit);
    jobs.reverse();
    Ok((jobs, has_older))
}

/// Returns whether the node rejected the sort order. Early versions list jobs only in ascending order.
fn is_order_unsupported(failure: &CliError) -> bool {
    failure.rejection().is_some_and(|error| error.details.get("field").is_some_and(|field| field == "order"))
}

/// The fallback for nodes without a sort order: selects from the last thousand jobs.
async fn fetch_newest_legacy(
    context: &CliContext,
    mut query: Query,
    limit: usize,
) -> Result<(Vec<JobJson>, bool), CliError> {
    let stats: StatsResponse = context.read("/v1/stats", &[]).await?;
    let first = stats.totals.submitted.saturating_sub(PAGE_MAX as u64);
    query.push(("after", first.to_string()));
    let mut jobs: Vec<JobJson> = context.list_jobs(query).try_concat().await?;
    let older = jobs.len().saturating_sub(limit);
    jobs.drain(..older);
    Ok((jobs, first > 0 || older > 0))
}

/// Renders the table. The name column appears only if a job has a name.
pub fn render_table(jobs: &[JobJson], look: RenderContext) -> String {
    let has_names = jobs.iter().any(|job| job.name.is_some());
    let is_wide = look.width >= WIDE_LAYOUT_WIDTH;
    let has_memory = is_wide && jobs.iter().any(|job| memory(job).is_some());
    let mut headings = vec![("ID", ColumnWidth::Content), ("STATE", ColumnWidth::Content)];
    headings.extend(has_names.then_some(("NAME", ColumnWidth::Capped)));
    headings.extend([("COMMAND", ColumnWidth::Fill), ("QUEUE", ColumnWidth::Capped), ("TIME", ColumnWidth::Content)]);
    headings.extend(has_memory.then_some(("MEMORY", ColumnWidth::Content)));
    headings.push(("WHEN", ColumnWidth::Content));
    let row = |job: &JobJson| {
        let mut row =
            vec![job.id().to_string().into(), Cell::new(display_status(job), Style::for_status(job.status()))];
        row.extend(has_names.then(|| job.name.as_deref().unwrap_or_default().into()));
        row.extend([
            command(&job.ops).into(),
            job.queue.as_deref().unwrap_or_default().into(),
            run_time(job, look.now, is_wide).unwrap_or_default().into(),
        ]);
        row.extend(has_memory.then(|| memory(job).unwrap_or_default().into()));
        row.push(time_or_wait_reason(job, look.now));
        row
    };
    render_columns(&headings, &jobs.iter().map(row).collect::<Vec<_>>(), look)
}

/// Formats the duration of the last or current attempt, optionally followed by `of` and the time limit.
fn run_time(job: &JobView, now: u64, with_limit: bool) -> Option<String> {
    let ms = if is_running(job) {
        let since = job.ops.iter().rev().find_map(|op| op.exec_at).or(job.started_at)?;
        now.saturating_sub(since)
    } else {
        job.last_attempt()?.wall_ms?
    };
    let most = limit(job, "timeout_s").and_then(Value::as_f64).filter(|_| with_limit);
    let most = most.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let most = most.map(|most| format!(" of {}", format_duration(most))).unwrap_or_default();
    Some(format_duration(Duration::from_millis(ms)) + &most)
}

/// Formats the last attempt's peak memory and the limit. For a running command, only the limit is available.
fn memory(job: &JobView) -> Option<String> {
    let taken = job.last_attempt().and_then(|attempt| attempt.peak_ram_mb);
    let most = limit(job, "max_ram_mb").and_then(Value::as_u64).map(megabytes);
    match (taken.filter(|mb| *mb > 0 && !is_running(job)).map(megabytes), most) {
        (Some(taken), Some(most)) => Some(format!("{taken} of {most}")),
        (None, Some(most)) if is_running(job) => Some(format!("up to {most}")),
        (taken, _) => taken,
    }
}

fn is_running(job: &JobView) -> bool {
    matches!(job.status.as_deref(), Some("running" | "canceling"))
}

/// Returns the limit that all of the job's ops share, or `None` if their limits differ.
fn limit<'j>(job: &'j JobView, name: &str) -> Option<&'j Value> {
    let first = &job.ops.first()?.args[name];
    job.ops.iter().all(|op| op.args[name] == *first).then_some(first)
}

fn megabytes(mb: u64) -> String {
    if mb < 10_240 && !mb.is_multiple_of(1024) { format!("{mb} MB") } else { format!("{} GB", (mb + 512) / 1024) }
}

/// Returns the wait reason of a waiting job, or else the time of the last state change.
fn time_or_wait_reason(job: &JobView, now: u64) -> Cell {
    let waits = |reason: &&str| *reason == UNSERVED || matches!(display_status(job), "queued" | "blocked");
    let reason = job.held_by.first().map(String::as_str).filter(waits);
    match reason.map(short_wait_reason) {
        Some(reason) => Cell::new(reason, Style::Held),
        None => Cell::new(status_time(job).map(|at| relative_time(at, now)).unwrap_or_default(), Style::Dim),
    }
}

/// Shortens the node's wait reason to fit a column: `job 17`, `paused`.
fn short_wait_reason(reason: &str) -> &str {
    match reason {
        "its queue is paused" | "all queues are paused" => "paused",
        "no known worker has what it needs" | UNSERVED => "too large",
        _ if reason.contains("no worker is known") || reason.starts_with("the pool is inactive") => "no worker",
        _ => {
            let starts = ["waits for earlier jobs of ", "waits for "];
            let about = starts.iter().find_map(|start| reason.strip_prefix(start)).unwrap_or(reason);
            about.split(" is full").next().unwrap_or(about)
        }
    }
}

/// The command line of a job's first op, or its kind and the start of its body.
pub fn command(ops: &[OpView]) -> String {
    let Some(op) = ops.first() else { return String::new() };
    let work = big_numbers::restore_numbers(show::describe_op(op));
    let first = match op.kind.as_deref() {
        Some("exec" | "exec_to_files" | "exec_as") | None => work,
        Some("sleep") if op.args["seconds"].is_number() => {
            format!("sleep {}", big_numbers::restore_numbers(op.args["seconds"].to_string()))
        }
        Some(kind) => format!("{kind} {work}").trim_end().to_owned(),
    };
    match ops.len() - 1 {
        0 => first,
        more => format!("{first} (+{more})"),
    }
}

/// Returns when the job entered its state, or when a delayed job is due.
fn status_time(job: &JobView) -> Option<u64> {
    match job.status.as_deref()? {
        "success" | "error" | "canceled" => job.ended_at.or(job.changed_at),
        "running" | "canceling" => job.started_at.or(job.changed_at),
        "buried" | "reserved" => job.changed_at,
        "delayed" => job.ready_at.or(job.received_at),
        _ => job.received_at,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    const NOW: u64 = 1_797_710_728_000;

    fn jobs() -> Vec<JobJson> {
        let exec = |argv: &[&str]| json!([{ "kind": "exec", "args": { "argv": argv } }]);
        let shell = |line: &str| json!([{ "kind": "exec", "args": { "shell": line } }]);
        let jobs = [
            json!({ "id": 998, "status": "success", "queue": "default", "name": "nightly", "ended_at": NOW - 7_200_000,
                    "ops": [{ "kind": "exec", "args": { "argv": ["./extract", "--day", "2026-11-20", "--into", "/srv/warehouse/incoming/2026-11-20"],
                                                     "timeout_s": 7200, "max_ram_mb": 2048 },
                              "history": [{ "wall_ms": 65_000, "peak_ram_mb": 1_340 }] }] }),
            json!({ "id": 999, "status": "buried", "queue": "a-queue-with-a-long-name", "changed_at": NOW - 190_000,
                    "ops": shell("sort a |\n\tuniq > b") }),
            json!({ "id": 1000, "status": "running", "queue": "default", "started_at": NOW - 12_000,
                    "ops": [exec(&["make"])[0], exec(&["make", "install"])[0]] }),
            json!({ "id": 1001, "status": "delayed", "queue": "mail", "name": "\u{1b}[2J\u{1b}[31mred",
                    "ready_at": NOW + 300_000, "ops": [{ "kind": "body", "body": "hello \u{7}\u{202e}you" }] }),
            json!({ "id": 1002, "status": "queued", "queue": "mail", "received_at": NOW, "held_by": ["its queue is paused"],
                    "ops": [{ "kind": "resize", "args": { "width": 80 } }] }),
            json!({ "id": 1003, "status": "blocked", "queue": "mail", "received_at": NOW - 86_400_000, "held_by": ["waits for job 999"],
                    "ops": [{ "kind": "sleep", "args": { "seconds": 600 } }] }),
        ];
        jobs.into_iter().map(sample).collect()
    }

    #[test]
    fn table_matches_expected_layout() {
        for (width, golden) in [(80, include_str!("golden/80.txt")), (120, include_str!("golden/120.txt"))] {
            let drawn = render_table(&jobs(), RenderContext { width, color: false, now: NOW });
            assert!(drawn == golden, "at {width} columns:\n{drawn}");
            assert!(drawn.lines().all(|line| line.chars().count() <= width), "{drawn}");
        }
    }

    #[test]
    fn buried_job_shows_bury_cause() {
        let told = |reason: &str| {
            let job: JobJson = sample(json!({ "status": "buried", "changed_at": NOW, "held_by": [reason] }));
            (display_status(&job).to_owned(), time_or_wait_reason(&job, NOW).text)
        };
        assert_eq!(told("buried; kick it to run it again"), ("failed".to_owned(), "now".to_owned()));
        assert_eq!(told("put aside until it is kicked by its id"), ("aside".to_owned(), "now".to_owned()));
        assert_eq!(told(UNSERVED), ("aside".to_owned(), "too large".to_owned()));
    }

    #[test]
    fn color_applies_to_states_but_not_users() {
        let look = RenderContext { width: 80, color: true, now: NOW };
        let drawn = render_table(&jobs(), look);
        assert!(drawn.contains("\x1b[31mfailed\x1b[0m") && drawn.contains("\x1b[32msuccess\x1b[0m"), "{drawn}");
        assert!(!drawn.contains("\x1b[31mred") && !drawn.contains("\x1b[2J"), "{drawn}");
    }
}
