//! One request as the caller defines it, before the client chooses a node and a key.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{
    Method, Request,
    header::{self, HeaderValue},
    http::request::Builder as RequestBuilder,
};
use raftq_api::endpoints::{Endpoint, ShowCluster};
use raftq_common::{net::Authority, token::Secret};
use serde::Serialize;
use tokio::time::Instant;

use super::{ClientError, transport::Body};

/// `path?name=value&...` with escaped values, or just `path` if there is no query.
pub fn path_with_query(path: &str, query: &[(&str, String)]) -> String {
    if query.is_empty() {
        return path.to_owned();
    }
    let start = path.len() + 1;
    form_urlencoded::Serializer::for_suffix(format!("{path}?"), start).extend_pairs(query).finish()
}

/// How fresh a read must be (docs/clients/http.md, Consistency).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    #[default]
    Linearizable,
    /// Reads the node's applied state, however stale. This works without a leader.
    Local,
}

/// A request that may be sent to any node, any number of times.
#[derive(Clone, Debug)]
pub struct Call {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) body: Bytes,
    consistency: Consistency,
    pub(super) deadline: Instant,
    wait: Duration,
    /// Whether the request gets an idempotency key. Reads need none, and the lease ID makes lease calls safe to retry.
    keyed: bool,
    /// The caller's idempotency key, which replaces a generated key.
    key: Option<Arc<str>>,
    is_persistent: bool,
    pub(super) is_retried: bool,
    /// Sent as a header that only the node which handles the call needs.
    output_bytes: Option<String>,
    keeps_jobs: bool,
    credential_key: Option<String>,
    switches_user: bool,
    parent_job: Option<u64>,
    time_zone: Option<String>,
    range: Option<String>,
    member: Option<u64>,
    pub(super) media_type: &'static str,
}

/// The headers that one attempt adds to a call.
pub(super) struct AttemptHeaders<'a> {
    pub key: Option<&'a str>,
    pub user: Option<&'a str>,
    pub token: Option<Arc<Secret>>,
    pub timeout: Duration,
    /// Tells the node to forward the request to the leader.
    pub forwards: bool,
}

impl Call {
    pub fn read(path: impl Into<String>, deadline: Instant) -> Self {
        Self {
            method: Method::GET,
            path: path.into(),
            body: Bytes::new(),
            consistency: Consistency::Linearizable,
            deadline,
            wait: Duration::ZERO,
            keyed: false,
            key: None,
            is_persistent: false,
            is_retried: true,
            output_bytes: None,
            keeps_jobs: false,
            credential_key: None,
            switches_user: false,
            parent_job: None,
            time_zone: None,
            range: None,
            member: None,
            media_type: "application/json",
        }
    }

    /// A write with `body` as JSON.
    pub fn write(
        method: Method,
        path: impl Into<String>,
        body: &impl Serialize,
        deadline: Instant,
    ) -> Result<Self, ClientError> {
        let body = serde_json::to_vec(body)
            .map_err(|error| ClientError::Usage(format!("the request cannot be written as JSON: {error}")))?;
        Ok(Self::write_bytes(method, path, body.into(), deadline))
    }

    /// A write whose body is JSON text already.
    pub fn write_bytes(method: Method, path: impl Into<String>, body: Bytes, deadline: Instant) -> Self {
        Self { method, body, keyed: true, ..Self::read(path, deadline) }
    }

    /// Creates a write with a binary body, which can be retried without an idempotency key.
    pub fn put_bytes(path: impl Into<String>, body: Bytes, deadline: Instant) -> Self {
        Self {
            media_type: "application/octet-stream",
            ..Self::write_bytes(Method::PUT, path, body, deadline).without_key()
        }
    }

    pub fn local(mut self) -> Self {
        self.consistency = Consistency::Local;
        self
    }

    /// Lets the server delay its response for up to `wait` until something happens.
    pub fn waiting(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Reports the total output of the commands in a lease request, as `LEASE:STDOUT:STDERR,...`.
    pub fn with_output_bytes(mut self, totals: Option<String>) -> Self {
        self.output_bytes = totals;
        self
    }

    /// Requests part of the response, in the format of the `range` header.
    pub fn with_range(mut self, range: String) -> Self {
        self.range = Some(range);
        self
    }

    /// Requests that jobs submitted by commands are retained while the queue is not accepting jobs.
    pub fn keeping_jobs(mut self) -> Self {
        self.keeps_jobs = true;
        self
    }

    /// Offers the key that signs the credentials of the claimed commands, and tells whether they run as another user.
    #[doc(hidden)]
    pub fn with_credential_key(self, key: &[u8; 32], switches_user: bool) -> Self {
        Self { credential_key: Some(raftq_common::token::format_public_key(key)), switches_user, ..self }
    }

    /// Names the running job that sends this submission, so that the callbacks of its batch wait for the new members.
    pub fn sent_by_job(self, id: Option<u64>) -> Self {
        Self { parent_job: id, ..self }
    }

    /// Asks the node to relay a status request to another member.
    #[doc(hidden)]
    pub fn relayed_to(self, member: u64) -> Self {
        Self { member: Some(member), ..self }
    }

    /// Sets the user's time zone, for times such as `yesterday` in a filter.
    pub fn in_time_zone(self, name: Option<String>) -> Self {
        Self { time_zone: name, ..self }
    }

    /// Sends the write without an idempotency key. A retry after a lost response can then be applied twice, and the
    /// caller must detect that. A long-running call needs this if the client makes many other calls, which would use up
    /// the keys.
    pub fn without_key(self) -> Self {
        Self { keyed: false, key: None, ..self }
    }

    /// Sends the write with this idempotency key instead of a generated key.
    pub fn with_key(self, key: impl Into<Arc<str>>) -> Self {
        Self { keyed: true, key: Some(key.into()), ..self }
    }

    /// Ends the call at its first failure, for a body that becomes outdated. Redirects are still followed.
    #[doc(hidden)]
    pub fn once(self) -> Self {
        Self { is_retried: false, ..self }
    }

    /// Retries node failures until the deadline, as an application expects. Other reads fail once every node has
    /// failed, because a person is waiting for the diagnosis.
    pub(super) fn persistent(self) -> Self {
        Self { is_persistent: true, ..self }
    }

    pub(super) fn is_persistent(&self) -> bool {
        self.is_persistent
    }

    pub(super) fn key(&self) -> Option<Arc<str>> {
        self.key.clone()
    }

    pub fn is_write(&self) -> bool {
        self.keyed
    }

    pub(super) fn is_read(&self) -> bool {
        self.method == Method::GET
    }

    pub(super) fn is_local(&self) -> bool {
        self.consistency == Consistency::Local
    }

    pub(super) fn is_membership_change(&self) -> bool {
        self.path.starts_with(ShowCluster::ROUTE.path)
    }

    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    pub fn wait(&self) -> Duration {
        self.wait
    }

    /// Builds the HTTP request for one attempt at `node`.
    pub(super) fn request(&self, node: &Authority, headers: &AttemptHeaders<'_>) -> Result<Request<Body>, ClientError> {
        let mut request = Request::builder()
            .method(&self.method)
            .uri(format!("http://{}{}", node.as_str(), self.path))
            .header("raftq-timeout-ms", headers.timeout.as_millis().max(1).to_string());
        if node.is_socket() {
            request = request.header(header::HOST, "localhost");
        }
        if self.consistency == Consistency::Local {
            request = request.header("raftq-consistency", "local");
        }

        if let Some(secret) = &headers.token {
            let mut value =
                HeaderValue::try_from(format!("Bearer {}", secret.reveal())).expect("a token is plain text");
            value.set_sensitive(true);
            request = request.header(header::AUTHORIZATION, value);
        } else if let Some(user) = headers.user {
            request = request.header("raftq-user", user);
        }
        // Without forwarding, the client contacts the leader directly and sends the token there too.
        if headers.forwards || headers.token.is_some() {
            request = request.header("raftq-forward", if headers.forwards { "1" } else { "0" });
        }

        request = self.add_optional_headers(request);
        if let Some(key) = headers.key {
            request = request.header("idempotency-key", key);
        }
        if self.method != Method::GET {
            request = request.header(header::CONTENT_TYPE, self.media_type);
        }

        request
            .body(Full::new(self.body.clone()).map_err(|never| match never {}).boxed_unsync())
            .map_err(|error| ClientError::Usage(format!("`{}` cannot be asked for: {error}", self.path)))
    }

    /// Adds the headers for the options that the caller has set.
    fn add_optional_headers(&self, mut request: RequestBuilder) -> RequestBuilder {
        if let Some(totals) = &self.output_bytes {
            request = request.header("raftq-output-bytes", totals);
        }
        if let Some(range) = &self.range {
            request = request.header(header::RANGE, range);
        }
        if self.keeps_jobs {
            request = request.header("raftq-keep-jobs", "true");
        }
        if let Some(key) = &self.credential_key {
            request = request.header("raftq-credential-key", key);
        }
        if self.switches_user {
            request = request.header("raftq-switches-user", "true");
        }
        if let Some(id) = self.parent_job {
            request = request.header("raftq-parent-job", id);
        }
        if let Some(id) = self.member {
            request = request.header("raftq-node", id);
        }
        if let Some(name) = &self.time_zone {
            request = request.header("raftq-time-zone", name);
        }
        request
    }
}
