//! The terminal view of `raftq list`: one line per job, with the newest job last, just above the prompt.

use std::time::Duration;

use futures::TryStreamExt;
use raftq_api::{Field, JobRecord, JobState, JobStatus, endpoints::JobListQuery};

use super::columns;
use crate::{
    context::CliContext,
    error::CliError,
    output::{
        format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
        humanize::{self, megabytes},
        job_text,
        vocabulary::{describe_failure, state_cell, state_label, with_error_line},
    },
    parse::units::format_duration,
    requests::job_json::{JobJson, is_signal_report},
};

/// The job fields that the standard columns require. `ops` is not among them, because it contains the payloads.
const FIELDS: &[Field] = &[
    Field::Id,
    Field::State,
    Field::Status,
    Field::Queue,
    Field::Name,
    Field::Title,
    Field::Groups,
    Field::Index,
    Field::Params,
    Field::ReceivedAt,
    Field::StartedAt,
    Field::RunStartedAt,
    Field::EndedAt,
    Field::ChangedAt,
    Field::ReadyAt,
    Field::WaitReasons,
    Field::Progress,
    Field::Worker,
    Field::RunMs,
    Field::TimeoutS,
    Field::PeakRamMb,
    Field::MaxRamMb,
    Field::FailReason,
    Field::ExitCode,
    Field::Signal,
    Field::ErrorLine,
];
/// The fields that already have a standard column, and that `-o +FIELD` therefore does not repeat.
const STANDARD_COLUMNS: [&str; 6] = ["id", "state", "status", "title", "command", "queue"];
/// A requested column is truncated only if it is wider than this.
const REQUESTED_WIDTH_MAX: usize = 30;
/// The minimum terminal width for showing memory usage and limits.
const WIDE_LAYOUT_WIDTH: usize = 100;
/// The minimum terminal width for showing run times.
const TIME_LAYOUT_WIDTH: usize = 60;
/// The width to reserve for the details when choosing the other columns.
const DETAILS_WIDTH: usize = 35;
/// The page size, which is small because requested columns can contain output.
const JOBS_PER_REQUEST: usize = 200;

/// The columns of the table.
pub struct Layout {
    has_standard_columns: bool,
    /// The fields that the user requested, in addition to any standard columns.
    requested: Vec<String>,
}

impl Layout {
    /// Interprets the value of `-o`: `+a,b` adds to the standard columns, and `a,b` replaces them.
    pub fn new(typed: Option<&str>) -> Self {
        let has_standard_columns = typed.is_none_or(|typed| typed.starts_with('+'));
        let mut requested = super::chosen_fields(&[], typed);
        requested.retain(|field| !(has_standard_columns && STANDARD_COLUMNS.contains(&field.as_str())));
        Self { has_standard_columns, requested }
    }

    pub fn is_standard(&self) -> bool {
        self.has_standard_columns
    }

    pub fn has_column(&self, field: &str) -> bool {
        self.requested.iter().any(|requested| requested == field)
    }

    pub fn add_column(&mut self, field: &str) {
        self.requested.push(field.to_owned());
    }

    /// Returns the value of the `fields` parameter.
    pub fn api_fields(&self) -> String {
        let mut fields = columns::api_fields(&self.requested);
        let implied: &[Field] = if self.has_standard_columns {
            FIELDS
        } else if self.has_column("status") {
            &[Field::State]
        } else {
            &[]
        };
        for field in implied {
            if !fields.contains(&field.name()) {
                fields.push(field.name());
            }
        }
        fields.join(",")
    }
}

/// Returns the newest `limit` matching jobs, oldest first, and whether older jobs match.
pub async fn fetch_newest(
    context: &CliContext,
    mut query: JobListQuery,
    limit: u64,
) -> Result<(Vec<JobJson>, bool), CliError> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    query.limit = Some(limit.saturating_add(1).min(JOBS_PER_REQUEST));
    let by_age = JobListQuery { order: Some("newest".to_owned()), ..query };
    let mut pages = Box::pin(context.list_jobs(by_age));

    let mut jobs = Vec::new();
    while jobs.len() <= limit
        && let Some(page) = pages.try_next().await?
    {
        jobs.extend(page);
    }

    let has_older = jobs.len() > limit;
    jobs.truncate(limit);
    jobs.reverse();
    Ok((jobs, has_older))
}

struct Column {
    heading: String,
    width: ColumnWidth,
    cells: Vec<Cell>,
}

impl Column {
    fn new(heading: &str, width: ColumnWidth, jobs: &[JobJson], cell: impl Fn(&JobJson) -> Cell) -> Self {
        Self { heading: heading.to_owned(), width, cells: jobs.iter().map(cell).collect() }
    }

    fn if_nonempty(self) -> Option<Self> {
        self.cells.iter().any(|cell| !cell.text.is_empty()).then_some(self)
    }
}

pub fn render_table(jobs: &[JobJson], layout: &Layout, render_context: RenderContext) -> String {
    let mut columns = if layout.has_standard_columns { standard_columns(jobs, render_context) } else { Vec::new() };
    for field in &layout.requested {
        let column = requested_column(field, jobs);
        if layout.has_standard_columns {
            columns.retain(|standard| standard.heading != column.heading);
        }
        columns.push(column);
    }
    let headings: Vec<_> = columns.iter().map(|column| (column.heading.as_str(), column.width)).collect();
    let row = |index: usize| columns.iter().map(|column| column.cells[index].clone()).collect();
    render_columns(&headings, &(0..jobs.len()).map(row).collect::<Vec<_>>(), render_context)
}

/// Returns the standard columns. The name, parameters, memory and details appear only if a job has them.
fn standard_columns(jobs: &[JobJson], render_context: RenderContext) -> Vec<Column> {
    let text = |text: Option<String>| Cell::from(text.unwrap_or_default());
    let details =
        Column::new("DETAILS", ColumnWidth::Fill, jobs, |job| text(details(job, render_context.now))).if_nonempty();

    // The details matter more than the measurements, which are omitted first on a narrow terminal.
    let width = render_context.width.saturating_sub(if details.is_some() { DETAILS_WIDTH } else { 0 });
    let is_wide = width >= WIDE_LAYOUT_WIDTH;
    let has_time = width >= TIME_LAYOUT_WIDTH;
    let when = |job: &JobJson| status_time(job).map_or_default(|at| relative_time(at, render_context.now));

    let params = Column::new("PARAMS", ColumnWidth::Fill, jobs, |job| text(job_text::params(job))).if_nonempty();
    // The jobs of a sweep differ in their parameters, which therefore replace the command if only one of them fits.
    let is_sweep = params.as_ref().is_some_and(|params| params.cells.iter().all(|cell| !cell.text.is_empty()));

    let columns = [
        Some(Column::new("ID", ColumnWidth::Content, jobs, |job| job.id().to_string().into())),
        Some(Column::new("STATE", ColumnWidth::Content, jobs, job_state_cell)),
        Column::new("NAME", ColumnWidth::Capped, jobs, |job| text(name(job, render_context.capped_width())))
            .if_nonempty(),
        (is_wide || !is_sweep)
            .then(|| Column::new("TITLE", ColumnWidth::Fill, jobs, |job| job_text::title(job).into())),
        params.filter(|_| is_wide || is_sweep),
        Some(Column::new("QUEUE", ColumnWidth::Capped, jobs, |job| job.queue.clone().into())),
        has_time.then(|| {
            Column::new("TIME", ColumnWidth::Optional, jobs, |job| text(run_time(job, render_context.now, is_wide)))
        }),
        Column::new("MEMORY", ColumnWidth::Optional, jobs, |job| text(memory(job))).if_nonempty().filter(|_| is_wide),
        Some(Column::new("WHEN", ColumnWidth::Optional, jobs, |job| Cell::new(when(job), Style::Dim))),
        details,
    ];
    columns.into_iter().flatten().collect()
}

fn requested_column(field: &str, jobs: &[JobJson]) -> Column {
    let (_, key) = columns::split_key(field);
    let cell = |job: &JobJson| match field {
        "state" | "status" => job_state_cell(job),
        columns::PARAMS => job_text::pairs(&columns::value(field, job)).unwrap_or_else(|| "-".to_owned()).into(),
        "wait_reasons" if !job.wait_reasons.is_empty() => job.wait_messages().join("; ").into(),
        "resources" => humanize::named_resources(&job.raw[field]).join(", ").into(),
        _ if key.is_some() => columns::text(field, job).into(),
        _ => humanize::value(field, &columns::value(field, job)).into(),
    };
    let heading = key.map_or_else(|| humanize::label(field), str::to_owned);
    let mut column = Column::new(&heading.to_uppercase(), ColumnWidth::Content, jobs, cell);
    if column.cells.iter().any(|cell| cell.text.chars().count() > REQUESTED_WIDTH_MAX) {
        column.width = ColumnWidth::Fill;
    }
    column
}

/// Omits a name that the title repeats, as `send_mail("ann")` repeats `tasks:send_mail`.
fn name(job: &JobRecord, width: usize) -> Option<String> {
    let function = job.title.as_deref().and_then(|title| title.split_once('(')).map(|(function, _)| function);
    let is_repeated = |name: &String| function.is_some_and(|function| !function.is_empty() && name.ends_with(function));
    let name = job.name.clone().filter(|name| !is_repeated(name));
    job_text::indexed_name(job, width).or(name).or_else(|| job.key.clone())
}

/// Returns why a job failed or waits, or where it runs.
fn details(job: &JobJson, now: u64) -> Option<String> {
    match job.state() {
        Some(JobState::Failed | JobState::Retrying) => {
            let exit_code = job.typed.exit_code.map(i64::from);
            let signal = job.typed.signal.map(i64::from);
            let cause = describe_failure(Some(job.typed.fail_reason.as_deref()?), exit_code, signal);
            let line = job.error_line.as_deref().filter(|line| signal.is_none() || !is_signal_report(line));
            Some(with_error_line(cause, line))
        }
        Some(JobState::Running) => {
            let percent = job.raw["progress"]["fraction"].as_f64().map(|part| format!("{:.0}%", part * 100.0));
            let worker = job.worker.as_ref().map(|worker| format!("on {worker}"));
            let canceling = (job.status == JobStatus::Canceling).then(|| "being canceled".to_owned());
            Some([canceling, percent, worker].into_iter().flatten().collect::<Vec<_>>().join(" "))
        }
        state => {
            let mut messages = job.timed_wait_messages(|at| relative_time(at, now)).into_iter();
            messages.find(|message| message != state_label(state))
        }
    }
}

/// Formats the duration of the last or current attempt, optionally followed by `of` and the time limit.
fn run_time(job: &JobRecord, now: u64, with_limit: bool) -> Option<String> {
    let ms = if job.status.is_executing() {
        now.saturating_sub(job.run_started_at.or(job.started_at)?)
    } else {
        job.run_ms?
    };
    let maximum = job.timeout_s.as_ref().and_then(serde_json::Number::as_f64).filter(|_| with_limit);
    let maximum = maximum.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let maximum = maximum.map_or_default(|maximum| format!(" of {}", format_duration(maximum)));
    Some(format_duration(Duration::from_millis(ms)) + &maximum)
}

/// Formats the last attempt's peak memory and the limit. For a running command, only the limit is available.
fn memory(job: &JobRecord) -> Option<String> {
    match (job.peak_ram_mb.filter(|mb| *mb > 0).map(megabytes), job.max_ram_mb.map(megabytes)) {
        (Some(peak), Some(maximum)) => Some(format!("{peak} of {maximum}")),
        (None, Some(maximum)) if job.status.is_executing() => Some(format!("up to {maximum}")),
        (peak, _) => peak,
    }
}

/// A workflow that has continued may still be running, or may have failed since.
fn job_state_cell(job: &JobJson) -> Cell {
    if job.continued_as.is_some() { Cell::new("continued", Style::Plain) } else { state_cell(job.state()) }
}

/// Returns when the job entered its state, or when a delayed job is due.
fn status_time(job: &JobRecord) -> Option<u64> {
    match &job.status {
        status if status.is_final() => job.ended_at.or(job.changed_at),
        status if status.is_executing() => job.started_at.or(job.changed_at),
        JobStatus::Buried | JobStatus::Reserved => job.changed_at,
        JobStatus::Delayed => job.ready_at.or(job.received_at),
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
        let jobs = [
            json!({ "id": 998, "status": "success", "state": "succeeded", "queue": "default", "name": "nightly", "ended_at": NOW - 7_200_000,
                    "title": "./extract --day 2026-11-20 --into /srv/warehouse/incoming/2026-11-20",
                    "timeout_s": 7200, "max_ram_mb": 2048, "run_ms": 65_000, "peak_ram_mb": 1_340 }),
            json!({ "id": 999, "status": "buried", "state": "failed", "queue": "a-queue-with-a-long-name", "changed_at": NOW - 190_000,
                    "title": "sort a |\n\tuniq > b", "fail_reason": "exit_nonzero", "exit_code": 2,
                    "error_line": "no a" }),
            json!({ "id": 1000, "status": "running", "state": "running", "queue": "default", "started_at": NOW - 12_000,
                    "title": "make (+1)" }),
            json!({ "id": 1001, "status": "delayed", "state": "scheduled", "queue": "mail",
                    "name": "\u{1b}[2J\u{1b}[31mred",
                    "ready_at": NOW + 300_000, "ops": [{ "kind": "body", "body": "hello \u{7}\u{202e}you" }] }),
            json!({ "id": 1002, "status": "queued", "state": "waiting", "queue": "mail", "received_at": NOW, "wait_reasons": [{ "code": "queue_paused", "message": "paused" }],
                    "ops": [{ "kind": "resize", "args": { "width": 80 } }] }),
            json!({ "id": 1003, "status": "blocked", "state": "waiting", "queue": "mail", "received_at": NOW - 86_400_000, "wait_reasons": [{ "code": "dependency", "job": 999, "message": "waiting for job 999" }],
                    "ops": [{ "kind": "sleep", "args": { "seconds": 600 } }] }),
        ];
        jobs.into_iter().map(sample).collect()
    }

    #[test]
    fn table_matches_expected_layout() {
        for (width, golden) in [
            (80, include_str!("golden/80.txt")),
            (120, include_str!("golden/120.txt")),
            (160, include_str!("golden/160.txt")),
        ] {
            let drawn = render_table(&jobs(), &Layout::new(None), RenderContext { width, color: false, now: NOW });
            assert!(drawn == golden, "at {width} columns:\n{drawn}");
            assert!(drawn.lines().all(|line| line.chars().count() <= width), "{drawn}");
        }
    }

    #[test]
    fn render_requested_fields_adds_or_replaces_columns() {
        let job = json!({ "id": 7, "status": "buried", "state": "on_hold", "suspended": "on_hold", "queue": "q", "run_ms": 2000 });
        let render_context = RenderContext { width: 80, color: false, now: NOW };
        let render = |typed| render_table(&[sample(job.clone())], &Layout::new(Some(typed)), render_context);
        assert_eq!(
            render("+queue,run_ms"),
            "ID  STATE    TITLE  QUEUE  TIME  WHEN  RUN\n7   on hold         q      2.0s        2s\n"
        );
        assert_eq!(render("status,id"), "STATUS   ID\non hold  7\n");
        assert_eq!(Layout::new(Some("status,command")).api_fields(), "status,ops,state");
        assert!(!Layout::new(None).api_fields().split(',').any(|field| field == "ops"));
    }

    #[test]
    fn color_applies_to_states_but_not_users() {
        let render_context = RenderContext { width: 80, color: true, now: NOW };
        let drawn = render_table(&jobs(), &Layout::new(None), render_context);
        assert!(drawn.contains("\x1b[31mfailed\x1b[0m"), "{drawn}");
        assert!(drawn.contains("\x1b[32msucceeded\x1b[0m"), "{drawn}");
        assert!(!drawn.contains("\x1b[31mred"), "{drawn}");
        assert!(!drawn.contains("\x1b[2J"), "{drawn}");
    }
}
