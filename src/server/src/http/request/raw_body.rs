//! Reads the bytes of a request body, and checks their size, media type and encoding.

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, Method, header},
};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use raftq_types::error_code::ErrorCode;

use super::headers::RequestOptions;
use crate::http::error::ApiError;

/// The maximum request body size (docs/reference/http-api.md, Limits). This is enough for 10,000 typical jobs, and many
/// bodies of this size fit in memory concurrently.
const BODY_BYTES_MAX: usize = 16 << 20;
/// The maximum body size for requests that need no token. Only login and logout have a body, and a higher limit would
/// let unauthenticated clients exhaust this node's memory.
const BODY_WITHOUT_TOKEN_BYTES_MAX: usize = 1 << 10;
/// How much of an oversized body is read and discarded, so that the client can still receive the error.
const DISCARDED_BYTES_MAX: usize = 256 << 20;

/// A web page can't make a browser send this type to another origin without a preflight request.
pub const OCTET_STREAM: &str = "application/octet-stream";

/// The kind of body that a route accepts.
#[derive(Clone, Copy)]
pub(super) enum BodyFormat {
    Json,
    Bytes,
}

/// Reads the body of a request that needs no token. Reading stops as soon as the body exceeds the limit.
pub(super) async fn read_small_body(context: &RequestOptions, body: Body) -> Result<Bytes, ApiError> {
    let collected = Limited::new(body, BODY_WITHOUT_TOKEN_BYTES_MAX).collect();
    match tokio::time::timeout_at(context.deadline, collected).await {
        Err(_) => Err(body_timeout_error()),
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(ApiError::new(ErrorCode::TooLarge, "the request is too large: the limit without a token is 1 KiB"))
        }
        Ok(Err(_)) => Err(body_read_error()),
    }
}

fn body_timeout_error() -> ApiError {
    ApiError::new(ErrorCode::Timeout, "the request body did not arrive before the deadline")
}

fn body_read_error() -> ApiError {
    ApiError::invalid("body", "the request body is incomplete")
}

pub(super) async fn read_body(context: &RequestOptions, mut body: Body) -> Result<Bytes, ApiError> {
    let collected = tokio::time::timeout_at(context.deadline, Limited::new(&mut body, BODY_BYTES_MAX).collect());
    match collected.await {
        Err(_) => Err(body_timeout_error()),
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            // The response is the same if the deadline expires here.
            let _ = tokio::time::timeout_at(context.deadline, discard(body)).await;
            Err(body_too_large_error())
        }
        Ok(Err(_)) => Err(body_read_error()),
    }
}

/// Returns whether a client that sent `Expect: 100-continue` declared an oversized body. The request is then rejected
/// before the client sends the body.
pub(super) fn is_announced_too_large(headers: &HeaderMap) -> bool {
    let announced = || headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<u64>().ok());
    headers.contains_key(header::EXPECT) && announced().is_some_and(|length| length > BODY_BYTES_MAX as u64)
}

/// Discards the rest of the body. Closing the connection while the client is still sending would make the client lose
/// the response.
pub(super) async fn discard(mut body: Body) {
    let mut discarded = 0;
    while discarded < DISCARDED_BYTES_MAX {
        let Some(Ok(frame)) = body.frame().await else { return };
        discarded += frame.data_ref().map_or(0, Bytes::len);
    }
}

pub(super) fn body_too_large_error() -> ApiError {
    ApiError::new(ErrorCode::TooLarge, "the request is too large: the limit is 16 MiB; split it into smaller requests")
}

/// Rejects unexpected media types, because a web page can make a browser send some of them without a preflight request.
pub(super) fn check_media_type(
    method: &Method,
    headers: &HeaderMap,
    body: &Bytes,
    format: BodyFormat,
) -> Result<(), ApiError> {
    if body.is_empty() || method == Method::GET || method == Method::HEAD {
        return Ok(());
    }
    check_encoding(headers)?;

    let mut types = headers.get_all(header::CONTENT_TYPE).iter();
    let media_type = types.next().filter(|_| types.next().is_none()).and_then(|value| value.to_str().ok());
    let expected = match format {
        BodyFormat::Bytes if media_type != Some(OCTET_STREAM) => OCTET_STREAM,
        BodyFormat::Json if !media_type.is_some_and(is_json) => "application/json",
        BodyFormat::Bytes | BodyFormat::Json => return Ok(()),
    };
    Err(ApiError::new(ErrorCode::UnsupportedMediaType, format!("unsupported content type: expected {expected}")))
}

/// Whether this is `application/json`, with any parameters.
fn is_json(media_type: &str) -> bool {
    let media = media_type.split(';').next().unwrap_or_default().trim();
    media.eq_ignore_ascii_case("application/json")
}

/// Rejects encoded bodies, because a compressed body would be parsed as if it were uncompressed.
pub fn check_encoding(headers: &HeaderMap) -> Result<(), ApiError> {
    if has_only_encoding(headers, &header::CONTENT_ENCODING, "identity")
        && has_only_encoding(headers, &header::TRANSFER_ENCODING, "chunked")
    {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::UnsupportedMediaType,
        "unsupported content encoding; send the body without an encoding such as gzip",
    ))
}

/// Whether every coding that this header lists is `coding`.
fn has_only_encoding(headers: &HeaderMap, name: &HeaderName, coding: &str) -> bool {
    let listed = headers.get_all(name).iter().flat_map(|codings| codings.as_bytes().split(|byte| *byte == b','));
    listed.into_iter().all(|listed| listed.trim_ascii().eq_ignore_ascii_case(coding.as_bytes()))
}
