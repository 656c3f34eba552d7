//! The piped screen of `raftq status`. Scripts may match its text.

use raftq_api::last_line;

use super::{StatusSnapshot, screen, view};
use crate::{
    output::{
        format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
        job_text::command,
        security_warnings,
        vocabulary::state_name,
    },
    requests::job_json::JobJson,
};

pub fn render(snapshot: &StatusSnapshot, context: RenderContext) -> String {
    screen::render(
        snapshot,
        &summary(snapshot),
        [view::queue_table(snapshot, context), failure_table(snapshot, context)],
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
        let since = snapshot.drain.since.map_or_default(|at| relative_time(at.0, snapshot.at));
        summary.push(("closed", format!("{since} by {by}; `raftq drain off` opens it")));
    }
    summary.push(("pool", screen::pool_summary(snapshot)));
    summary.push(("jobs", job_summary(snapshot)));
    summary
}

fn job_summary(snapshot: &StatusSnapshot) -> String {
    let rate = screen::throughput(snapshot).map_or_default(|rate| format!("; {rate:.1} end per second"));
    view::describe_counts(snapshot) + &rate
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
    let command = command(&job.ops) + &last_error.map_or_default(|line| format!(": {line}"));
    let at = job.ended_at.or(job.changed_at);
    vec![
        Cell::new(job.similar.unwrap_or(1).to_string(), Style::Bad),
        failure_reason(job).into(),
        job.id().to_string().into(),
        command.into(),
        Cell::new(at.map_or_default(|at| relative_time(at, context.now)), Style::Dim),
    ]
}

fn failure_reason(job: &JobJson) -> String {
    match (job.exit_code, job.fail_reason.as_deref()) {
        (Some(code), _) if code != 0 => format!("exit code {code}"),
        (_, Some("signal")) => job.signal().map_or_else(|| "signal".to_owned(), |signal| format!("signal {signal}")),
        (_, Some(reason)) => reason.to_owned(),
        (_, None) => state_name(job.state()).to_owned(),
    }
}
