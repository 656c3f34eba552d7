//! /v1/openapi.json

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use raftq_api::endpoints::OPENAPI;

pub async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, "application/json")], OPENAPI).into_response()
}
