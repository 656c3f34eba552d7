//! The Rust client for raftq: submit typed jobs, wait for their results, and run them in an async worker.
//!
//! | Task | Start with |
//! |---|---|
//! | Connect | [`Client::from_env`], [`Client::builder`] |
//! | Submit jobs | [`Kind`], [`Client::submit`], [`Client::submit_batch`], [`Client::set_schedule`] |
//! | Find jobs | [`Client::list_jobs`], [`Client::count_jobs`] |
//! | Run jobs | [`Worker`], [`Task`], [`Failure`] |
//! | Write workflows | [`Task::step`], [`Task::all`], [`Task::sleep`], [`Task::wait_for`], [`Task::changed`], [`StepFuture::undo`] |
//! | Test an application | [`testing::TestNode`], [`testing::TestCluster`] |
//! | Call any other route | [`Client::get`], [`Client::request`], [`Client::call`], [`api`] |
//!
//! The manual is `docs/clients/rust.md` in the repository.
//!
//! # Retries
//!
//! The client finds the leader from any node in a list, and retries a write with the same idempotency key until the
//! outcome is known. Its errors distinguish a failed write from a write with an unknown outcome.
//!
//! ```text
//!   call ──► choose a node ──► send ──┬── a response ───────────► done
//!              ▲  (the last leader    ├── 307 to the leader ──┐ (if it is unreachable, the node must forward)
//!              │   or responder)      ├── connection refused ─┤ nothing happened
//!              │                      ├── 503, 429 busy ──────┤ nothing happened
//!              │                      ├── 504 or no response ─┤ a write may have happened: reuse the key
//!              │                      ├── not from raftq ─────┤ final once every address has responded that way
//!              └───── back off, with jitter ◄─────────────────┘   until the call's deadline
//! ```
//!
//! Every write has a key `NAME/N`, where NAME is random and N is a counter. A retry has the same
//! key and the same bytes, so the cluster returns the original response regardless of which node receives it. Reads are
//! always safe to retry.
//!
//! When the deadline passes, the error reports what is known: nothing was sent ([`ClientError::Unreachable`]), there
//! was no leader ([`ClientError::NoLeader`]), or a write got no response ([`ClientError::OutcomeUnknown`]).
//!
//! [`Client::call`] does not interpret responses, and returns a rejection with its code and details.

mod batcher;
mod builder;
mod call;
mod cluster_guard;
mod cluster_id_check;
mod credential_reload;
mod encoding;
mod endpoint_call;
mod error;
mod events;
mod idempotency;
mod jobs;
mod nodes;
pub mod raw;
mod request;
mod retry;
mod retry_state;
mod running_job;
mod security;
mod streaming;
pub mod testing;
mod trace;
mod transport;
mod worker;

#[cfg(test)]
mod mock_node;
#[cfg(test)]
mod tests;

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use hyper::{HeaderMap, Request};
use hyper_util::client::legacy::connect::capture_connection;
use raftq_types::error_code::ErrorCode;
use tokio::time::Instant;

pub use builder::ClientBuilder;
pub use call::{Call, Consistency, path_with_query};
#[doc(hidden)]
pub use endpoint_call::{EndpointCall, WithJson};
pub use error::ClientError;
pub use events::{Event, Events};
pub use hyper::Method;
pub use jobs::{
    Batch, GroupInfo, GroupOutcome, JobFailure, JobFilter, JobHandle, JobInfo, JobOutcome, JobStatus, Kind, NewJob,
    ResultError, Results, Schedule, ScheduleInfo, Submit, UniqueSignal, WaitError,
};
pub use raftq_api as api;
pub use raftq_api::{JobState, OnConflict, OnFailure, SubmitOutcome};
pub use streaming::Download;
pub use trace::TraceContext;
pub use transport::Answer;
pub use worker::{
    ChildJob, Failure, Interrupt, Next, StepError, StepErrorKind, StepFuture, StepOptions, Task, WaitFor, Worker,
};

use raftq_api::{
    ClusterStatus,
    endpoints::{Endpoint, ShowAuth, ShowCluster},
};
use raftq_common::{
    net::{self, Authority, NodeConnection},
    token::Secret,
};

use self::{
    call::AttemptHeaders,
    cluster_guard::{ClusterGuard, RequestPurpose},
    credential_reload::CredentialFiles,
    idempotency::{KeyPool, PooledKey},
    jobs::{SubmitBatchers, SubmitMiddleware, Waiter},
    nodes::NodeSelector,
    retry::RetryDecision,
    retry_state::RetryState,
    security::SecurityConfig,
    transport::{Body, Transport, TransportError},
};

pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
pub const ATTEMPT_DEFAULT: Duration = Duration::from_millis(1500);
pub const PATIENCE_DEFAULT: Duration = Duration::from_millis(1200);
/// The response header with the token's expiry in milliseconds since 1970. It is sent only if the token expires soon.
const TOKEN_EXPIRES: &str = "raftq-token-expires";
/// The response header with the client addresses of the members.
const MEMBERS: &str = "raftq-members";
/// Longer than a healthy node takes to respond, and short enough for interactive use.
const LEADER_PROBE_DELAY: Duration = Duration::from_millis(250);
/// How often a long poll checks whether the client still prefers its node.
const LONG_POLL_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between polls of other nodes is the time without a response, divided by this.
const PAUSE_DIVISOR: u32 = 8;

/// Options that apply to all calls of a client.
#[derive(Clone, Debug)]
pub struct Options {
    /// `host:port`, `http://host:port` or `https://host:port` of any nodes. One is enough; with more the client works
    /// while some are down.
    pub servers: Vec<String>,
    /// How long a call may take in all, unless the call has its own deadline.
    pub timeout: Duration,
    /// The timeout of the first attempt, after which the client tries another node. It doubles with each attempt, so a
    /// frozen leader costs little and a slow response still arrives.
    pub attempt: Duration,
    /// The user's name, shown as `submitted_by` and the like. Keys are separate for each user.
    pub user: Option<String>,
    /// How long a call keeps retrying if every address refuses the connection, and no node has ever responded to this
    /// client.
    pub patience: Duration,
}

impl Options {
    pub fn new(servers: Vec<String>) -> Self {
        Self { servers, timeout: TIMEOUT_DEFAULT, attempt: ATTEMPT_DEFAULT, user: None, patience: PATIENCE_DEFAULT }
    }
}

/// A connection pool for one cluster. Clones share it.
#[derive(Clone)]
pub struct Client {
    shared: Arc<ClientInner>,
    submit_middleware: Arc<[SubmitMiddleware]>,
}

struct ClientInner {
    options: Options,
    nodes: NodeSelector,
    guard: Arc<ClusterGuard>,
    keys: KeyPool,
    submissions: SubmitBatchers,
    waiter: Waiter,
    transport: Transport,
    security: SecurityConfig,
    files: Arc<CredentialFiles>,
    /// When the token expires, if that is soon, and otherwise 0.
    token_ends_at: AtomicU64,
}

impl Client {
    /// Creates a client without connecting to any node. Fails if a server address is invalid.
    pub fn new(options: Options) -> Result<Self, ClientError> {
        Self::trusting(options, None)
    }

    /// Like [`Client::new`], for a cluster whose certificates are signed by a CA in the file `ca`. With a CA, the
    /// client uses TLS unless the server addresses start with `http://`.
    pub fn trusting(options: Options, ca: Option<&Path>) -> Result<Self, ClientError> {
        Self::with_token(options, ca, None)
    }

    /// Like [`Client::trusting`], but authenticates with a token.
    pub fn with_token(options: Options, ca: Option<&Path>, token: Option<Secret>) -> Result<Self, ClientError> {
        Self::with_token_from_file(options, ca, token, None)
    }

    /// Like [`Client::with_token`], for a token that was read from `file`. If the file is replaced, the client switches
    /// to the new token.
    #[doc(hidden)]
    pub fn with_token_from_file(
        options: Options,
        ca: Option<&Path>,
        token: Option<Secret>,
        file: Option<&Path>,
    ) -> Result<Self, ClientError> {
        let security = SecurityConfig::new(&options.servers, ca)?.with_token(token);
        Self::from_parts(options, security, CredentialFiles::new(file, ca))
    }

    /// Creates a client for the same nodes that authenticates with this token.
    #[doc(hidden)]
    pub fn clone_with_token(&self, token: Secret) -> Result<Self, ClientError> {
        let security = self.shared.security.clone().with_token(Some(token));
        Self::from_parts(self.shared.options.clone(), security, CredentialFiles::new(None, None))
    }

    /// Authenticates with this token from now on, without waiting for the token file to be reloaded.
    #[doc(hidden)]
    pub fn use_token(&self, token: Secret) {
        self.shared.security.set_token(token);
    }

    /// The CAs that this client trusts. `None` if it does not use TLS.
    #[doc(hidden)]
    pub fn trust_store(&self) -> Option<&raftq_common::tls::TrustStore> {
        self.shared.security.trust()
    }

    /// A client for one node. It trusts the same CAs as this client.
    pub fn for_node(&self, server: &str, patience: Duration) -> Result<Self, ClientError> {
        let options = Options { patience, ..Options::new(vec![server.to_owned()]) };
        let client = Self::from_parts(options, self.shared.security.clone(), CredentialFiles::new(None, None))?;
        client.shared.nodes.pin();
        Ok(client)
    }

    /// Like [`Client::for_node`], for an address that the cluster may have reported. Only this client's cluster can
    /// respond there.
    #[doc(hidden)]
    pub fn for_member(&self, server: &str, patience: Duration) -> Result<Self, ClientError> {
        Ok(self.for_node(server, patience)?.with_guard_of(self))
    }

    /// Makes a client that has just been created stay with the same cluster as `parent`.
    fn with_guard_of(mut self, parent: &Self) -> Self {
        Arc::get_mut(&mut self.shared).expect("a new client has no clones").guard = Arc::clone(&parent.shared.guard);
        self
    }

    /// Creates a client with the same credentials but independent node selection, so that failures of long-running
    /// calls do not make this client switch nodes. The new client starts at a random node, which spreads many of them
    /// over the cluster.
    #[doc(hidden)]
    pub fn detached(&self, attempt: Duration) -> Result<Self, ClientError> {
        let options = Options { attempt, ..self.shared.options.clone() };
        let detached = Self::from_parts(options, self.shared.security.clone(), CredentialFiles::new(None, None))?;
        let known = self.shared.nodes.known();
        detached.shared.nodes.prefer(known[rand::random_range(0..known.len())].clone());
        Ok(detached.with_guard_of(self))
    }

    /// Copies the list of known nodes from another client.
    #[doc(hidden)]
    pub fn copy_nodes_from(&self, other: &Self) {
        self.shared.nodes.set_members(other.shared.nodes.known());
    }

    fn from_parts(options: Options, security: SecurityConfig, files: CredentialFiles) -> Result<Self, ClientError> {
        let transport = Transport::new(security.connector());
        Self::with_transport(options, security, Arc::new(files), transport)
    }

    fn with_transport(
        options: Options,
        security: SecurityConfig,
        files: Arc<CredentialFiles>,
        transport: Transport,
    ) -> Result<Self, ClientError> {
        let nodes = NodeSelector::new(&options.servers)?;
        let shared = ClientInner {
            guard: Arc::new(ClusterGuard::new(nodes.configured())),
            nodes,
            options,
            keys: KeyPool::default(),
            submissions: SubmitBatchers::default(),
            waiter: Waiter::default(),
            transport,
            security,
            files,
            token_ends_at: AtomicU64::new(0),
        };
        Ok(Self { shared: Arc::new(shared), submit_middleware: Arc::default() })
    }

    /// Creates an equivalent client for another runtime. A connection is driven by the runtime that opened the
    /// connection, so a shared pool would stall whenever either runtime is blocked.
    fn with_own_connections(&self) -> Result<Self, ClientError> {
        let ClientInner { options, security, files, nodes, .. } = &*self.shared;
        let transport = Transport::new(security.connector());
        let client = Self::with_transport(options.clone(), security.clone(), Arc::clone(files), transport)?;
        client.copy_nodes_from(self);
        client.shared.nodes.prefer(nodes.current());
        client.resolve_nodes();
        Ok(client.with_guard_of(self))
    }

    /// Opens a dedicated connection to a node with the client's CA and token, for a load generator.
    #[doc(hidden)]
    pub async fn connection_to(&self, node: &str) -> std::io::Result<NodeConnection> {
        self.shared.security.open(node).await
    }

    /// The default deadline of a call that starts now.
    pub fn deadline(&self) -> Instant {
        Instant::now() + self.shared.options.timeout
    }

    /// The nodes as the user wrote them, for messages.
    pub fn servers(&self) -> String {
        self.shared.nodes.configured_list()
    }

    /// All known nodes, in the form that `--server` accepts: first the preferred node, then members that were learned,
    /// then the nodes that the user gave.
    pub fn known_servers(&self) -> String {
        let scheme = self.shared.security.scheme();
        let known: Vec<String> = self.shared.nodes.known().iter().map(|node| format!("{scheme}{node}")).collect();
        known.join(",")
    }

    /// Asks the preferred node for the members, so that a client without other calls can still find the cluster after
    /// all configured nodes have been replaced. The known nodes are unchanged if no response arrives by `end`.
    pub async fn learn_members(&self, end: Instant) {
        let node = self.shared.nodes.current();
        if self.shared.nodes.has_member_list() {
            // Any cheap request will do, except for a public route, which lacks the header if tokens are required.
            if let Some(answer) = self.shared.read_from(&node, ShowAuth.path(), end).await {
                self.read_member_list(&node, &answer.headers);
            }
        } else if let Some(members) = self.shared.members_seen_by(&node, end).await {
            self.shared.nodes.set_members(members);
        }
        self.resolve_nodes();
    }

    /// Returns whether every response lists the members, which makes [`Self::learn_members`] unnecessary between calls.
    #[doc(hidden)]
    pub fn has_member_list(&self) -> bool {
        self.shared.nodes.has_member_list()
    }

    /// Learns the members from a node that has served or redirected a call. A node that is cut off from the leader can
    /// have an outdated list, and still serves local reads.
    fn follow_members(&self, node: &Authority, call: &Call, headers: &HeaderMap) {
        if !call.is_local() {
            self.read_member_list(node, headers);
        }
    }

    fn read_member_list(&self, node: &Authority, headers: &HeaderMap) {
        // The user of a node's socket has other permissions on the network.
        let list = headers.get(MEMBERS).filter(|_| !node.is_socket()).and_then(|list| list.to_str().ok());
        if list.is_some_and(|list| self.shared.nodes.set_member_list(list)) {
            self.resolve_nodes();
        }
    }

    /// Looks up all known nodes in the background, so that a later failover does not depend on the name server.
    fn resolve_nodes(&self) {
        if matches!(self.shared.transport, Transport::Http(_)) {
            self.shared.nodes.known().iter().for_each(net::resolve_in_background);
        }
    }

    /// The node that the next call goes to first: the leader, if it is known.
    pub fn current(&self) -> String {
        self.shared.nodes.current().to_string()
    }

    /// Returns the token's ID and expiry if the last response reported that it expires soon.
    #[doc(hidden)]
    pub fn expiring_token(&self) -> Option<(String, u64)> {
        let at = self.shared.token_ends_at.load(Ordering::Relaxed);
        self.shared.security.token().filter(|_| at > 0).map(|token| (token.id().to_owned(), at))
    }

    /// Returns since when all calls have failed because no node responds or there is no leader, or `None` if the last
    /// call succeeded.
    pub fn unserved_since(&self) -> Option<Instant> {
        self.shared.nodes.unserved_since()
    }

    /// Makes `node` the preferred node, if it is a valid address.
    pub fn prefer(&self, node: &str) {
        if let Some(authority) = Authority::parse(node) {
            self.shared.nodes.prefer(authority);
        }
    }

    /// Sends `call`, follows redirects to the leader, and retries until a response arrives or the deadline passes.
    pub async fn call(&self, call: Call) -> Result<Answer, ClientError> {
        self.require_node("this call")?;
        let pooled = (call.is_write() && call.key().is_none()).then(|| self.shared.keys.acquire());
        let key = call.key().or_else(|| pooled.as_ref().map(PooledKey::text));
        let mut retry_state = RetryState::new(&self.shared, &call, key);

        loop {
            self.shared.files.reload_if_changed(&self.shared.security);
            let node = self.shared.nodes.current();
            let headers = retry_state.headers();
            let mut request = call.request(&node, &headers)?;
            let sent_token = headers.token;
            let connection = capture_connection(&mut request);

            let decision = tokio::select! {
                outcome = self.shared.send(&node, request, retry_state.attempt_deadline()) => {
                    if let Some(answer) = outcome.as_ref().ok().filter(|answer| !answer.status.is_server_error()) {
                        self.follow_members(&node, &call, &answer.headers);
                    }
                    retry::decide(&call, outcome)
                }
                leader = self.find_new_leader(&node, &call), if !retry_state.forwards => retry_state.abandon_attempt(leader),
            };

            match decision {
                RetryDecision::Done(answer) => {
                    self.shared.nodes.mark_served(&node);
                    self.shared.record_token_expiry(&answer);
                    return Ok(answer);
                }
                RetryDecision::Oversized => return Err(retry_state.oversized_error(&node)),
                RetryDecision::Rejected(rejection) => {
                    self.shared.nodes.mark_served(&node);

                    if retry_state.should_try_another_node(&rejection) {
                        self.shared.nodes.avoid(&node, true);
                    } else if rejection.code != ErrorCode::Unauthorized
                        || !self.shared.is_token_replaced(sent_token.as_deref())
                    {
                        return Err(retry_state.rejection_error(rejection));
                    }
                    retry_state.record_redirect().await?;
                }
                RetryDecision::Redirect(leader) => {
                    self.shared.nodes.mark_reached(&node);
                    retry_state.forwards = self.shared.nodes.is_unreachable(&leader);
                    if !retry_state.forwards {
                        self.shared.nodes.prefer(leader.clone());
                    }

                    retry_state.led_to = Some(leader);
                    retry_state.record_redirect().await?;
                }
                RetryDecision::Retry(reason) => {
                    let is_missing = matches!(reason, retry::RetryReason::NotSent(_) | retry::RetryReason::Foreign(_));
                    if is_missing && retry_state.led_to.as_ref() == Some(&node) {
                        self.shared.nodes.mark_unreachable(&node);
                    }

                    retry_state.forwards = false;
                    retry_state.record_failure(&node, &connection, reason).await?;
                }
            }
        }
    }
}

impl Client {
    /// Polls other nodes for the leader while `node` is not responding, and returns only when a different node is the
    /// leader.
    ///
    /// A frozen leader neither responds nor closes the connection, so a write would otherwise wait out its attempt even
    /// after a failover. Stale information is harmless, because the write keeps its idempotency key and is redirected
    /// back.
    async fn find_new_leader(&self, node: &Authority, call: &Call) -> Authority {
        let shared = &self.shared;
        let mut probes = 0;
        // Silence is normal during a long poll, unless another call has left the node in the meantime.
        let wait_end = Instant::now() + call.wait();
        while Instant::now() < wait_end && shared.nodes.current() == *node {
            tokio::time::sleep_until(wait_end.min(Instant::now() + LONG_POLL_CHECK_INTERVAL)).await;
        }

        let silent_since = Instant::now();
        loop {
            // The polling interval grows with the outage, so the delay in noticing a recovery is small relative to its
            // length.
            let pause = (silent_since.elapsed() / PAUSE_DIVISOR).min(LEADER_PROBE_DELAY);
            tokio::time::sleep(if probes == 0 { LEADER_PROBE_DELAY } else { pause }).await;
            let Some(other) = shared.nodes.other_than(node, probes) else { return std::future::pending().await };
            probes += 1;
            if let Some(leader) = shared.leader_seen_by(&other).await.filter(|leader| leader != node) {
                return leader;
            }
        }
    }
}

impl ClientInner {
    /// Sends one attempt, which fails if the address leads to the wrong cluster.
    async fn send(&self, node: &Authority, request: Request<Body>, end: Instant) -> Result<Answer, TransportError> {
        self.send_for(self.purpose(), node, request, end).await
    }

    /// A client for one specific node shares its guard with a client that it must not move.
    fn purpose(&self) -> RequestPurpose {
        if self.nodes.is_pinned() { RequestPurpose::Probe } else { RequestPurpose::Call }
    }

    async fn send_for(
        &self,
        purpose: RequestPurpose,
        node: &Authority,
        mut request: Request<Body>,
        end: Instant,
    ) -> Result<Answer, TransportError> {
        let expected = self.guard.restrict(node, request.headers_mut());
        let answer = self.transport.send(request, end).await?;
        self.guard.check(node, purpose, expected.as_deref(), answer.status, &answer.headers)?;
        Ok(answer)
    }

    /// Returns whether the rejected token has since been replaced.
    fn is_token_replaced(&self, refused: Option<&Secret>) -> bool {
        self.files.is_token_replaced(&self.security, refused)
    }

    fn record_token_expiry(&self, answer: &Answer) {
        let at = answer.headers.get(TOKEN_EXPIRES).and_then(|at| at.to_str().ok()?.parse().ok());
        self.token_ends_at.store(at.unwrap_or(0), Ordering::Relaxed);
    }

    async fn leader_seen_by(&self, node: &Authority) -> Option<Authority> {
        let cluster = self.cluster_seen_by(node, Instant::now() + LEADER_PROBE_DELAY).await?;
        Authority::parse(&cluster.leader?.api)
    }

    async fn members_seen_by(&self, node: &Authority, end: Instant) -> Option<Vec<Authority>> {
        let cluster = self.cluster_seen_by(node, end).await?;
        let addresses: Vec<_> = cluster.members.iter().filter_map(|member| Authority::parse(&member.api)).collect();
        Some(addresses).filter(|addresses| !addresses.is_empty())
    }

    async fn cluster_seen_by(&self, node: &Authority, end: Instant) -> Option<ClusterStatus> {
        self.read_from(node, ShowCluster.path(), end).await?.json().ok()
    }

    /// Bypasses [`Client::call`], because a node without a leader can serve this request too.
    async fn read_from(&self, node: &Authority, path: String, end: Instant) -> Option<Answer> {
        let call = Call::read(path, end).local();
        let timeout = end.saturating_duration_since(Instant::now());
        let headers = AttemptHeaders { key: None, user: None, token: self.security.token(), timeout, forwards: false };
        self.send_for(RequestPurpose::Probe, node, call.request(node, &headers).ok()?, end).await.ok()
    }
}
