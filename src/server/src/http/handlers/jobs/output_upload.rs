//! The uploads of a worker's output that does not fit in the job's record. The
//! node that receives the request stores the output, whether or not that node is the leader.

use raftq_api::{
    Body, ChunkUploadRequest, ChunkUploadResponse, ErrorBody, Field, UploadResponse, UploadedChunk,
    endpoints::UploadQuery,
};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_output::{AttemptId, ChunkOrigin, StoreError, Stream, UploadChunk};
use raftq_raft::{Consistency, StateView};
use raftq_types::{
    access::denial::Denial,
    error_code::ErrorCode,
    ids::{JobId, LeaseId},
    limits,
};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest, UploadRequest,
            body::WithBody,
            params::{JobPath, QueryParams},
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::read::{self, WithRows, query_state},
};

/// Larger numbers are not exact in JSON.
const OFFSET_MAX: u64 = 1 << 53;
/// How long a worker's name identifies the owner of a finished lease. After that, another user may have reused the
/// name.
const WORKER_NAME_VALID_MS: u64 = 86_400_000;

pub async fn stdout(
    path: JobPath,
    QueryParams(params): QueryParams<UploadQuery>,
    call: UploadRequest,
) -> JsonResult<UploadResponse> {
    store_body(path.0, Stream::Stdout, params, &call.0).await
}

pub async fn stderr(
    path: JobPath,
    QueryParams(params): QueryParams<UploadQuery>,
    call: UploadRequest,
) -> JsonResult<UploadResponse> {
    store_body(path.0, Stream::Stderr, params, &call.0).await
}

pub async fn chunks(WithBody(call, request): WithBody<ChunkUploadRequest>) -> JsonResult<ChunkUploadResponse> {
    limits::check_count("chunks", request.chunks.len(), ChunkUploadRequest::CHUNKS_MAX)?;

    let mut next = Vec::new();
    for UploadedChunk { job, lease, stderr, from, data } in request.chunks {
        let chunk = UploadChunk {
            run: AttemptId { job, lease: LeaseId(lease) },
            stream: if stderr { Stream::Stderr } else { Stream::Stdout },
            from,
            skip: false,
            last: false,
            bytes: match data {
                Body::Text(text) => text.into_string().into(),
                Body::Binary(bytes) => bytes.into(),
            },
        };
        let is_holder = check_lease_holder(&call, chunk.run).await.is_ok();
        next.push(if is_holder { Some(store_chunk(chunk, &call).await?) } else { None });
    }
    Ok(JsonResponse::json(&ChunkUploadResponse { next }))
}

async fn store_body(job: JobId, stream: Stream, params: UploadQuery, call: &ApiRequest) -> JsonResult<UploadResponse> {
    let UploadQuery { lease, from, skip, last } = params;
    let run = AttemptId { job, lease: LeaseId(lease) };
    check_lease_holder(call, run).await?;
    let next = store_chunk(UploadChunk { run, stream, from, skip, last, bytes: call.body.clone() }, call).await?;
    Ok(JsonResponse::json(&UploadResponse { next }))
}

/// Stores a piece and returns the offset of the first byte that this node is missing. The worker resumes from
/// that offset, regardless of what it has sent to other nodes.
async fn store_chunk(chunk: UploadChunk, call: &ApiRequest) -> Result<u64, ApiError> {
    let job = chunk.run.job;
    if chunk.from > OFFSET_MAX {
        return Err(ApiError::Http(
            ErrorBody::new(ErrorCode::Invalid.as_str(), "no stream is as long as that").with("field", "from"),
        ));
    }

    let outputs = call.http.node.outputs();
    outputs.local_store().receive(chunk, ChunkOrigin::Worker).await.map_err(|StoreError { error, .. }| {
        tracing::warn!(%job, %error, "cannot store the output of a worker");
        // The worker then tries another node, which may have space.
        ApiError::new(ErrorCode::Busy, format!("this node keeps no output for now: {error}"))
    })
}

/// Checks that the client is the lease holder, since only the holder can upload output. This node may not have applied
/// the lease yet.
async fn check_lease_holder(call: &ApiRequest, attempt_id: AttemptId) -> Result<(), ApiError> {
    let local_view = call.view_at(Consistency::Local, 0, call.context.deadline).await?;
    if matches!(lease_ownership(call, &local_view, attempt_id), LeaseOwnership::Owned) {
        return Ok(());
    }
    match lease_ownership(call, &call.view().await?, attempt_id) {
        LeaseOwnership::Owned => Ok(()),
        LeaseOwnership::OtherUser if call.principal.verified_token().is_some_and(|verified| !verified.is_required) => {
            call.http.observe(&call.context, &call.principal, Denial::OtherHolder.reason());
            Ok(())
        }
        // Lease IDs are guessable, so both cases get the same response.
        LeaseOwnership::OtherUser | LeaseOwnership::NeverLeased => {
            Err(ApiError::new(ErrorCode::StaleLease, "the job was not held under this lease, or too long ago"))
        }
        LeaseOwnership::Missing => Err(call.job_not_found(attempt_id.job)),
    }
}

enum LeaseOwnership {
    Owned,
    /// The lease belongs to a worker of a user other than the token's user.
    OtherUser,
    NeverLeased,
    /// The job does not exist or is outside the token's scope.
    Missing,
}

fn lease_ownership(call: &ApiRequest, view: &StateView, attempt_id: AttemptId) -> LeaseOwnership {
    let WithRows { rows, value, .. } = read::read_job(view, attempt_id.job, &[]);
    let is_in_scope = |queue: &str| call.read_scope().is_none_or(|scope| scope.includes_queue(queue));
    let Some(mut parts) = value.filter(|parts| is_in_scope(&parts.job.shape.queue)) else {
        return LeaseOwnership::Missing;
    };

    let ownership = |is_other: bool| if is_other { LeaseOwnership::OtherUser } else { LeaseOwnership::Owned };
    let user = call.principal.verified_token().map(|verified| &*verified.token.user);
    if let Some(lease) = parts.job.lease().filter(|lease| lease.id == attempt_id.lease) {
        let is_held_by_other_user = |user: &str| match rows.get(&RowKey::HeldBy(attempt_id.job)) {
            Some(Row::User(holder)) => *holder != *user,
            // Without a recorded user, only a lease of the pool is known to belong to someone else.
            _ => lease.holder.leader_term.is_some(),
        };
        return ownership(user.is_some_and(is_held_by_other_user));
    }

    if let Some(Row::User(holder)) = rows.get(&RowKey::WasHeldBy(attempt_id.job, attempt_id.lease.0)) {
        return ownership(user.is_some_and(|user| *holder != *user));
    }

    read::load_fields(&*rows, &mut parts, &[Field::Ops]);
    let Some(attempt) = parts.attempts.values().flatten().find(|attempt| attempt.lease == attempt_id.lease) else {
        return LeaseOwnership::NeverLeased;
    };

    // The lease was granted before tokens were in use, or finished before feature level 8.
    let now = call.now().0;
    let is_recent = attempt.ended_at.is_some_and(|end| now < end.0 + WORKER_NAME_VALID_MS);
    let is_own = |user: &str| query_state(view, |state| state.worker_owner(&attempt.worker) == Some(user)).value;
    ownership(user.is_some_and(|user| !is_recent || !is_own(user)))
}
