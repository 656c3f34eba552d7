//! The cluster: GET /v1/cluster, POST /v1/cluster/init, members, transfer, snapshot; DELETE /v1/cluster/members/{id}

use std::time::Duration;

use raftq_api::{AddMember, ErrorBody, InitCluster, Nothing, Transfer};
use raftq_raft::{Consistency, IfOpen, MembershipError};
use raftq_types::access::Role;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    http::{
        error::Failure,
        request::{Call, params::NumberPath, response::Reply},
    },
    views::{
        cluster::{self, public_status::shortened},
        jobs::read::look,
        queues::pool_view,
    },
};

const SETTINGS_POLL: Duration = Duration::from_millis(10);

/// Returns this node's local view. A linearizable read would fail in an unhealthy cluster, which must still be able to
/// report status.
pub async fn status(call: Call) -> Result<Reply, Failure> {
    let view = call.http.view(Consistency::Local, 0, call.context.deadline).await?;
    let sight = call.sight();
    let seen = look(&view, |state| (pool_view(state, sight.as_ref()), state.access().mode));
    let (pool, auth) = seen.value;
    let status = call.http.node.status();
    let whole = cluster::status(&status, auth, &call.http.tls, &pool);
    let shown = if call.who.lacks(Role::Read) { shortened(whole) } else { whole };
    Ok(Reply::json(&shown).at(status.applied))
}

/// Initializes the cluster. Responds once the initial settings are applied, so that the client can change the pool
/// immediately afterward. Without a leader the settings never arrive, but the cluster is still initialized and
/// `/readyz` shows the progress.
pub async fn init(call: Call) -> Result<Reply, Failure> {
    let InitCluster { insecure } = call.decode_or_empty().await?;
    let if_open = if insecure { IfOpen::Form } else { IfOpen::Refuse };
    let cluster = done(&call, call.http.node.init(if_open).await).await?;
    let until = call.context.deadline;
    while !call.http.has_settings() && Instant::now() + SETTINGS_POLL < until {
        tokio::time::sleep(SETTINGS_POLL).await;
    }
    Ok(Reply::json(&json!({ "cluster": cluster.to_string() })))
}

/// Adds the pristine node at `peer`, and optionally promotes the node or replaces another member with it.
pub async fn add(call: Call) -> Result<Reply, Failure> {
    let request: AddMember = call.decode().await?;
    request.check()?;
    let (node, deadline) = (&call.http.node, call.context.deadline);
    let (id, left_behind) = match request.replaces {
        Some(old) => done(&call, node.replace(old, request.id, &request.peer, deadline).await).await?,
        None => (done(&call, node.add(request.id, &request.peer).await).await?, None),
    };
    if request.promote && request.replaces.is_none() {
        done(&call, node.promote(id, deadline).await).await?;
    }
    Ok(gone(json!({ "id": id }), left_behind))
}

/// Builds the response to a member's removal, noting any output that only that member had.
fn gone(mut answer: Value, left_behind: Option<String>) -> Reply {
    if let Some(why) = left_behind {
        answer["output_left"] = why.into();
    }
    Reply::json(&answer)
}

pub async fn promote(NumberPath(id): NumberPath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    done(&call, call.http.node.promote(id, call.context.deadline).await).await?;
    Ok(Reply::json(&json!({ "id": id, "role": "voter" })))
}

/// Removes a member. If the member is the leader, it first transfers leadership, and running jobs get time to finish as
/// in any transfer.
pub async fn remove(NumberPath(id): NumberPath, call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let (node, pool) = (&call.http.node, &call.http.pool);
    let goes = id == node.id() && node.leader_term().is_some();
    if goes {
        done(&call, node.can_remove(id).await).await?;
        pool.finish_jobs(jobs_patience(&call, false)).await;
    }
    let removed = node.remove(id, call.context.deadline).await;
    if goes {
        pool.resume();
    }
    let left_behind = done(&call, removed).await?;
    Ok(gone(json!({ "id": id, "removed": true }), left_behind))
}

/// Transfers leadership. Running jobs can finish first, within the request's remaining time.
pub async fn transfer(call: Call) -> Result<Reply, Failure> {
    let request: Transfer = call.decode_or_empty().await?;
    let (node, pool) = (&call.http.node, &call.http.pool);
    let interrupted = match node.leader_term() {
        Some(_) if request.to != Some(node.id()) => pool.finish_jobs(jobs_patience(&call, request.now)).await,
        _ => Vec::new(),
    };
    let transferred = node.transfer(request.to, call.context.deadline).await;
    pool.resume();
    let leader = done(&call, transferred).await?;
    Ok(Reply::json(&json!({ "leader": leader, "interrupted": interrupted })))
}

fn jobs_patience(call: &Call, now: bool) -> Duration {
    let left = call.context.deadline.saturating_duration_since(Instant::now());
    if now { Duration::ZERO } else { Transfer::time_for_jobs(left) }
}

/// Takes a snapshot on the node that receives the request. Snapshots are local to each node.
pub async fn snapshot(call: Call) -> Result<Reply, Failure> {
    let Nothing {} = call.decode_or_empty().await?;
    let index = done(&call, call.http.node.snapshot_now(call.context.deadline).await).await?;
    Ok(Reply::json(&json!({ "index": index })))
}

async fn done<T>(call: &Call, outcome: Result<T, MembershipError>) -> Result<T, Failure> {
    match outcome {
        Ok(value) => Ok(value),
        Err(MembershipError::NotLeader { leader: Some(leader) }) => Err(call.send_to_leader(leader.into()).await),
        Err(MembershipError::NotLeader { leader: None }) => Err(call.http.no_leader()),
        Err(error) => Err(membership_failure(&error)),
    }
}

pub fn membership_failure(error: &MembershipError) -> Failure {
    let message = error.to_string();
    match error {
        MembershipError::NotLeader { .. } => Failure::no_leader(),
        MembershipError::Busy => Failure::new("busy", message),
        MembershipError::Unknown { .. } => Failure::new("not_found", message),
        MembershipError::Deadline(_)
        | MembershipError::Behind { .. }
        | MembershipError::NoSuccessor { wanted: None } => Failure::new("timeout", message),
        MembershipError::SingleOutputs { mb, .. } => {
            Failure::Error(ErrorBody::new("timeout", message).with("output_mb", *mb))
        }
        MembershipError::Unreachable { peer, .. } => {
            Failure::Error(ErrorBody::new("unavailable", message).with("peer", peer.as_str()))
        }
        MembershipError::OtherNode { .. }
        | MembershipError::NotPristine { .. }
        | MembershipError::LeaderUnreached { .. }
        | MembershipError::AlreadyFormed
        | MembershipError::FormingBegun
        | MembershipError::RestoreBegun
        | MembershipError::NotFounder
        | MembershipError::IdSpent { .. }
        | MembershipError::LastVoter { .. }
        | MembershipError::Learner { .. }
        | MembershipError::NoSuccessor { wanted: Some(_) }
        | MembershipError::NoMajority(_)
        | MembershipError::ExpectedMember(_) => Failure::new("conflict", message),
        MembershipError::Open { .. } | MembershipError::OpenMember { .. } => Failure::new("forbidden", message),
        MembershipError::Unfinished(change) => {
            let code = if change.waits_for.is_empty() { "busy" } else { "conflict" };
            Failure::new(code, message)
        }
        MembershipError::Failed(_) => {
            tracing::warn!(%message, "a change of the members failed");
            Failure::internal()
        }
    }
}
