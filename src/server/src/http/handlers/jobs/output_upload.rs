//! PUT /v1/jobs/{id}/output/stdout and /stderr: uploads a worker's output that does not fit in the job's record. The
//! node that receives the request stores the output, whether or not that node is the leader.

use raftq_api::{ErrorBody, Field};
use raftq_common::output_store::{NotKept, Origin, Parcel, Run, Stream};
use raftq_core::rows::{Row, RowKey, Rows};
use raftq_raft::{Consistency, View};
use raftq_types::{
    access::denial::Denial,
    ids::{JobId, LeaseId},
};
use serde::Deserialize;
use serde_json::json;

use crate::{
    http::{
        error::Failure,
        request::{
            BytesCall, Call,
            params::{JobPath, Params},
            response::Reply,
        },
    },
    views::jobs::read::{self, WithRows, look},
};

/// Larger numbers are not exact in JSON.
const PLACE_MAX: u64 = 1 << 53;
/// How long a worker's name identifies the owner of a finished lease. After that, another user may have reused the
/// name.
const NAME_COUNTS_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PieceParams {
    #[serde(default)]
    lease: u64,
    /// The offset of the first byte.
    #[serde(default)]
    from: u64,
    /// The worker no longer has the preceding bytes.
    #[serde(default)]
    skip: bool,
    /// No more data follows on either stream.
    #[serde(default)]
    last: bool,
}

pub async fn stdout(path: JobPath, Params(params): Params<PieceParams>, call: BytesCall) -> Result<Reply, Failure> {
    keep(path.0, Stream::Stdout, params, call.0).await
}

pub async fn stderr(path: JobPath, Params(params): Params<PieceParams>, call: BytesCall) -> Result<Reply, Failure> {
    keep(path.0, Stream::Stderr, params, call.0).await
}

/// Stores a piece and responds with the offset of the first byte that this node is missing. The worker resumes from
/// that offset, regardless of what it has sent to other nodes.
async fn keep(job: JobId, stream: Stream, params: PieceParams, call: Call) -> Result<Reply, Failure> {
    let run = Run { job, lease: LeaseId(params.lease) };
    check(&call, run).await?;
    let PieceParams { from, skip, last, .. } = params;
    if from > PLACE_MAX {
        return Err(Failure::Error(ErrorBody::new("invalid", "no stream is as long as that").with("field", "from")));
    }
    let parcel = Parcel { run, stream, from, skip, last, bytes: call.body.clone() };
    let outputs = call.http.node.outputs();
    let next = outputs.files().receive(parcel, Origin::Worker).await.map_err(|NotKept { error, .. }| {
        tracing::warn!(%job, %error, "cannot store the output of a worker");
        // The worker then tries another node, which may have space.
        Failure::new("busy", format!("this node keeps no output for now: {error}"))
    })?;
    Ok(Reply::json(&json!({ "next": next })))
}

/// Checks that the client is the lease holder, since only the holder can upload output. This node may not have applied
/// the lease yet.
async fn check(call: &Call, run: Run) -> Result<(), Failure> {
    let known = call.http.view(Consistency::Local, 0, call.context.deadline).await?;
    if matches!(held(call, &known, run), Held::Under) {
        return Ok(());
    }
    match held(call, &call.view().await?, run) {
        Held::Under => Ok(()),
        Held::ByOther if call.who.known().is_some_and(|known| !known.is_required) => {
            call.http.observe(&call.context, &call.who, Denial::OtherHolder.reason());
            Ok(())
        }
        // Lease IDs are guessable, so both cases get the same response.
        Held::ByOther | Held::Never => {
            Err(Failure::new("stale_lease", "the job was not held under this lease, or too long ago"))
        }
        Held::Missing => Err(call.missing(run.job)),
    }
}

enum Held {
    Under,
    /// The lease belongs to a worker of a user other than the token's user.
    ByOther,
    Never,
    /// The job does not exist or is outside the token's scope.
    Missing,
}

fn held(call: &Call, view: &View, run: Run) -> Held {
    let WithRows { rows, value, .. } = read::job(view, run.job, &[]);
    let in_reach = |queue: &str| call.sight().is_none_or(|sight| sight.reaches(queue));
    let Some(mut parts) = value.filter(|parts| in_reach(&parts.job.shape.queue)) else { return Held::Missing };
    let by = |is_other: bool| if is_other { Held::ByOther } else { Held::Under };
    let user = call.who.known().map(|known| &*known.token.user);
    if let Some(lease) = parts.job.lease().filter(|lease| lease.id == run.lease) {
        let is_of_other = |user: &str| match rows.get(&RowKey::HeldBy(run.job)) {
            Some(Row::User(holder)) => *holder != *user,
            _ => lease.holder.leader_term.is_some(),
        };
        return by(user.is_some_and(is_of_other));
    }
    if let Some(Row::User(holder)) = rows.get(&RowKey::WasHeldBy(run.job, run.lease.0)) {
        return by(user.is_some_and(|user| *holder != *user));
    }
    read::complete(&*rows, &mut parts, &[Field::Ops]);
    let Some(attempt) = parts.attempts.values().flatten().find(|attempt| attempt.lease == run.lease) else {
        return Held::Never;
    };
    // The lease was granted before tokens were in use, or finished before feature level 8.
    let now = call.http.node.clock().wall_ms();
    let is_recent = attempt.ended_at.is_some_and(|end| now < end.0 + NAME_COUNTS_MS);
    let is_own = |user: &str| look(view, |state| state.worker_owner(&attempt.worker) == Some(user)).value;
    by(user.is_some_and(|user| !is_recent || !is_own(user)))
}
