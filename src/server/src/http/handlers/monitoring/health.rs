//! GET /v1/health: the overall health of the cluster.
//!
//! Only the leader knows which members are reachable, so other nodes forward the request. A missing response from the
//! leader is also a problem, because the cluster is healthy only if every check could run.

use std::time::Duration;

use axum::http::StatusCode;
use raftq_api::{HealthProblemView, HealthResponse};
use raftq_raft::{Consistency, LeaderInfo};
use raftq_types::ids::WallMs;

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            headers::FollowerPolicy,
            response::{JsonResponse, JsonResult},
            run_blocking,
        },
    },
    views::{
        cluster::notes::security_notes,
        health::{
            self, HealthInputs,
            failing::{self, FailingQueue},
            reachability_unknown,
            schedules::schedule_problems,
            unclaimed::CLAIM_GAP_MS_MAX,
        },
        jobs::read::{AtIndex, query_state},
    },
};

/// A leader that takes longer than this to respond is reported as a problem.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

pub async fn health_report(call: ApiRequest) -> JsonResult<HealthResponse> {
    let may_query_leader =
        call.context.if_not_leader != FollowerPolicy::Reject && call.context.consistency != Consistency::Local;
    let unreachable_leader = match call.http.other_leader() {
        Some(leader) if may_query_leader => Some(query_leader(&call, &leader).await?),
        Some(leader) => Some(reachability_unknown(&leader, "was not queried")),
        None => None,
    };

    let result = check_on_this_node(&call, unreachable_leader, failing_queues(&call).await?).await?;
    Ok(JsonResponse::json(&result.value).at_index(result.index))
}

/// Runs every check. The result is complete only on the leader.
pub async fn check_on_this_node(
    call: &ApiRequest,
    unreachable_leader: Option<HealthProblemView>,
    failing: Vec<FailingQueue>,
) -> Result<AtIndex<HealthResponse>, ApiError> {
    let mut certificates = certificate_problems(call).await;
    let view = call.status_view(call.context.deadline).await?;
    let node = &call.http.node;
    let scope = call.read_scope();
    let no_outputs = node.outputs().local_store().recent_problem();
    let notes = security_notes(call.http.authenticator.access().mode, &call.http.tls);
    let is_shedding = call.http.overload.is_shedding();
    let now = WallMs(node.clock().wall_ms());
    if let Some(keyring) = call.http.tls.keyring.active() {
        let outdated =
            query_state(&view, |state| health::credentials::outdated_keys_problem(state.access(), &keyring, now));
        certificates.extend(outdated.value);
    }

    let claim_cutoff = WallMs(now.0.saturating_sub(CLAIM_GAP_MS_MAX));
    let inputs = HealthInputs {
        now,
        scope: scope.as_ref(),
        no_outputs,
        unreachable_leader,
        notes,
        certificates,
        failing,
        schedules: schedule_problems(&view, scope.as_ref()),
        workers_without_claims: call.http.waiters.claims.workers_without_claims(claim_cutoff),
        is_shedding,
    };
    let status = node.status();
    Ok(query_state(&view, |state| health::check_health(state, &status, inputs)))
}

/// Only the leader knows which members are worth asking, so any other node reports only its own certificates.
async fn certificate_problems(call: &ApiRequest) -> Vec<HealthProblemView> {
    let node = &call.http.node;
    let tls = &call.http.tls;
    let asks_members = !tls.certificates().is_empty();
    let members = node.status().members.into_iter().filter(|member| asks_members && member.reachable == Some(true));
    let reports = node.certificate_reports(&members.map(|member| member.id).collect::<Vec<_>>()).await;
    let now = WallMs(node.clock().wall_ms());
    health::credentials::certificate_problems(&reports, tls.keyring.active().as_deref(), now)
}

/// Returns the failing queues that the client can access, according to this node.
pub async fn failing_queues(call: &ApiRequest) -> Result<Vec<FailingQueue>, ApiError> {
    let http = &call.http;
    let scope = call.read_scope();
    let now = http.node.clock().wall_ms();
    let ratios = http.activity.read(&http.node, |record| record.stored.recent.high_failure_ratios(now)).await;
    if ratios.is_empty() {
        return Ok(Vec::new());
    }
    let view = call.status_view(call.context.deadline).await?;
    run_blocking(move || Ok(failing::failing_queues(&view, ratios, scope.as_ref(), now))).await
}

/// Relays the leader's response as `ApiError::Forwarded`. Returns a problem if the leader gives no usable response.
async fn query_leader(call: &ApiRequest, leader: &LeaderInfo) -> Result<HealthProblemView, ApiError> {
    let forwarded = tokio::time::timeout(LEADER_TIMEOUT, call.http.forwarder.forward(call, leader)).await;
    match forwarded {
        Ok(Ok(response)) if response.status() == StatusCode::OK => Err(ApiError::Forwarded(Box::new(response))),
        // A client of the admin socket is an administrator only on this node.
        Ok(Ok(response)) if response.status() == StatusCode::UNAUTHORIZED => {
            Ok(reachability_unknown(leader, "requires a token; pass a token, or use the leader's admin socket"))
        }
        _ => Ok(reachability_unknown(leader, &format!("does not respond to node {}", call.http.node.status().id))),
    }
}
