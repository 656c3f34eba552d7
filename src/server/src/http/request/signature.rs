//! Lets the compiler check a handler's signature against its entry in the table of endpoints.
//!
//! A handler takes the path parameter and the query, if the endpoint has them, and then the request. These traits have
//! no methods, because axum extracts the arguments and calls the handler.

use axum::{extract::Request, response::Response};
use raftq_api::{
    BulkRequest, JobId, Nothing, RerunRequest, StartBatchRequest, WorkerRequest,
    endpoints::{EditRequest, Endpoint, OctetStream, TextBody},
    outbox::RoundRequest,
};

use super::{
    ApiRequest, UploadRequest,
    body::WithBody,
    params::{JobPath, MemberPath, NamePath, QueryParams},
    response::JsonResponse,
};
use crate::http::error::ApiError;

/// A function that can handle the endpoint `E`. As in axum's `Handler`, `Args` is a marker and the argument types.
#[diagnostic::on_unimplemented(
    message = "the handler's path parameter, query, body or response differs from the table's entry for `{E}`"
)]
pub trait Handles<E, Args> {}

/// An argument that holds the path parameter.
pub trait PathArgument {
    type Value;
}

/// An argument that holds a request whose body is a `B`.
pub trait RequestArgument<B> {}

/// The result of a handler whose response body is a `T`.
pub trait HandlerResult<T> {}

impl<E, F, Fut, M, R> Handles<E, (M, R)> for F
where
    E: Endpoint<PathParameter = (), Query = ()>,
    F: FnOnce(R) -> Fut,
    R: RequestArgument<E::Body>,
    Fut: Future<Output: HandlerResult<E::Response>>,
{
}

impl<E, F, Fut, M, P, R> Handles<E, (M, P, R)> for F
where
    E: Endpoint<Query = ()>,
    F: FnOnce(P, R) -> Fut,
    P: PathArgument<Value = E::PathParameter>,
    R: RequestArgument<E::Body>,
    Fut: Future<Output: HandlerResult<E::Response>>,
{
}

impl<E, F, Fut, M, Q, R> Handles<E, (M, QueryParams<Q>, R)> for F
where
    E: Endpoint<PathParameter = (), Query = Q>,
    F: FnOnce(QueryParams<Q>, R) -> Fut,
    R: RequestArgument<E::Body>,
    Fut: Future<Output: HandlerResult<E::Response>>,
{
}

/// With three arguments, the first is the path parameter, or the server's state if the endpoint has no path parameter.
impl<E, F, Fut, M, P, Q, R> Handles<E, (M, P, QueryParams<Q>, R)> for F
where
    E: Endpoint<Query = Q>,
    F: FnOnce(P, QueryParams<Q>, R) -> Fut,
    P: PathArgument<Value = E::PathParameter>,
    R: RequestArgument<E::Body>,
    Fut: Future<Output: HandlerResult<E::Response>>,
{
}

impl PathArgument for JobPath {
    type Value = JobId;
}

impl PathArgument for MemberPath {
    type Value = u64;
}

impl PathArgument for NamePath {
    type Value = String;
}

impl<S> PathArgument for axum::extract::State<S> {
    type Value = ();
}

impl<B> RequestArgument<B> for WithBody<B> {}
impl RequestArgument<()> for ApiRequest {}
impl RequestArgument<Nothing> for ApiRequest {}
impl RequestArgument<OctetStream> for UploadRequest {}
impl RequestArgument<OctetStream> for Request {}

// These bodies have their own decoders, which the handlers call.
impl RequestArgument<BulkRequest> for ApiRequest {}
impl RequestArgument<EditRequest> for ApiRequest {}
impl RequestArgument<RerunRequest> for ApiRequest {}
impl RequestArgument<RoundRequest> for ApiRequest {}
impl RequestArgument<StartBatchRequest> for ApiRequest {}
impl RequestArgument<WorkerRequest> for ApiRequest {}

impl<T> HandlerResult<T> for Result<JsonResponse<T>, ApiError> {}
impl<T, Headers> HandlerResult<T> for Result<(Headers, JsonResponse<T>), ApiError> {}
impl HandlerResult<OctetStream> for Result<Response, ApiError> {}
impl HandlerResult<TextBody> for Result<Response, ApiError> {}
