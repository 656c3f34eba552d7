//! Request failures and their responses. All errors share one JSON shape, each code maps to one HTTP status, and
//! internal error text is never exposed.

use axum::{
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use raftq_api::{ErrorBody, ErrorEnvelope, LeaderView, status_of};
use raftq_raft::LeaderInfo;
use raftq_types::{error_code::ErrorCode, refusal::Refusal};

use super::request::response::JsonResponse;

/// With typical timeouts, an election takes less time than this.
const RETRY_AFTER_S: &str = "1";

/// The authentication challenge (RFC 6750, section 3). Browsers do not recognize this scheme, so they do not prompt for
/// a password.
const CHALLENGE: &str = r#"Bearer realm="raftq""#;

#[derive(Debug)]
pub enum ApiError {
    /// The queue rejected the command.
    Rejected(Refusal),
    /// The HTTP layer rejected the request.
    Http(ErrorBody),
    /// Only the leader can handle the request, so the client is redirected.
    Redirect { leader: LeaderInfo, scheme: &'static str, path: String },
    /// The leader's response to a request that this node forwarded. The response can be a success.
    Forwarded(Box<Response>),
}

impl ApiError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Http(ErrorBody::new(code.as_str(), message))
    }

    pub fn invalid(field: &str, message: &str) -> Self {
        Self::Rejected(Refusal::invalid(field, message))
    }

    pub fn no_leader() -> Self {
        Self::new(
            ErrorCode::NoLeader,
            "the cluster has no leader that a majority can reach; nothing was changed, so you can retry",
        )
    }

    pub fn busy() -> Self {
        let error = ErrorBody::new(ErrorCode::Busy.as_str(), "too many requests are pending; retry shortly");
        Self::Http(error.with("cause", "overloaded"))
    }

    pub fn outcome_unknown() -> Self {
        Self::new(
            ErrorCode::OutcomeUnknown,
            "the outcome of the request is unknown; retry with the same idempotency key",
        )
    }

    pub fn timeout() -> Self {
        Self::new(ErrorCode::Timeout, "the request timed out; retry, or allow more time with raftq-timeout-ms")
    }

    /// The state machine returned a result that belongs to a different command type. This is a bug in raftq, and the
    /// command was applied.
    pub fn unexpected_result() -> Self {
        tracing::error!("a command returned the result of another command type");
        Self::internal()
    }

    /// An error whose details the client does not need. The caller must have logged them.
    pub fn internal() -> Self {
        Self::new(ErrorCode::Internal, "internal error; see this node's log")
    }
}

impl From<Refusal> for ApiError {
    fn from(refusal: Refusal) -> Self {
        Self::Rejected(refusal)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        match self {
            ApiError::Rejected(refusal) => error_response(refusal.into()),
            ApiError::Http(body) => error_response(body),
            ApiError::Redirect { leader, scheme, path } => redirect_response(&leader, scheme, &path),
            ApiError::Forwarded(response) => *response,
        }
    }
}

fn error_response(body: ErrorBody) -> Response {
    let status = status_of(&body.code);
    let is_transient = matches!(ErrorCode::parse(&body.code), Some(ErrorCode::NoLeader | ErrorCode::Unavailable));
    let mut response = JsonResponse::json(&ErrorEnvelope { error: body }).with_status_code(status).into_response();
    if status == StatusCode::UNAUTHORIZED.as_u16() {
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(CHALLENGE));
    }
    if is_transient {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static(RETRY_AFTER_S));
    }
    response
}

fn redirect_response(leader: &LeaderInfo, scheme: &str, path: &str) -> Response {
    let Ok(location) = HeaderValue::from_str(&format!("{scheme}://{}{path}", leader.api)) else {
        return ApiError::internal().into_response();
    };
    let body = ErrorBody::new(ErrorCode::NotLeader.as_str(), "another node is the leader; send the request there")
        .with("leader", serde_json::json!(LeaderView { id: leader.id, api: leader.api.clone() }));
    let mut response =
        JsonResponse::json(&ErrorEnvelope { error: body }).with_status(StatusCode::TEMPORARY_REDIRECT).into_response();
    response.headers_mut().insert(header::LOCATION, location);
    response
}
