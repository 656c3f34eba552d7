//! [`Node`] is the interface between replication and the other modules. [`Node::open`] builds the components, and the
//! methods delegate to them. This file therefore lists every available operation, and [`NodeCore`] stays internal.

mod bootstrap;

use std::{
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use openraft::async_runtime::WatchReceiver;
use raftq_common::{clock::Clock, net::Listener, os::runtime_thread::RuntimeThread};
use raftq_types::{command::Request, feature_level::FeatureLevel};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, broadcast, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    backup::{Backup, BackupError, last_backup::LastBackup},
    fatal::{Stop, StopReason},
    leadership::{
        fast_failover,
        last_ack::Acknowledged,
        leader_lease::LeaderLeaseClock,
        permit::CommandPermit,
        read_index::{self, Consistency, ReadError, ReadIndexes},
    },
    log::store::{LogStore, LogWriter},
    maintenance::{Maintenance, data_dir_check},
    membership::{error::MembershipError, peer_identities::Introductions, stop_requests::StopRequests},
    node_core::{NodeCore, Raft},
    options::{IfOpen, NodeOptions},
    outputs::locate::ClusterOutputs,
    proposal::{
        admission::DiskState,
        batcher::{IN_FLIGHT, Proposer},
        handle::{self, Committed, ProposeError},
    },
    rpc::pool::Peers,
    snapshot::{Snapshots, state_machine::StateMachine},
    state::{
        apply::{Applier, ApplyThread},
        panic_recovery::Program,
        replica::{Applied, AppliedBatch, Reading, Replica},
        rows,
        view::View,
    },
    status::{Leadership, Role, Status},
    storage::{ClusterId, DataDir, StorageError, StoreUsage},
    transport::{
        network::{Metrics, Network},
        server,
    },
    types::Member,
};

/// How long a leader waits for the leadership transfer during a graceful shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{0}")]
    Timers(#[from] openraft::ConfigError),
    #[error("raft does not start: {0}")]
    Raft(String),
    #[error("node {id} was removed from its cluster and its id is spent; start a new node under a new id and add it")]
    Removed { id: u64 },
    #[error("a thread does not start: {0}")]
    Thread(#[from] std::io::Error),
}

/// A running member of the cluster. Clones refer to the same node.
#[derive(Clone)]
pub struct Node {
    core: Arc<NodeCore>,
    read_indexes: ReadIndexes,
    tasks: TaskTracker,
    cancel: CancellationToken,
    threads: Arc<Mutex<Option<Threads>>>,
}

/// The threads that a node owns, in the order in which they stop.
struct Threads {
    consensus: RuntimeThread,
    log: LogWriter,
    apply: ApplyThread,
}

impl Node {
    /// Opens the data directory and starts Raft. The node responds to peers only after [`Node::serve_peers`] is called.
    ///
    /// # Errors
    /// Fails without changing anything if the data directory belongs to another node, is incomplete, or is unreadable.
    pub async fn open(options: NodeOptions) -> Result<Self, OpenError> {
        let data = DataDir::new(&options.data_dir);
        let (opening, id, knows) = (data.clone(), options.id, options.raft.feature_level);
        let program = options.raft.program.clone();
        let stop = Stop::new();
        let stopping = stop.clone();
        let opened = tokio::task::spawn_blocking(move || Opened::open(&opening, id, knows, program, stopping)).await;
        let opened = opened.map_err(|e| OpenError::Raft(e.to_string()))??;
        let threads = Threads {
            consensus: RuntimeThread::start("raft-consensus")?,
            log: opened.writer,
            apply: opened.apply_thread,
        };
        let consensus = threads.consensus.handle().clone();
        let identity = Arc::new(Mutex::new(opened.stores.identity));
        let snapshots = Arc::new(Snapshots::new(
            data.clone(),
            Arc::clone(&identity),
            Arc::clone(&opened.replica),
            opened.applier.clone(),
            opened.stores.state_name,
        ));
        snapshots.remove_unfinished();
        let machine = StateMachine::new(Arc::clone(&opened.replica), opened.applier.clone(), Arc::clone(&snapshots));
        let peers = Peers::new(options.raft.round_trip_max(), Arc::clone(&options.tls.peer));
        let config = Arc::new(options.raft.openraft().validate()?);
        let metrics = Metrics::default();
        let network = Network {
            peers: peers.clone(),
            node: options.id,
            cluster: {
                let identity = Arc::clone(&identity);
                Arc::new(move || identity.lock().expect("no holder of this lock panics").cluster)
            },
            append_timeout: options.raft.append_timeout(),
            newest: opened.log.newest(),
            stop: stop.clone(),
            timers: options.raft.timers,
            metrics: Arc::clone(&metrics),
        };
        // openraft spawns its tasks on the runtime that creates it.
        let raft = consensus.spawn(Raft::new(options.id, config, network, opened.log.clone(), machine)).await;
        let raft = raft.map_err(|e| OpenError::Raft(e.to_string()))?.map_err(|e| OpenError::Raft(e.to_string()))?;
        // openraft's metrics reflect the state on disk only after it has responded to a first call.
        raft.is_initialized().await.map_err(|e| OpenError::Raft(e.to_string()))?;
        drop(metrics.set(raft.metrics()));
        let leadership = Leadership { role: Role::Pristine, term: 0, leader: None };
        let last_backup = LastBackup::open(&options.data_dir);
        let core = Arc::new(NodeCore {
            last_backup,
            options,
            raft,
            consensus,
            replica: opened.replica,
            snapshots,
            applier: opened.applier,
            log: opened.log,
            journal: opened.stores.log,
            data,
            identity,
            peers,
            stop,
            changing: tokio::sync::Mutex::new(()),
            restoring: AtomicBool::new(false),
            leadership: watch::Sender::new(leadership),
            space: watch::Sender::new(DiskState::Plenty),
            disks: watch::Sender::default(),
            levels: watch::Sender::default(),
            wall_clock: watch::Sender::default(),
            problem: watch::Sender::new(None),
            lease: LeaderLeaseClock::default(),
            permit_terms: Arc::default(),
            rows: watch::Sender::default(),
            acknowledged: Acknowledged::default(),
            line_to: watch::Sender::new(None),
            heard_leader_ms: AtomicU64::new(0),
            leader_at: Mutex::default(),
            promised_ms: AtomicU64::new(0),
            proposals: OnceLock::new(),
            proposed: handle::Proposed::default(),
            in_flight: Arc::new(Semaphore::new(IN_FLIGHT)),
            stop_requests: StopRequests::default(),
            expected_member: watch::Sender::new(None),
            opened: Instant::now(),
            introductions: Introductions::default(),
            reachability: super::leadership::reachability::Reachability::default(),
            incarnation: rand::random(),
        });
        core.publish_leadership();
        Ok(Self::start(core, threads))
    }

    fn start(core: Arc<NodeCore>, threads: Threads) -> Self {
        let (proposals, waiting) = handle::channel();
        let proposer = Proposer::new(Arc::clone(&core), waiting);
        let (read_indexes, asker) = read_index::channel(Arc::clone(&core));
        let (tasks, cancel) = (TaskTracker::new(), CancellationToken::new());
        drop(core.proposals.set(proposals));
        let node = Self { core, read_indexes, tasks, cancel, threads: Arc::new(Mutex::new(Some(threads))) };
        node.spawn("the task that proposes requests", proposer.run());
        node.spawn("the task that serves reads", asker.run());
        node.spawn("the node's upkeep", Maintenance::new(Arc::clone(&node.core)).run());
        node.spawn_critical("the task that watches Raft", watch_raft(Arc::clone(&node.core)));
        node.spawn_critical("the leader lease task", Arc::clone(&node.core).maintain_lease());
        node.spawn(
            "the check of the data directory",
            data_dir_check::watch(Arc::clone(&node.core), node.tasks.clone()),
        );
        if node.core.options.raft.crash_hint {
            node.spawn_critical(
                "the task that watches the leader's process",
                fast_failover::watch(Arc::clone(&node.core)),
            );
        }
        node
    }

    /// Spawns a component that runs until it finishes or the node stops.
    fn spawn(&self, part: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let (cancel, watched) = (self.cancel.clone(), self.watch_over(part, task));
        self.tasks.spawn(async move { cancel.run_until_cancelled(watched).await });
    }

    /// Like [`Self::spawn`], but on the consensus thread. The task must never block.
    fn spawn_critical(&self, part: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _consensus = self.core.consensus.enter();
        self.spawn(part, task);
    }

    /// Wraps a task that the node cannot work without. If the task panics, the node stops.
    pub fn watch_over<T: Future<Output = ()>>(&self, part: &'static str, task: T) -> impl Future<Output = ()> + use<T> {
        self.core.stop.clone().watch_over(part, task)
    }

    /// The node's data directory.
    pub fn data_dir(&self) -> &std::path::Path {
        &self.core.options.data_dir
    }

    /// Serves the peer port on the consensus thread until [`Node::shutdown`]. Requests that are not part of Raft run on
    /// the caller's runtime.
    pub fn serve_peers(&self, listener: impl Into<Listener>) {
        let serving = server::serve(listener.into(), Arc::clone(&self.core), Handle::current(), self.cancel.clone());
        self.tasks.spawn_on(self.watch_over("the listener for other nodes", serving), &self.core.consensus);
    }

    /// Starts the tasks that find and verify this node's cluster. A node without a cluster determines whether its disk
    /// was wiped. With `form_if_new`, it also bootstraps a cluster of the initial members if it is responsible for
    /// doing so. A node with a cluster checks that its peers belong to the same cluster and that no copy of this node
    /// is running.
    pub fn seek_cluster(&self, form_if_new: bool) {
        self.spawn("the search for the cluster", Arc::clone(&self.core).wait_for_cluster(form_if_new));
        self.spawn("the check of the cluster's identity", Arc::clone(&self.core).watch_identity());
        self.spawn("the record of the members", Arc::clone(&self.core).know_members());
    }

    /// Proposes a request and waits until it is committed on a majority and applied here, or until `deadline`.
    ///
    /// # Errors
    /// Each error indicates whether the request was proposed.
    pub fn propose(
        &self,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Committed, ProposeError>> + use<> {
        self.core.propose(request, deadline)
    }

    /// Proposes locally if this node is the leader, and otherwise forwards the request to the leader.
    ///
    /// # Errors
    /// Returns [`ProposeError::Unknown`] if the request was forwarded and the leader did not respond.
    pub async fn propose_anywhere(&self, request: Request, deadline: Instant) -> Result<Committed, ProposeError> {
        self.core.propose_anywhere(request, deadline).await
    }

    /// Whether another member's machine has one of these files or directories.
    pub async fn is_on_another_machine(&self, paths: Vec<String>) -> bool {
        self.core.is_on_another_machine(paths).await
    }

    /// Runs `look` on the state that this node has applied.
    pub fn look<T>(&self, look: impl FnOnce(&Reading<'_>) -> T) -> T {
        look(&self.core.replica.read())
    }

    /// A view at `min_index` or later. If `consistency` is linearizable, it includes everything acknowledged before
    /// this call.
    ///
    /// # Errors
    /// Fails if no leader confirmed the index, or this node did not catch up, before `deadline`.
    pub async fn view(&self, consistency: Consistency, min_index: u64, deadline: Instant) -> Result<View, ReadError> {
        let read = match consistency {
            Consistency::Linearizable => self.read_indexes.get(deadline).await?,
            Consistency::Local => 0,
        };
        let at_least = read.max(min_index);
        self.core.applied(at_least, deadline).await?;
        Ok(View::open(Arc::clone(&self.core.replica), at_least).await)
    }

    #[cfg(test)]
    pub(crate) fn core(&self) -> &Arc<NodeCore> {
        &self.core
    }

    pub fn id(&self) -> u64 {
        self.core.options.id
    }

    /// `None` until the node belongs to a cluster.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.core.identity().cluster
    }

    pub fn status(&self) -> Status {
        self.core.status()
    }

    /// The active feature level on this node.
    pub fn feature_level(&self) -> FeatureLevel {
        self.core.replica.summary().feature_level
    }

    /// Whether this is a new cluster whose leader is about to raise the feature level.
    pub fn is_choosing_initial_level(&self) -> bool {
        self.core.is_choosing_initial_level() && self.core.leader().is_some()
    }

    /// Waits until the initial feature level is chosen, or until `deadline`.
    pub async fn wait_for_initial_level(&self, deadline: Instant) {
        self.core.wait_for_initial_level(deadline).await;
    }

    /// The memory that the state store uses.
    pub fn store_usage(&self) -> StoreUsage {
        self.core.replica.store().usage()
    }

    /// The reason why this node is not serving requests, if known.
    pub fn problem(&self) -> Option<String> {
        self.core.problem()
    }

    /// This node's diagnosis of why there is no leader. `None` if there is a leader.
    pub fn trouble(&self) -> Option<String> {
        self.core.trouble()
    }

    /// Subscribes to changes of the role, term and leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }

    /// The leader term that this node stamps on its entries, or `None` if it is not the leader.
    pub fn leader_term(&self) -> Option<raftq_types::job::LeaderTerm> {
        let leader = self.core.leading()?;
        let incarnation = self.core.incarnation;
        Some(raftq_types::job::LeaderTerm { term: leader.term, node: leader.node_id, incarnation })
    }

    /// Whether this node is the leader and has applied all entries of earlier leaders. Until then its state can be
    /// stale. After a crash of all nodes, the state can be as old as the last flush.
    pub fn has_taken_over(&self) -> bool {
        let metrics = self.core.raft.metrics();
        let metrics = metrics.borrow_watched();
        // A new leader first writes an entry in its new term.
        let applied = metrics.last_applied.as_ref().map(|last| last.committed_leader_id().term);
        metrics.state.is_leader() && applied == Some(metrics.vote.leader_id.term)
    }

    /// How long this node's pool can run commands. `None` if this node is not the leader, or if no majority has
    /// responded to it yet.
    pub fn command_permit(&self) -> Option<CommandPermit> {
        self.core.command_permit()
    }

    /// Whether this node is the leader but has lost contact with the majority. Another leader may have been elected.
    pub fn is_cut_off(&self) -> bool {
        self.core.is_cut_off()
    }

    /// Whether actions triggered by wall time must wait. They wait if this node is not the leader, if its clock differs
    /// from most voters' clocks by more than 10 s, or if no majority of the voters agrees on the time.
    pub fn is_wall_clock_off(&self) -> bool {
        self.core.leading().is_none() || self.core.wall_clock.borrow().is_off(&self.core.options.clock)
    }

    /// See [`crate::Timers::pool_timeout_min_ms`].
    pub fn pool_timeout_min_ms(&self) -> u64 {
        self.core.options.raft.timers.pool_timeout_min_ms()
    }

    /// This node's clock, corrected by comparison with the members' clocks.
    pub fn clock(&self) -> &Clock {
        &self.core.options.clock
    }

    /// Subscribes to changes of the last applied index.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.core.replica.index()
    }

    /// Subscribes to the effects of each future batch of entries. Effects are sent after the callers' responses.
    pub fn applied_batches(&self) -> broadcast::Receiver<Arc<AppliedBatch>> {
        self.core.replica.batches()
    }

    /// The index at which the state was loaded, and all batches since then. Only the first caller gets past batches.
    pub fn take_startup_batches(&self) -> (u64, broadcast::Receiver<Arc<AppliedBatch>>) {
        self.core.replica.take_startup_batches()
    }

    /// Subscribes to the reason why this node must stop. Once a reason is set, the process should exit and report it.
    pub fn stopped(&self) -> watch::Receiver<Option<StopReason>> {
        self.core.stop.watch()
    }

    /// Provides access to command output on this node and on the other members.
    pub fn outputs(&self) -> ClusterOutputs {
        ClusterOutputs::new(Arc::clone(&self.core))
    }

    /// The addresses of a member, from the replicated membership.
    pub fn member(&self, id: u64) -> Option<Member> {
        self.core.membership().membership().get_node(&id).cloned()
    }

    /// Bootstraps a cluster of the initial members.
    pub async fn init(&self, if_open: IfOpen) -> Result<ClusterId, MembershipError> {
        self.core.form(if_open).await
    }

    /// Adds the pristine node at `peer` as a learner. Returns its id, which is `id` if that is given.
    pub async fn add(&self, id: Option<u64>, peer: &str) -> Result<u64, MembershipError> {
        self.core.add(id, peer).await
    }

    pub async fn promote(&self, id: u64, deadline: Instant) -> Result<(), MembershipError> {
        self.core.promote(id, deadline).await
    }

    /// Removes a member after other members have copied the output that only it stores. If some output was not copied,
    /// returns a message that explains why and how to preserve it.
    pub async fn remove(&self, id: u64, deadline: Instant) -> Result<Option<String>, MembershipError> {
        self.core.remove(id, deadline).await
    }

    /// Replaces member `old` with the pristine node at `peer`. Returns the new node's ID (`id`, if given) and the same
    /// message as [`Self::remove`].
    pub async fn replace(
        &self,
        old: u64,
        id: Option<u64>,
        peer: &str,
        deadline: Instant,
    ) -> Result<(u64, Option<String>), MembershipError> {
        self.core.replace(old, id, peer, deadline).await
    }

    /// Transfers leadership to voter `to`, or to the voter with the least lag. Returns the ID of the new leader.
    pub async fn transfer(&self, to: Option<u64>, deadline: Instant) -> Result<u64, MembershipError> {
        self.core.hand_over(to, deadline).await
    }

    /// Checks that the remaining voters could continue without `id`.
    ///
    /// # Errors
    /// Fails if they could not, or if this node is not the leader.
    pub async fn can_remove(&self, id: u64) -> Result<(), MembershipError> {
        self.core.can_remove(id).await
    }

    /// Whether this node can stop without the leader losing its majority, and therefore its running jobs.
    pub async fn may_stop(&self) -> bool {
        self.core.may_stop().await
    }

    /// Whether another voter, which is not itself trying to stop, could become the leader.
    pub fn has_successor(&self) -> bool {
        self.core.has_successor()
    }

    /// Waits for a stop request from a member that this leader needs for its majority.
    pub async fn needed_member_asks_to_stop(&self) {
        self.core.stop_requests.refused().await;
    }

    /// Permits members that are needed for the majority to stop, until no stop request has arrived for a while. Call
    /// this only when this node is not running jobs that could be lost.
    pub async fn let_members_stop(&self) {
        self.core.stop_requests.permit_waiting().await;
    }

    /// Builds a snapshot that covers the current index, and waits for it.
    pub async fn snapshot_now(&self, deadline: Instant) -> Result<u64, MembershipError> {
        let applied = *self.core.replica.index().borrow();
        self.core.snapshot_reaching(applied, deadline).await?;
        Ok(applied)
    }

    /// Starts a backup with the given `consistency`. `deadline` applies only to the initial read.
    ///
    /// # Errors
    /// Fails if no leader confirmed the read before `deadline`, or if the state is unreadable.
    pub async fn backup(&self, consistency: Consistency, deadline: Instant) -> Result<Backup, BackupError> {
        self.view(consistency, 0, deadline).await?;
        self.core.backup().await
    }

    /// Records that a client has received a complete backup. Returns the recorded time.
    pub async fn confirm_backup(&self) -> u64 {
        let (core, at) = (Arc::clone(&self.core), self.core.options.clock.wall_ms());
        // A failure has already been logged and does not affect the client.
        drop(tokio::task::spawn_blocking(move || core.last_backup.confirm(at)).await);
        at
    }

    /// When a client last confirmed a complete backup to this node, in milliseconds since the Unix epoch.
    pub fn last_backup(&self) -> Option<u64> {
        self.core.last_backup.at()
    }

    /// Shuts down gracefully: transfers leadership, then stops Raft, the threads and the databases, in that order.
    pub async fn shutdown(self) {
        if self.core.leading().is_some() && self.core.voters().len() > 1 {
            let deadline = Instant::now() + HAND_OVER_TIMEOUT;
            if let Err(error) = self.core.hand_over(None, deadline).await {
                tracing::warn!(%error, "leadership not handed over");
            }
        }
        self.halt().await;
    }

    /// Stops without transferring leadership.
    pub async fn halt(self) {
        self.core.stop.end_raft();
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "raft did not end in order");
        }
        // Raft must stop first, because it would treat an aborted snapshot as a storage failure.
        self.core.snapshots.end().await;
        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.core.peers.close();
        let threads = self.threads.lock().expect("no holder of this lock panics").take();
        let Some(Threads { consensus, log, apply }) = threads else { return };
        let joined = tokio::task::spawn_blocking(move || {
            consensus.join();
            log.join();
            apply.join();
        });
        if joined.await.is_err() {
            tracing::error!("a thread of the node panicked");
        }
        let core = self.core;
        // Other clones of this node may still be alive, but the database's background threads stop here.
        if tokio::task::spawn_blocking(move || core.replica.store().quiesce()).await.is_err() {
            tracing::error!("the state store did not close in order");
        }
    }
}

/// The stores and the apply thread, which are opened before Raft starts.
struct Opened {
    stores: crate::storage::Stores,
    log: LogStore,
    writer: LogWriter,
    replica: Arc<Replica>,
    applier: Applier,
    apply_thread: ApplyThread,
}

impl Opened {
    fn open(data: &DataDir, node: u64, knows: FeatureLevel, program: Program, stop: Stop) -> Result<Self, OpenError> {
        let stores = data.open(node, rows::FAMILIES, Applied::reach)?;
        if stores.identity.removed {
            return Err(OpenError::Removed { id: node });
        }
        let replica = Arc::new(Replica::load(Arc::clone(&stores.state), knows, stop.clone())?);
        let (log, writer) = LogStore::open(Arc::clone(&stores.log), replica.current().applied.log_id, stop.clone())?;
        // Nothing that remains in the log has been purged, so all of it counts toward the next snapshot.
        replica.bytes_since_snapshot.store(log.bytes(), Ordering::Relaxed);
        let (applier, apply_thread) = Applier::start(Arc::clone(&replica), node, program, stop)?;
        Ok(Self { stores, log, writer, replica, applier, apply_thread })
    }
}

/// Publishes leadership changes as soon as Raft reports them, and stops the node if Raft's task has panicked.
async fn watch_raft(core: Arc<NodeCore>) {
    let mut metrics = core.raft.server_metrics();
    while metrics.changed().await.is_ok() {
        core.publish_leadership();
    }
    core.stop.raft_has_ended(match core.metrics().running_state {
        Err(error) => StopReason::Raft(error.to_string()),
        Ok(()) => StopReason::RaftPanicked,
    });
}
