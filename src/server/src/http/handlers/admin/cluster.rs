//! The cluster: GET /v1/cluster, POST /v1/cluster/init, members, transfer, snapshot; DELETE /v1/cluster/members/{id}

use std::time::Duration;

use raftq_api::{
    AddMember, AddMemberResponse, ClusterStatus, ErrorBody, InitCluster, InitClusterResponse, Nothing,
    PromoteMemberResponse, RemoveMemberResponse, SnapshotResponse, Transfer, TransferResponse,
};
use raftq_raft::{InsecurePolicy, LeaderInfo, MembershipError};
use raftq_types::{access::Role, error_code::ErrorCode};
use tokio::time::{Instant, sleep};

use super::{
    handover::{drain_pool, interrupt_pool},
    test_clock,
};
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest, SETTINGS_POLL,
            body::WithBody,
            headers,
            params::MemberPath,
            response::{JsonResponse, JsonResult},
        },
    },
    views::{
        cluster::{self, public_status::redact_status},
        queues::pool_view,
    },
};

/// How long a transfer waits for its target to be healthy. A new leader may not have heard from any member yet.
const TARGET_WAIT: Duration = Duration::from_secs(1);
const TARGET_POLL: Duration = Duration::from_millis(50);

/// Returns this node's local view. A linearizable read would fail in an unhealthy cluster, which must still be able to
/// report status.
pub async fn status(call: ApiRequest) -> JsonResult<ClusterStatus> {
    if let Some(id) = headers::requested_node(&call.headers)?.filter(|id| *id != call.http.node.id()) {
        return Err(relay_to_member(&call, id).await);
    }

    let view = call.status_view(call.context.deadline).await?;
    let scope = call.read_scope();
    let (pool, auth) =
        view.with_state(|reading| (pool_view(reading.state(), scope.as_ref()), reading.state().access().mode));
    let status = call.http.node.status();
    let http = &call.http;
    let whole = cluster::cluster_status(&status, auth, http.local_users.as_ref(), &http.tls, http.node.clock(), pool);
    let shown = if call.principal.is_missing_role(Role::Read) { redact_status(whole) } else { whole };
    Ok(JsonResponse::json(&shown).at_index(status.applied))
}

/// Serves a client that cannot reach the member, such as a client of the admin socket or of a tunnel.
async fn relay_to_member(call: &ApiRequest, id: u64) -> ApiError {
    let Some(member) = call.http.node.status().members.into_iter().find(|member| member.id == id) else {
        return ApiError::Http(
            ErrorBody::new(ErrorCode::NotFound.as_str(), format!("node {id} is not a member")).with("id", id),
        );
    };
    match call.http.forwarder.forward(call, &LeaderInfo { id, api: member.api }).await {
        Ok(response) => ApiError::Forwarded(Box::new(response)),
        Err(_) => ApiError::new(ErrorCode::Unavailable, format!("node {id} is not responding")),
    }
}

/// Initializes the cluster. Responds once the initial settings are applied, so that the client can change the pool
/// immediately afterward. Without a leader the settings never arrive, but the cluster is still initialized and
/// `/readyz` shows the progress.
pub async fn init(WithBody(call, request): WithBody<InitCluster>) -> JsonResult<InitClusterResponse> {
    let InitCluster { insecure } = request;
    let if_open = if insecure { InsecurePolicy::Allow } else { InsecurePolicy::Reject };
    let cluster = check_membership_result(&call, call.http.node.bootstrap(if_open).await).await?;
    let until = call.context.deadline;
    while !call.http.has_settings() && Instant::now() + SETTINGS_POLL < until {
        tokio::time::sleep(SETTINGS_POLL).await;
    }
    Ok(JsonResponse::json(&InitClusterResponse { cluster: cluster.to_string() }))
}

/// Adds the pristine node at `peer`, and optionally promotes the node or replaces another member with it.
pub async fn add(WithBody(call, request): WithBody<AddMember>) -> JsonResult<AddMemberResponse> {
    request.check()?;
    test_clock::check_can_add_member(&call)?;
    let node = &call.http.node;
    let deadline = call.context.deadline;
    let (id, output_left) = match request.replaces {
        Some(old) => {
            check_membership_result(&call, node.replace_member(old, request.id, &request.peer, deadline).await).await?
        }
        None => (check_membership_result(&call, node.add_member(request.id, &request.peer).await).await?, None),
    };
    if request.promote && request.replaces.is_none() {
        check_membership_result(&call, node.promote_learner(id, deadline).await).await?;
    }
    Ok(JsonResponse::json(&AddMemberResponse { id, output_left }))
}

pub async fn promote(MemberPath(id): MemberPath, call: ApiRequest) -> JsonResult<PromoteMemberResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    check_membership_result(&call, call.http.node.promote_learner(id, call.context.deadline).await).await?;
    Ok(JsonResponse::json(&PromoteMemberResponse { id, role: "voter".to_owned() }))
}

/// Removes a member. If the member is the leader, it first transfers leadership, and running jobs get time to finish as
/// in any transfer.
pub async fn remove(MemberPath(id): MemberPath, call: ApiRequest) -> JsonResult<RemoveMemberResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let node = &call.http.node;
    let removes_leader = id == node.id() && node.leader_term().is_some();
    let drain = if removes_leader {
        check_membership_result(&call, node.check_removable(id).await).await?;
        Some(drain_pool(&call, None).await?)
    } else {
        None
    };
    let removed = node.remove_member(id, call.context.deadline).await;
    drop(drain);

    let output_left = check_membership_result(&call, removed).await?;
    Ok(JsonResponse::json(&RemoveMemberResponse { id, output_left, removed: true }))
}

/// Transfers leadership. Running jobs can finish first, within the request's remaining time.
pub async fn transfer(WithBody(call, request): WithBody<Transfer>) -> JsonResult<TransferResponse> {
    let node = &call.http.node;
    if let Some(to) = request.to.filter(|to| *to != node.id()) {
        require_healthy_target(&call, to).await?;
    }

    // A transfer that names no other voter must not interrupt anything.
    let members = node.status().members;
    let has_target = members
        .iter()
        .any(|member| member.voter && member.id != node.id() && request.to.is_none_or(|to| to == member.id));
    let drain = match node.leader_term() {
        Some(_) if has_target && request.now => Some(interrupt_pool(&call).await),
        Some(_) if has_target => Some(drain_pool(&call, request.to).await?),
        _ => None,
    };

    let requested = call.context.deadline;
    let deadline = drain.as_ref().map_or(requested, |drain| drain.transfer_deadline(requested));
    let transferred = node.transfer_leadership(request.to, deadline).await;
    let interrupted = drain.map_or_default(|drain| drain.interrupted.clone());

    // If the leadership has moved during the drain, a redirected request would not know about the interrupted jobs.
    let leader = match transferred {
        Err(MembershipError::NotLeader { leader: Some(leader) })
            if !interrupted.is_empty() && request.to.is_none_or(|to| to == leader.id) =>
        {
            leader.id
        }
        transferred => check_membership_result(&call, transferred).await?,
    };
    Ok(JsonResponse::json(&TransferResponse { interrupted, leader }))
}

/// Rejects an unhealthy voter before the transfer stops any command or pauses any write.
async fn require_healthy_target(call: &ApiRequest, id: u64) -> Result<(), ApiError> {
    let deadline = call.context.deadline.min(Instant::now() + TARGET_WAIT);
    loop {
        let target = call.http.node.status().members.into_iter().find(|member| member.id == id && member.voter);
        let Some(member) = target.filter(|member| member.healthy == Some(false)) else { return Ok(()) };
        if Instant::now() + TARGET_POLL >= deadline {
            let cause =
                if member.reachable == Some(true) { "has not stored recent entries" } else { "does not respond" };
            let message = format!("node {id} cannot become the leader: it {cause}; see `raftq cluster status`");
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
        sleep(TARGET_POLL).await;
    }
}

/// Takes a snapshot on the node that receives the request. Snapshots are local to each node.
pub async fn snapshot(call: ApiRequest) -> JsonResult<SnapshotResponse> {
    let Nothing {} = call.decode_or_empty().await?;
    let index = check_membership_result(&call, call.http.node.snapshot_now(call.context.deadline).await).await?;
    Ok(JsonResponse::json(&SnapshotResponse { index }))
}

pub(super) async fn check_membership_result<T>(
    call: &ApiRequest,
    outcome: Result<T, MembershipError>,
) -> Result<T, ApiError> {
    match outcome {
        Ok(value) => Ok(value),
        Err(MembershipError::NotLeader { leader: Some(leader) }) => Err(call.send_to_leader(leader.into()).await),
        Err(MembershipError::NotLeader { leader: None }) => Err(call.http.no_leader_error()),
        Err(error) => Err(membership_error(&error)),
    }
}

pub fn membership_error(error: &MembershipError) -> ApiError {
    let message = error.to_string();
    match error {
        MembershipError::NotLeader { .. } => ApiError::no_leader(),
        MembershipError::Busy => ApiError::new(ErrorCode::Busy, message),
        MembershipError::UnknownMember { .. } => ApiError::new(ErrorCode::NotFound, message),
        MembershipError::Deadline(_)
        | MembershipError::Behind { .. }
        | MembershipError::NoSuccessor { wanted: None } => ApiError::new(ErrorCode::Timeout, message),
        MembershipError::UnreplicatedOutputs { mb, .. } => {
            ApiError::Http(ErrorBody::new(ErrorCode::Timeout.as_str(), message).with("output_mb", *mb))
        }
        MembershipError::Unreachable { peer, .. } => {
            ApiError::Http(ErrorBody::new(ErrorCode::Unavailable.as_str(), message).with("peer", peer.as_str()))
        }
        MembershipError::NodeIdMismatch { .. }
        | MembershipError::NotPristine { .. }
        | MembershipError::LeaderUnreachable { .. }
        | MembershipError::AlreadyFormed
        | MembershipError::BootstrapInProgress
        | MembershipError::RestoreInProgress
        | MembershipError::NotInitialMember
        | MembershipError::IdRetired { .. }
        | MembershipError::LastVoter { .. }
        | MembershipError::Learner { .. }
        | MembershipError::CannotCatchUp { .. }
        | MembershipError::NoSuccessor { wanted: Some(_) }
        | MembershipError::NoMajority(_)
        | MembershipError::ExpectedMember(_) => ApiError::new(ErrorCode::Conflict, message),
        MembershipError::InsecureCluster { .. } | MembershipError::InsecureMember { .. } => {
            ApiError::new(ErrorCode::Forbidden, message)
        }
        MembershipError::Unfinished(change) => {
            let code = if change.waits_for.is_empty() { ErrorCode::Busy } else { ErrorCode::Conflict };
            ApiError::new(code, message)
        }
        MembershipError::Failed(_) => {
            tracing::warn!(%message, "a membership change failed");
            ApiError::internal()
        }
    }
}
