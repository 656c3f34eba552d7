//! A JSON response and the log index that the response reflects.

use std::marker::PhantomData;

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::Serialize;

use crate::http::error::ApiError;

/// The result of a handler whose response body is a `T`.
pub type JsonResult<T> = Result<JsonResponse<T>, ApiError>;

/// A handler's response, encoded once into a single buffer. Clients can decode it as a `T`.
#[derive(Debug)]
pub struct JsonResponse<T> {
    status: StatusCode,
    /// The log index that the response reflects.
    index: Option<u64>,
    body: Vec<u8>,
    body_type: PhantomData<fn() -> T>,
}

/// A response and the log index that it reflects, if the handler knows that index.
pub struct IndexedResponse {
    pub response: Response,
    pub index: Option<u64>,
}

/// The log index that a router response reflects. The middleware writes the index to `raftq-index`.
#[derive(Clone, Copy, Debug)]
pub struct ResponseIndex(pub u64);

/// The initial buffer capacity. A small response fits without reallocation.
const BODY_BYTES: usize = 256;

impl<T> JsonResponse<T> {
    pub fn json(value: &T) -> Self
    where
        T: Serialize,
    {
        Self::equivalent(value)
    }

    /// Encodes a value of another type whose JSON is a valid `T`, such as a job that borrows from the state. The
    /// compiler cannot check that.
    pub fn equivalent(value: &impl Serialize) -> Self {
        Self::with_size_hint(value, 0)
    }

    /// Like [`JsonResponse::equivalent`], for a response whose lists take about `list_bytes`.
    pub fn with_size_hint(value: &impl Serialize, list_bytes: usize) -> Self {
        let mut body = Vec::with_capacity(BODY_BYTES + list_bytes);
        serde_json::to_writer(&mut body, value).expect("API types have string keys, and writing to memory succeeds");
        Self { status: StatusCode::OK, index: None, body, body_type: PhantomData }
    }

    pub fn at_index(mut self, index: u64) -> Self {
        self.index = Some(index);
        self
    }

    pub fn with_status_code(self, status: u16) -> Self {
        self.with_status(StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR))
    }

    pub fn with_status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// Forgets the type of the body, so that responses of different types can share a code path.
    pub fn untyped(self) -> JsonResponse<()> {
        JsonResponse { status: self.status, index: self.index, body: self.body, body_type: PhantomData }
    }

    pub fn into_indexed(self) -> IndexedResponse {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        IndexedResponse { response, index: self.index }
    }
}

impl<T> IntoResponse for JsonResponse<T> {
    fn into_response(self) -> Response {
        let IndexedResponse { mut response, index } = self.into_indexed();
        if let Some(index) = index {
            response.extensions_mut().insert(ResponseIndex(index));
        }
        response
    }
}
