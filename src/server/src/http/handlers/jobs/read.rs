//! Reads one job: GET /v1/jobs/{id}, its log, its output.

use raftq_api::{
    Field, JobParts, JobRecord, LogDoc, Written,
    endpoints::{JobQuery, LogQuery, LogResponse, OutputQuery, OutputResponse},
};
use raftq_raft::StateView;
use raftq_types::{
    ids::{JobId, LeaseId},
    job::{Attempt, Status},
};

use crate::{
    http::{
        LiveOutput, LiveText,
        error::ApiError,
        request::{
            ApiRequest,
            params::{JobPath, QueryParams},
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::read::{self, WithRows},
};

/// The maximum number of log lines per response. The client fetches the rest with another call.
pub const LOG_LINES_MAX: usize = 1_000;

pub async fn show(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<JobQuery>,
    call: ApiRequest,
) -> JsonResult<JobRecord> {
    match &params.fields {
        Some(names) => show_fields(id, &parse_fields(names)?, &call).await,
        None => show_fields(id, &Field::whole(), &call).await,
    }
}

async fn show_fields(id: JobId, fields: &[Field], call: &ApiRequest) -> JsonResult<JobRecord> {
    let view = call.view().await?;
    let mut result = find(call, &view, id, fields)?;
    call.redaction().load_and_redact(&*result.rows, &mut result.value, fields);
    Ok(JsonResponse::equivalent(&result.value.select(fields)).at_index(result.index))
}

/// Reads the requested job. A job outside the token's scope appears not to exist.
pub(crate) fn find(
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    fields: &[Field],
) -> Result<WithRows<JobParts>, ApiError> {
    if_visible(call, view, id, read::read_job(view, id, fields))
}

/// Like [`find`], but also finds a job that was just removed on success.
pub(super) fn find_awaited(
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    fields: &[Field],
) -> Result<WithRows<JobParts>, ApiError> {
    let mut job = read::read_job(view, id, fields);
    job.value = job.value.or_else(|| call.http.waiters.removed_jobs.find(id, job.index));
    if_visible(call, view, id, job)
}

fn if_visible(
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    WithRows { index, rows, value }: WithRows<Option<JobParts>>,
) -> Result<WithRows<JobParts>, ApiError> {
    let scope = call.read_scope();
    let visible_job = value.and_then(|mut parts| {
        let is_shown = scope.as_ref().is_none_or(|scope| scope.is_visible(&*rows, &mut parts));
        is_shown.then_some(parts)
    });

    observe_hidden_jobs(call, view, &[id]);
    match visible_job {
        Some(value) => Ok(WithRows { index, rows, value }),
        None => Err(call.job_not_found(id)),
    }
}

/// In observe mode, records a denial if the token would hide any of these jobs.
pub(crate) fn observe_hidden_jobs(call: &ApiRequest, view: &StateView, ids: &[JobId]) {
    let Some(scope) = call.principal.read_scope_if_enforced().filter(|scope| !scope.is_enforced()) else { return };
    let WithRows { rows, value: jobs, .. } = read::read_jobs(view, ids, &[]);
    if let Some(reason) = jobs.into_iter().flatten().find_map(|mut parts| scope.hidden_reason(&*rows, &mut parts)) {
        call.http.observe(&call.context, &call.principal, reason);
    }
}

/// Parses a field list such as `id,status,ops`. Rejects unknown names and ignores duplicates.
pub fn parse_fields(names: &str) -> Result<Vec<Field>, ApiError> {
    if names == "*" {
        return Ok(Field::whole());
    }

    let mut fields = Vec::new();
    for name in names.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        let field = Field::named(name).map_err(|message| ApiError::invalid("fields", &message))?;
        if !fields.contains(&field) {
            fields.push(field);
        }
    }

    if fields.is_empty() {
        let message = "expected at least one field; omit the parameter for the default fields";
        return Err(ApiError::invalid("fields", message));
    }
    Ok(fields)
}

pub async fn log(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<LogQuery>,
    call: ApiRequest,
) -> JsonResult<LogResponse> {
    let view = call.view().await?;
    let result = find(&call, &view, id, &[])?;

    let max = params.limit.unwrap_or(LOG_LINES_MAX).min(LOG_LINES_MAX);
    let log = read::read_log(&*result.rows, id, params.after, max).into_iter().map(LogDoc::from).collect();
    let extras = result.value.job.extras();
    Ok(JsonResponse::json(&LogResponse { log, log_serial: extras.log_serial, log_dropped: extras.log_dropped })
        .at_index(result.index))
}

/// Returns the output of the running command, which only the leader has, or else the output of the newest recorded
/// attempt.
pub async fn output(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<OutputQuery>,
    call: ApiRequest,
) -> JsonResult<OutputResponse> {
    let view = call.view().await?;
    let mut result = find(&call, &view, id, &[])?;
    let current_op = result.value.job.current() as u32;

    let lease = result.value.job.lease().map(|lease| lease.id);
    let live = match lease {
        Some(lease) => live_output(&call, id, lease).await,
        None => None,
    };
    let is_running = matches!(result.value.job.status(), Status::Running | Status::Canceling);
    let live = match live {
        None if is_running => {
            call.leader_only().await?;
            // The command has written nothing yet.
            Some(LiveOutput::default())
        }
        live => live,
    };

    if let Some(live) = live {
        let attempt = result.value.job.current_op().runs().attempts;
        return Ok(JsonResponse::json(&OutputResponse { lease, ..running_response(current_op, attempt, live) })
            .at_index(result.index));
    }

    read::load_fields(&*result.rows, &mut result.value, &[Field::Ops]);
    let parts = &result.value;
    let attempts = parts.attempts.iter().flat_map(|(op, attempts)| attempts.iter().map(|attempt| (*op, attempt)));
    let response = match attempts.max_by_key(|(_, attempt)| attempt.lease) {
        Some((op, attempt)) => {
            let retained = if params.all { retained_output(&call, id, attempt).await? } else { LiveOutput::default() };
            attempt_response(op, attempt, &retained)
        }
        None => OutputResponse { stdout: None, stderr: None, ..running_response(current_op, 0, LiveOutput::default()) },
    };
    Ok(JsonResponse::json(&response).at_index(result.index))
}

async fn live_output(call: &ApiRequest, id: JobId, lease: LeaseId) -> Option<LiveOutput> {
    call.http.pool.output(id, lease).await.or_else(|| call.http.live_output.get(lease))
}

/// Returns the output that the leader still has for a command whose report was truncated.
async fn retained_output(call: &ApiRequest, id: JobId, attempt: &Attempt) -> Result<LiveOutput, ApiError> {
    let texts = [&attempt.stdout, &attempt.stderr];
    if texts.into_iter().flatten().all(|text| Written::kept(text).is_whole()) {
        return Ok(LiveOutput::default());
    }

    match live_output(call, id, attempt.lease).await {
        Some(retained) => Ok(retained),
        None => call.leader_only().await.map(|()| LiveOutput::default()),
    }
}

fn running_response(op: u32, attempt: u32, live: LiveOutput) -> OutputResponse {
    let LiveOutput { stdout, stderr, ram_mb } = live;
    OutputResponse {
        op,
        attempt,
        lease: None,
        complete: false,
        stdout: Some(stdout.text),
        stderr: Some(stderr.text),
        stdout_bytes: stdout.total,
        stderr_bytes: stderr.total,
        ram_mb,
        exit_code: None,
    }
}

fn attempt_response(op: u32, attempt: &Attempt, retained: &LiveOutput) -> OutputResponse {
    let (stdout, stdout_bytes) = stream_fields(attempt.stdout.as_deref(), &retained.stdout);
    let (stderr, stderr_bytes) = stream_fields(attempt.stderr.as_deref(), &retained.stderr);
    OutputResponse {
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

fn stream_fields(recorded: Option<&str>, retained: &LiveText) -> (Option<String>, Option<u64>) {
    let Some(text) = recorded else { return (None, Some(0)) };
    let total = Written::total_of_kept(text);
    // Live output captured at a different time or cut at a different offset would not line up with the report.
    let is_aligned = total.is_some() && retained.total == total;
    (Some(if is_aligned { Written::kept(text).with_tail(&retained.text).text() } else { text.to_owned() }), total)
}
