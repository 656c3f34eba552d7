//! Path and query parameters, with raftq's own error messages.

use axum::{
    extract::{FromRequestParts, Path, Request},
    http::request::Parts,
    middleware::Next,
    response::{IntoResponse, Response},
};
use raftq_api::{NameProblem, near};
use raftq_types::{ids::JobId, refusal::Refusal};
use serde::de::DeserializeOwned;
use serde_path_to_error::Segment;

use crate::http::error::Failure;

/// The job's `{id}` in a path.
pub struct JobPath(pub JobId);

/// A member's `{id}` in a path.
pub struct NumberPath(pub u64);

/// `{name}` in a path, percent-decoded.
pub struct NamePath(pub String);

/// The query string. Unknown parameters are rejected.
pub struct Params<T>(pub T);

impl<S: Send + Sync> FromRequestParts<S> for JobPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        NumberPath::from_request_parts(parts, state).await.map(|NumberPath(id)| Self(JobId(id)))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NumberPath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let NamePath(text) = NamePath::from_request_parts(parts, state).await?;
        text.parse().map(Self).map_err(|_| Failure::invalid("id", "an id is a whole number"))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for NamePath {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Failure> {
        let path = Path::<String>::from_request_parts(parts, state).await;
        path.map(|Path(text)| Self(text)).map_err(|_| Failure::invalid("path", "the path is not percent-encoded UTF-8"))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Failure> {
        decode(parts.uri.query().unwrap_or_default()).map(Self).map_err(Failure::Refused)
    }
}

/// Rejects any query parameter, for routes that have none. Ignoring a parameter such as `cancel?kill=true` would
/// silently disregard the client's intent.
pub fn refuse_any(path_and_query: &str) -> Result<(), Failure> {
    let Some((_, query)) = path_and_query.split_once('?').filter(|(_, query)| !query.is_empty()) else { return Ok(()) };
    let name = query.split(['=', '&']).next().unwrap_or_default();
    Err(Failure::invalid(name, NOT_HERE))
}

/// The middleware form of `refuse_any`.
pub async fn none(request: Request, next: Next) -> Response {
    let path = request.uri().path_and_query().map_or("", |path| path.as_str());
    match refuse_any(path) {
        Ok(()) => next.run(request).await,
        Err(failure) => failure.into_response(),
    }
}

const NOT_HERE: &str = "there is no such parameter here";

/// Decodes a query string. The error identifies the invalid parameter.
fn decode<T: DeserializeOwned>(query: &str) -> Result<T, Refusal> {
    let pairs = serde_urlencoded::Deserializer::new(form_urlencoded::parse(query.as_bytes()));
    serde_path_to_error::deserialize(pairs).map_err(|error| refusal(error.path(), &error.inner().to_string()))
}

fn refusal(path: &serde_path_to_error::Path, message: &str) -> Refusal {
    match NameProblem::read(message) {
        Some(NameProblem::Unknown { name, known }) => {
            let meant = near(name, &known).map(|meant| format!("; perhaps {meant} is meant")).unwrap_or_default();
            Refusal::invalid(name, format!("{NOT_HERE}{meant}"))
        }
        Some(NameProblem::Missing { name }) => Refusal::invalid(name, "this parameter is needed"),
        Some(NameProblem::Duplicate { name }) => Refusal::invalid(name, "say this parameter once"),
        None => match path.iter().next() {
            Some(Segment::Map { key }) => Refusal::invalid(key.as_str(), advice(message)),
            _ => Refusal::invalid("query", message),
        },
    }
}

/// Turns the messages of the number and bool parsers into advice.
fn advice(message: &str) -> &str {
    match message {
        "invalid digit found in string" | "cannot parse integer from empty string" => "give a whole number",
        "number too large to fit in target type" => "the number is too large",
        "provided string was not `true` or `false`" => "give true or false",
        other => other,
    }
}
