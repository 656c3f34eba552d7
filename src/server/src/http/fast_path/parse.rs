//! Recognizes plain requests to the fast path's routes.

use std::mem::MaybeUninit;

use axum::http::Method;
use raftq_types::ids::JobId;

use super::{FAST_ROUTES, FastRoute, SHOW_ROUTE};
use crate::http::{
    middleware::is_known_host,
    request::{INLINE_DECODE_BYTES_MAX, headers::RequestHeaders, is_json},
};

/// Requests with more headers go to hyper.
const HEADERS_MAX: usize = 32;
/// Requests with longer heads go to hyper.
const HEAD_BYTES_MAX: usize = 16 << 10;
const WRITES: &[u8] = b"POST /v1/";
const READS: &[u8] = b"GET /v1/jobs/";
/// The maximum number of digits in a job ID.
const ID_DIGITS_MAX: usize = 16;

/// The result of parsing the buffered bytes of a connection.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it lives for as long as it takes to look at it")]
pub enum ParseResult<'b> {
    /// The request is incomplete, and may still turn out to be plain.
    Incomplete,
    Fast(FastRequest<'b>),
    /// The request must be passed to hyper.
    Fallback,
}

/// A request that the fast path can handle, because no header requires special treatment.
#[derive(Debug)]
pub struct FastRequest<'b> {
    pub method: Method,
    pub path: &'b str,
    /// The route label for metrics.
    pub route: &'static str,
    pub fast_route: FastRoute,
    pub known: RequestHeaders<'b>,
    /// The client sent `Connection: close`.
    pub is_last: bool,
    pub body: &'b [u8],
    /// The number of bytes of head and body.
    pub length: usize,
}

/// Whether a connection that begins with these bytes may be for the fast path.
pub fn may_be_fast(bytes: &[u8]) -> bool {
    let begins = |with: &[u8]| {
        let common = bytes.len().min(with.len());
        bytes[..common] == with[..common]
    };
    // Job waits (`/v1/jobs/ID/wait`) go directly to hyper. Passing them on from the fast path would cost extra memory
    // for the duration of the wait.
    let behind_id = bytes.get(READS.len()..).and_then(|path| path.iter().find(|byte| !byte.is_ascii_digit()));
    begins(WRITES) || (begins(READS) && behind_id.is_none_or(|byte| *byte == b' '))
}

pub fn parse<'b>(bytes: &'b [u8], names: &[String]) -> ParseResult<'b> {
    if !may_be_fast(bytes) {
        return ParseResult::Fallback;
    }
    let mut headers = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut []);
    let length = match request.parse_with_uninit_headers(bytes, &mut headers) {
        Ok(httparse::Status::Complete(length)) if length <= HEAD_BYTES_MAX => length,
        Ok(httparse::Status::Partial) if bytes.len() <= HEAD_BYTES_MAX => return ParseResult::Incomplete,
        Ok(_) | Err(_) => return ParseResult::Fallback,
    };
    let (Some(method), Some(path), Some(1)) = (request.method, request.path, request.version) else {
        return ParseResult::Fallback;
    };
    let Some((method, route, fast_route)) = find_route(method, path) else { return ParseResult::Fallback };
    let Some(fields) = ParsedHeaders::read(request.headers) else { return ParseResult::Fallback };
    let Some(body_length) = fields.body_length(fast_route) else { return ParseResult::Fallback };
    // A one-shot client may close its sending side immediately. Unlike the fast path, hyper still responds to the
    // claim.
    if fields.is_last && fast_route == FastRoute::Claim {
        return ParseResult::Fallback;
    }
    if !is_known_host(fields.host, names) || fields.known.is_forwarded() {
        return ParseResult::Fallback;
    }
    match bytes.get(length..length + body_length) {
        Some(body) => ParseResult::Fast(FastRequest {
            method,
            path,
            route,
            fast_route,
            known: fields.known,
            is_last: fields.is_last,
            body,
            length: length + body_length,
        }),
        None => ParseResult::Incomplete,
    }
}

fn find_route(method: &str, path: &str) -> Option<(Method, &'static str, FastRoute)> {
    match method {
        "POST" => FAST_ROUTES
            .into_iter()
            .find(|(known, _)| *known == path)
            .map(|(route, fast_route)| (Method::POST, route, fast_route)),
        "GET" => {
            let (route, beginning) = SHOW_ROUTE;
            let id = path.strip_prefix(beginning)?;
            let is_number = id.len() <= ID_DIGITS_MAX && id.bytes().all(|byte| byte.is_ascii_digit());
            let id = id.parse().ok().filter(|_| is_number)?;
            Some((Method::GET, route, FastRoute::Show(JobId(id))))
        }
        _ => None,
    }
}

/// The parsed headers of a plain request.
struct ParsedHeaders<'b> {
    host: &'b str,
    length: Option<&'b str>,
    media: Option<&'b str>,
    known: RequestHeaders<'b>,
    is_last: bool,
}

/// Longer than the name of any header that matters here.
const NAME_BYTES_MAX: usize = 20;

impl<'b> ParsedHeaders<'b> {
    /// Returns `None` if any header is unusual, whether or not the header is valid.
    fn read(headers: &[httparse::Header<'b>]) -> Option<Self> {
        let (mut host, mut length, mut media, mut known) = (None, None, None, RequestHeaders::default());
        let mut is_last = false;
        for header in headers {
            let mut lower = [0; NAME_BYTES_MAX];
            let Some(lower) = lower.get_mut(..header.name.len()) else { continue };
            lower.copy_from_slice(header.name.as_bytes());
            lower.make_ascii_lowercase();
            let place = match &*lower {
                b"host" => &mut host,
                b"content-length" => &mut length,
                b"content-type" => &mut media,
                b"connection" if header.value.eq_ignore_ascii_case(b"keep-alive") => continue,
                b"connection" if header.value.eq_ignore_ascii_case(b"close") => {
                    is_last = true;
                    continue;
                }
                b"connection"
                | b"content-encoding"
                | b"cookie"
                | b"expect"
                | b"origin"
                | b"te"
                | b"trailer"
                | b"transfer-encoding"
                | b"upgrade"
                | b"raftq-keep-jobs"
                | b"raftq-output-bytes" => return None,
                name => {
                    known.record(std::str::from_utf8(name).ok()?, header.value).ok()?;
                    continue;
                }
            };
            if place.replace(std::str::from_utf8(header.value).ok()?).is_some() {
                return None;
            }
        }
        Some(Self { host: host?, length, media, known, is_last })
    }

    /// Returns the body length, or `None` if the body is missing, unexpected or too large to decode inline.
    fn body_length(&self, fast_route: FastRoute) -> Option<usize> {
        if fast_route.is_read() {
            return self.length.is_none().then_some(0);
        }
        let text = self.length.filter(|_| self.media.is_some_and(is_json))?;
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        let length = text.parse().ok().filter(|_| digits)?;
        (1..=INLINE_DECODE_BYTES_MAX).contains(&length).then_some(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [String; 0] = [];
    const PLAIN: &str = "POST /v1/jobs HTTP/1.1\r\nHost: localhost:7401\r\nContent-Type: application/json; charset=utf-8\r\n\
                         Idempotency-Key: a/1\r\nX-Else: 1\r\nConnection: Keep-Alive\r\nContent-Length: 2\r\n\r\n{}";

    fn is_unusual(request: &str) -> bool {
        matches!(parse(request.as_bytes(), &NAMES), ParseResult::Fallback)
    }

    #[test]
    fn simple_request_parses_once_complete() {
        for end in 0..PLAIN.len() {
            let parsed = parse(&PLAIN.as_bytes()[..end], &NAMES);
            assert!(matches!(parsed, ParseResult::Incomplete), "{end}: {parsed:?}");
        }
        let twice = PLAIN.repeat(2);
        let ParseResult::Fast(plain) = parse(twice.as_bytes(), &NAMES) else { panic!("it is plain") };
        assert_eq!(
            (plain.path, plain.fast_route, plain.body, plain.length),
            ("/v1/jobs", FastRoute::Submit, &b"{}"[..], PLAIN.len())
        );
    }

    #[test]
    fn connection_close_is_detected() {
        for (connection, ends) in [("Keep-Alive", false), ("close", true), ("Close", true)] {
            let request = PLAIN.replacen("Keep-Alive", connection, 1);
            let ParseResult::Fast(plain) = parse(request.as_bytes(), &NAMES) else { panic!("it is plain") };
            assert_eq!(plain.is_last, ends, "{connection}");
        }
    }

    #[test]
    fn unusual_requests_bypass_fast_path() {
        assert!(!is_unusual(PLAIN));
        assert!(!is_unusual(&PLAIN.replacen("X-Else: 1", "Authorization: Bearer x\r\nraftq-forward: 0", 1)));
        for (from, to) in [
            ("POST", "PUT"),
            ("POST /v1/jobs", "POST /v1/jobs/7"),
            ("POST /v1/jobs", "GET /v1/jobs/7"),
            ("/v1/jobs", "/v1/jobs?atomic=true"),
            ("/v1/jobs", "/v1/jobs/"),
            ("/v1/jobs", "http://localhost/v1/jobs"),
            ("HTTP/1.1", "HTTP/1.0"),
            ("localhost", "evil.example"),
            ("Host: localhost:7401\r\n", ""),
            ("Host: ", "Host: localhost\r\nHost: "),
            ("application/json", "text/plain"),
            ("Content-Type: ", "Content-Type: text/plain\r\nContent-Type: "),
            ("Content-Length: 2", "Content-Length: 0"),
            ("Content-Length: 2", "Content-Length: +2"),
            ("Content-Length: 2", "Content-Length: 2\r\nContent-Length: 2"),
            ("Content-Length: 2", "Content-Length: 131073"),
            ("Content-Length: 2\r\n", ""),
            ("Content-Length: 2", "Transfer-Encoding: chunked\r\nContent-Length: 2"),
            ("Keep-Alive", "close, te"),
            ("POST /v1/jobs HTTP/1.1\r\n", "POST /v1/claim HTTP/1.1\r\nConnection: close\r\n"),
            ("X-Else: 1", "Expect: 100-continue"),
            ("X-Else: 1", "Origin: http://localhost:7401"),
            ("X-Else: 1", "Content-Encoding: gzip"),
            ("X-Else: 1", "Upgrade: h2c"),
            ("X-Else: 1", "Cookie: raftq-token=x"),
            ("X-Else: 1", "raftq-output-bytes: 1:2:3"),
            ("X-Else: 1", "raftq-forwarded: 2"),
            ("X-Else: 1", "idempotency-key: b"),
            ("X-Else: 1", "what is this"),
        ] {
            let request = PLAIN.replacen(from, to, 1);
            assert_ne!(request, PLAIN);
            assert!(is_unusual(&request), "{request}");
        }
        for path in [
            "/v1/jobs",
            "/v1/jobs/",
            "/v1/jobs/7?fields=id",
            "/v1/jobs/+7",
            "/v1/jobs/7/log",
            "/v1/jobs/12345678901234567",
        ] {
            assert!(is_unusual(&format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")), "{path}");
        }
        let many = "x: 1\r\n".repeat(HEADERS_MAX);
        assert!(is_unusual(&PLAIN.replacen("X-Else: 1\r\n", &many, 1)));
        let long = "x".repeat(HEAD_BYTES_MAX);
        assert!(is_unusual(&PLAIN.replacen("X-Else: 1", &format!("X-Else: {long}"), 1)));
        assert!(is_unusual(&PLAIN[..PLAIN.len() - 4].replacen("X-Else: 1", &format!("X-Else: {long}"), 1)));
    }
}
