//! GET /v1/cluster/backup and POST /v1/cluster/restore, the two calls whose bodies are files. POST
//! /v1/cluster/backup/confirm exists because only the client knows whether a backup arrived intact.

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    extract::{Request, State},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use futures::TryStreamExt;
use raftq_api::Nothing;
use raftq_raft::{Backup, BackupError, BackupSummary, RestoreError, RestoreOptions, Restored};
use raftq_types::{access::permissions::Act, ids::JobId};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::cluster::membership_failure;
use crate::http::{
    HttpState,
    auth::{Need, audit::Author},
    error::Failure,
    request::{
        BYTES as MEDIA_TYPE, Call, check_coding,
        headers::Context,
        params::Params,
        response::{AnswerIndex, Reply},
    },
};

/// The deadline of the linearizable read that a backup begins with.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Streams a snapshot of this node at the requested read consistency. The request's deadline applies only to the read,
/// so sending the file can take longer.
pub async fn backup(call: Call) -> Result<Response, Failure> {
    let context = &call.context;
    // A client sets a long timeout to allow for reading the state, but should still learn quickly that there is no
    // leader.
    let deadline = context.deadline.min(Instant::now() + READ_TIMEOUT);
    let Backup { index, bytes, chunks } =
        call.http.node.backup(context.consistency, deadline).await.map_err(|error| failure(&call, error))?;
    let mut response = Body::from_stream(chunks).into_response();
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(bytes));
    response.extensions_mut().insert(AnswerIndex(index));
    Ok(response)
}

/// Records on this node that the client has a complete backup.
pub async fn confirm(call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    Ok(Reply::json(&json!({ "confirmed_at": call.http.node.confirm_backup().await })))
}

fn failure(call: &Call, error: BackupError) -> Failure {
    match error {
        BackupError::Read(error) => call.http.read_failure(error),
        BackupError::Busy => Failure::new("busy", error.to_string()),
        BackupError::Io(error) => {
            tracing::error!(%error, "cannot send a backup");
            Failure::internal()
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestoreParams {
    after_job: Option<u64>,
    paused: Option<bool>,
    tokens: Option<bool>,
}

/// Restores a backup. The response is sent only after the entire body has arrived, because a client that is still
/// sending would miss the response. The handler admits the request directly, because [`Call::read`] would buffer the
/// entire backup in memory.
pub async fn restore(
    Params(params): Params<RestoreParams>,
    State(http): State<Arc<HttpState>>,
    request: Request,
) -> Result<Reply, Failure> {
    let (mut parts, body) = request.into_parts();
    let mut context = Context::read(&parts.method, &parts.uri, &parts.headers)?;
    let caller = parts.extensions.remove().unwrap_or_default();
    let author: Option<Arc<Author>> = parts.extensions.remove();
    let who = http.admit(&mut context, &caller, Need::Act(Act::AdministerAll)).await?;
    if let Some(author) = author {
        author.is(&who, &context, &caller);
    }
    check_coding(&parts.headers)?;
    check_media_type(&parts.headers)?;
    let chunks = body.into_data_stream().map_err(std::io::Error::other);
    let incoming = http.node.receive_backup(chunks).await.map_err(refusal)?;
    let options = RestoreOptions {
        after_job: params.after_job.map(JobId),
        paused: params.paused.unwrap_or(true),
        tokens: params.tokens.unwrap_or(true),
    };
    let restored = http.node.restore(incoming, options).await.map_err(refusal)?;
    http.refresh_cluster();
    Ok(Reply::json(&document(&restored)).at(restored.index))
}

fn check_media_type(headers: &HeaderMap) -> Result<(), Failure> {
    match headers.get(header::CONTENT_TYPE).is_some_and(|given| given.as_bytes() == MEDIA_TYPE.as_bytes()) {
        true => Ok(()),
        false => Err(Failure::new("unsupported_media_type", "send a backup as application/octet-stream")),
    }
}

pub(crate) fn refusal(error: RestoreError) -> Failure {
    let message = error.to_string();
    match error {
        RestoreError::Backup(_) | RestoreError::Receiving(_) => Failure::invalid("backup", &message),
        RestoreError::AfterJob { .. } | RestoreError::NumbersSpent => Failure::invalid("after_job", &message),
        RestoreError::InUse | RestoreError::Interrupted => Failure::new("conflict", message),
        RestoreError::NoSpace { .. } => Failure::new("no_space", message),
        RestoreError::Members(error) => membership_failure(&error),
        RestoreError::Failed(_) => {
            tracing::error!(%message, "not restored");
            Failure::internal()
        }
    }
}

fn document(restored: &Restored) -> Value {
    json!({
        "cluster": restored.cluster.to_string(),
        "index": restored.index,
        "last_job": restored.last_job,
        "last_lease": restored.last_lease,
        "leases_ended": restored.leases_ended,
        "paused": restored.paused,
        "led": restored.led,
        "backup": summary(&restored.backup),
    })
}

fn summary(backup: &BackupSummary) -> Value {
    json!({
        "cluster": backup.cluster.to_string(),
        "index": backup.index,
        "taken_at": backup.taken,
        "live_jobs": backup.live_jobs,
        "ended_jobs": backup.ended_jobs,
        "archived_jobs": backup.archived_jobs,
        "last_job": backup.last_job,
        "drained": backup.drained,
        "bytes": backup.bytes,
    })
}
