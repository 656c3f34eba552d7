//! An HTTP client that is based only on docs/clients/http.md and shares no code with raftq.
//!
//! Calls rotate through the servers, so that a test exercises every node. The client follows redirects and retries with
//! the same idempotency key until it gets a definite response or times out. [`Client::once`] does not retry and can
//! return [`UnknownOutcome`], which differs from a rejection.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    time::Duration,
};

use serde_json::Value;
use ureq::{
    Agent,
    http::{Method, Request, Response},
};

use super::wait::within;

/// The server-side timeout of one attempt.
const DEADLINE: Duration = Duration::from_secs(4);
/// The client-side timeout of one attempt. It exceeds the server-side timeout, so that the node's timeout response
/// arrives.
pub const ATTEMPT: Duration = Duration::from_secs(5);
/// The total timeout of all attempts, which allows for elections on a busy machine.
const RETRY_DEADLINE: Duration = Duration::from_secs(30);

pub struct Client {
    agent: Agent,
    servers: Vec<String>,
    turn: AtomicUsize,
    name: String,
    number: AtomicU64,
}

/// A request, which can be sent several times.
#[derive(Clone, Debug)]
pub struct Call {
    method: Method,
    path: String,
    body: Vec<u8>,
    headers: Vec<(&'static str, String)>,
    attempt: Duration,
}

#[derive(Clone, Debug)]
pub struct HttpResponse {
    pub status: u16,
    /// `null` if the body is not JSON.
    pub body: Value,
    pub text: String,
    /// The value of the `raftq-index` header.
    pub index: Option<String>,
    location: Option<String>,
    /// The server that sent the final response.
    pub server: String,
}

/// No response arrived, so the request may or may not have been applied.
#[derive(Debug)]
pub struct UnknownOutcome(pub String);

impl Call {
    pub fn new(method: Method, path: &str) -> Self {
        Self { method, path: path.to_owned(), body: Vec::new(), headers: Vec::new(), attempt: ATTEMPT }
    }

    pub fn get(path: &str) -> Self {
        Self::new(Method::GET, path)
    }

    pub fn post(path: &str, body: &Value) -> Self {
        Self::new(Method::POST, path).json(body)
    }

    pub fn put(path: &str, body: &Value) -> Self {
        Self::new(Method::PUT, path).json(body)
    }

    pub fn json(self, body: &Value) -> Self {
        self.raw(body.to_string().into_bytes()).header("content-type", "application/json")
    }

    pub fn raw(self, body: Vec<u8>) -> Self {
        Self { body, ..self }
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }

    /// Sets a header, replacing any previous value.
    pub fn replacing(mut self, name: &'static str, value: &str) -> Self {
        self.headers.retain(|(given, _)| *given != name);
        self.header(name, value)
    }

    /// Sets the timeout of each attempt.
    pub fn within(self, attempt: Duration) -> Self {
        Self { attempt, ..self }
    }

    fn has(&self, header: &str) -> bool {
        self.headers.iter().any(|(name, _)| *name == header)
    }

    fn request(&self, server: &str) -> Request<Vec<u8>> {
        let uri =
            if self.path.starts_with("http") { self.path.clone() } else { format!("http://{server}{}", self.path) };
        let mut request = Request::builder().method(self.method.clone()).uri(uri);
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        request.body(self.body.clone()).expect("tests write valid requests")
    }
}

impl Client {
    pub fn new(servers: Vec<String>) -> Self {
        let config = Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
        Self {
            agent: config.build().new_agent(),
            turn: AtomicUsize::new(rand::random_range(0..1000)),
            servers,
            name: format!("test-{:016x}", rand::random::<u64>()),
            number: AtomicU64::new(0),
        }
    }

    pub fn get(&self, path: &str) -> HttpResponse {
        self.call(Call::get(path))
    }

    pub fn post(&self, path: &str, body: &Value) -> HttpResponse {
        self.call(Call::post(path, body))
    }

    pub fn put(&self, path: &str, body: &Value) -> HttpResponse {
        self.call(Call::put(path, body))
    }

    pub fn delete(&self, path: &str) -> HttpResponse {
        self.call(Call::new(Method::DELETE, path))
    }

    /// Retries the call on successive servers, with the same idempotency key, until the response is definite.
    #[track_caller]
    pub fn call(&self, call: Call) -> HttpResponse {
        let call = self.keyed(call);
        let mut last = String::from("never sent");
        within(RETRY_DEADLINE, || {
            // Try the next node without a delay, because a node can be down for most of a test.
            let next = |_| self.attempt(&call).map_err(|UnknownOutcome(error)| last = error).ok();
            let response = (0..self.servers.len()).find_map(next)?;
            if response.is_definite() {
                return Some(response);
            }
            last = format!("{} {}", response.status, response.text);
            None
        })
        .unwrap_or_else(|| {
            panic!("{} {}: no definite answer within {RETRY_DEADLINE:?}, last: {last}", call.method, call.path)
        })
    }

    /// Adds an idempotency key to a write, so that retries are safe.
    pub fn keyed(&self, call: Call) -> Call {
        if call.method == Method::GET || call.has("idempotency-key") {
            return call;
        }
        let number = self.number.fetch_add(1, Ordering::Relaxed);
        call.header("idempotency-key", format!("{}/{number}", self.name))
    }

    /// Sends one attempt to the next server and follows redirects.
    pub fn attempt(&self, call: &Call) -> Result<HttpResponse, UnknownOutcome> {
        let server = &self.servers[self.turn.fetch_add(1, Ordering::Relaxed) % self.servers.len()];
        let mut response = self.once(server, call)?;
        for _ in 0..3 {
            let Some(location) = response.location.take().filter(|_| response.status == 307) else { break };
            response = self.once(server, &Call { path: location, ..call.clone() })?;
        }
        Ok(response)
    }

    /// Sends one attempt to `server` without following redirects.
    pub fn once(&self, server: &str, call: &Call) -> Result<HttpResponse, UnknownOutcome> {
        let mut call = call.clone();
        if !call.has("raftq-timeout-ms") {
            call = call.header("raftq-timeout-ms", DEADLINE.as_millis().to_string());
        }
        let request = self.agent.configure_request(call.request(server)).timeout_global(Some(call.attempt));
        let response = self.agent.run(request.build()).map_err(|error| UnknownOutcome(error.to_string()))?;
        HttpResponse::read(server, response)
    }
}

impl HttpResponse {
    fn read(server: &str, mut response: Response<ureq::Body>) -> Result<Self, UnknownOutcome> {
        let header = |name: &str| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let index = header("raftq-index");
        let location = header("location");
        let text = response.body_mut().read_to_string().map_err(|error| UnknownOutcome(error.to_string()))?;
        Ok(Self {
            status: response.status().as_u16(),
            body: serde_json::from_str(&text).unwrap_or(Value::Null),
            text,
            index,
            location,
            server: server.to_owned(),
        })
    }

    /// Returns `false` if the request should be retried.
    pub fn is_definite(&self) -> bool {
        !matches!((self.status, self.code()), (307, _) | (_, "no_leader" | "outcome_unknown" | "timeout"))
            && self.body["error"]["details"]["cause"] != "overloaded"
    }

    /// Returns the error code, or an empty string.
    pub fn code(&self) -> &str {
        self.body["error"]["code"].as_str().unwrap_or("")
    }

    /// Asserts that the call succeeded and returns the body.
    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.status, 200, "{} said {}", self.server, self.text);
        self.body
    }

    /// Asserts that the call was rejected with this status and code.
    #[track_caller]
    pub fn assert_error(&self, status: u16, code: &str) {
        assert_eq!(self.status, status, "{} said {}", self.server, self.text);
        assert_eq!(self.code(), code, "{} said {}", self.server, self.text);
    }
}
