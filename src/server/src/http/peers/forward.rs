//! Forwards a request to the leader, once, for clients that cannot follow a redirect (`raftq-forward: 1`).

use std::{sync::Arc, time::Duration};

use axum::{
    body::Body,
    http::{HeaderValue, Request, header},
    response::Response,
};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use raftq_common::{
    os::rlimit::{self, DescriptorBudget},
    sync::Mutex,
    tls::{Connector, TlsPort},
};
use raftq_raft::{LeaderInfo, SMALL_BYTES_MAX};
use raftq_types::error_code::ErrorCode;
use tokio::{sync::Semaphore, time::Instant};

use crate::http::{
    error::ApiError,
    request::{
        ApiRequest,
        headers::{self, forwarded_headers},
    },
};

/// How long to wait for a response from a leader that is transferring leadership. That node still completes the request
/// or reports that nothing changed. This is also how long a claim's first attempt can take after the client has stopped
/// sending.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long writes use the peer port after the leader's client port was unreachable.
const UNREACHABLE_COOLDOWN: Duration = Duration::from_secs(30);

/// A pool of connections to the API addresses of other nodes.
pub struct Forwarder {
    client: Client<Connector, Full<Bytes>>,
    /// This node's ID, for the header that prevents forwarding loops.
    id: u64,
    /// Limits concurrent forwards. Each request uses a connection, and too many connections would prevent the node from
    /// opening files.
    permits: Semaphore,
    /// The last time that the leader's client address was unreachable.
    failed_at: Mutex<Option<Instant>>,
}

impl Forwarder {
    /// `port` is this node's API port. Connections to other nodes use the same TLS settings.
    pub fn new(id: u64, port: Arc<TlsPort>) -> Self {
        let permits = Semaphore::new(DescriptorBudget::from_limit(rlimit::limit()).forwards);
        Self {
            client: Client::builder(TokioExecutor::new())
                .http1_max_buf_size(SMALL_BYTES_MAX)
                .build(Connector::for_node(port)),
            id,
            permits,
            failed_at: Mutex::default(),
        }
    }

    /// Returns whether the leader's client address was recently unreachable. The peer address may still work.
    pub fn is_unreachable(&self) -> bool {
        self.failed_at.lock().is_some_and(|at| at.elapsed() < UNREACHABLE_COOLDOWN)
    }

    pub async fn forward(&self, call: &ApiRequest, leader: &LeaderInfo) -> Result<Response, ApiError> {
        let Ok(Ok(_permit)) = tokio::time::timeout(call.context.time_left(), self.permits.acquire()).await else {
            return Err(ApiError::new(
                ErrorCode::Busy,
                format!("too many requests are being forwarded by this node; send the request to {}", leader.api),
            ));
        };

        let ticket = if call.is_relayed_as_administrator() {
            Some(Box::pin(admin_ticket(call, leader.id)).await?)
        } else {
            None
        };
        let time_left = call.context.time_left();
        let mut request = self.request(call, leader, time_left)?;
        if let Some(ticket) = ticket {
            request.headers_mut().insert(headers::ADMIN_TICKET, ticket);
        }

        let result = tokio::time::timeout(time_left + call.context.wait, self.client.request(request));
        let result = tokio::select! {
            result = result => result,
            () = until_leader_changes(call, leader.id) => return Err(ApiError::outcome_unknown()),
            () = until_client_disconnects(call, Instant::now()) => return Err(ApiError::outcome_unknown()),
        };

        // Once any byte may have reached the leader, the outcome is unknown and must not be reported as a failure.
        match result {
            Err(_) => Err(ApiError::outcome_unknown()),
            // The connection failed before any byte was sent, typically because the leader has just stopped.
            Ok(Err(error)) if error.is_connect() => {
                // Requests also go to other members, whose failures imply nothing about the leader.
                if call.http.other_leader().is_none_or(|now| now.id == leader.id) {
                    *self.failed_at.lock() = Some(Instant::now());
                }
                Err(ApiError::no_leader())
            }
            Ok(Err(_)) => Err(ApiError::outcome_unknown()),
            Ok(Ok(response)) => Ok(response.map(Body::new)),
        }
    }

    fn request(
        &self,
        call: &ApiRequest,
        leader: &LeaderInfo,
        time_left: Duration,
    ) -> Result<Request<Full<Bytes>>, ApiError> {
        let mut request = Request::builder()
            .method(call.context.method().clone())
            .uri(format!("http://{}{}", leader.api, call.context.path))
            .header(headers::FORWARDED, self.id)
            .header(headers::TIMEOUT, time_left.as_millis().max(1).to_string())
            .body(Full::new(call.body.clone()))
            .map_err(|_| ApiError::internal())?;

        request.headers_mut().extend(forwarded_headers(&call.headers));
        if let Some(secret) = call.context.credentials.secret() {
            let mut value =
                HeaderValue::try_from(format!("Bearer {}", secret.reveal())).map_err(|_| ApiError::internal())?;
            value.set_sensitive(true);
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        Ok(request)
    }
}

/// If the member does not respond, nothing has been sent, and the client can retry.
async fn admin_ticket(call: &ApiRequest, member: u64) -> Result<HeaderValue, ApiError> {
    let ticket = call.http.node.request_admin_ticket(member).await.ok_or_else(ApiError::no_leader)?;
    let mut value = HeaderValue::try_from(ticket).map_err(|_| ApiError::internal())?;
    value.set_sensitive(true);
    Ok(value)
}

/// Completes once another node is the leader. The original target may be frozen or partitioned, and the client should
/// not have to wait for that node.
async fn until_leader_changes(call: &ApiRequest, leader_id: u64) {
    let mut leadership = call.http.leadership();
    let changed =
        leadership.wait_for(|now| now.leader.as_ref().is_some_and(|leader| leader.id != leader_id)).await.is_ok();
    if !changed {
        return std::future::pending().await;
    }
    tokio::time::sleep(LATE_RESPONSE_TIMEOUT).await;
}

/// Completes once the client of a waiting claim stops sending. Otherwise the leader would keep waiting and grant jobs
/// to a disconnected client.
async fn until_client_disconnects(call: &ApiRequest, forwarded_at: Instant) {
    if call.context.wait.is_zero() {
        return std::future::pending().await;
    }
    call.caller.read_closed().await;
    // The client may have closed only its sending side, so allow time for the result of the leader's first attempt.
    tokio::time::sleep_until(forwarded_at + LATE_RESPONSE_TIMEOUT).await;
}
