//! Path and query parameters, with raftq's own error messages.

use std::time::Duration;

use axum::{
    extract::{FromRequestParts, Path, Request},
    http::request::Parts,
    middleware::Next,
    response::{IntoResponse, Response},
};
use raftq_api::{FieldNameError, WAIT_MS_MAX, near};
use raftq_types::{ids::JobId, refusal::Refusal};
use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;

use crate::http::error::ApiError;

/// The job's `{id}` in a path.
pub struct JobPath(pub JobId);

/// A member's `{id}` in a path.
pub struct MemberPath(pub u64);

/// `{name}` in a path, percent-decoded.
pub struct NamePath(pub String);

/// The query string. Unknown parameters are rejected.
pub struct QueryParams<T>(pub T);

impl<S: Send + Sync> FromRequestParts<S> for JobPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let NamePath(text) = NamePath::from_request_parts(parts, state).await?;
        text.parse().map(|id| Self(JobId(id))).map_err(|_| ApiError::invalid("id", "expected an integer job ID"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for MemberPath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let NamePath(text) = NamePath::from_request_parts(parts, state).await?;
        text.parse().map(Self).map_err(|_| ApiError::invalid("id", "expected an integer node ID"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NamePath {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        path.map(|Path(text)| Self(text))
            .map_err(|_| ApiError::invalid("path", "the path is not percent-encoded UTF-8"))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        decode(parts.uri.query().unwrap_or_default()).map(Self).map_err(ApiError::Rejected)
    }
}

/// Returns the duration of a long poll, which the parameter `name` has requested.
pub fn parse_wait(name: &str, wait_ms: u64) -> Result<Duration, ApiError> {
    if wait_ms > WAIT_MS_MAX {
        return Err(ApiError::invalid(name, "expected at most 60000; repeat the request to wait longer"));
    }
    Ok(Duration::from_millis(wait_ms))
}

/// Rejects any query parameter, for routes that have none. Ignoring a parameter such as `cancel?kill=true` would
/// silently disregard the client's intent.
pub fn reject_any(path_and_query: &str) -> Result<(), ApiError> {
    let Some((_, query)) = path_and_query.split_once('?').filter(|(_, query)| !query.is_empty()) else { return Ok(()) };
    let name = query.split(['=', '&']).next().unwrap_or_default();
    Err(ApiError::invalid(name, NO_PARAMETERS_MESSAGE))
}

/// The middleware form of `reject_any`.
pub async fn reject_any_middleware(request: Request, next: Next) -> Response {
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    match reject_any(path) {
        Ok(()) => next.run(request).await,
        Err(failure) => failure.into_response(),
    }
}

const NO_PARAMETERS_MESSAGE: &str = "unknown parameter";

/// Decodes a query string. The error identifies the invalid parameter.
fn decode<T: DeserializeOwned>(query: &str) -> Result<T, Refusal> {
    let pairs = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
    serde_path_to_error::deserialize(pairs).map_err(|error| parameter_error(error.path(), &error.inner().to_string()))
}

fn parameter_error(path: &serde_path_to_error::Path, message: &str) -> Refusal {
    match FieldNameError::parse(message) {
        Some(FieldNameError::Unknown { name, known }) => {
            let suggestion = near(name, &known).map_or_default(|suggestion| format!("; did you mean {suggestion}?"));
            Refusal::invalid(name, format!("{NO_PARAMETERS_MESSAGE}{suggestion}"))
        }
        Some(FieldNameError::Missing { name }) => Refusal::invalid(name, "missing required parameter"),
        Some(FieldNameError::Duplicate { name }) => Refusal::invalid(name, "duplicate parameter; specify it only once"),
        None => match path.iter().next() {
            Some(Segment::Map { key }) => Refusal::invalid(key.as_str(), parse_hint(message)),
            _ => Refusal::invalid("query", message),
        },
    }
}

/// Turns the messages of the number and bool parsers into advice.
fn parse_hint(message: &str) -> &str {
    match message {
        "invalid digit found in string" | "cannot parse integer from empty string" => "expected an integer",
        "number too large to fit in target type" => "the number is too large",
        "provided string was not `true` or `false`" => "expected true or false",
        other => other,
    }
}
