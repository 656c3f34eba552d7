//! GET /v1/jobs/{id}/output/stdout and /stderr: every byte that an attempt has written.
//!
//! This file selects the attempt and builds the response headers. A [`BodyReader`] produces the body. It reads existing
//! bytes with its own [`OutputCursor`], and receives new ones from the watcher that all clients of the stream share
//! ([`crate::http::output::watchers`]).

mod body;
mod cursor;
mod range;

use std::{collections::BTreeSet, io, time::Duration};

use axum::{
    body::Body,
    http::{HeaderName, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use raftq_api::{ErrorBody, ErrorEnvelope, Field, endpoints::StreamQuery};
use raftq_output::{AttemptId, Stream};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    error_code::ErrorCode,
    ids::{JobId, LeaseId},
};
use tokio::time::Instant;

use self::{
    body::{BodyReader, OnGap, while_connected},
    cursor::OutputCursor,
    range::ByteRange,
};
use super::jobs::read::find;
use crate::{
    http::{
        error::ApiError,
        output::output_stream::{Extent, OutputReader, SelectedAttempt},
        request::{
            ApiRequest,
            params::{JobPath, QueryParams},
            response::{JsonResponse, ResponseIndex},
        },
    },
    views::jobs::read,
};

/// The attempt, as `OP.ATTEMPT`. Absent if the job has not run.
static ATTEMPT: HeaderName = HeaderName::from_static("raftq-attempt");
/// The attempt's lease. An interrupted attempt passes its number on to the next one, so only the lease is unique.
static LEASE: HeaderName = HeaderName::from_static("raftq-lease");
/// Unreachable members that may have the missing bytes.
static UNREACHABLE_MEMBERS: HeaderName = HeaderName::from_static("raftq-unasked");
/// Present if the stream has gaps, or if its end may have been lost with its worker.
static INCOMPLETE: HeaderName = HeaderName::from_static("raftq-incomplete");
const VIEW_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of looking for the requested attempt.
enum AttemptLookup {
    Found(Box<SelectedAttempt>),
    /// There is no such attempt, but the job can still run.
    Pending,
    /// There is no such attempt, and the job has finished.
    JobFinished,
}

pub async fn stdout(
    path: JobPath,
    QueryParams(params): QueryParams<StreamQuery>,
    call: ApiRequest,
) -> Result<Response, ApiError> {
    respond(path.0, Stream::Stdout, params, call).await
}

pub async fn stderr(
    path: JobPath,
    QueryParams(params): QueryParams<StreamQuery>,
    call: ApiRequest,
) -> Result<Response, ApiError> {
    respond(path.0, Stream::Stderr, params, call).await
}

async fn respond(id: JobId, stream: Stream, params: StreamQuery, call: ApiRequest) -> Result<Response, ApiError> {
    let view = call.view().await?;
    let (index, lookup) = find_output(&call, &view, id, params)?;
    let mut response = match lookup {
        AttemptLookup::Found(chosen) => attempt_response(call, &chosen, stream, params).await?,
        AttemptLookup::Pending if params.follow => {
            check_no_attempt_requested(id, params)?;
            BodyReader::deferred(follow_first_attempt(call, id, stream, params)).into_response()
        }
        AttemptLookup::Pending | AttemptLookup::JobFinished => {
            check_no_attempt_requested(id, params)?;
            Body::empty().into_response()
        }
    };

    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    // Browsers must not render a command's output as a page of this node.
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    response.extensions_mut().insert(ResponseIndex(index));
    Ok(response)
}

/// Also returns the log index of the lookup.
fn find_output(
    call: &ApiRequest,
    view: &StateView,
    id: JobId,
    params: StreamQuery,
) -> Result<(u64, AttemptLookup), ApiError> {
    let mut result = find(call, view, id, &[])?;
    read::load_fields(&*result.rows, &mut result.value, &[Field::Ops]);
    let chosen = match params.lease {
        Some(lease) => SelectedAttempt::refresh(&result.value, AttemptId { job: id, lease: LeaseId(lease) }),
        None => SelectedAttempt::select(&result.value, params.op, params.attempt),
    };
    let lookup = match chosen {
        Some(chosen) => AttemptLookup::Found(Box::new(chosen)),
        None if result.value.job.status().is_final() => AttemptLookup::JobFinished,
        None => AttemptLookup::Pending,
    };
    Ok((result.index, lookup))
}

/// A job that has not run has empty output, but a request for a specific attempt of it is an error.
fn check_no_attempt_requested(id: JobId, params: StreamQuery) -> Result<(), ApiError> {
    let requested = [
        ("attempt under lease", params.lease),
        ("attempt", params.attempt.map(u64::from)),
        ("attempt at op", params.op.map(u64::from)),
    ];
    let Some((what, number)) = requested.into_iter().find_map(|(what, number)| Some((what, number?))) else {
        return Ok(());
    };
    let message = format!("job {id} has no stored {what} {number}; list the attempts with `raftq show {id}`");
    Err(ApiError::Http(ErrorBody::new(ErrorCode::NotFound.as_str(), message).with("id", id.0)))
}

async fn follow_first_attempt(
    call: ApiRequest,
    id: JobId,
    stream: Stream,
    params: StreamQuery,
) -> io::Result<Option<BodyReader>> {
    let Some(chosen) = wait_for_attempt(&call, id, params).await? else { return Ok(None) };
    let reader = OutputReader::new(&call.http, &chosen, stream);
    Ok(Some(BodyReader::following(call, reader, params.from, 0, requested_on_gap(params))))
}

fn requested_on_gap(params: StreamQuery) -> OnGap {
    if params.partial { OnGap::Mark } else { OnGap::Abort }
}

/// Waits, without polling, until the job starts. Returns `None` if the job finishes or is deleted first, or if the
/// client disconnects.
async fn wait_for_attempt(
    call: &ApiRequest,
    id: JobId,
    params: StreamQuery,
) -> io::Result<Option<Box<SelectedAttempt>>> {
    let registration = call.http.waiters.jobs.register(id);
    loop {
        // Created before the lookup, so that no change is missed.
        let changed = registration.changed().notified();
        if call.http.waiters.is_shut_down() {
            return Err(io::Error::other("this node is stopping"));
        }

        let view = call.http.unguarded_view(Consistency::Local, 0, Instant::now() + VIEW_TIMEOUT).await;
        let view = view.map_err(|_| io::Error::other("this node cannot serve reads"))?;
        match find_output(call, &view, id, params) {
            Ok((_, AttemptLookup::Found(chosen))) => return Ok(Some(chosen)),
            Ok((_, AttemptLookup::Pending)) => {}
            Ok((_, AttemptLookup::JobFinished)) | Err(_) => return Ok(None),
        }

        if while_connected(call, changed).await?.is_none() {
            return Ok(None);
        }
    }
}

async fn attempt_response(
    call: ApiRequest,
    chosen: &SelectedAttempt,
    stream: Stream,
    params: StreamQuery,
) -> Result<Response, ApiError> {
    let mut reader = OutputReader::new(&call.http, chosen, stream);
    let extent = reader.extent(params.from).await;
    if chosen.record.is_none() && !reader.has_source() {
        // A running command's first bytes are in no file yet. Only the leader has them.
        call.leader_only().await?;
    }

    let is_complete = extent.begins == params.from.min(extent.end) && extent.whole_to == extent.end;
    let is_final = is_complete && extent.end > 0 && reader.is_confirmed(extent);
    let unasked = if is_final { BTreeSet::new() } else { reader.unasked.clone() };
    let is_incomplete = !is_complete || reader.is_inexact(extent);

    // The output of a running attempt still changes, so it has no validator.
    let mut etag = chosen.record.is_some().then(|| format!("\"{}\"", chosen.attempt_id.lease));
    let range = ByteRange::requested(call.context.method(), &call.headers, etag.as_deref());

    let mut response = match range.filter(|_| !params.follow && params.from == 0) {
        Some(range) => partial_response(call, chosen, reader, extent, range).await?,
        None => {
            // A follower waits for the bytes that a worker or an unreachable member can still supply.
            let can_wait = params.follow && (chosen.record.is_none() || !unasked.is_empty());
            if !is_complete && !params.partial && !can_wait {
                return Err(gap_error(&reader, extent, params.from));
            }
            if !is_complete {
                // The line that marks a gap shifts all later bytes, so a download must not resume from this body.
                etag = etag.map(|etag| format!("W/{etag}"));
            }

            let length = (is_complete && !params.follow).then_some(extent.end.saturating_sub(params.from));
            // The line that marks a gap could push the end of the output beyond an announced length.
            let on_gap = if length.is_some() { OnGap::Abort } else { requested_on_gap(params) };
            let mut response = full_body(call, reader, extent, params, on_gap).into_response();
            if let Some(length) = length {
                response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
            }
            response
        }
    };

    let headers = response.headers_mut();
    headers.insert(&ATTEMPT, header_value(format!("{}.{}", chosen.op, chosen.number))?);
    headers.insert(&LEASE, HeaderValue::from(chosen.attempt_id.lease.0));
    if let Some(etag) = etag {
        headers.insert(header::ETAG, header_value(etag)?);
    }
    if is_incomplete {
        headers.insert(&INCOMPLETE, HeaderValue::from_static("true"));
    }
    if !unasked.is_empty() {
        headers.insert(&UNREACHABLE_MEMBERS, header_value(member_list(&unasked))?);
    }
    Ok(response)
}

fn gap_error(reader: &OutputReader, extent: Extent, from: u64) -> ApiError {
    let offset = if extent.begins > from { from } else { extent.whole_to };
    let message = format!(
        "the output of job {} is incomplete: it lacks bytes at offset {offset}, which no reachable node stores; to read \
         the rest, add `partial=true` or request a range",
        reader.attempt_id().job
    );
    let mut error = ErrorBody::new(ErrorCode::Conflict.as_str(), message);
    if !reader.unasked.is_empty() {
        error = error.with("unasked", member_list(&reader.unasked));
    }
    ApiError::Http(error)
}

fn full_body(call: ApiRequest, reader: OutputReader, extent: Extent, params: StreamQuery, on_gap: OnGap) -> Body {
    if params.follow {
        return BodyReader::following(call, reader, params.from, extent.end, on_gap).into_body();
    }
    let cursor = OutputCursor::bounded(&call.http, reader, params.from, extent.end);
    BodyReader::new(call, cursor, on_gap).into_body()
}

/// Serves the first contiguous part of the range. `content-range` tells the client which part that is.
async fn partial_response(
    call: ApiRequest,
    chosen: &SelectedAttempt,
    mut reader: OutputReader,
    extent: Extent,
    range: ByteRange,
) -> Result<Response, ApiError> {
    let (first, last) = match range {
        ByteRange::From(first, last) => (first, last),
        ByteRange::Last(count) => (extent.end.saturating_sub(count), None),
    };
    let extent = if first == 0 { extent } else { reader.extent(first).await };
    let end = last.map_or(extent.whole_to, |last| extent.whole_to.min(last.saturating_add(1)));

    // The total length is unknown while the command runs.
    let total = chosen.record.is_some().then_some(extent.end);
    if extent.begins >= end {
        // A running command may simply not have written these bytes yet.
        let is_missing =
            chosen.record.is_some() && (extent.begins > first || extent.end == 0 || !reader.is_confirmed(extent));
        let mut error = empty_range_error(chosen, extent, first, total);
        if is_missing && !reader.unasked.is_empty() {
            error = error.with("unasked", member_list(&reader.unasked));
        }

        let mut response =
            JsonResponse::json(&ErrorEnvelope { error }).with_status(StatusCode::RANGE_NOT_SATISFIABLE).into_response();
        response.headers_mut().insert(header::CONTENT_RANGE, header_value(format!("bytes */{}", extent.end))?);
        return Err(ApiError::Forwarded(Box::new(response)));
    }

    let total = total.map_or("*".to_owned(), |total| total.to_string());
    let cursor = OutputCursor::bounded(&call.http, reader, extent.begins, end);
    let body = BodyReader::new(call, cursor, OnGap::Abort).into_body();
    let mut response = (StatusCode::PARTIAL_CONTENT, body).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(end - extent.begins));
    headers.insert(header::CONTENT_RANGE, header_value(format!("bytes {}-{}/{total}", extent.begins, end - 1))?);
    Ok(response)
}

/// The error's `next` is the offset of the next available byte, or the stream's length if its last bytes are missing.
fn empty_range_error(chosen: &SelectedAttempt, extent: Extent, first: u64, total: Option<u64>) -> ErrorBody {
    let next = (extent.begins < extent.end || total.is_some_and(|total| first < total)).then_some(extent.begins);
    ErrorBody::new(ErrorCode::Invalid.as_str(), "the requested range is empty")
        .with("field", "range")
        .with("op", chosen.op)
        .with("attempt", chosen.number)
        .with("lease", chosen.attempt_id.lease.0)
        .with("total", total)
        .with("next", next)
}

fn member_list(members: &BTreeSet<u64>) -> String {
    members.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn header_value(text: String) -> Result<HeaderValue, ApiError> {
    HeaderValue::try_from(text).map_err(|_| ApiError::internal())
}
