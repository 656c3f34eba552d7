//! The state that all handlers share.

use std::{
    net::SocketAddr,
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use raftq_api::ErrorBody;
use raftq_common::{net::local_users::LocalUsers, tls::TlsPorts};
use raftq_core::rows::has_initial_settings;
use raftq_raft::{Consistency, LeaderInfo, Leadership, Node, RaftRole, ReadError, StateView};
use raftq_types::{access::AuthMode, error_code::ErrorCode};
use tokio::{
    net::{TcpStream, UnixListener},
    sync::watch,
    time::Instant,
};

use super::{
    auth::{
        Authenticator, Permission, Principal, RequestSummary,
        audit::{self, DenialRateLimiter},
        bootstrap::{BootstrapConfig, BootstrapGate},
    },
    conn::{
        client_connection::{AnonymousLimiter, ClientConnection},
        disconnect::DisconnectWatcher,
    },
    error::ApiError,
    handlers::workers::pacing::IdlePacing,
    members_header::MembersHeader,
    metrics::HttpMetrics,
    output::{live_output::LiveOutputCache, local_pool::LocalPool, watchers::OutputWatchers},
    peers::forward::Forwarder,
    request::headers::{IndexToken, RequestOptions},
};
use crate::{
    history::{History, activity::ActivityRecorder},
    leader::test_clock::TestClock,
    metrics::OverloadCounter,
    waiters::Waiters,
};

/// The dependencies of the HTTP layer.
pub struct HttpConfig {
    pub node: Node,
    pub pool: Box<dyn LocalPool>,
    /// Names that a `Host` header may have, in addition to addresses and localhost.
    pub names: Vec<String>,
    pub tls: TlsPorts,
    /// The admin socket, for users who can open the data directory.
    pub administrators: Option<UnixListener>,
    pub beginning: BootstrapConfig,
    /// Shared with the pool, which competes with the waiting claims for limit groups.
    pub waiters: Arc<Waiters>,
    /// `None` unless the node was started for tests.
    pub test_clock: Option<TestClock>,
}

/// Shared by all handlers and connections. Fields and variables of this type are called `http`.
pub struct HttpState {
    pub node: Node,
    pub pool: Box<dyn LocalPool>,
    pub names: Vec<String>,
    pub waiters: Arc<Waiters>,
    pub test_clock: Option<TestClock>,
    pub live_output: LiveOutputCache,
    pub output_watchers: OutputWatchers,
    pub metrics: HttpMetrics,
    pub members_header: MembersHeader,
    pub idle_pacing: IdlePacing,
    pub history: Arc<History>,
    pub activity: Arc<ActivityRecorder>,
    pub overload: OverloadCounter,
    pub forwarder: Forwarder,
    pub authenticator: Authenticator,
    pub founding: BootstrapGate,
    pub refusals: DenialRateLimiter,
    pub strangers: Arc<AnonymousLimiter>,
    pub tls: TlsPorts,
    /// `None` if the listener does not check local users.
    pub local_users: Option<LocalUsers>,
    leadership: watch::Receiver<Leadership>,
    applied: watch::Receiver<u64>,
    has_settings: AtomicBool,
    /// The cluster's ID in hexadecimal, cached because every response carries it.
    cluster: RwLock<Option<&'static str>>,
}

/// The cluster's part of `raftq-index` while the node has no cluster.
const NO_CLUSTER: &str = "none";

impl HttpState {
    pub fn new(config: HttpConfig) -> Self {
        let leadership = config.node.leadership();
        let applied = config.node.watch_applied();
        let history = History::open(config.node.data_dir(), config.node.clock().wall_ms());

        Self {
            forwarder: Forwarder::new(config.node.id(), Arc::clone(&config.tls.api)),
            activity: Arc::new(ActivityRecorder::open(config.node.data_dir())),
            overload: OverloadCounter::default(),
            tls: config.tls,
            local_users: None,
            authenticator: Authenticator::new(config.node.clock().clone()),
            founding: BootstrapGate::new(config.beginning),
            refusals: DenialRateLimiter::default(),
            strangers: Arc::default(),
            node: config.node,
            pool: config.pool,
            names: config.names,
            waiters: config.waiters,
            test_clock: config.test_clock,
            live_output: LiveOutputCache::default(),
            output_watchers: OutputWatchers::default(),
            metrics: HttpMetrics::default(),
            members_header: MembersHeader::default(),
            idle_pacing: IdlePacing::default(),
            history: Arc::new(history),
            leadership,
            applied,
            has_settings: AtomicBool::new(false),
            cluster: RwLock::default(),
        }
    }

    /// Returns whether this node has applied the cluster's initial settings. The first leader proposes the settings
    /// from its configuration file, which would overwrite any earlier change.
    pub fn has_settings(&self) -> bool {
        // Settings are never removed, so readiness probes need the state lock only until the settings exist.
        if !self.has_settings.load(Ordering::Relaxed)
            && self.node.with_state(|reading| has_initial_settings(&**reading.rows()))
        {
            self.has_settings.store(true, Ordering::Relaxed);
        }
        self.has_settings.load(Ordering::Relaxed)
    }

    /// Returns a receiver for leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    pub fn cluster_id(&self) -> &str {
        let cached = *self.cluster.read().expect("no holder of this lock panics");
        cached.or_else(|| self.refresh_cluster_id()).unwrap_or(NO_CLUSTER)
    }

    /// Updates the cached cluster ID, which a restore or a recovery changes while the node runs.
    pub fn refresh_cluster_id(&self) -> Option<&str> {
        let current = self.node.cluster()?.to_string();
        let mut cached = self.cluster.write().expect("no holder of this lock panics");
        if *cached != Some(current.as_str()) {
            // Leaking one string per cluster lets every request borrow the ID instead of copying it.
            *cached = Some(current.leak());
        }
        *cached
    }

    pub fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    pub fn is_leader(&self) -> bool {
        self.leadership.borrow().role == RaftRole::Leader
    }

    /// Returns the leader and its client address, if the leader is another node.
    pub fn other_leader(&self) -> Option<LeaderInfo> {
        let leader = self.leadership.borrow().leader.clone();
        leader.filter(|leader| leader.id != self.node.id())
    }

    /// Returns a view that is at least as recent as `index`. Handlers use `ApiRequest::view` instead, except in the
    /// body of a stream, which outlives its handler and authorizes each chunk.
    pub async fn unguarded_view(
        &self,
        consistency: Consistency,
        index: u64,
        deadline: Instant,
    ) -> Result<StateView, ApiError> {
        self.node.view(consistency, index, deadline).await.map_err(|error| self.read_error(error))
    }

    /// Creates the state of a new connection. If tokens are required, unauthenticated clients have stricter limits.
    pub fn new_connection(&self, stream: &TcpStream, address: SocketAddr) -> ClientConnection {
        let requires_tokens = self.authenticator.access().mode == AuthMode::Require;
        let connection = ClientConnection::remote(address, requires_tokens.then_some(&self.strangers));
        if self.founding.is_complete() { connection } else { connection.with_local_address(stream.local_addr().ok()) }
    }

    /// Authenticates and authorizes a request. The token's user becomes the request's principal.
    pub async fn admit(
        &self,
        context: &mut RequestOptions,
        caller: &DisconnectWatcher,
        permission: Permission,
    ) -> Result<Principal, ApiError> {
        // This comes first, because the token of another cluster's client is no failed login.
        if context.min_index.as_ref().is_some_and(|index| index.cluster != self.cluster_id()) {
            return Err(ApiError::new(ErrorCode::Gone, "raftq-min-index is of another cluster; ask without it"));
        }

        if caller.is_administrator() {
            return Ok(Principal::AdminSocket);
        }
        if context.admin_ticket.take().is_some_and(|ticket| self.node.redeem_admin_ticket(&ticket)) {
            if let Some(connection) = caller.connection() {
                connection.mark_authenticated(None);
            }
            return Ok(Principal::AdminSocket);
        }
        if !self.founding.is_complete() {
            Box::pin(self.check_init_origin(context, caller)).await?;
        }

        match self.try_admit(context, caller, permission) {
            Some(admitted) => admitted,
            // Boxed, because few requests wait here.
            None => Box::pin(self.admit_after_sync(context, caller, permission)).await,
        }
    }

    /// Admits a request without waiting. Returns `None` if this node does not know the token, which may have just been
    /// created.
    pub fn try_admit(
        &self,
        context: &mut RequestOptions,
        caller: &DisconnectWatcher,
        permission: Permission,
    ) -> Option<Result<Principal, ApiError>> {
        if !self.founding.is_complete()
            && let Err(error) = self.check_bootstrap_gate(context, permission)
        {
            return Some(Err(error));
        }

        let admitted = self.authenticator.admit(&context.credentials, request_summary(context, permission))?;
        Some(self.finish_admission(context, caller, permission, admitted))
    }

    async fn admit_after_sync(
        &self,
        context: &mut RequestOptions,
        caller: &DisconnectWatcher,
        permission: Permission,
    ) -> Result<Principal, ApiError> {
        let summary = request_summary(context, permission);
        let admitted = match context.credentials.of_job() {
            Some(credential) => self.admit_job(credential, permission, context.deadline).await,
            None => {
                self.authenticator.admit_after_sync(&self.node, &context.credentials, summary, context.deadline).await
            }
        };
        self.finish_admission(context, caller, permission, admitted)
    }

    fn finish_admission(
        &self,
        context: &mut RequestOptions,
        caller: &DisconnectWatcher,
        permission: Permission,
        admitted: Result<Principal, ApiError>,
    ) -> Result<Principal, ApiError> {
        // The middleware has checked the local user too, but tokens may have been turned off since then.
        let admitted = admitted.and_then(|principal| {
            if permission != Permission::Public && !principal.verified_token().is_some_and(|token| token.is_required) {
                self.check_local_user(caller.connection().map(Arc::as_ref), &context.path)?;
            }
            Ok(principal)
        });

        // While tokens are optional, a request under another user's name is recorded but not rejected.
        let result = admitted.and_then(|principal| match context.set_principal(&principal) {
            Err(_) if principal.verified_token().is_some_and(|token| !token.is_required) => {
                self.observe(context, &principal, "user");
                Ok(principal)
            }
            result => result.map(|()| principal.on_behalf_of(&context.principal)),
        });

        match &result {
            Ok(principal) => {
                if let (Some(token), Some(connection)) = (principal.verified_token(), caller.connection()) {
                    connection.mark_authenticated(token.ends_soon_at);
                    caller.record_valid_token();
                }
            }
            Err(error) => audit::log_denial(self, context, caller.address(), error),
        }
        result
    }

    /// In observe mode, records that the request would be denied.
    pub fn observe(&self, context: &RequestOptions, principal: &Principal, reason: &'static str) {
        self.authenticator.observe(request_summary(context, Permission::AnyToken), principal, reason);
    }

    /// Waits until the index in `raftq-min-index` is applied here.
    pub async fn wait_for_min_index(&self, context: &RequestOptions) -> Result<(), ApiError> {
        let Some(IndexToken { index, .. }) = &context.min_index else { return Ok(()) };
        if *index > self.applied_index() {
            // Boxed, because few requests wait here, but every request's future would otherwise reserve the memory.
            Box::pin(self.unguarded_view(Consistency::Local, *index, context.deadline)).await?;
        }
        Ok(())
    }

    pub fn read_error(&self, error: ReadError) -> ApiError {
        match error {
            ReadError::NoLeader => self.no_leader_error(),
            ReadError::NoResponse | ReadError::Behind { .. } => ApiError::timeout(),
            ReadError::Busy => ApiError::busy(),
            ReadError::Stopped => ApiError::new(ErrorCode::NoLeader, "this node stops; ask another"),
        }
    }

    /// The failure for a write that did not get its turn. A leader with a quorum is overloaded, not missing.
    pub fn backlog_error(&self) -> ApiError {
        let has_quorum = self.node.leader_term().is_some() && !self.node.has_lost_quorum();
        if has_quorum { ApiError::busy() } else { self.no_leader_error() }
    }

    /// Like [`Self::backlog_error`], for a write that was rejected without waiting.
    pub fn overload_error(&self) -> ApiError {
        self.overload.record_rejection();
        self.backlog_error()
    }

    /// The failure for a missing leader, with the reason if this node knows it.
    pub fn no_leader_error(&self) -> ApiError {
        match self.node.problem() {
            Some(problem) => ApiError::Http(
                ErrorBody::new(ErrorCode::NoLeader.as_str(), format!("this node has no leader: {problem}"))
                    .with("problem", problem),
            ),
            None => ApiError::no_leader(),
        }
    }
}

pub fn request_summary(context: &RequestOptions, permission: Permission) -> RequestSummary<'_> {
    RequestSummary {
        permission,
        method: context.method().as_str(),
        path: &context.path,
        user: &context.principal,
        token: None,
    }
}
