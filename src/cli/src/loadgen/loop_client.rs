//! The client for one closed loop. The client follows the leader and retries each request with the same idempotency key
//! until a response arrives.

use std::{io, time::Duration};

use hyper::Method;
use raftq_api::{ErrorBody, ErrorEnvelope};
use raftq_client::raw::RawRequest;
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

use super::{connections::LoopConnections, error::LoadError, target::TargetCluster};

/// Which node a loop sends to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Leader,
    /// A fixed member. Any member can serve reads.
    Member(usize),
}

/// The idempotency keys that writes carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMode {
    None,
    /// One name for each loop, with rising numbers.
    Numbered,
    /// A new name for each request, as long as a UUID.
    Random,
}

/// How a loop sends its requests.
#[derive(Clone, Copy, Debug)]
pub struct SendOptions {
    pub receiver: Destination,
    pub keys: KeyMode,
    /// Whether the node serves reads from its local state.
    pub local: bool,
    /// How long to wait for a response before retrying.
    pub response_timeout: Duration,
}

pub struct LoopClient<'a> {
    target: &'a TargetCluster,
    options: SendOptions,
    connections: LoopConnections,
    /// The random name in this loop's keys, and how many keys it has used.
    key_name: String,
    keys_used: u64,
    pub repeats: u64,
}

/// The timeout for a request, including all retries. The run fails if this timeout expires.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(10);

/// The outcome of a single attempt.
enum SendOutcome {
    Success(Vec<u8>),
    Rejected(ErrorBody),
    /// The request must be retried because of a missing response, a missing leader or a leader change.
    Retry,
}

impl<'a> LoopClient<'a> {
    pub fn new(target: &'a TargetCluster, options: SendOptions, connections: LoopConnections) -> Self {
        let key_name = format!("bench-{:016x}", rand::random::<u64>());
        Self { target, options, connections, key_name, keys_used: 0, repeats: 0 }
    }

    pub async fn read(&mut self, path: &str) -> Result<Vec<u8>, LoadError> {
        self.send_with_retries(&Method::GET, path, None, b"").await
    }

    /// Attempts a read once. Returns `None` if the read would need a retry, and `Some(Err(_))` if it was rejected.
    pub async fn try_read(&mut self, path: &str) -> Option<Result<Vec<u8>, ErrorBody>> {
        self.connections.advance();
        let SendOptions { local, response_timeout, .. } = self.options;
        let timeout_ms = response_timeout.as_millis() as u64;
        match self.send_once(RawRequest { method: &Method::GET, path, key: None, local, timeout_ms, body: b"" }).await {
            SendOutcome::Success(body) => Some(Ok(body)),
            SendOutcome::Rejected(error) => Some(Err(error)),
            SendOutcome::Retry => None,
        }
    }

    pub async fn post(&mut self, path: &str, body: &[u8]) -> Result<Vec<u8>, LoadError> {
        let key = match self.options.keys {
            KeyMode::None => None,
            KeyMode::Numbered => Some(format!("{}/{}", self.key_name, self.keys_used)),
            KeyMode::Random => Some(format!("{:032x}-key", rand::random::<u128>())),
        };
        self.keys_used += 1;
        self.send_with_retries(&Method::POST, path, key.as_deref(), body).await
    }

    async fn send_with_retries(
        &mut self,
        method: &Method,
        path: &str,
        key: Option<&str>,
        body: &[u8],
    ) -> Result<Vec<u8>, LoadError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        self.connections.advance();
        loop {
            let timeout_ms = self.options.response_timeout.as_millis() as u64;
            let request = RawRequest { method, path, key, local: self.options.local, timeout_ms, body };
            match self.send_once(request).await {
                SendOutcome::Success(body) => return Ok(body),
                SendOutcome::Rejected(error) => return Err(LoadError::Rejected(error)),
                SendOutcome::Retry if Instant::now() >= deadline => {
                    return Err(LoadError::TimedOut("the cluster did not answer for a minute; the run ends".into()));
                }
                SendOutcome::Retry => self.repeats += 1,
            }
        }
    }

    async fn send_once(&mut self, request: RawRequest<'_>) -> SendOutcome {
        match tokio::time::timeout(self.options.response_timeout, self.exchange(request)).await {
            Ok(Ok(sent)) => sent,
            Ok(Err(_)) | Err(_) => {
                let node = self.connections.close_last().unwrap_or_else(|| self.node());
                self.target.avoid(&node);
                tokio::time::sleep(RETRY_DELAY).await;
                SendOutcome::Retry
            }
        }
    }

    fn node(&self) -> String {
        match self.options.receiver {
            Destination::Leader => self.target.leader(),
            Destination::Member(number) => self.target.members[number % self.target.members.len()].clone(),
        }
    }

    async fn exchange(&mut self, request: RawRequest<'_>) -> io::Result<SendOutcome> {
        let node = self.node();
        let response = self.connections.exchange(self.target, &node, request).await?;
        if let (307, Some(leader)) = (response.status, response.leader) {
            self.target.set_leader(leader);
            self.connections.close_last();
            return Ok(SendOutcome::Retry);
        }
        if response.status < 300 {
            return Ok(SendOutcome::Success(response.body));
        }

        let error = serde_json::from_slice::<ErrorEnvelope>(&response.body).map_err(io::Error::other)?.error;
        match ErrorCode::parse(&error.code) {
            Some(ErrorCode::NoLeader | ErrorCode::Timeout | ErrorCode::OutcomeUnknown | ErrorCode::Busy) => {
                Err(io::Error::other(error.code))
            }
            _ => Ok(SendOutcome::Rejected(error)),
        }
    }
}
