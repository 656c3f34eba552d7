//! GET /v1/cluster/backup and POST /v1/cluster/restore, the two calls whose bodies are files. POST
//! /v1/cluster/backup/confirm exists because only the client knows whether a backup arrived intact.

use std::{io, sync::Arc, time::Duration};

use axum::{
    body::{Body, Bytes},
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::{Stream, TryStreamExt, stream};
use raftq_api::{
    BackupView, ConfirmBackupResponse, Nothing, RestoreResponse,
    endpoints::{BackupQuery, Endpoint, Restore, RestoreQuery},
};
use raftq_raft::{
    Backup, BackupError, BackupSummary, PinRevoked, RestoreError, RestoreOptions, RestoreOutcome, SMALL_BYTES_MAX,
};
use raftq_types::{
    error_code::ErrorCode,
    ids::{JobId, WallMs},
};
use tokio::time::Instant;

use super::cluster::membership_error;
use crate::http::{
    HttpState,
    auth::audit::Actor,
    error::ApiError,
    request::{
        ApiRequest, OCTET_STREAM as MEDIA_TYPE, check_encoding,
        headers::RequestOptions,
        params::QueryParams,
        response::{JsonResponse, JsonResult, ResponseIndex},
    },
};

/// The deadline of the linearizable read that a backup begins with.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Streams a snapshot of this node at the requested read consistency. The request's deadline applies only to the read,
/// so sending the file can take longer.
pub async fn backup(QueryParams(params): QueryParams<BackupQuery>, call: ApiRequest) -> Result<Response, ApiError> {
    if params.retry_of.is_some_and(|index| call.http.node.was_backup_revoked(index)) {
        return Err(backup_error(&call, PinRevoked.into()));
    }

    let context = &call.context;
    // A client sets a long timeout to allow for reading the state, but should still learn quickly that there is no
    // leader.
    let deadline = context.deadline.min(Instant::now() + READ_TIMEOUT);
    let Backup { index, bytes, chunks } =
        call.http.node.backup(context.consistency, deadline).await.map_err(|error| backup_error(&call, error))?;
    call.authorize_read()?;

    // Backups have their own limits on number and on stalls. In small frames, they take no part of the request budget,
    // so a shortage does not close them.
    let mut response = Body::from_stream(chunks.map_ok(small_frames).try_flatten()).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
    response.extensions_mut().insert(ResponseIndex(index));
    Ok(response)
}

fn small_frames(mut chunk: Bytes) -> impl Stream<Item = io::Result<Bytes>> {
    let next_frame = move || (!chunk.is_empty()).then(|| Ok(chunk.split_to(chunk.len().min(SMALL_BYTES_MAX))));
    stream::iter(std::iter::from_fn(next_frame))
}

/// Records on this node that the client has a complete backup.
pub async fn confirm(call: ApiRequest) -> JsonResult<ConfirmBackupResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let confirmed_at = WallMs(call.http.node.confirm_backup().await);
    Ok(JsonResponse::json(&ConfirmBackupResponse { confirmed_at }))
}

fn backup_error(call: &ApiRequest, error: BackupError) -> ApiError {
    match error {
        BackupError::Read(error) => call.http.read_error(error),
        BackupError::Busy => ApiError::new(ErrorCode::Busy, error.to_string()),
        BackupError::Revoked(_) => ApiError::new(ErrorCode::NoSpace, error.to_string()),
        BackupError::Io(error) => {
            tracing::error!(%error, "cannot send a backup");
            ApiError::internal()
        }
    }
}

/// Restores a backup. The response is sent only after the entire body has arrived, because a client that is still
/// sending would miss the response. The handler admits the request directly, because [`ApiRequest::read`] would buffer
/// the entire backup in memory.
pub async fn restore(
    State(http): State<Arc<HttpState>>,
    QueryParams(params): QueryParams<RestoreQuery>,
    request: Request,
) -> JsonResult<RestoreResponse> {
    let (mut parts, body) = request.into_parts();
    let mut context = RequestOptions::read(&parts.method, &parts.uri, &parts.headers)?;
    let caller = parts.extensions.remove().unwrap_or_default();
    let actor: Option<Arc<Actor>> = parts.extensions.remove();
    let principal = http.admit(&mut context, &caller, Restore::ROUTE.permission).await?;
    if let Some(actor) = actor {
        actor.set(&principal, &context, &caller);
    }

    check_encoding(&parts.headers)?;
    check_media_type(&parts.headers)?;
    let chunks = body.into_data_stream().map_err(std::io::Error::other);
    let incoming = http.node.receive_backup(chunks).await.map_err(restore_error)?;

    let options = RestoreOptions {
        after_job: params.after_job.map(JobId),
        paused: params.paused.unwrap_or(true),
        tokens: params.tokens,
    };
    let restored = http.node.restore(incoming, options).await.map_err(restore_error)?;
    http.refresh_cluster_id();
    Ok(JsonResponse::json(&restore_response(&restored)).at_index(restored.index))
}

fn check_media_type(headers: &HeaderMap) -> Result<(), ApiError> {
    if headers.get(header::CONTENT_TYPE).is_some_and(|media_type| media_type.as_bytes() == MEDIA_TYPE.as_bytes()) {
        Ok(())
    } else {
        Err(ApiError::new(
            ErrorCode::UnsupportedMediaType,
            "unsupported content type: expected application/octet-stream",
        ))
    }
}

pub(crate) fn restore_error(error: RestoreError) -> ApiError {
    let message = error.to_string();
    match error {
        RestoreError::Backup(_) | RestoreError::Receiving(_) => ApiError::invalid("backup", &message),
        RestoreError::AfterJob { .. } | RestoreError::IdsExhausted => ApiError::invalid("after_job", &message),
        RestoreError::TokensUndecided { .. } => ApiError::invalid("tokens", &message),
        RestoreError::InUse | RestoreError::Interrupted => ApiError::new(ErrorCode::Conflict, message),
        RestoreError::NoSpace { .. } => ApiError::new(ErrorCode::NoSpace, message),
        RestoreError::Members(error) => membership_error(&error),
        RestoreError::Failed(_) => {
            tracing::error!(%message, "the restore failed");
            ApiError::internal()
        }
    }
}

fn restore_response(restored: &RestoreOutcome) -> RestoreResponse {
    RestoreResponse {
        cluster: restored.cluster.to_string(),
        index: restored.index,
        last_job: restored.last_job,
        last_lease: restored.last_lease,
        leases_ended: restored.leases_ended,
        paused: restored.paused,
        led: Some(restored.led),
        backup: backup_view(&restored.backup),
    }
}

fn backup_view(backup: &BackupSummary) -> BackupView {
    BackupView {
        cluster: backup.cluster.to_string(),
        index: backup.index,
        taken_at: backup.taken,
        live_jobs: backup.live_jobs,
        ended_jobs: backup.ended_jobs,
        archived_jobs: backup.archived_jobs,
        last_job: backup.last_job,
        drained: backup.drained,
        bytes: backup.bytes,
    }
}
