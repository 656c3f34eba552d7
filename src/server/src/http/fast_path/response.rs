//! Writes HTTP responses as bytes.

use std::{
    cell::Cell,
    io::Write,
    time::{Duration, UNIX_EPOCH},
};

use axum::{
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures::FutureExt;
use http_body_util::BodyExt;
use raftq_common::clock::Clock;
use tokio::time::Instant;

use crate::http::{
    HttpState,
    conn::client_connection::ClientConnection,
    error::ApiError,
    request::{headers, response::JsonResponse},
};

/// The `date` header is formatted again after this long.
const DATE_AGE_MAX: Duration = Duration::from_millis(500);
const DATE_BYTES: usize = "Sun, 22 Nov 2026 18:34:26 GMT".len();
/// The maximum size of a reply's head, not counting the token expiry header.
const HEAD_BYTES: usize = 208;

thread_local! {
    static DATE: Cell<Option<(Instant, [u8; DATE_BYTES])>> = const { Cell::new(None) };
}

/// Appends the response to `out` and returns the status. `ends` marks the connection's last response.
pub fn write_result(
    out: &mut Vec<u8>,
    answer: Result<JsonResponse, ApiError>,
    (http, visitor): (&HttpState, &ClientConnection),
    ends: bool,
    now: Instant,
) -> StatusCode {
    match answer {
        Ok(reply) => {
            let status = reply.status;
            out.reserve(HEAD_BYTES + reply.body.len());
            write_head(out, status, ends, now);
            write_token_expiry(out, visitor);
            out.extend_from_slice(b"content-type: application/json\r\n");
            write_index(out, http, reply.index);
            write_body(out, &reply.body);
            status
        }
        Err(failure) => write_response(out, failure.into_response(), (http, visitor), ends, now),
    }
}

fn write_response(
    out: &mut Vec<u8>,
    response: Response,
    (http, visitor): (&HttpState, &ClientConnection),
    ends: bool,
    now: Instant,
) -> StatusCode {
    let (head, body) = response.into_parts();
    write_head(out, head.status, ends, now);
    write_token_expiry(out, visitor);
    for (name, value) in head.headers.iter().filter(|(name, _)| !is_local_header(name.as_str())) {
        for chunk in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
            out.extend_from_slice(chunk);
        }
    }
    // A response forwarded from the leader already has the header.
    if !head.headers.contains_key(headers::INDEX) {
        write_index(out, http, None);
    }
    // The body is available immediately, both for local failures and for responses that `ApiRequest::send_to_leader`
    // relays.
    let body = body.collect().now_or_never().and_then(Result::ok).unwrap_or_default();
    write_body(out, &body.to_bytes());
    head.status
}

/// Returns whether this node always sets the header, instead of copying it from another node's response.
fn is_local_header(name: &str) -> bool {
    matches!(name, "date" | "cache-control" | "connection" | "content-length" | "transfer-encoding")
        || name == headers::TOKEN_EXPIRES
}

fn write_head(out: &mut Vec<u8>, status: StatusCode, ends: bool, now: Instant) {
    for chunk in ["HTTP/1.1 ", status.as_str(), " ", status.canonical_reason().unwrap_or_default(), "\r\ndate: "] {
        out.extend_from_slice(chunk.as_bytes());
    }
    out.extend_from_slice(&date(now));
    // Matches the middleware's `disable_caching`.
    out.extend_from_slice(b"\r\ncache-control: no-store\r\n");
    if ends {
        out.extend_from_slice(b"connection: close\r\n");
    }
}

/// Writes `raftq-index`: the index that the response reflects, or else this node's applied index.
fn write_index(out: &mut Vec<u8>, http: &HttpState, made_at: Option<u64>) {
    let index = made_at.unwrap_or_else(|| http.applied_index());
    write!(out, "{}: {}.{index}\r\n", headers::INDEX, http.cluster_id()).expect("writing to memory succeeds");
}

fn write_token_expiry(out: &mut Vec<u8>, visitor: &ClientConnection) {
    if let Some(at) = visitor.token_expires_at() {
        write!(out, "{}: {at}\r\n", headers::TOKEN_EXPIRES).expect("writing to memory succeeds");
    }
}

fn write_body(out: &mut Vec<u8>, body: &[u8]) {
    write!(out, "content-length: {}\r\n\r\n", body.len()).expect("writing to memory succeeds");
    out.extend_from_slice(body);
}

fn date(now: Instant) -> [u8; DATE_BYTES] {
    DATE.with(|known| match known.get() {
        Some((at, date)) if now.saturating_duration_since(at) < DATE_AGE_MAX => date,
        Some(_) | None => {
            let wall = UNIX_EPOCH + Duration::from_millis(Clock::system().wall_ms());
            let mut date = [0; DATE_BYTES];
            date.copy_from_slice(httpdate::fmt_http_date(wall).as_bytes());
            known.set(Some((now, date)));
            date
        }
    })
}
