//! Reads the bytes of a request body, and checks their size, media type and encoding.

use axum::{
    body::{Body, Bytes},
    http::{HeaderMap, HeaderName, Method, header},
};
use bytes::BytesMut;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Body as _;
use raftq_raft::{MemoryPermit, SMALL_BYTES_MAX};
use raftq_types::error_code::ErrorCode;
use tokio::time::{Instant, timeout_at};

use super::{
    headers::RequestOptions,
    memory::{BodyMemory, fit_to_body, value_bytes},
};
use crate::http::{error::ApiError, response_body::STALL_TIMEOUT};

/// The maximum request body size (docs/reference/http-api.md, Limits). This is enough for 10,000 typical jobs.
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
    match timeout_at(context.deadline, collected).await {
        Err(_) => Err(body_timeout_error()),
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            Err(ApiError::new(ErrorCode::TooLarge, "the request is too large: the limit without a token is 1 KiB"))
        }
        Ok(Err(_)) => Err(body_read_error()),
    }
}

fn body_timeout_error() -> ApiError {
    ApiError::new(ErrorCode::Timeout, "the request body stalled, or did not arrive before the deadline")
}

fn body_read_error() -> ApiError {
    ApiError::invalid("body", "the request body is incomplete")
}

/// Reads a body. A large body comes with the permit for its memory.
pub(super) async fn read_body(
    context: &RequestOptions,
    headers: &HeaderMap,
    mut body: Body,
    memory: BodyMemory<'_>,
) -> Result<(Bytes, Option<MemoryPermit>), ApiError> {
    let mut start = Bytes::new();
    while start.len().saturating_add(body.size_hint().lower() as usize) <= SMALL_BYTES_MAX {
        match next_chunk(&mut body, context.deadline).await? {
            // A small body usually arrives in one chunk.
            Some(chunk) if start.is_empty() => start = chunk,
            Some(chunk) => {
                let mut joined = BytesMut::from(start);
                joined.extend_from_slice(&chunk);
                start = joined.freeze();
            }
            None => return Ok((start, None)),
        }
    }

    // Boxed, because few bodies are large, but every request's future would otherwise reserve the memory.
    Box::pin(async move {
        // A client that expects `100 Continue` sends nothing until the body is read.
        let is_sending = !start.is_empty() || !headers.contains_key(header::EXPECT);
        let length = body.size_hint().exact().map(|rest| start.len().saturating_add(rest as usize));
        let reserved = match length {
            Some(length) if length > BODY_BYTES_MAX => Err(body_too_large_error()),
            _ => memory.reserve(length.unwrap_or(BODY_BYTES_MAX), context.deadline).await,
        };
        match reserved {
            Ok(permit) => read_large_body(context, start, body, permit).await,
            Err(error) if is_sending => Err(discard(context, body, error).await),
            Err(error) => Err(error),
        }
    })
    .await
}

async fn read_large_body(
    context: &RequestOptions,
    start: Bytes,
    mut body: Body,
    mut permit: MemoryPermit,
) -> Result<(Bytes, Option<MemoryPermit>), ApiError> {
    let mut text = Vec::with_capacity(start.len() + body.size_hint().lower() as usize);
    let mut values = 0;
    let mut next = Some(start);
    while let Some(chunk) = next {
        if text.len() + chunk.len() > BODY_BYTES_MAX {
            drop((text, permit));
            return Err(discard(context, body, body_too_large_error()).await);
        }
        values += value_bytes(&chunk);
        text.extend_from_slice(&chunk);
        // hyper reuses its buffer only if no chunk refers to it.
        drop(chunk);
        next = next_chunk(&mut body, context.deadline.min(Instant::now() + STALL_TIMEOUT)).await?;
    }

    fit_to_body(&mut permit, text.len(), values, context.deadline).await?;
    Ok((text.into(), Some(permit)))
}

async fn next_chunk(body: &mut Body, deadline: Instant) -> Result<Option<Bytes>, ApiError> {
    if body.is_end_stream() {
        return Ok(None);
    }
    let frame = timeout_at(deadline, body.frame()).await.map_err(|_| body_timeout_error())?;
    Ok(frame.transpose().map_err(|_| body_read_error())?.and_then(|frame| frame.into_data().ok()))
}

/// Discards the rest of the body, and returns `error`. Closing the connection while the client is still sending would
/// make the client lose the response.
pub(super) async fn discard(context: &RequestOptions, mut body: Body, error: ApiError) -> ApiError {
    let mut discarded = 0;
    while discarded < DISCARDED_BYTES_MAX
        && Instant::now() < context.deadline
        && let Ok(Some(chunk)) = next_chunk(&mut body, context.deadline).await
    {
        discarded += chunk.len();
    }
    error
}

fn body_too_large_error() -> ApiError {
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
