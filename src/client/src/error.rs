//! The ways in which a call may fail, sorted by what the caller should do.

use std::borrow::Cow;

use raftq_api::ErrorBody;
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{Map, Value};

#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing was sent: the client could not connect to any node.
    #[error("cannot reach any of {servers} ({cause})")]
    Unreachable { servers: String, cause: String },
    /// Nodes respond, but there is no leader. Nothing was applied. `problem` is the reason, if a node reported one.
    #[error("no leader among {servers}: {}", .problem.as_deref().unwrap_or("more than half of the members must be up"))]
    NoLeader { servers: String, problem: Option<String> },
    /// The cluster rejected the request. Nothing was applied, and a retry would be rejected too.
    #[error("{}", .0.message)]
    Refused(ErrorBody),
    /// A write was sent but no response arrived. It may have been applied, or may be applied later. Retry with the same
    /// idempotency key.
    #[error("the outcome is unknown ({cause}): it may have been done; look before repeating it (key {key})")]
    OutcomeUnknown { key: String, cause: String },
    /// A read timed out.
    #[error("no answer from {servers} in time ({cause})")]
    Timeout { servers: String, cause: String },
    /// The response is not understood, because the server is a different program or a newer raftq.
    #[error("cannot understand the response of {server}: {message}")]
    Protocol { server: String, message: String },
    /// The request could not be built.
    #[error("{0}")]
    Usage(String),
}

impl ClientError {
    /// Returns the public error code if the cluster rejected the request.
    pub fn code(&self) -> Option<&str> {
        match self {
            ClientError::Refused(error) => Some(&error.code),
            _ => None,
        }
    }

    /// Returns the error code if the cluster rejected the request with a code that this version knows.
    pub(crate) fn known_code(&self) -> Option<ErrorCode> {
        self.code().and_then(ErrorCode::parse)
    }
}

/// An error in a response. Unlike [`ErrorBody`], this type accepts `"details": null`.
#[derive(Debug, Deserialize)]
pub(crate) struct ResponseError {
    code: String,
    message: String,
    details: Option<Map<String, Value>>,
}

impl From<ResponseError> for ErrorBody {
    fn from(error: ResponseError) -> Self {
        Self { code: Cow::Owned(error.code), message: error.message, details: error.details.unwrap_or_default() }
    }
}

impl From<ResponseError> for ClientError {
    fn from(error: ResponseError) -> Self {
        Self::Refused(error.into())
    }
}

/// Reports a successful response that does not have the expected content.
pub(crate) fn unexpected_response(message: impl Into<String>) -> ClientError {
    ClientError::Protocol { server: "the node".into(), message: message.into() }
}
