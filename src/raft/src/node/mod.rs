//! [`Node`] is the interface between replication and the server. [`Node::open`] builds the components, and the
//! methods delegate to them. This file therefore lists every available operation, and [`NodeCore`] stays internal.

mod admin;
mod bootstrap;
mod level;
mod opened_storage;
pub mod read_start;

use std::{
    collections::BTreeSet,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use raftq_common::{clock::Clock, net::Listener, os::runtime_thread::RuntimeThread, sync::Mutex, task::boxed};
use raftq_types::{command::CommandRequest, feature_level::FeatureLevel};
use tokio::{
    runtime::Handle,
    sync::{broadcast, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::opened_storage::OpenedStorage;
use crate::{
    backup::RevokedBackups,
    backup::last_backup::LastBackup,
    fatal::{FatalError, FatalErrorSlot},
    hints::REJOIN_HINT,
    leadership::{
        fast_failover,
        leader_lease::LeaderLeaseClock,
        permit::CommandPermit,
        read_index::{self, Consistency, ReadError, ReadIndexClient},
    },
    log::store::LogWriter,
    maintenance::{MaintenanceTask, compaction::CompactionTask, data_dir_check},
    membership::{admin_tickets::AdminTickets, snapshot_space::SnapshotTransfers, stop_requests::StopRequests},
    memory::{NodeMemory, budget::RequestBudget},
    node_core::{CompactionSignals, NodeCore, Raft},
    options::NodeOptions,
    outputs::locate::ClusterOutputs,
    proposal::{
        admission::DiskState,
        batcher::Proposer,
        handle::{self, CommittedResponse, Companion, ProposeError},
        timer::PreciseTimer,
        window::EntryWindow,
    },
    proposal::{handle::ProposalExtras, queue::ProposalQueue},
    rpc::{follower_links::FollowerLinks, pool::PeerPool},
    snapshot::{SnapshotManager, receiver::SnapshotReceiver, state_machine::StateMachine},
    state::{
        apply::ApplyThread,
        listeners::BatchListeners,
        replica::{AppliedBatch, ReadGuard},
        view::StateView,
    },
    status::{Leadership, RaftRole, RaftStatus},
    storage::{ClusterId, DataDir, DiskIdentity, StorageError, StoreUsage},
    transport::{
        network::{Metrics, RaftClientFactory},
        server,
    },
    types::Member,
};

/// How long a leader waits for the leadership transfer during a graceful shutdown.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("{0}")]
    Timers(#[from] openraft::ConfigError),
    #[error("cannot start Raft: {0}")]
    Raft(String),
    #[error("node {id} was removed from its cluster and its ID cannot be reused. {REJOIN_HINT}")]
    Removed { id: u64 },
    #[error(
        "cannot start: a recovery or a restore replaced this node's cluster. The data in {} is obsolete. \
         {REJOIN_HINT}. If that was a mistake, stop the new cluster and delete {} \
         (docs/reference/node-failures.md, `Special cases of a recovery`)",
        data_dir.display(),
        marker.display()
    )]
    Superseded { data_dir: PathBuf, marker: PathBuf },
    #[error(
        "cannot start: feature_level_max is {max}, but this version serves only from feature level {}; raise or remove \
         feature_level_max in this node's configuration file or its drop-in files",
        FeatureLevel::OLDEST_SERVED
    )]
    PinTooLow { max: FeatureLevel },
    /// A committed entry could not be replayed.
    #[error(transparent)]
    Replay(Box<FatalError>),
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// A running member of the cluster. Clones refer to the same node.
#[derive(Clone)]
pub struct Node {
    core: Arc<NodeCore>,
    read_indexes: ReadIndexClient,
    tasks: TaskTracker,
    cancel: CancellationToken,
    threads: Arc<Mutex<Option<NodeThreads>>>,
}

/// The threads that a node owns, in the order in which they stop.
struct NodeThreads {
    consensus: RuntimeThread,
    apply: ApplyThread,
    log: LogWriter,
}

impl NodeThreads {
    /// Stops the threads after Raft has failed to start. The apply thread knows the cause if the replay failed.
    async fn abandon(self, fatal_error: &FatalErrorSlot, error: String) -> OpenError {
        self.join().await;
        let reason = fatal_error.watch().borrow().clone();
        reason.map_or(OpenError::Raft(error), |reason| OpenError::Replay(reason.into()))
    }

    async fn join(self) {
        let joined = tokio::task::spawn_blocking(move || {
            self.consensus.join();
            self.apply.join();
            self.log.join();
        });
        if joined.await.is_err() {
            tracing::error!("a thread of the node panicked");
        }
    }
}

impl Node {
    /// Opens the data directory, replays the committed entries and starts Raft. The node responds to peers only after
    /// [`Node::serve_peers`] is called.
    ///
    /// # Errors
    /// Fails without changing anything if the data directory belongs to another node, is incomplete, or is unreadable.
    pub fn open(options: NodeOptions) -> BoxFuture<'static, Result<Self, OpenError>> {
        // An `async fn` is compiled in each crate that awaits it, and this one instantiates all of openraft.
        Box::pin(async {
            if let Some(max) = options.level_max.get().filter(|max| *max < FeatureLevel::OLDEST_SERVED) {
                return Err(OpenError::PinTooLow { max });
            }
            let timer = PreciseTimer::new().map_err(|error| OpenError::Raft(error.to_string()))?;
            Self::open_components(options, timer).await
        })
    }

    async fn open_components(options: NodeOptions, timer: PreciseTimer) -> Result<Self, OpenError> {
        let data = DataDir::new(&options.data_dir);
        let fatal_error = FatalErrorSlot::new();
        let storage = OpenedStorage::open_on_blocking_thread(data.clone(), &options, fatal_error.clone()).await?;
        let threads = NodeThreads {
            consensus: RuntimeThread::start("raft-consensus")?,
            log: storage.writer,
            apply: storage.apply_thread,
        };
        let consensus = threads.consensus.handle().clone();

        let identity = Arc::new(Mutex::new(storage.stores.identity));
        let replica = Arc::clone(&storage.replica);
        let (applier, generation) = (storage.applier.clone(), storage.stores.generation);
        let snapshots = Arc::new(SnapshotManager::new(data.clone(), identity.clone(), replica, applier, generation));
        snapshots.remove_unfinished();
        let state_machine = StateMachine::new(
            Arc::clone(&storage.replica),
            storage.applier.clone(),
            Arc::clone(&snapshots),
            storage.log.clone(),
        );

        let peers = PeerPool::new(options.raft.round_trip_max(), Arc::clone(&options.tls.peer));
        let config = Arc::new(options.raft.openraft_config().validate()?);
        let metrics = Metrics::default();
        let snapshot_transfers = Arc::new(SnapshotTransfers::new(Arc::clone(&snapshots)));
        let snapshot_receiver = SnapshotReceiver::new(Arc::clone(&snapshots), Arc::clone(&options.outputs));
        let followers = Arc::<FollowerLinks>::default();
        let network = RaftClientFactory {
            peers: peers.clone(),
            node: options.id,
            cluster: Arc::new(read_cluster_id(Arc::clone(&identity))),
            stall_timeout: options.raft.replication_stall_timeout(),
            followers: Arc::clone(&followers),
            last_index: storage.log.watch_last_index(),
            fatal_error: fatal_error.clone(),
            timers: options.raft.timers,
            metrics: Arc::clone(&metrics),
            transfers: Arc::clone(&snapshot_transfers),
        };

        // openraft spawns its tasks on the runtime that creates it.
        let raft = consensus.spawn(Raft::new(options.id, config, network, storage.log.clone(), state_machine)).await;
        let raft = match raft.map_err(|e| OpenError::Raft(e.to_string()))? {
            Ok(raft) => raft,
            Err(error) => return Err(threads.abandon(&fatal_error, error.to_string()).await),
        };
        // openraft's metrics reflect the state on disk only after it has responded to a first call.
        raft.is_initialized().await.map_err(|e| OpenError::Raft(e.to_string()))?;
        drop(metrics.set(raft.metrics()));

        let core = Arc::new(NodeCore {
            admin_tickets: AdminTickets::default(),
            last_backup: LastBackup::open(&options.data_dir),
            options,
            raft,
            consensus,
            replica: storage.replica,
            snapshots,
            snapshot_transfers,
            snapshot_receiver,
            applier: storage.applier,
            log: storage.log,
            journal: storage.stores.log,
            data,
            identity,
            peers,
            fatal_error,
            blocking: TaskTracker::new(),
            compaction: CompactionSignals::default(),
            membership_change: tokio::sync::Mutex::new(()),
            restoring: AtomicBool::new(false),
            leadership: watch::Sender::new(Leadership { role: RaftRole::Pristine, term: 0, leader: None }),
            disk_state: watch::Sender::new(DiskState::Sufficient),
            disks: watch::Sender::default(),
            levels: watch::Sender::default(),
            wall_clock: watch::Sender::default(),
            revoked_backups: RevokedBackups::default(),
            problem: watch::Sender::new(None),
            members_with_leader: watch::Sender::default(),
            outdated_members: watch::Sender::default(),
            lease: LeaderLeaseClock::default(),
            permit_terms: Arc::default(),
            range_hash: watch::Sender::default(),
            watched_leader: watch::Sender::new(None),
            leader_contact_ms: AtomicU64::new(0),
            leader_address: Mutex::default(),
            pre_vote_granted_ms: AtomicU64::new(0),
            deposed_term: AtomicU64::new(0),
            proposals: OnceLock::new(),
            request_budget: RequestBudget::new(NodeMemory::current().request_bytes()),
            proposal_stats: handle::ProposalStats::default(),
            in_flight: EntryWindow::default(),
            followers,
            log_ends: crate::membership::member_health::LogEnds::default(),
            stop_requests: StopRequests::default(),
            expected_member: watch::Sender::new(None),
            opened_at: Instant::now(),
            peer_identities: Mutex::default(),
            reachability: super::leadership::reachability::Reachability::default(),
            incarnation: rand::random(),
        });

        core.publish_leadership();
        Ok(Self::start(core, threads, timer))
    }

    fn start(core: Arc<NodeCore>, threads: NodeThreads, timer: PreciseTimer) -> Self {
        let proposals =
            handle::ProposalSender { queue: Arc::new(ProposalQueue::new(Arc::clone(&core.request_budget))) };
        let proposer = Proposer::new(Arc::clone(&core), Arc::clone(&proposals.queue), timer);
        let (read_indexes, read_index_task) = read_index::channel(Arc::clone(&core));
        let tasks = TaskTracker::new();
        let cancel = CancellationToken::new();
        drop(core.proposals.set(proposals));
        let node = Self { core, read_indexes, tasks, cancel, threads: Arc::new(Mutex::new(Some(threads))) };

        node.spawn("the task that proposes requests", proposer.run());
        node.spawn("the task that serves reads", read_index_task.run());
        node.spawn("the maintenance task", MaintenanceTask::new(Arc::clone(&node.core)).run());
        node.spawn("the task that raises an old level", Arc::clone(&node.core).raise_to_served_level());
        node.spawn("the disk space check", Arc::clone(&node.core).watch_compaction_space());
        node.spawn("the compaction task", CompactionTask::new(Arc::clone(&node.core)).run());
        node.spawn("the snapshot space check", Arc::clone(&node.core).watch_snapshot_space());
        node.spawn("the pool timeout check", Arc::clone(&node.core).maintain_pool_timeout());
        node.spawn_critical("the task that watches Raft", watch_raft(Arc::clone(&node.core)));
        node.spawn_critical("the leader lease task", Arc::clone(&node.core).maintain_lease());
        node.spawn("the data directory check", data_dir_check::watch_data_dir(Arc::clone(&node.core)));
        if node.core.options.raft.crash_hint {
            node.spawn_critical(
                "the task that watches the leader's process",
                fast_failover::watch_leader(Arc::clone(&node.core)),
            );
        }
        node
    }

    /// Spawns a component that runs until it finishes or the node stops.
    fn spawn(&self, part: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        let supervised = self.supervise(part, boxed(task));
        self.tasks.spawn(boxed(async move { _ = cancel.run_until_cancelled(supervised).await }));
    }

    /// Like [`Self::spawn`], but on the consensus thread. The task must never block.
    fn spawn_critical(&self, part: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let _consensus = self.core.consensus.enter();
        self.spawn(part, task);
    }

    /// Wraps a task that the node cannot work without. If the task panics, the node stops.
    pub fn supervise<T: Future<Output = ()>>(&self, part: &'static str, task: T) -> impl Future<Output = ()> + use<T> {
        self.core.fatal_error.clone().supervise(part, task)
    }

    /// The node's data directory.
    pub fn data_dir(&self) -> &std::path::Path {
        &self.core.options.data_dir
    }

    /// Serves the peer port on the consensus thread until [`Node::shutdown`]. Requests that are not part of Raft run on
    /// the caller's runtime.
    pub fn serve_peers(&self, listener: impl Into<Listener>) {
        let serving = server::serve(listener.into(), Arc::clone(&self.core), Handle::current(), self.cancel.clone());
        self.tasks.spawn_on(boxed(self.supervise("the peer listener", serving)), &self.core.consensus);
    }

    /// Starts the tasks that find and verify this node's cluster. A node without a cluster determines whether its disk
    /// was wiped. With `form_if_new`, it also bootstraps a cluster of the initial members if it is responsible for
    /// doing so. A node with a cluster checks that its peers belong to the same cluster and that no copy of this node
    /// is running.
    pub fn start_cluster_discovery(&self, form_if_new: bool) {
        self.spawn("the cluster discovery task", Arc::clone(&self.core).wait_for_cluster(form_if_new));
        self.spawn("the cluster identity check", Arc::clone(&self.core).watch_identity());
        self.spawn("the task that records the members", Arc::clone(&self.core).run_hello_loop());
    }

    /// Proposes a request and waits until it is committed on a majority and applied here, or until `deadline`.
    ///
    /// # Errors
    /// Each error indicates whether the request was proposed.
    pub fn propose(
        &self,
        request: CommandRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        self.core.propose(request, deadline)
    }

    /// Like [`Self::propose`], with companions or with memory that is already reserved.
    pub fn propose_with(
        &self,
        request: CommandRequest,
        extras: ProposalExtras,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        self.core.propose_with(request, extras, deadline)
    }

    /// Returns a companion for [`Self::propose_with`] and its response, unless the request cannot be a companion now.
    pub fn prepare_companion(
        &self,
        request: CommandRequest,
        deadline: Instant,
    ) -> Option<(Companion, impl Future<Output = Result<CommittedResponse, ProposeError>> + use<>)> {
        self.core.prepare_companion(request, deadline)
    }

    /// Proposes locally if this node is the leader, and otherwise forwards the request to the leader.
    ///
    /// # Errors
    /// Returns [`ProposeError::OutcomeUnknown`] if the request was forwarded and the leader did not respond.
    pub async fn propose_or_forward(
        &self,
        request: CommandRequest,
        deadline: Instant,
    ) -> Result<CommittedResponse, ProposeError> {
        self.core.propose_or_forward(request, deadline).await
    }

    pub fn request_budget(&self) -> &Arc<RequestBudget> {
        &self.core.request_budget
    }

    /// Whether another member's machine has one of these files or directories.
    pub async fn exists_on_peer(&self, paths: Vec<String>) -> bool {
        self.core.exists_on_peer(paths).await
    }

    /// Runs `read` on the state that this node has applied.
    pub fn with_state<T>(&self, read: impl FnOnce(&ReadGuard<'_>) -> T) -> T {
        read(&self.core.replica.read())
    }

    /// A view at `min_index` or later. If `consistency` is linearizable, it includes everything acknowledged before
    /// this call. A local view also works at an unserved level, because the status and the health report need it, so
    /// a client's local read must call [`Self::wait_until_serving`] first.
    ///
    /// # Errors
    /// Fails if no leader confirmed the index, or this node did not catch up to a served level, before `deadline`.
    pub async fn view(
        &self,
        consistency: Consistency,
        min_index: u64,
        deadline: Instant,
    ) -> Result<StateView, ReadError> {
        let read_index = match consistency {
            Consistency::Linearizable => self.read_indexes.get(deadline).await?,
            Consistency::Local => 0,
        };

        let at_least = read_index.max(min_index);
        self.core.wait_until_applied(at_least, deadline).await?;
        if consistency == Consistency::Linearizable && !self.is_serving() {
            Box::pin(self.wait_until_serving(deadline)).await?;
        }
        Ok(StateView::open(Arc::clone(&self.core.replica), at_least).await)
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

    pub fn status(&self) -> RaftStatus {
        self.core.status()
    }

    /// The memory that the state store uses.
    pub fn store_usage(&self) -> StoreUsage {
        self.core.replica.store().usage()
    }

    /// The reason why this node is not serving requests, if known.
    pub fn problem(&self) -> Option<String> {
        self.core.problem()
    }

    /// Records which members have a leader although this node has none. This affects only the node's diagnosis.
    pub fn set_members_with_leader(&self, members: BTreeSet<u64>) {
        self.core.members_with_leader.send_replace(members);
    }

    /// This node's diagnosis of why there is no leader. `None` if there is a leader.
    pub fn no_leader_reason(&self) -> Option<String> {
        self.core.no_leader_reason()
    }

    /// Why a write through this node cannot be stored, if this node knows a reason.
    pub fn storage_problem(&self) -> Option<&'static str> {
        self.core.storage_problem()
    }

    /// Subscribes to changes of the role, term and leader.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.core.leadership.subscribe()
    }

    /// The leader term that this node stamps on its entries, or `None` if it is not the leader.
    pub fn leader_term(&self) -> Option<raftq_types::job::LeaderTerm> {
        let leader = self.core.own_leadership()?;
        let incarnation = self.core.incarnation;
        Some(raftq_types::job::LeaderTerm { term: leader.term, node: leader.node_id, incarnation })
    }

    /// Whether this node is the leader, has applied all entries of earlier leaders, and serves requests. Until then its
    /// state can be stale.
    pub fn has_taken_over(&self) -> bool {
        self.core.has_taken_over()
    }

    /// How long this node's pool can run commands. `None` if this node is not the leader, or if no majority has
    /// responded to it yet.
    pub fn command_permit(&self) -> Option<CommandPermit> {
        self.core.command_permit()
    }

    /// Whether this node is the leader but has lost contact with the majority. Another leader may have been elected.
    pub fn has_lost_quorum(&self) -> bool {
        self.core.has_lost_quorum()
    }

    /// Whether the backlog of submissions is so long that another one from this user would get [`ProposeError::Busy`].
    pub fn is_overloaded_for(&self, user: &str) -> bool {
        self.core.proposals.get().is_some_and(|proposals| proposals.queue.is_overloaded_for(user))
    }

    /// Whether actions triggered by wall time must wait. They wait if this node is not the leader, or if no majority of
    /// the voters agrees on the time.
    pub fn is_wall_clock_untrusted(&self) -> bool {
        self.core.own_leadership().is_none() || !self.core.wall_clock.borrow().has_majority()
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
    pub fn watch_applied(&self) -> watch::Receiver<u64> {
        self.core.replica.watch_index()
    }

    /// Subscribes to the effects of each future batch of entries. Effects are sent after the callers' responses.
    pub fn subscribe_batches(&self) -> broadcast::Receiver<Arc<AppliedBatch>> {
        self.core.replica.subscribe_batches()
    }

    /// The listeners are called once a batch is available to the subscribers. If a listener panics, the node stops.
    pub fn batch_listeners(&self) -> &BatchListeners {
        &self.core.replica.listeners
    }

    /// The index at which the state was loaded, and all batches since then. Only the first caller gets past batches.
    pub fn take_startup_batches(&self) -> (u64, broadcast::Receiver<Arc<AppliedBatch>>) {
        self.core.replica.take_startup_batches()
    }

    /// Subscribes to the reason why this node must stop. Once a reason is set, the process should exit and report it.
    pub fn watch_fatal_error(&self) -> watch::Receiver<Option<FatalError>> {
        self.core.fatal_error.watch()
    }

    /// Provides access to command output on this node and on the other members.
    pub fn outputs(&self) -> ClusterOutputs {
        ClusterOutputs::new(Arc::clone(&self.core))
    }

    /// The addresses of a member, from the replicated membership.
    pub fn member(&self, id: u64) -> Option<Member> {
        self.core.membership().membership().get_node(&id).cloned()
    }

    /// Shuts down gracefully: transfers leadership, then stops Raft, the threads and the databases, in that order.
    pub async fn shutdown(self) {
        if self.core.own_leadership().is_some() && self.core.voters().len() > 1 {
            let deadline = Instant::now() + TRANSFER_TIMEOUT;
            if let Err(error) = self.core.transfer_leadership(None, deadline).await {
                tracing::warn!(%error, "cannot transfer leadership");
            }
        }
        self.halt().await;
    }

    /// Stops without transferring leadership.
    pub async fn halt(self) {
        self.core.fatal_error.mark_raft_shutdown();
        if let Err(error) = self.core.raft.shutdown().await {
            tracing::warn!(%error, "Raft did not shut down cleanly");
        }
        // Raft must stop first, because it would treat an aborted snapshot as a storage failure.
        self.core.snapshots.shutdown().await;

        self.cancel.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.core.peers.close();

        // The threads outlive the tasks, some of which run on them. Only the first clone that halts finds them here.
        let threads = self.threads.lock().take();
        let Some(threads) = threads else { return };
        threads.join().await;
        self.core.release_stores().await;
    }
}

/// Returns a function that reads the current cluster ID, which a node receives when it joins.
fn read_cluster_id(identity: Arc<Mutex<DiskIdentity>>) -> impl Fn() -> Option<ClusterId> {
    move || identity.lock().cluster
}

/// Publishes leadership changes as soon as Raft reports them, and stops the node if Raft's task has panicked.
async fn watch_raft(core: Arc<NodeCore>) {
    let mut metrics = core.raft.server_metrics();
    while metrics.changed().await.is_ok() {
        core.publish_leadership();
    }
    core.fatal_error.record_raft_exit(match core.metrics().running_state {
        Err(error) => FatalError::from_raft(&error),
        Ok(()) => FatalError::RaftPanicked,
    });
}
