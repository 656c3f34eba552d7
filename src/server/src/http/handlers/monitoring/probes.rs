//! /healthz, /readyz, /metrics

use std::{sync::Arc, time::Duration};

use axum::{
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use raftq_api::{LivenessResponse, ReadinessResponse};
use raftq_raft::{Consistency, ReadError};
use raftq_types::access::AuthMode;
use tokio::time::Instant;

use super::health::{check_on_this_node, failing_queues};
use crate::{
    http::{
        HttpState,
        auth::{Permission, Principal},
        conn::disconnect::DisconnectWatcher,
        request::{ApiRequest, headers::RequestOptions, response::JsonResponse},
    },
    metrics::{self, MetricSources, PrometheusWriter},
};

/// A node on which a read would wait longer than this is not ready.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
const NO_SETTINGS: &str =
    "this node has no cluster settings yet: the cluster was just formed, or the node is receiving a snapshot";
const UNCONFIRMED: &str = "cannot serve reads: the leader did not confirm its leadership in time; check that a majority of \
                           the members are up, and that this node can reach the leader's peer port";

/// Succeeds whenever the process is running.
pub async fn liveness() -> JsonResponse<LivenessResponse> {
    JsonResponse::json(&LivenessResponse { ok: true })
}

/// Reports whether reads and writes sent to this node can succeed. The node must belong to a cluster that has a leader
/// and initial settings. In addition, a leader must have a healthy majority, and a follower must have caught up with
/// the leader.
pub async fn readiness(State(http): State<Arc<HttpState>>, request: Request) -> JsonResponse<ReadinessResponse> {
    let is_anonymous = is_unauthenticated(&http, &request);
    drop(request);

    let leader = http.leadership().borrow().leader.as_ref().map(|leader| leader.id);
    let obstacle = match http.node.no_leader_reason() {
        None if !http.has_settings() => Some(NO_SETTINGS.to_owned()),
        None => read_problem(&http).await.or_else(|| http.node.storage_problem().map(str::to_owned)),
        reason => reason,
    };

    let ready = obstacle.is_none();
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    if is_anonymous {
        return JsonResponse::json(&ReadinessResponse { leader: None, problem: None, ready }).with_status(status);
    }
    let problem = obstacle.map(|fallback| http.node.problem().unwrap_or(fallback));
    JsonResponse::json(&ReadinessResponse { leader, problem, ready }).with_status(status)
}

/// Returns whether the client lacks a required token, or is a local user that the node does not admit. Load balancer
/// probes need only the status code.
fn is_unauthenticated(http: &HttpState, request: &Request) -> bool {
    let caller = request.extensions().get::<DisconnectWatcher>().cloned().unwrap_or_default();
    if http.authenticator.access().mode != AuthMode::Require || caller.is_administrator() {
        return caller.connection().is_some_and(|client| client.local_rejection().is_some());
    }
    let Ok(mut context) = RequestOptions::read(request.method(), request.uri(), request.headers()) else { return true };
    context.take_cookie(request.headers(), http.cluster_id());
    !matches!(http.try_admit(&mut context, &caller, Permission::Public), Some(Ok(Principal::Token(_))))
}

/// Tries a linearizable read, and returns the problem if the read fails.
async fn read_problem(http: &HttpState) -> Option<String> {
    let error = http.node.view(Consistency::Linearizable, 0, Instant::now() + READ_TIMEOUT).await.err()?;
    Some(match error {
        ReadError::Behind { wanted, applied } => {
            format!("this node is catching up: it has applied entry {applied}, but reads require entry {wanted}")
        }
        ReadError::NoLeader | ReadError::NoResponse => UNCONFIRMED.to_owned(),
        ReadError::Busy | ReadError::Stopped => format!("cannot serve reads: {error}"),
    })
}

pub async fn metrics(call: ApiRequest) -> Response {
    let http = &call.http;
    let scope = call.read_scope();
    let failing = &failing_queues(&call).await.unwrap_or_default();
    let health = if http.is_leader() { check_on_this_node(&call, None, failing.clone()).await.ok() } else { None };
    let problems = &health.map_or_default(|health| health.value.problems);
    let attempts = &http.activity.read(&http.node, |record| record.counters.series().clone()).await;
    // A local view: metrics don't need the newest state, and must work without a majority.
    let view = call.status_view(Instant::now()).await.ok();

    let sources = MetricSources {
        node: &http.node,
        waiters: &http.waiters,
        tls: &http.tls,
        auth: http.authenticator.access().mode,
        attempts,
        failing,
        problems,
    };
    let mut text = PrometheusWriter::default();
    metrics::write(&sources, view.as_ref(), scope.as_ref(), &mut text);
    http.metrics.write(&mut text);
    http.overload.write(&mut text);
    metrics::memory::write(http.node.request_budget(), &mut text);

    let mut response = text.into_string().into_response();
    let media = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    response.headers_mut().insert(header::CONTENT_TYPE, media);
    response
}
