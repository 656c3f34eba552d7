//! Decides what the outcome of one attempt means for the call. These are pure functions, so that a test can list every
//! case.

use hyper::{HeaderMap, StatusCode, header};
use raftq_api::ErrorBody;
use raftq_common::net::Authority;
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;

use super::{
    Call,
    error::ResponseError,
    transport::{Answer, TransportError},
};

/// A node sends this header with every response.
const INDEX_HEADER: &str = "raftq-index";

#[derive(Debug)]
pub(super) enum RetryDecision {
    Done(Answer),
    /// Send the request to this node.
    Redirect(Authority),
    /// Retry the request after a backoff.
    Retry(RetryReason),
    Rejected(ErrorBody),
    /// The response is too large to read.
    Oversized,
}

/// The reason for a retry.
#[derive(Debug, thiserror::Error)]
pub(super) enum RetryReason {
    #[error("{0}")]
    NotSent(String),
    #[error("{0}")]
    Lost(String),
    #[error("no answer in time")]
    Silent,
    /// There is no leader. The string is the reason, if the node reported one.
    #[error("no leader")]
    NoLeader(Option<String>),
    #[error("the node gave up waiting")]
    TimedOut,
    #[error("the node does not know the outcome")]
    Unknown,
    /// Too many requests wait on the node.
    #[error("{}", .0.message)]
    Busy(ErrorBody),
    /// The node had an internal error during a read.
    #[error("{}", .0.message)]
    Failed(ErrorBody),
    /// The response does not come from a node, but from a proxy or an unrelated server.
    #[error("status {} without a raftq response; the address might be a peer port or another server", .0.as_u16())]
    Foreign(StatusCode),
}

impl RetryReason {
    /// Returns whether a write may be in the log even though it was not acknowledged.
    pub fn may_have_happened(&self) -> bool {
        match self {
            // A proxy sends these statuses after it has forwarded the request.
            RetryReason::Foreign(status) => status.is_success() || status.is_server_error(),
            _ => matches!(self, RetryReason::Lost(_) | RetryReason::Silent | RetryReason::Unknown),
        }
    }

    /// Returns whether the node responded at all.
    pub fn has_response(&self) -> bool {
        !matches!(self, RetryReason::NotSent(_) | RetryReason::Lost(_) | RetryReason::Silent | RetryReason::Foreign(_))
    }
}

pub(super) fn decide(call: &Call, outcome: Result<Answer, TransportError>) -> RetryDecision {
    match outcome {
        Err(TransportError::NotSent(cause)) => RetryDecision::Retry(RetryReason::NotSent(cause)),
        Err(TransportError::Lost(cause)) => RetryDecision::Retry(RetryReason::Lost(cause)),
        Err(TransportError::Silent) => RetryDecision::Retry(RetryReason::Silent),
        Err(TransportError::Oversized) => RetryDecision::Oversized,
        Ok(answer) if answer.status.is_success() && is_foreign_page(&answer.headers) => decide_foreign(answer.status),
        Ok(answer) if answer.status.is_success() => RetryDecision::Done(answer),
        Ok(answer) if answer.status == StatusCode::TEMPORARY_REDIRECT => decide_redirect(&answer),
        Ok(answer) => decide_rejection(call, &answer),
    }
}

/// Returns whether the response is another server's page, such as a maintenance notice with status 200.
pub(super) fn is_foreign_page(headers: &HeaderMap) -> bool {
    let media_type = headers.get(header::CONTENT_TYPE);
    media_type.is_some_and(|value| !value.as_bytes().starts_with(b"application/json"))
        && !headers.contains_key(INDEX_HEADER)
}

pub(super) fn decide_foreign(status: StatusCode) -> RetryDecision {
    match status {
        // The proxy has lost its connection to the node, perhaps after it forwarded the request.
        StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT => {
            RetryDecision::Retry(RetryReason::Lost(format!("a proxy responded with status {}", status.as_u16())))
        }
        StatusCode::PAYLOAD_TOO_LARGE => RetryDecision::Rejected(ErrorBody::new(
            ErrorCode::TooLarge.as_str(),
            "cannot send the request: it is too large for a proxy; raise the proxy's body limit",
        )),
        _ => RetryDecision::Retry(RetryReason::Foreign(status)),
    }
}

fn decide_redirect(answer: &Answer) -> RetryDecision {
    let location = answer.headers.get(header::LOCATION).and_then(|value| value.to_str().ok());
    match location.and_then(Authority::parse).or_else(|| leader_address(answer)) {
        Some(leader) => RetryDecision::Redirect(leader),
        None => decide_foreign(answer.status),
    }
}

/// The leader's api address from `details.leader`.
fn leader_address(answer: &Answer) -> Option<Authority> {
    let error = decode_error(answer)?;
    let leader = error.details.get("leader")?;
    Authority::parse(leader.as_str().or_else(|| leader["api"].as_str())?)
}

/// The reason why there is no leader.
fn no_leader_reason(error: &ErrorBody) -> Option<String> {
    Some(error.details.get("problem")?.as_str()?.to_owned())
}

/// Decodes the error in a node's response.
pub(super) fn decode_error(answer: &Answer) -> Option<ErrorBody> {
    #[derive(Deserialize)]
    struct Envelope {
        error: ResponseError,
    }
    serde_json::from_slice(&answer.body).ok().map(|Envelope { error }| error.into())
}

/// Returns whether this rejection came from the log, so that a retry with the same key gets the same result. Nodes
/// reject other requests before proposing them, for example because the disk is full or the token has changed.
/// Membership requests have no key in the log.
pub(super) fn is_from_log(call: &Call, refused: &ErrorBody) -> bool {
    let is_state_rejection = matches!(
        ErrorCode::parse(&refused.code),
        Some(
            ErrorCode::Conflict
                | ErrorCode::StaleLease
                | ErrorCode::NotClaimed
                | ErrorCode::Claimed
                | ErrorCode::NotCancelable
                | ErrorCode::Canceling
                | ErrorCode::Finished
                | ErrorCode::NotFinal
                | ErrorCode::Aborted
                | ErrorCode::QueueFull
                | ErrorCode::Drained
        )
    );
    let is_missing = refused.code == ErrorCode::NotFound && !is_unknown_route(refused);
    (is_state_rejection || is_missing) && !call.is_membership_change()
}

/// Returns whether the node does not know the path. A `not_found` error for a missing resource has details.
fn is_unknown_route(refused: &ErrorBody) -> bool {
    refused.code == ErrorCode::NotFound && refused.details.is_empty()
}

fn decide_rejection(call: &Call, answer: &Answer) -> RetryDecision {
    let Some(error) = decode_error(answer) else { return decide_foreign(answer.status) };
    match ErrorCode::parse(&error.code) {
        Some(ErrorCode::NoLeader | ErrorCode::NotLeader) => match leader_address(answer) {
            Some(leader) => RetryDecision::Redirect(leader),
            None => RetryDecision::Retry(RetryReason::NoLeader(no_leader_reason(&error))),
        },
        // A timeout with details explains the delay, so the caller decides whether to keep waiting.
        Some(ErrorCode::Timeout) if error.details.is_empty() => RetryDecision::Retry(RetryReason::TimedOut),
        Some(ErrorCode::Busy) => RetryDecision::Retry(RetryReason::Busy(error)),
        Some(ErrorCode::OutcomeUnknown) => RetryDecision::Retry(RetryReason::Unknown),
        // The node itself failed. A write is safe to retry with its key, and only a response reveals its outcome.
        Some(ErrorCode::Internal) if call.is_write() => RetryDecision::Retry(RetryReason::Unknown),
        Some(ErrorCode::Internal) if call.is_persistent() => RetryDecision::Retry(RetryReason::Failed(error)),
        _ => RetryDecision::Rejected(error),
    }
}
