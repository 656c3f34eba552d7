//! GET /v1/jobs/{id}/wait: waits until a job is newer than the version that the client knows. Works on any node and
//! across leader changes.

use raftq_api::{
    Field, JobParts, JobRecord, LogDoc,
    endpoints::{ChangedJob, UnchangedJob, WaitQuery, WaitResponse},
};
use raftq_core::rows::RowReader;
use raftq_raft::{Consistency, StateView};
use raftq_types::{ids::JobId, job::Job};
use tokio::time::Instant;

use super::read::{LOG_LINES_MAX, find_awaited, parse_fields};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{JobPath, QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
        },
    },
    views::{jobs::read, redaction::Redaction},
};

const TIMEOUT_MS_DEFAULT: u64 = 30_000;

pub async fn wait(
    JobPath(id): JobPath,
    QueryParams(params): QueryParams<WaitQuery>,
    mut call: ApiRequest,
) -> JsonResult<WaitResponse<JobRecord>> {
    let timeout_ms = params.timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
    let until = Instant::now() + parse_wait("timeout_ms", timeout_ms)?;
    let fields = params.fields.as_deref().map(parse_fields).transpose()?;
    let projection = JobProjection { fields: fields.unwrap_or_else(Field::whole), redaction: call.redaction() };

    call.release_read_buffer();
    let waiter = call.http.waiters.jobs.register(id);

    // The first read uses the requested consistency. Later reads follow the entries that this node applies. Reads are
    // boxed, because each waiting request would otherwise hold their memory.
    let mut index = Box::pin(call.view()).await?.min_index();
    loop {
        let mut changed = Box::pin(waiter.changed().notified());
        // Register before reading, so that no change is missed.
        changed.as_mut().enable();

        let local_view = call.view_at(Consistency::Local, index, call.context.deadline.max(until));
        let polled = poll_job(&params, &call, &Box::pin(local_view).await?, id, &projection)?;
        index = match polled {
            PollResult::Changed(reply) => return Ok(reply),
            PollResult::Unchanged { index } => index,
        };

        let is_over = call.wait(until, changed).await.is_none();
        if is_over || call.http.waiters.is_shut_down() {
            return Ok(JsonResponse::equivalent(&UnchangedJob { unchanged: true }).at_index(index));
        }
    }
}

/// The result of one read. The result must not pin rows, because they would keep old data on disk while the request
/// waits.
enum PollResult {
    Changed(JsonResponse<WaitResponse<JobRecord>>),
    Unchanged { index: u64 },
}

/// The job fields and the redaction for the response.
struct JobProjection {
    fields: Vec<Field>,
    redaction: Redaction,
}

fn poll_job(
    params: &WaitQuery,
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    projection: &JobProjection,
) -> Result<PollResult, ApiError> {
    let result = find_awaited(call, view, id, &projection.fields)?;
    if !has_changed(params, &result.value.job) {
        return Ok(PollResult::Unchanged { index: result.index });
    }
    Ok(PollResult::Changed(response(params, result.index, &*result.rows, result.value, projection)))
}

fn has_changed(params: &WaitQuery, job: &Job) -> bool {
    let is_newer = params.since.is_none_or(|since| job.version.0 > since);
    let has_new_log_lines = params.log_serial.is_some_and(|serial| job.extras().log_serial > serial);
    is_newer || has_new_log_lines || job.status().is_final()
}

fn response(
    params: &WaitQuery,
    index: u64,
    rows: &dyn RowReader,
    mut parts: JobParts,
    projection: &JobProjection,
) -> JsonResponse<WaitResponse<JobRecord>> {
    projection.redaction.load_and_redact(rows, &mut parts, &projection.fields);
    let log = match params.log_serial {
        Some(after) => read::read_log(rows, parts.job.id, after, LOG_LINES_MAX),
        None => Vec::new(),
    };
    let log = log.into_iter().map(LogDoc::from).collect();
    JsonResponse::equivalent(&ChangedJob { job: parts.select(&projection.fields), log }).at_index(index)
}
