//! The piped screen of `raftq status`. Scripts may match its text, so it keeps the released wording and layout.

use raftq_api::{JobRecord, JobStatus, QueueView, WaitCause, last_line};

use super::{QUEUES_MAX, StatusSnapshot, busy_queues, screen};
use crate::{
    output::{
        format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
        job_text::command,
        security_warnings,
        vocabulary::count_jobs,
    },
    requests::job_json::JobJson,
};

pub fn render(snapshot: &StatusSnapshot, context: RenderContext) -> String {
    screen::render(
        snapshot,
        &summary(snapshot),
        [queue_table(snapshot, context), failure_table(snapshot, context)],
        context,
    )
}

fn summary(snapshot: &StatusSnapshot) -> Vec<(&'static str, String)> {
    let cluster = &snapshot.cluster;
    let members = &cluster.members;
    let up = members.iter().filter(|member| member.reachable != Some(false)).count();
    let leader = match &cluster.leader {
        Some(leader) => format!("node {} at {}; {up} of {} members answer", leader.id, leader.api, members.len()),
        None => "none".to_owned(),
    };

    let mut summary = vec![("leader", leader)];
    summary.extend(snapshot.remarks.iter().map(|remark| ("", remark.clone())));
    summary.extend(security_warnings::insecure_warning(cluster).map(|warning| ("insecure", warning)));
    if !snapshot.has_leader() {
        return summary;
    }

    if snapshot.drain.drained {
        let by = snapshot.drain.by.as_deref().unwrap_or("somebody");
        let since = snapshot.drain.since.map(|at| relative_time(at.0, snapshot.at)).unwrap_or_default();
        summary.push(("closed", format!("{since} by {by}; `raftq drain off` opens it")));
    }
    summary.push(("pool", screen::pool_summary(snapshot)));
    summary.push(("jobs", job_summary(snapshot)));
    summary
}

fn job_summary(snapshot: &StatusSnapshot) -> String {
    let sum = |statuses: &[JobStatus]| screen::count_live(snapshot, statuses);
    let later = Some(sum(&[JobStatus::Delayed, JobStatus::Blocked])).filter(|count| *count > 0);
    let later = later.map(|count| format!(", {count} delayed or blocked")).unwrap_or_default();
    let rate = screen::throughput(snapshot).map(|rate| format!("; {rate:.1} end per second")).unwrap_or_default();
    format!(
        "{} waiting{later}, {} running, {} buried{rate}",
        sum(&[JobStatus::Queued]),
        sum(&JobStatus::LEASED),
        sum(&[JobStatus::Buried])
    )
}

fn queue_table(snapshot: &StatusSnapshot, context: RenderContext) -> Option<String> {
    let busy = busy_queues(&snapshot.queues);
    let rows: Vec<Vec<Cell>> = busy.iter().take(QUEUES_MAX).map(|queue| queue_row(snapshot, queue, context)).collect();
    if rows.is_empty() {
        return None;
    }

    let headings = [
        ("QUEUE", ColumnWidth::Capped),
        ("WAITING", ColumnWidth::Content),
        ("OLDEST", ColumnWidth::Content),
        ("LATER", ColumnWidth::Content),
        ("RUNNING", ColumnWidth::Content),
        ("BURIED", ColumnWidth::Content),
        ("", ColumnWidth::Fill),
    ];
    let more = match busy.len().saturating_sub(QUEUES_MAX) {
        0 => String::new(),
        more => format!("and {more} more: raftq queues\n"),
    };
    Some(render_columns(&headings, &rows, context) + &more)
}

fn queue_row(snapshot: &StatusSnapshot, queue: &QueueView, context: RenderContext) -> Vec<Cell> {
    let name = &*queue.name;
    let oldest = snapshot.oldest.get(name);
    let since = oldest.and_then(|job| job.changed_at).map(|at| relative_time(at, context.now));
    let remark = if queue.paused || snapshot.queues.paused {
        "paused".to_owned()
    } else {
        oldest.and_then(|job| wait_reason(job)).unwrap_or_default()
    };

    let count = |statuses: &[JobStatus], style| Cell::count(count_jobs(queue, statuses), style);
    vec![
        Cell::from(name),
        count(&[JobStatus::Queued], Style::Plain),
        since.unwrap_or_else(|| "-".to_owned()).into(),
        count(&[JobStatus::Delayed, JobStatus::Blocked], Style::Plain),
        count(&JobStatus::LEASED, Style::Busy),
        count(&[JobStatus::Buried], Style::Bad),
        Cell::new(remark, Style::Held),
    ]
}

/// Why a queue's oldest job waits.
fn wait_reason(job: &JobRecord) -> Option<String> {
    let reason = job.wait_reasons.first()?;
    // The node's message is too long for a column.
    Some(if reason.cause == WaitCause::NoWorker { "no worker takes it".to_owned() } else { reason.message.clone() })
}

fn failure_table(snapshot: &StatusSnapshot, context: RenderContext) -> Option<String> {
    let rows: Vec<Vec<Cell>> =
        snapshot.failures.iter().take(screen::ROWS_MAX).map(|job| failure_row(job, context)).collect();
    let headings = [
        ("FAILED", ColumnWidth::Content),
        ("WITH", ColumnWidth::Capped),
        ("SUCH AS", ColumnWidth::Content),
        ("COMMAND", ColumnWidth::Fill),
        ("WHEN", ColumnWidth::Content),
    ];
    (!rows.is_empty()).then(|| render_columns(&headings, &rows, context))
}

fn failure_row(job: &JobJson, context: RenderContext) -> Vec<Cell> {
    let last_error = job.last_attempt().and_then(|attempt| last_line(attempt.stderr.as_deref()?));
    let command = command(&job.ops) + &last_error.map(|line| format!(": {line}")).unwrap_or_default();
    let at = job.ended_at.or(job.changed_at);
    vec![
        Cell::new(job.similar.unwrap_or(1).to_string(), Style::Bad),
        failure_reason(job).into(),
        job.id().to_string().into(),
        command.into(),
        Cell::new(at.map(|at| relative_time(at, context.now)).unwrap_or_default(), Style::Dim),
    ]
}

fn failure_reason(job: &JobJson) -> String {
    match (job.exit_code, job.fail_reason.as_deref()) {
        (Some(code), _) if code != 0 => format!("exit code {code}"),
        (_, Some("signal")) => job.signal().map_or_else(|| "signal".to_owned(), |signal| format!("signal {signal}")),
        (_, Some(reason)) => reason.to_owned(),
        (_, None) => job.status.to_string(),
    }
}
