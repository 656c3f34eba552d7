//! The state that all handlers share.

use std::{
    net::SocketAddr,
    sync::{
        Arc, RwLock,
        atomic::{AtomicBool, Ordering},
    },
};

use raftq_api::ErrorBody;
use raftq_common::tls::Ports;
use raftq_core::rows::has_initial_settings;
use raftq_raft::{Consistency, LeaderInfo, Leadership, Node, ReadError, Role, View};
use raftq_types::access::AuthMode;
use tokio::{
    net::{TcpStream, UnixListener},
    sync::watch,
    time::Instant,
};

use super::{
    auth::{
        Asked, Door, Need, Who,
        audit::{self, Refusals},
        bootstrap::{Beginning, Founding},
    },
    conn::{
        client_connection::{Strangers, Visitor},
        disconnect::Caller,
    },
    error::Failure,
    metrics::Metrics,
    output::{live_output::LiveOutputs, local_pool::LocalPool, watchers::OutputWatchers},
    peers::forward::Forwarder,
    request::headers::{Context, IndexToken},
};
use crate::{history::History, waiters::Waiters};

/// The dependencies of the HTTP layer.
pub struct Deps {
    pub node: Node,
    pub pool: Box<dyn LocalPool>,
    /// Names that a `Host` header may have, in addition to addresses and localhost.
    pub names: Vec<String>,
    pub tls: Ports,
    /// The admin socket, for users who can open the data directory.
    pub administrators: Option<UnixListener>,
    pub beginning: Beginning,
}

/// Shared by all handlers and connections. Fields and variables of this type are called `http`.
pub struct HttpState {
    pub node: Node,
    pub pool: Box<dyn LocalPool>,
    pub names: Vec<String>,
    pub waiters: Arc<Waiters>,
    pub live_output: LiveOutputs,
    pub output_watchers: OutputWatchers,
    pub metrics: Metrics,
    pub history: Arc<History>,
    pub forwarder: Forwarder,
    pub door: Door,
    pub founding: Founding,
    pub refusals: Refusals,
    pub strangers: Arc<Strangers>,
    pub tls: Ports,
    leadership: watch::Receiver<Leadership>,
    applied: watch::Receiver<u64>,
    has_settings: AtomicBool,
    /// The cluster's ID in hexadecimal, cached because every response carries it.
    cluster: RwLock<Option<&'static str>>,
}

/// The cluster's part of `raftq-index` while the node has no cluster.
const NO_CLUSTER: &str = "none";

impl HttpState {
    pub fn new(deps: Deps) -> Self {
        let (leadership, applied) = (deps.node.leadership(), deps.node.applied());
        let history = History::open(deps.node.data_dir(), deps.node.clock().wall_ms());
        Self {
            forwarder: Forwarder::new(deps.node.id(), Arc::clone(&deps.tls.api)),
            tls: deps.tls,
            door: Door::new(deps.node.clock().clone()),
            founding: Founding::new(deps.beginning),
            refusals: Refusals::default(),
            strangers: Arc::default(),
            node: deps.node,
            pool: deps.pool,
            names: deps.names,
            waiters: Arc::default(),
            live_output: LiveOutputs::default(),
            output_watchers: OutputWatchers::default(),
            metrics: Metrics::default(),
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
            && self.node.look(|reading| has_initial_settings(&**reading.rows()))
        {
            self.has_settings.store(true, Ordering::Relaxed);
        }
        self.has_settings.load(Ordering::Relaxed)
    }

    /// Returns a receiver for leadership changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    pub fn cluster(&self) -> &str {
        let cached = *self.cluster.read().expect("no holder of this lock panics");
        cached.or_else(|| self.refresh_cluster()).unwrap_or(NO_CLUSTER)
    }

    /// Updates the cached cluster ID, which a restore or a recovery changes while the node runs.
    pub fn refresh_cluster(&self) -> Option<&str> {
        let current = self.node.cluster()?.to_string();
        let mut cached = self.cluster.write().expect("no holder of this lock panics");
        if *cached != Some(current.as_str()) {
            // Leaking one string per cluster lets every request borrow the ID instead of copying it.
            *cached = Some(current.leak());
        }
        *cached
    }

    pub fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub fn leads(&self) -> bool {
        self.leadership.borrow().role == Role::Leader
    }

    /// Returns the leader and its client address, if the leader is another node.
    pub fn other_leader(&self) -> Option<LeaderInfo> {
        let leader = self.leadership.borrow().leader.clone();
        leader.filter(|leader| leader.id != self.node.id())
    }

    /// Returns a view that is at least as recent as `index`.
    pub async fn view(&self, consistency: Consistency, index: u64, deadline: Instant) -> Result<View, Failure> {
        self.node.view(consistency, index, deadline).await.map_err(|error| self.read_failure(error))
    }

    /// Creates the visitor for a new connection. If tokens are required, unauthenticated clients have stricter limits.
    pub fn visitor(&self, stream: &TcpStream, address: SocketAddr) -> Visitor {
        let has_strangers = self.door.access().mode == AuthMode::Require;
        let visitor = Visitor::remote(address, has_strangers.then_some(&self.strangers));
        match self.founding.is_over() {
            true => visitor,
            false => visitor.reaches(stream.local_addr().ok()),
        }
    }

    /// Authenticates and authorizes a request. The token's user becomes the request's principal.
    pub async fn admit(&self, context: &mut Context, caller: &Caller, need: Need) -> Result<Who, Failure> {
        if self.must_wait_for_level(context) {
            Box::pin(self.node.wait_for_initial_level(context.deadline)).await;
        }
        if caller.is_administrator() {
            return Ok(Who::Administrator);
        }
        if !self.founding.is_over() {
            Box::pin(self.check_forming(context, caller)).await?;
        }
        match self.admit_at_once(context, caller, need) {
            Some(admitted) => admitted,
            // Boxed, because few requests wait here.
            None => Box::pin(self.admit_late(context, caller, need)).await,
        }
    }

    /// Returns whether the request is a write to a new cluster that has not chosen its feature level. Handlers build
    /// their commands for the active level, so they must not run yet.
    pub fn must_wait_for_level(&self, context: &Context) -> bool {
        !context.method().is_safe() && self.node.is_choosing_initial_level()
    }

    /// Admits a request without waiting. Returns `None` if this node does not know the token, which may have just been
    /// created.
    pub fn admit_at_once(&self, context: &mut Context, caller: &Caller, need: Need) -> Option<Result<Who, Failure>> {
        if !self.founding.is_over()
            && let Err(failure) = self.check_founding(context, need)
        {
            return Some(Err(failure));
        }
        let admitted = self.door.admit(&context.credentials, asked(context, need))?;
        Some(self.signed(context, caller, admitted))
    }

    async fn admit_late(&self, context: &mut Context, caller: &Caller, need: Need) -> Result<Who, Failure> {
        let (door, asked) = (&self.door, asked(context, need));
        let admitted = door.admit_late(&self.node, &context.credentials, asked, context.deadline).await;
        self.signed(context, caller, admitted)
    }

    fn signed(&self, context: &mut Context, caller: &Caller, admitted: Result<Who, Failure>) -> Result<Who, Failure> {
        let signed = admitted.and_then(|who| match context.sign_as(&who) {
            Err(_) if who.known().is_some_and(|known| !known.is_required) => {
                self.observe(context, &who, "user");
                Ok(who)
            }
            signed => signed.map(|()| who.speaking_for(&context.principal)),
        });
        match &signed {
            Ok(who) => {
                if let (Some(known), Some(visitor)) = (who.known(), caller.visitor()) {
                    visitor.shows_token(known.ends_soon_at);
                }
            }
            Err(failure) => audit::refused(self, context, caller.address(), failure),
        }
        signed
    }

    /// In observe mode, records that the request would be denied.
    pub fn observe(&self, context: &Context, who: &Who, reason: &'static str) {
        self.door.observe(asked(context, Need::AnyToken), who, reason);
    }

    /// Waits until the index in `raftq-min-index` is applied here.
    pub async fn await_token(&self, context: &Context) -> Result<(), Failure> {
        let Some(IndexToken { cluster, index }) = &context.min_index else { return Ok(()) };
        if cluster != self.cluster() {
            return Err(Failure::new("gone", "raftq-min-index is of another cluster; ask without it"));
        }
        if *index > self.applied() {
            // Boxed, because few requests wait here, but every request's future would otherwise reserve the memory.
            Box::pin(self.view(Consistency::Local, *index, context.deadline)).await?;
        }
        Ok(())
    }

    pub fn read_failure(&self, error: ReadError) -> Failure {
        match error {
            ReadError::NoLeader => self.no_leader(),
            ReadError::Unanswered | ReadError::Behind { .. } => Failure::timeout(),
            ReadError::Busy => Failure::busy(),
            ReadError::Stopped => Failure::new("no_leader", "this node stops; ask another"),
        }
    }

    /// The failure for a missing leader, with the reason if this node knows it.
    pub fn no_leader(&self) -> Failure {
        match self.node.problem() {
            Some(problem) => Failure::Error(
                ErrorBody::new("no_leader", format!("no node leads: {problem}")).with("problem", problem),
            ),
            None => Failure::no_leader(),
        }
    }
}

fn asked(context: &Context, need: Need) -> Asked<'_> {
    Asked { need, method: context.method().as_str(), path: &context.path, user: &context.principal, token: None }
}
