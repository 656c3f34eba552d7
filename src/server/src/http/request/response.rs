//! A JSON response and the log index that the response reflects.

use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::Serialize;

/// A handler's response, encoded once into a single buffer.
#[derive(Debug)]
pub struct JsonResponse {
    status: StatusCode,
    /// The log index that the response reflects.
    index: Option<u64>,
    body: Vec<u8>,
}

/// The log index that a router response reflects. The middleware writes the index to `raftq-index`.
#[derive(Clone, Copy, Debug)]
pub struct ResponseIndex(pub u64);

/// The initial buffer capacity. A small response fits without reallocation.
const BODY_BYTES: usize = 256;

impl JsonResponse {
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        let mut body = Vec::with_capacity(BODY_BYTES);
        serde_json::to_writer(&mut body, value).expect("API types have string keys, and writing to memory succeeds");
        Self { status: StatusCode::OK, index: None, body }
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

    /// Returns the response and the log index that the response reflects.
    pub fn into_parts(self) -> (Response, Option<u64>) {
        let mut response = Response::new(Body::from(self.body));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        (response, self.index)
    }
}

impl IntoResponse for JsonResponse {
    fn into_response(self) -> Response {
        let (mut response, index) = self.into_parts();
        if let Some(index) = index {
            response.extensions_mut().insert(ResponseIndex(index));
        }
        response
    }
}
