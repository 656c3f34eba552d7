//! Parses the common request headers: deadline, index token, idempotency key, consistency and forwarding
//! (docs/reference/http-api.md, Headers).

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use raftq_api::ErrorBody;
use raftq_raft::Consistency;
use raftq_types::ids::JobId;
use raftq_types::{command::IdempotencyKey, error_code::ErrorCode, ids::NUMBER_LIMIT, refusal::Refusal};
use tokio::time::Instant;
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use crate::http::{
    auth::{Credentials, Principal},
    error::ApiError,
};

pub const TIMEOUT: &str = "raftq-timeout-ms";
pub const MIN_INDEX: &str = "raftq-min-index";
pub const INDEX: &str = "raftq-index";
pub const CONSISTENCY: &str = "raftq-consistency";
pub const KEY: &str = "idempotency-key";
const AUTHORIZATION: &str = "authorization";
pub const FORWARD: &str = "raftq-forward";
/// Set by the node that forwards a request, to prevent forwarding loops.
pub const FORWARDED: &str = "raftq-forwarded";
/// Set by a node that forwards a request from its admin socket.
pub const ADMIN_TICKET: &str = "raftq-admin-ticket";
/// The member whose status the client wants.
const NODE: &str = "raftq-node";
/// A response header with the token's expiry time in Unix milliseconds. Sent only if the token expires soon.
pub const TOKEN_EXPIRES: &str = "raftq-token-expires";
/// The user name that the client reports. The name is not verified.
pub const USER: &str = "raftq-user";

/// The total number of bytes that each command has written, as `LEASE:STDOUT:STDERR,...`. Sent with the output in
/// touches. This is a header because nodes running the first version reject unknown fields.
pub const OUTPUT_BYTES: &str = "raftq-output-bytes";

/// Sent with lease calls to keep the jobs that a finish submits even if the queue is not accepting new jobs.
pub const KEEP_JOBS: &str = "raftq-keep-jobs";

/// Sent with a claim: the public key with which the worker signs the credentials of its commands.
pub const CREDENTIAL_KEY: &str = "raftq-credential-key";
/// Sent with a claim if the worker runs its commands as another user.
pub const SWITCHES_USER: &str = "raftq-switches-user";

/// The ID of the running job that sends a submission.
pub const PARENT_JOB: &str = "raftq-parent-job";

/// The client's time zone, used to interpret filter values such as `yesterday` and `06:10`.
pub const TIME_ZONE: &str = "raftq-time-zone";

/// The client's headers that a forwarding node passes on to the leader.
const FORWARDED_HEADERS: [&str; 13] = [
    KEY,
    MIN_INDEX,
    CONSISTENCY,
    USER,
    OUTPUT_BYTES,
    KEEP_JOBS,
    CREDENTIAL_KEY,
    SWITCHES_USER,
    PARENT_JOB,
    TIME_ZONE,
    "content-type",
    "range",
    "if-range",
];

const TIMEOUT_MS_DEFAULT: u64 = 10_000;
/// Longer than any election. A client that wants to wait longer should retry.
const TIMEOUT_MS_MAX: u64 = 120_000;
/// The same limit as for other names (docs/reference/limits.md).
const NAME_BYTES_MAX: usize = 200;
static ANONYMOUS: LazyLock<Arc<str>> = LazyLock::new(|| "anonymous".into());

/// A position in the log of one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexToken {
    pub cluster: String,
    pub index: u64,
}

#[derive(Clone, Debug)]
pub struct RequestOptions {
    pub deadline: Instant,
    /// The deadline as a duration. A long poll applies this timeout to each step.
    pub timeout: Duration,
    /// How long a call may wait for work or for a change, in addition to `timeout`.
    pub wait: Duration,
    pub consistency: Consistency,
    pub min_index: Option<IndexToken>,
    /// What this node does with a write if it is not the leader.
    pub if_not_leader: FollowerPolicy,
    pub principal: Arc<str>,
    pub credentials: Credentials,
    pub admin_ticket: Option<Box<str>>,
    /// The path with its query, as the client sent it.
    pub path: Box<str>,
    key: Option<ClientKey>,
    method: Method,
}

/// An idempotency key as the client sent it, before the body that completes its digest has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ClientKey {
    name: Arc<str>,
    number: u64,
}

/// What a follower does with a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerPolicy {
    Redirect,
    Forward,
    /// Another node forwarded the request here, but the leader has changed again. The client must retry.
    Reject,
}

impl RequestOptions {
    pub fn read(method: &Method, uri: &Uri, headers: &HeaderMap) -> Result<Self, ApiError> {
        let values = RequestHeaders::read(headers)?;
        let timeout = match header_text(TIMEOUT, values.timeout)? {
            None => TIMEOUT_MS_DEFAULT,
            Some(text) => parse_number(TIMEOUT, text)?.clamp(1, TIMEOUT_MS_MAX),
        };
        let timeout = Duration::from_millis(timeout);

        Ok(Self {
            deadline: Instant::now() + timeout,
            timeout,
            wait: Duration::ZERO,
            consistency: parse_consistency(header_text(CONSISTENCY, values.consistency)?)?,
            min_index: header_text(MIN_INDEX, values.min_index)?.map(parse_index_token).transpose()?,
            if_not_leader: follower_policy(&values)?,
            principal: parse_principal(header_text(USER, values.user)?)?,
            credentials: values.authorization.map_or_default(Credentials::from_header),
            admin_ticket: header_text(ADMIN_TICKET, values.admin_ticket)?.map(Box::from),
            key: header_text(KEY, values.key)?.map(parse_idempotency_key).transpose()?,
            method: method.clone(),
            path: uri.path_and_query().map_or("/", |path| path.as_str()).into(),
        })
    }

    /// Reads the token from this cluster's cookie, unless a header already provided credentials.
    pub fn take_cookie(&mut self, headers: &HeaderMap, cluster: &str) {
        if matches!(self.credentials, Credentials::None) {
            self.credentials = Credentials::from_cookies(&self.method, headers, cluster);
        }
    }

    /// Uses the token of a login request. The token determines the user, regardless of the name that the client
    /// reports.
    pub fn log_in(&mut self, token: &str) {
        self.credentials = Credentials::from_header(format!("Bearer {token}").as_bytes());
        self.principal = Arc::clone(&ANONYMOUS);
    }

    /// Returns the time budget for a forwarded request. A long poll gets the full `timeout` for each step.
    pub fn time_left(&self) -> Duration {
        if self.wait.is_zero() { self.deadline.saturating_duration_since(Instant::now()) } else { self.timeout }
    }

    /// Sets the principal to the token's user. Only some tokens can act on behalf of other users. While tokens are
    /// optional, a request that specifies another user keeps that user.
    pub fn set_principal(&mut self, principal: &Principal) -> Result<(), ApiError> {
        let Some(verified) = principal.verified_token() else { return Ok(()) };
        let token = &verified.token;
        if self.principal == *ANONYMOUS || self.principal == token.user {
            self.principal = Arc::clone(&token.user);
        } else if !token.speaks_for_others {
            let message = format!("this token can act only as {}; omit {USER}", token.user);
            return Err(ApiError::Http(ErrorBody::new(ErrorCode::Forbidden.as_str(), message).with("reason", "user")));
        }
        Ok(())
    }

    /// Returns the idempotency key, with a digest of the request's method, path and body.
    pub fn idempotency_key(&self, body: &[u8]) -> Option<IdempotencyKey> {
        let ClientKey { name, number } = self.key.clone()?;

        let mut digest = Xxh3::new();
        digest.update(self.method.as_str().as_bytes());
        digest.update(b" ");
        digest.update(self.path.as_bytes());
        digest.update(b"\n");
        digest.update(body);
        Some(IdempotencyKey { name, number, digest: digest.digest128() })
    }

    /// Derives a key for the remainder of a partially completed request. Clients cannot send a key with this name.
    pub fn key_for_part(&self, part: u64, body: &[u8]) -> Option<IdempotencyKey> {
        let IdempotencyKey { name, number, digest } = self.idempotency_key(body)?;
        let request_digest = xxh3_128(format!("{name}/{number}").as_bytes());
        Some(IdempotencyKey { name: format!("part of {request_digest:032x}").into(), number: part, digest })
    }

    pub fn method(&self) -> &Method {
        &self.method
    }
}

/// The raw values of the headers that any request can have.
#[derive(Debug, Default)]
struct RequestHeaders<'h> {
    timeout: Option<&'h [u8]>,
    consistency: Option<&'h [u8]>,
    min_index: Option<&'h [u8]>,
    forward: Option<&'h [u8]>,
    forwarded: Option<&'h [u8]>,
    user: Option<&'h [u8]>,
    key: Option<&'h [u8]>,
    authorization: Option<&'h [u8]>,
    admin_ticket: Option<&'h [u8]>,
}

impl<'h> RequestHeaders<'h> {
    /// Iterates once over the headers that are present. Looking up each possible header takes three times as long.
    fn read(headers: &'h HeaderMap) -> Result<Self, ApiError> {
        let mut values = Self::default();
        for (name, value) in headers {
            values.record(name.as_str(), value.as_bytes())?;
        }
        Ok(values)
    }

    /// Records a header. `name` must be lowercase. Unknown headers are ignored.
    fn record(&mut self, name: &str, value: &'h [u8]) -> Result<(), ApiError> {
        let field = match name {
            TIMEOUT => &mut self.timeout,
            CONSISTENCY => &mut self.consistency,
            MIN_INDEX => &mut self.min_index,
            FORWARD => &mut self.forward,
            FORWARDED => &mut self.forwarded,
            USER => &mut self.user,
            KEY => &mut self.key,
            AUTHORIZATION => &mut self.authorization,
            ADMIN_TICKET => &mut self.admin_ticket,
            _ => return Ok(()),
        };
        match field.replace(value) {
            None => Ok(()),
            Some(_) => Err(invalid(name, "duplicate header; send it only once")),
        }
    }
}

fn header_text<'h>(name: &str, value: Option<&'h [u8]>) -> Result<Option<&'h str>, ApiError> {
    let Some(value) = value else { return Ok(None) };
    let is_plain = value.iter().all(|byte| matches!(byte, b'\t' | b' '..=b'~'));
    let text = std::str::from_utf8(value).ok().filter(|_| is_plain);
    text.map(|text| Some(text.trim())).ok_or_else(|| invalid(name, "expected plain text"))
}

pub fn parent_job(headers: &HeaderMap) -> Result<Option<JobId>, ApiError> {
    let text = header_text(PARENT_JOB, headers.get(PARENT_JOB).map(|value| value.as_bytes()))?;
    text.map(|text| parse_number(PARENT_JOB, text).map(JobId)).transpose()
}

pub fn requested_node(headers: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let text = header_text(NODE, headers.get(NODE).map(HeaderValue::as_bytes))?;
    text.map(|text| parse_number(NODE, text)).transpose()
}

fn parse_number(name: &str, text: &str) -> Result<u64, ApiError> {
    text.parse().map_err(|_| invalid(name, "expected an integer"))
}

fn parse_consistency(text: Option<&str>) -> Result<Consistency, ApiError> {
    match text {
        None | Some("linearizable") => Ok(Consistency::Linearizable),
        Some("local") => Ok(Consistency::Local),
        Some(_) => Err(invalid(CONSISTENCY, "expected linearizable or local")),
    }
}

/// Parses `CLUSTER.N`, the format of the `raftq-index` response header.
fn parse_index_token(text: &str) -> Result<IndexToken, ApiError> {
    let token = text.rsplit_once('.').filter(|(cluster, _)| !cluster.is_empty());
    let token = token.and_then(|(cluster, index)| Some((cluster, index.parse().ok()?)));
    let (cluster, index) =
        token.ok_or_else(|| invalid(MIN_INDEX, "expected the raftq-index of a response: CLUSTER.N"))?;
    Ok(IndexToken { cluster: cluster.to_owned(), index })
}

fn follower_policy(values: &RequestHeaders<'_>) -> Result<FollowerPolicy, ApiError> {
    if values.forwarded.is_some() {
        return Ok(FollowerPolicy::Reject);
    }
    match header_text(FORWARD, values.forward)? {
        // HTTP clients drop `authorization` when they follow a redirect to another host.
        None if values.authorization.is_some() => Ok(FollowerPolicy::Forward),
        None | Some("0") => Ok(FollowerPolicy::Redirect),
        Some("1") => Ok(FollowerPolicy::Forward),
        Some(_) => Err(invalid(FORWARD, "expected 0 or 1")),
    }
}

fn parse_principal(text: Option<&str>) -> Result<Arc<str>, ApiError> {
    match text {
        None | Some("") => Ok(Arc::clone(&ANONYMOUS)),
        Some(name) if name.len() <= NAME_BYTES_MAX => Ok(name.into()),
        Some(_) => Err(invalid(USER, "expected a name of at most 200 bytes")),
    }
}

/// Parses `NAME/N`. Any other text, such as base64 with a `/`, is a plain name with number 0. That includes `x/007`,
/// which is another key than `x/7`.
fn parse_idempotency_key(text: &str) -> Result<ClientKey, ApiError> {
    let is_canonical = |number: &str| number == "0" || !number.starts_with(['0', '+']);
    let numbered = text
        .rsplit_once('/')
        .filter(|(_, number)| is_canonical(number))
        .and_then(|(name, number)| Some((name, number.parse::<u64>().ok()?)));
    let (name, number) =
        numbered.filter(|(name, number)| !name.is_empty() && *number < NUMBER_LIMIT).unwrap_or((text, 0));
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(invalid(KEY, "expected a key name of 1 to 200 bytes"));
    }
    Ok(ClientKey { name: name.into(), number })
}

fn invalid(header: &str, message: &str) -> ApiError {
    ApiError::Rejected(Refusal::invalid(header, message))
}

/// Copies the headers that the leader needs. The copies don't share memory with the read buffer.
pub fn forwarded_headers(headers: &HeaderMap) -> HeaderMap {
    let copied = |name| {
        let value = HeaderValue::from_bytes(headers.get(name)?.as_bytes()).ok()?;
        Some((HeaderName::from_static(name), value))
    };
    FORWARDED_HEADERS.into_iter().filter_map(copied).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(headers: &[(&'static str, &'static str)]) -> Result<RequestOptions, ApiError> {
        let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
        RequestOptions::read(&Method::POST, &Uri::from_static("/v1/jobs"), &headers)
    }

    #[test]
    fn common_headers_parse() {
        let context = read(&[(KEY, "me/7"), (MIN_INDEX, "c1.42"), (CONSISTENCY, "local"), (FORWARD, "1")]).unwrap();

        assert_eq!(context.consistency, Consistency::Local);
        assert_eq!(context.if_not_leader, FollowerPolicy::Forward);
        assert_eq!(context.min_index, Some(IndexToken { cluster: "c1".to_owned(), index: 42 }));

        let key = context.idempotency_key(b"{}").unwrap();
        assert_eq!(&*key.name, "me");
        assert_eq!(key.number, 7);
        assert_ne!(key.digest, context.idempotency_key(b"{ }").unwrap().digest);

        assert_eq!(read(&[(KEY, "me")]).unwrap().idempotency_key(b"").unwrap().number, 0);
        assert_eq!(read(&[(FORWARD, "1"), (FORWARDED, "2")]).unwrap().if_not_leader, FollowerPolicy::Reject);
    }

    #[test]
    fn read_with_timeout_header_sets_the_deadline() {
        let before = Instant::now();
        let options = read(&[(TIMEOUT, "1500")]).unwrap();
        let after = Instant::now();
        assert_eq!(options.timeout, Duration::from_millis(1500));
        assert!((before..=after).contains(&(options.deadline - options.timeout)));
    }

    #[test]
    fn key_without_a_valid_number_is_a_plain_name() {
        for text in [
            "q1/Zk+9/w==",
            "me/",
            "/1",
            "/",
            "me/-1",
            "me/007",
            "me/+7",
            "me/9007199254740992",
            "me/99999999999999999999",
        ] {
            assert_eq!(parse_idempotency_key(text).unwrap(), ClientKey { name: text.into(), number: 0 });
        }
        assert_eq!(parse_idempotency_key("a/b/7").unwrap(), ClientKey { name: "a/b".into(), number: 7 });
    }

    #[test]
    fn bad_headers_are_rejected_by_name() {
        for (name, value) in [
            (TIMEOUT, "soon"),
            (MIN_INDEX, "42"),
            (MIN_INDEX, ".5"),
            (MIN_INDEX, "c1."),
            (CONSISTENCY, "eventual"),
            (KEY, ""),
            (FORWARD, "yes"),
        ] {
            match read(&[(name, value)]) {
                Err(ApiError::Rejected(refusal)) => assert_eq!(refusal.field(), Some(name)),
                other => panic!("{name}: {value}: {other:?}"),
            }
        }
        // Two keys are rejected, because it would be unclear which key deduplicates a retry.
        assert!(matches!(read(&[(KEY, "a"), (KEY, "b")]), Err(ApiError::Rejected(Refusal::Invalid { .. }))));
    }
}
