//! Adds machines that present a join token: /v1/cluster/join-tokens and /v1/cluster/join
//!
//! Each route accepts only tokens of one purpose, whether or not the cluster requires tokens. Not even an
//! administrator's token qualifies. The state machine checks the token again, so a revocation cannot be overtaken.

use std::sync::Arc;

use raftq_api::{
    AddMember, Nothing, TokenIdResponse,
    endpoints::{
        ClusterTrust, JoinTarget, JoinedNode, JoiningNode, JoiningWorker, MachineKind, NewJoinToken, NodeEnrollment,
        TokenRenewal,
    },
};
use raftq_common::tls::CaFingerprint;
use raftq_raft::{Consistency, Node};
use raftq_types::{
    access::{TokenId, TokenPurpose},
    applied::CommandResponse,
    command::{Command, CommandRequest, JoinChange, TokenChange},
    error_code::ErrorCode,
    limits::check_range,
    refusal::Refusal,
};

use super::{
    ca::{self, active_keyring},
    cluster::check_membership_result,
    tokens,
};
use crate::{
    http::{
        auth::Principal,
        error::ApiError,
        request::{
            ApiRequest,
            body::WithBody,
            response::{JsonResponse, JsonResult},
        },
    },
    keyring_file,
};

const JOIN_TOKEN_LIFETIME_MAX_MS: u64 = 365 * 86_400_000;

pub async fn create_token(WithBody(call, request): WithBody<NewJoinToken>) -> JsonResult<JoinTarget> {
    check_range("lifetime_ms", request.lifetime_ms, 1, JOIN_TOKEN_LIFETIME_MAX_MS)?;
    call.leader_only().await?;
    let keyring = active_keyring(&call)?;

    let token = request.token.into_seed(request.lifetime_ms)?;
    let change = match (request.kind, request.queues.is_empty()) {
        (MachineKind::Node, true) => {
            JoinChange::CreateJoinToken { token, purpose: TokenPurpose::JoinNode { last_node: 0 } }
        }
        (MachineKind::Node, false) => return Err(ApiError::invalid("queues", "only workers can be restricted")),
        (MachineKind::Worker, true) => JoinChange::CreateJoinToken { token, purpose: TokenPurpose::JoinWorker },
        (MachineKind::Worker, false) => JoinChange::CreateRestrictedJoinToken { token, queues: request.queues },
    };

    let committed = tokens::propose_change(&call, TokenChange::Join(Box::new(change))).await?;
    let ca_sha256 = CaFingerprint::all_in(&keyring.signer.api.certificate).first().map(ToString::to_string);
    let target = JoinTarget { ca_sha256: ca_sha256.unwrap_or_default(), servers: ca::servers(&call) };
    Ok(JsonResponse::json(&target).at_index(committed.index))
}

/// An ID whose response is lost stays unused, which is harmless.
pub async fn enroll_node(call: ApiRequest) -> JsonResult<NodeEnrollment> {
    let by = node_join_token(&call).await?;
    let Nothing {} = call.decode_or_empty().await?;
    ca::require_tls(&call)?;
    call.leader_only().await?;
    active_keyring(&call)?;

    loop {
        let view = call.view_at(Consistency::Linearizable, 0, call.context.deadline).await?;
        let reserved = view.with_state(|reading| reading.state().access().last_reserved_node());
        drop(view);

        let id = reserved.max(call.http.node.last_node_id()) + 1;
        match propose(&call, JoinChange::ReserveNodeId { by: Arc::clone(&by), node: id }).await? {
            Ok(()) => {
                let keyring = keyring_file::encode(&*active_keyring(&call)?);
                return Ok(JsonResponse::json(&NodeEnrollment { id, keyring }));
            }
            // Another join has reserved the ID.
            Err(Refusal::Field { .. }) if tokio::time::Instant::now() < call.context.deadline => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
}

pub async fn join_node(WithBody(call, request): WithBody<JoiningNode>) -> JsonResult<JoinedNode> {
    node_join_token(&call).await?;
    AddMember { peer: request.peer.clone(), ..AddMember::default() }.check()?;
    call.leader_only().await?;
    // The token may have been revoked in an entry that this node has not applied yet.
    call.view_at(Consistency::Linearizable, 0, call.context.deadline).await?;

    let node = &call.http.node;
    let deadline = call.context.deadline;
    let id = Some(request.id);
    let replaced = member_to_replace(node, &request).await?;
    let added = match replaced {
        Some(old) => node.replace_member(old, id, &request.peer, deadline).await.map(drop),
        None => node.add_member(id, &request.peer).await.map(drop),
    };
    check_membership_result(&call, added).await?;
    check_membership_result(&call, node.promote_learner(request.id, deadline).await).await?;

    let silent = node.status().members.into_iter().filter(|member| member.reachable == Some(false));
    let unreachable = silent.map(|member| member.id).filter(|id| *id != request.id).collect();
    Ok(JsonResponse::json(&JoinedNode { id: request.id, replaced, unreachable }))
}

/// A member at the new node's address cannot be running. Any other member is replaced only on request, because it may
/// merely be restarting.
async fn member_to_replace(node: &Node, request: &JoiningNode) -> Result<Option<u64>, ApiError> {
    let members = node.status().members;
    if members.iter().any(|member| member.id == request.id && member.voter) {
        return Ok(None);
    }
    let others: Vec<_> = members.into_iter().filter(|member| member.id != request.id).collect();
    if let Some(same) = others.iter().find(|member| member.peer == request.peer) {
        return Ok(Some(same.id));
    }

    let Some(old) = request.replaces else { return Ok(None) };
    let Some(member) = others.iter().find(|member| member.id == old) else {
        return Err(ApiError::new(ErrorCode::NotFound, format!("cannot replace node {old}: it is not a member")));
    };

    // A member that has just stopped still counts as reachable.
    if member.reachable == Some(true) && node.is_responsive(old).await {
        return Err(ApiError::new(
            ErrorCode::Conflict,
            format!("cannot replace node {old}: it is running; stop it first"),
        ));
    }
    Ok(Some(old))
}

pub async fn join_worker(WithBody(call, request): WithBody<JoiningWorker>) -> JsonResult<ClusterTrust> {
    let by = token_for(&call, |purpose| purpose == TokenPurpose::JoinWorker, "a join token for workers").await?;
    call.leader_only().await?;
    let keyring = active_keyring(&call)?;
    let token = request.token.into_seed(keyring.lifetime_s * 1_000)?;
    propose(&call, JoinChange::AddWorker { by, token, host: request.host.into(), ca_version: keyring.version })
        .await??;
    Ok(JsonResponse::json(&ca::trust(&call, &keyring)))
}

pub async fn renew_worker_token(WithBody(call, request): WithBody<TokenRenewal>) -> JsonResult<TokenIdResponse> {
    let is_worker = |purpose: TokenPurpose| matches!(purpose, TokenPurpose::Worker { .. });
    let by = token_for(&call, is_worker, "the token of a joined worker").await?;
    call.leader_only().await?;
    let keyring = active_keyring(&call)?;
    // Renewals delete older tokens, so a worker that renewed at will could outrun a revocation by ID.
    if !ca::trust(&call, &keyring).renew_token {
        return Err(ApiError::new(ErrorCode::Conflict, "cannot renew the token: it is not due yet"));
    }
    let token = request.token.into_seed(keyring.lifetime_s * 1_000)?;
    let id = token.id.to_string();
    propose(&call, JoinChange::RenewWorker { by, token, ca_version: request.ca_version }).await??;
    Ok(JsonResponse::json(&TokenIdResponse { id }))
}

async fn node_join_token(call: &ApiRequest) -> Result<TokenId, ApiError> {
    token_for(call, |purpose| matches!(purpose, TokenPurpose::JoinNode { .. }), "a join token for nodes").await
}

async fn token_for(call: &ApiRequest, accepts: fn(TokenPurpose) -> bool, needed: &str) -> Result<TokenId, ApiError> {
    // Unless tokens are required, a node that lags admits a new token as anonymous. Only the leader can reject it.
    let is_unverified = matches!(call.principal, Principal::Anonymous) && call.context.credentials.secret().is_some();
    if is_unverified && !call.http.is_leader() {
        call.leader_only().await?;
        return Err(call.http.no_leader_error());
    }

    let known = call.principal.verified_token().filter(|known| accepts(known.token.purpose));
    let forbidden =
        || ApiError::new(ErrorCode::Forbidden, format!("this request requires {needed} that is still valid"));
    known.map(|known| Arc::clone(&known.id)).ok_or_else(forbidden)
}

/// Proposes the change in the node's own name, because the token has no role that permits it. Every change can be
/// repeated safely, so it needs no idempotency key.
async fn propose(call: &ApiRequest, change: JoinChange) -> Result<Result<(), Refusal>, ApiError> {
    let command = Command::Token(TokenChange::Join(Box::new(change)));
    let proposal = CommandRequest { principal: Arc::clone(&call.context.principal), key: None, command };
    let committed = call.send_proposal(proposal, Vec::new(), call.context.deadline).await?;
    call.http.refresh_authenticator();
    Ok(match committed.answer {
        CommandResponse::Refused(refusal) => Err(refusal),
        _ => Ok(()),
    })
}
