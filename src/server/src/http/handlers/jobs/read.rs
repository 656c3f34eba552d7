//! Reads one job: GET /v1/jobs/{id}, its log, its output.

use raftq_api::{Field, JobDoc, JobParts, LogDoc, Written};
use raftq_raft::View;
use raftq_types::{
    ids::{JobId, LeaseId},
    job::{Attempt, Status},
};
use serde::{Deserialize, Serialize};

use crate::{
    http::{
        LiveOutput, LiveText,
        error::Failure,
        request::{
            Call,
            params::{JobPath, Params},
            response::Reply,
        },
    },
    views::jobs::read::{self, WithRows},
};

/// The maximum number of log lines per response. The client fetches the rest with another call.
pub const LOG_LINES_MAX: usize = 1_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShowParams {
    fields: Option<String>,
}

pub async fn show(JobPath(id): JobPath, Params(params): Params<ShowParams>, call: Call) -> Result<Reply, Failure> {
    match &params.fields {
        Some(names) => show_fields(id, &parse_fields(names)?, &call).await,
        None => show_whole(id, call).await,
    }
}

pub async fn show_whole(id: JobId, call: Call) -> Result<Reply, Failure> {
    show_fields(id, Field::ALL, &call).await
}

async fn show_fields(id: JobId, fields: &[Field], call: &Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let mut seen = find(call, &view, id, fields)?;
    call.veil().complete(&*seen.rows, &mut seen.value, fields);
    Ok(Reply::json(&JobDoc::new(&seen.value, fields)).at(seen.index))
}

/// Reads the requested job. A job outside the token's scope appears not to exist.
pub(crate) fn find(call: &Call, view: &View, id: JobId, fields: &[Field]) -> Result<WithRows<JobParts>, Failure> {
    let WithRows { index, rows, value } = read::job(view, id, fields);
    let sight = call.sight();
    let seen = value.and_then(|mut parts| {
        let is_shown = sight.as_ref().is_none_or(|sight| sight.shows(&*rows, &mut parts));
        is_shown.then_some(parts)
    });
    observe(call, view, &[id]);
    match seen {
        Some(value) => Ok(WithRows { index, rows, value }),
        None => Err(call.missing(id)),
    }
}

/// In observe mode, records a denial if the token would hide any of these jobs.
pub(crate) fn observe(call: &Call, view: &View, ids: &[JobId]) {
    let Some(sight) = call.who.sight_once_required().filter(|sight| !sight.is_required()) else { return };
    let mut seen = read::jobs(view, ids, &[]);
    if let Some(reason) = seen.value.iter_mut().flatten().find_map(|parts| sight.hides(&*seen.rows, parts)) {
        call.http.observe(&call.context, &call.who, reason);
    }
}

/// Parses a field list such as `id,status,ops`. Rejects unknown names and ignores duplicates.
pub fn parse_fields(names: &str) -> Result<Vec<Field>, Failure> {
    let mut fields = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let field = Field::named(name).map_err(|message| Failure::invalid("fields", &message))?;
        if !fields.contains(&field) {
            fields.push(field);
        }
    }
    match fields.is_empty() {
        true => Err(Failure::invalid("fields", "name at least one, or leave this out for the usual ones")),
        false => Ok(fields),
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogParams {
    #[serde(default)]
    after: u64,
    limit: Option<usize>,
}

#[derive(Serialize)]
struct LogAnswer {
    log: Vec<LogDoc>,
    /// The newest serial number. Lines up to it that are missing here were dropped to save space.
    log_serial: u64,
    log_dropped: u64,
}

pub async fn log(JobPath(id): JobPath, Params(params): Params<LogParams>, call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let seen = find(&call, &view, id, &[])?;
    let max = params.limit.unwrap_or(LOG_LINES_MAX).min(LOG_LINES_MAX);
    let log = read::log(&*seen.rows, id, params.after, max).into_iter().map(LogDoc::from).collect();
    let more = seen.value.job.extras();
    Ok(Reply::json(&LogAnswer { log, log_serial: more.log_serial, log_dropped: more.log_dropped }).at(seen.index))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutputParams {
    /// Requests all remaining output of a finished command. The leader may have more output than the report.
    #[serde(default)]
    all: bool,
}

#[derive(Serialize)]
struct OutputAnswer {
    op: u32,
    attempt: u32,
    /// Distinguishes this attempt from an interrupted attempt with the same number. Absent if the job has not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    lease: Option<LeaseId>,
    /// False while the attempt still runs.
    complete: bool,
    stdout: Option<String>,
    stderr: Option<String>,
    /// The total number of bytes that the command wrote. Absent if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    stdout_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    stderr_bytes: Option<u64>,
    /// The memory use of a command that is running in the pool.
    #[serde(skip_serializing_if = "Option::is_none")]
    ram_mb: Option<u64>,
    exit_code: Option<i32>,
}

/// Returns the output of the running command, which only the leader has, or else the output of the newest recorded
/// attempt.
pub async fn output(JobPath(id): JobPath, Params(params): Params<OutputParams>, call: Call) -> Result<Reply, Failure> {
    let view = call.view().await?;
    let mut seen = find(&call, &view, id, &[])?;
    let current = seen.value.job.current() as u32;
    let lease = seen.value.job.lease().map(|lease| lease.id);
    let live = match lease {
        Some(lease) => live(&call, id, lease).await,
        None => None,
    };
    let runs = matches!(seen.value.job.status(), Status::Running | Status::Canceling);
    let live = match live {
        None if runs => {
            call.leader_only().await?;
            // The command has written nothing yet.
            Some(LiveOutput::default())
        }
        live => live,
    };
    if let Some(live) = live {
        let attempt = seen.value.job.current_op().runs().attempts;
        return Ok(Reply::json(&OutputAnswer { lease, ..of_running(current, attempt, live) }).at(seen.index));
    }
    read::complete(&*seen.rows, &mut seen.value, &[Field::Ops]);
    let parts = &seen.value;
    let newest = parts.attempts.iter().flat_map(|(op, attempts)| attempts.iter().map(|attempt| (*op, attempt)));
    let answer = match newest.max_by_key(|(_, attempt)| attempt.lease) {
        Some((op, attempt)) => {
            let more = if params.all { more(&call, id, attempt).await? } else { LiveOutput::default() };
            of_attempt(op, attempt, &more)
        }
        None => of_running(current, 0, LiveOutput::default()).without_text(),
    };
    Ok(Reply::json(&answer).at(seen.index))
}

async fn live(call: &Call, id: JobId, lease: LeaseId) -> Option<LiveOutput> {
    call.http.pool.output(id, lease).await.or_else(|| call.http.live_output.of(lease))
}

/// Returns the output that the leader still has for a command whose report was truncated.
async fn more(call: &Call, id: JobId, attempt: &Attempt) -> Result<LiveOutput, Failure> {
    let texts = [&attempt.stdout, &attempt.stderr];
    if texts.into_iter().flatten().all(|text| Written::kept(text).is_whole()) {
        return Ok(LiveOutput::default());
    }
    match live(call, id, attempt.lease).await {
        Some(more) => Ok(more),
        None => call.leader_only().await.map(|()| LiveOutput::default()),
    }
}

fn of_running(op: u32, attempt: u32, live: LiveOutput) -> OutputAnswer {
    let LiveOutput { stdout, stderr, ram_mb } = live;
    let (stdout_bytes, stderr_bytes) = (stdout.total, stderr.total);
    let (stdout, stderr) = (Some(stdout.text), Some(stderr.text));
    OutputAnswer {
        op,
        attempt,
        lease: None,
        complete: false,
        stdout,
        stderr,
        stdout_bytes,
        stderr_bytes,
        ram_mb,
        exit_code: None,
    }
}

fn of_attempt(op: u32, attempt: &Attempt, more: &LiveOutput) -> OutputAnswer {
    let (stdout, stdout_bytes) = of_stream(attempt.stdout.as_deref(), &more.stdout);
    let (stderr, stderr_bytes) = of_stream(attempt.stderr.as_deref(), &more.stderr);
    OutputAnswer {
        op,
        attempt: attempt.number,
        lease: Some(attempt.lease).filter(|lease| lease.0 > 0),
        complete: true,
        stdout,
        stderr,
        stdout_bytes,
        stderr_bytes,
        ram_mb: None,
        exit_code: attempt.exit_code,
    }
}

fn of_stream(kept: Option<&str>, more: &LiveText) -> (Option<String>, Option<u64>) {
    let Some(text) = kept else { return (None, Some(0)) };
    let total = Written::total_of_kept(text);
    // Live output captured at a different time or cut at a different offset would not line up with the report.
    let fits = total.is_some() && more.total == total;
    (Some(if fits { Written::kept(text).with_tail(&more.text).text() } else { text.to_owned() }), total)
}

impl OutputAnswer {
    /// The response for a job that has not run.
    fn without_text(self) -> Self {
        Self { stdout: None, stderr: None, ..self }
    }
}
