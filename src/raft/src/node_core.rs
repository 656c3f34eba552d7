//! [`NodeCore`] holds the state that the parts of a running node share.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::{Either, FutureExt, ready};
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use raftq_common::{os::disk::usable_disk_space, sync::Mutex};
use raftq_types::{applied::CommandResponse, command::CommandRequest, feature_level::FeatureLevel, refusal::Refusal};
use tokio::{
    runtime::Handle,
    sync::{Notify, RwLock, watch},
    time::Instant,
};
use tokio_util::task::TaskTracker;

use crate::{
    backup::{RevokedBackups, last_backup::LastBackup},
    fatal::{FatalError, FatalErrorSlot},
    leadership::{
        leader_lease::LeaderLeaseClock,
        permit::{PermitConditions, sets_pool_timeout},
        reachability::Reachability,
        wall_clock::ClockConsensus,
    },
    log::store::LogStore,
    membership::member_health::LogEnds,
    membership::{
        admin_tickets::AdminTickets, peer_identities::PeerIdentities, snapshot_space::SnapshotTransfers,
        stop_requests::StopRequests,
    },
    options::NodeOptions,
    proposal::{
        admission::{DiskState, FreeSpace, admit},
        handle::{self, CommittedResponse, Companion, ProposalExtras, ProposalSender, ProposalStats, ProposeError},
        renewal::reject_for_lack_of_space,
        window::EntryWindow,
    },
    rpc::{
        follower_links::FollowerLinks,
        message::{
            Envelope, ForwardedProposal, Invitation, LevelReply, PROTOCOL_VERSION, PeerRejection, ProbeReply,
            RemovedNotification, RpcKind, StatusReply,
        },
        pool::{CallError, ConnectionKind, PeerPool},
    },
    snapshot::{SnapshotManager, receiver::SnapshotReceiver, state_machine::StateMachine},
    state::{
        apply::Applier,
        replica::{Replica, StateSummary},
    },
    status::{ExpectedMember, KnownLeader, Leadership, RangeHashStatus},
    storage::{ClusterId, DataDir, DiskId, DiskIdentity, Journal},
    types::{LeaderId, Member, StoredMembership, TypeConfig},
};

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Why a request does not reach the proposer's queue.
enum EarlyRejection {
    NotLeader {
        leader: Option<KnownLeader>,
    },
    /// The request needs a higher feature level. The caller receives this refusal as an ordinary response.
    Level(Refusal),
}

/// The state that lives as long as the node. Fields are grouped by the role that needs them. Separate types for the
/// groups would only lengthen the field paths.
pub struct NodeCore {
    pub options: NodeOptions,
    pub raft: Raft,
    /// The runtime of the consensus thread, which runs openraft and the peer port.
    pub consensus: Handle,
    pub replica: Arc<Replica>,
    pub snapshots: Arc<SnapshotManager>,
    pub applier: Applier,
    pub log: LogStore,
    pub journal: Arc<Journal>,
    pub data: DataDir,
    pub identity: Arc<Mutex<DiskIdentity>>,
    pub peers: PeerPool,
    pub fatal_error: FatalErrorSlot,
    /// Blocking work that uses the stores. It outlives a canceled caller, so a shutdown waits for it here.
    pub blocking: TaskTracker,
    /// A random number chosen at process start. It is part of the leader term stamped on entries, and distinguishes
    /// this node from a copy of it.
    pub incarnation: u64,
    /// When this process started listening for peers.
    pub opened_at: Instant,
    pub leadership: watch::Sender<Leadership>,
    /// The reason why this node is not serving requests, if known.
    pub problem: watch::Sender<Option<String>>,
    /// The members that have a leader although this node has none.
    pub members_with_leader: watch::Sender<BTreeSet<u64>>,
    /// The reachable members that support or allow no served feature level.
    pub outdated_members: watch::Sender<BTreeSet<u64>>,
    /// The latest comparison of the members' wall clocks.
    pub wall_clock: watch::Sender<ClockConsensus>,
    pub peer_identities: Mutex<PeerIdentities>,
    pub admin_tickets: AdminTickets,
    pub reachability: Reachability,
    /// The most recently requested slice of this node's rows.
    pub range_hash: watch::Sender<Option<RangeHashStatus>>,
    pub last_backup: LastBackup,
    pub revoked_backups: RevokedBackups,
    pub compaction: CompactionSignals,
    /// Held while the membership is being changed.
    pub membership_change: tokio::sync::Mutex<()>,

    // Leader state. Information about members comes from their latest responses.
    /// The proposer's queue. Set when the proposer is created.
    pub proposals: OnceLock<ProposalSender>,
    pub request_budget: Arc<crate::RequestBudget>,
    pub in_flight: EntryWindow,
    pub followers: Arc<FollowerLinks>,
    pub log_ends: LogEnds,
    pub proposal_stats: ProposalStats,
    pub lease: LeaderLeaseClock,
    /// Read-locked while the pool relies on an extended [`crate::CommandPermit`].
    pub permit_terms: Arc<RwLock<PermitConditions>>,
    pub disk_state: watch::Sender<DiskState>,
    /// The free disk space of the members.
    pub disks: watch::Sender<BTreeMap<u64, FreeSpace>>,
    /// The highest feature level that each member supports and allows.
    pub levels: watch::Sender<BTreeMap<u64, LevelReply>>,
    pub snapshot_transfers: Arc<SnapshotTransfers>,
    /// Members that have requested permission to stop.
    pub stop_requests: StopRequests,
    /// The last term in which this node led and found a successor that Raft has not seen, because the disk is stuck.
    pub deposed_term: AtomicU64,

    // Follower state.
    pub snapshot_receiver: SnapshotReceiver,
    /// The leader whose process this node is connected to (see [`crate::leadership::fast_failover`]).
    pub watched_leader: watch::Sender<Option<u64>>,
    /// When this node last accepted a message from a leader, in milliseconds of the boot-time clock.
    pub leader_contact_ms: AtomicU64,
    /// The source address of that message.
    pub leader_address: Mutex<Option<IpAddr>>,
    /// When this node last granted a pre-vote, on the same clock.
    pub pre_vote_granted_ms: AtomicU64,

    // State of a node that does not belong to a cluster yet.
    /// The member that other nodes expect at this node's address.
    pub expected_member: watch::Sender<Option<ExpectedMember>>,
    /// Whether a restore is in progress or has completed on this node. Access it only while holding the `identity`
    /// lock.
    pub restoring: AtomicBool,
}

#[derive(Default)]
pub struct CompactionSignals {
    /// Tells the compaction task to free the space of deleted jobs now, however little that is.
    pub requested: Notify,
    /// How many more free bytes the store needs for its compactions.
    pub shortage: watch::Sender<Option<u64>>,
}

impl NodeCore {
    pub fn identity(&self) -> DiskIdentity {
        self.identity.lock().clone()
    }

    pub fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.with_metrics(Clone::clone)
    }

    /// Reads the metrics without copying their maps. Raft waits for `read`, which must not read the metrics again.
    pub(crate) fn with_metrics<T>(&self, read: impl FnOnce(&RaftMetrics<TypeConfig>) -> T) -> T {
        read(&self.raft.metrics().borrow_watched())
    }

    /// The newest membership in the log. Raft uses it whether it is committed or not.
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.with_metrics(|metrics| Arc::clone(&metrics.membership_config))
    }

    /// The leader, if this node knows one.
    pub fn leader(&self) -> Option<KnownLeader> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader.filter(|&id| {
            if id == self.options.id {
                !self.is_deposed(metrics.vote.leader_id.term)
            } else {
                self.has_recent_leader_contact()
            }
        })?;
        let member = metrics.membership_config.membership().get_node(&id)?.clone();
        Some(KnownLeader { id, member })
    }

    /// Whether a leader has contacted this node within two election timeouts. Raft remembers a leader until another is
    /// elected, which never happens without a majority, so clients could otherwise be redirected to a dead leader
    /// forever.
    fn has_recent_leader_contact(&self) -> bool {
        let silent_ms =
            self.options.clock.monotonic_ms().saturating_sub(self.leader_contact_ms.load(Ordering::Relaxed));
        silent_ms <= self.options.raft.timers.election_max_ms * 2
    }

    /// Records that this node accepted a message from a leader.
    pub(crate) fn record_leader_contact(&self, from: IpAddr) {
        *self.leader_address.lock() = Some(from);
        self.leader_contact_ms.store(self.options.clock.monotonic_ms(), Ordering::Relaxed);
    }

    /// This node's leader ID and Raft term, or `None` if it is not the leader.
    pub fn own_leadership(&self) -> Option<LeaderId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() || metrics.running_state.is_err() || !metrics.vote.committed {
            return None;
        }
        Some(metrics.vote.leader_id).filter(|leader| !self.is_deposed(leader.term))
    }

    pub(crate) fn is_deposed(&self, term: u64) -> bool {
        term <= self.deposed_term.load(Ordering::Relaxed)
    }

    /// Whether this node is the leader, has applied all entries of earlier leaders, and serves requests.
    pub(crate) fn has_taken_over(&self) -> bool {
        let Some(leader) = self.own_leadership().filter(|_| self.is_serving()) else { return false };
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        // A new leader first writes an entry in its new term.
        let applied = metrics.last_applied.as_ref().map(|last| last.committed_leader_id().term);
        applied == Some(leader.term)
    }

    /// Waits until the entries of earlier leaders are applied. A new leader starts with an empty entry, which
    /// follows all of them. Returns `None` if this node's term ends first.
    pub(crate) async fn wait_for_inherited_log(&self, leader: LeaderId) -> Option<StateSummary> {
        // Subscribing before the first check ensures that no change is missed.
        let mut index = self.replica.watch_index();
        let mut metrics = self.raft.server_metrics();
        loop {
            let applied = self.replica.summary();
            if applied.log_id.is_some_and(|id| id.leader_id >= leader) {
                return Some(applied);
            }
            if self.own_leadership() != Some(leader) {
                return None;
            }

            tokio::select! {
                changed = index.changed() => changed.ok()?,
                changed = metrics.changed() => changed.ok()?,
            }
        }
    }

    pub fn propose(
        self: &Arc<Self>,
        request: CommandRequest,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        self.propose_with(request, ProposalExtras::default(), deadline)
    }

    pub fn prepare_companion(
        &self,
        mut request: CommandRequest,
        deadline: Instant,
    ) -> Option<(Companion, impl Future<Output = Result<CommittedResponse, ProposeError>> + use<>)> {
        let proposals = self.prepare_proposal(&request).ok()?;
        if !admit(*self.disk_state.borrow(), &mut request.command) {
            return None;
        }
        proposals.prepare_companion(request, deadline)
    }

    /// Proposes a request. Every request enters the log through this method, regardless of its origin.
    pub fn propose_with(
        self: &Arc<Self>,
        request: CommandRequest,
        extras: ProposalExtras,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        if self.is_serving() {
            return Either::Left(self.enqueue_proposal(request, extras, deadline));
        }

        let core = Arc::clone(self);
        let delayed = async move {
            core.wait_until_serving(deadline).await.map_err(|_| ProposeError::NotLeader { leader: None })?;
            core.enqueue_proposal(request, extras, deadline).await
        };
        Either::Right(delayed.boxed())
    }

    fn enqueue_proposal(
        &self,
        mut request: CommandRequest,
        extras: ProposalExtras,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        let proposals = match self.prepare_proposal(&request) {
            Ok(proposals) => proposals,
            Err(EarlyRejection::Level(refusal)) => return Either::Right(ready(Ok(self.level_response(refusal)))),
            Err(EarlyRejection::NotLeader { leader }) => {
                return Either::Right(ready(Err(ProposeError::NotLeader { leader })));
            }
        };

        // The rare cases are boxed, so that they do not enlarge the future of every request.
        let disk_state = *self.disk_state.borrow();
        Either::Left(if !admit(disk_state, &mut request.command) {
            Either::Left(reject_for_lack_of_space(proposals.clone(), request, deadline).boxed())
        } else if sets_pool_timeout(&request.command) {
            Either::Left(self.propose_pool_timeout(proposals.clone(), request, deadline).boxed())
        } else {
            Either::Right(proposals.propose(request, extras, deadline))
        })
    }

    /// Checks the request against the active feature level, and returns the proposer's queue.
    fn prepare_proposal(&self, request: &CommandRequest) -> Result<&ProposalSender, EarlyRejection> {
        let level = self.replica.summary().feature_level;
        if level < FeatureLevel::OLDEST_SERVED {
            return Err(EarlyRejection::NotLeader { leader: None });
        }
        let Some(proposals) = self.proposals.get().filter(|_| self.own_leadership().is_some()) else {
            let leader = self.leader().filter(|leader| leader.id != self.options.id);
            return Err(EarlyRejection::NotLeader { leader });
        };

        // Below this node's own level, some members may run an older version, and they must decode the entry too.
        if level < self.replica.supported_level {
            let checked = request.command.check_level(level);
            checked.map_err(|refusal| EarlyRejection::Level(self.explain_level_refusal(refusal)))?;
        }
        Ok(proposals)
    }

    fn level_response(&self, refusal: Refusal) -> CommittedResponse {
        CommittedResponse { index: self.replica.summary().index, answer: CommandResponse::Refused(refusal) }
    }

    /// Proposes locally if this node is the leader, and otherwise forwards the request to the leader.
    pub async fn propose_or_forward(
        self: &Arc<Self>,
        request: CommandRequest,
        deadline: Instant,
    ) -> Result<CommittedResponse, ProposeError> {
        match self.propose(request.clone(), deadline).await {
            // This error guarantees that nothing was proposed, so forwarding cannot apply the request twice.
            Err(ProposeError::NotLeader { leader: Some(leader) }) => {
                self.forward_proposal(&leader, request, deadline).await
            }
            outcome => outcome,
        }
    }

    async fn forward_proposal(
        &self,
        leader: &KnownLeader,
        request: CommandRequest,
        deadline: Instant,
    ) -> Result<CommittedResponse, ProposeError> {
        // The leader may run an older version, which cannot decode a newer command and so cannot reject it.
        if let Err(refusal) = request.command.check_level(self.replica.summary().feature_level) {
            return Ok(self.level_response(self.explain_level_refusal(refusal)));
        }

        // Check the size locally, because the leader could only report a generic failure.
        let (request, _) = handle::encode(request).await?;

        let time_limit = deadline.saturating_duration_since(Instant::now());
        let within_ms = u64::try_from(time_limit.as_millis()).unwrap_or(u64::MAX);
        let proposal = ForwardedProposal { request, within_ms };
        let response = self.call_member((leader.id, &leader.member), RpcKind::Propose, &proposal, time_limit).await;

        // The call can fail after the leader has proposed the request.
        response.map_err(|error| {
            tracing::debug!(leader = leader.id, %error, "the leader did not propose for this node");
            ProposeError::OutcomeUnknown
        })
    }

    pub(crate) async fn handle_forwarded_proposal(
        self: &Arc<Self>,
        proposal: ForwardedProposal,
    ) -> Result<CommittedResponse, PeerRejection> {
        let deadline = Instant::now() + Duration::from_millis(proposal.within_ms);
        self.propose(proposal.request, deadline).await.map_err(|error| match error {
            ProposeError::NotLeader { leader } => PeerRejection::NotLeader { leader: leader.map(|leader| leader.id) },
            error => PeerRejection::Failed(error.to_string()),
        })
    }

    /// Sends a request to a member and waits for the response.
    pub async fn call_member<Q: serde::Serialize, A: serde::de::DeserializeOwned>(
        &self,
        (id, member): (u64, &Member),
        kind: RpcKind,
        request: &Q,
        time_limit: Duration,
    ) -> Result<A, CallError> {
        let envelope = self.envelope(id, Some(member.disk));
        let link = self.peers.link(&member.peer, ConnectionKind::Service);
        let response: Result<A, CallError> = link.call(kind, envelope, request, time_limit).await;
        self.reachability.record(id, kind, response.as_ref().err());
        response
    }

    /// Queries the identity of the node at an address.
    pub async fn probe(&self, peer: &str, time_limit: Duration) -> Result<ProbeReply, CallError> {
        let envelope = self.envelope(0, None);
        let link = self.peers.link(peer, ConnectionKind::Service);
        link.call(RpcKind::Probe, envelope, &crate::rpc::message::ProbeRequest, time_limit).await
    }

    pub(crate) fn envelope(&self, to: u64, disk: Option<DiskId>) -> Envelope {
        Envelope { protocol: PROTOCOL_VERSION, cluster: self.identity().cluster, from: self.options.id, to, disk }
    }

    /// Permanently records which cluster this disk belongs to.
    pub fn join_cluster(&self, cluster: ClusterId) -> Result<(), PeerRejection> {
        self.change_identity(|identity| match identity.cluster.replace(cluster) {
            Some(current) if current != cluster => Err(PeerRejection::OtherCluster),
            _ => Ok(()),
        })
    }

    /// Like [`NodeCore::join_cluster`], but for an invitation from another node. A node rejects invitations while it is
    /// restoring a cluster and once it is a voter. An invitation that arrives then is stale, and its sender must not
    /// continue.
    fn accept_invitation(&self, invitation: Invitation) -> Result<(), PeerRejection> {
        self.change_identity(|identity| match identity.cluster.replace(invitation.cluster) {
            Some(current) if current != invitation.cluster => Err(PeerRejection::OtherCluster),
            _ if self.restoring.load(Ordering::SeqCst) => Err(PeerRejection::OtherCluster),
            _ if self.voters().contains(&self.options.id) => Err(PeerRejection::OtherCluster),
            _ => Ok(()),
        })
    }

    fn change_identity(
        &self,
        change: impl FnOnce(&mut DiskIdentity) -> Result<(), PeerRejection>,
    ) -> Result<(), PeerRejection> {
        let mut identity = self.identity.lock();
        let mut changed = identity.clone();
        change(&mut changed)?;
        if changed == *identity {
            return Ok(());
        }

        if identity.cluster.is_none() && changed.cluster.is_some() {
            self.last_backup.clear();
        }

        // The disk changes first, so that this node never acts under an identity that a crash could undo.
        let state = self.replica.store();
        self.data.write_identity(&self.journal, &state, &changed).map_err(|error| {
            self.fatal_error.set(FatalError::from_storage_error(&error));
            PeerRejection::Failed(error.to_string())
        })?;
        *identity = changed;
        Ok(())
    }

    pub(crate) fn handle_probe(&self, envelope: &Envelope) -> ProbeReply {
        let identity = self.identity();
        let same_cluster = envelope.cluster.is_none() || envelope.cluster == identity.cluster;
        let membership = self.membership();
        let sender = membership.membership().get_node(&envelope.from).filter(|_| same_cluster);
        ProbeReply {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            formed: self.is_bootstrapped(),
            api: self.options.api.clone(),
            peer: self.options.peer.clone(),
            your_disk: sender.map(|member| member.disk),
        }
    }

    pub(crate) async fn handle_invitation(self: &Arc<Self>, invitation: Invitation) -> Result<(), PeerRejection> {
        let this = Arc::clone(self);
        let joining = self.blocking.spawn_blocking(move || this.accept_invitation(invitation));
        joining.await.map_err(|e| PeerRejection::Failed(e.to_string()))?
    }

    pub(crate) fn handle_removed(&self, removed: RemovedNotification) -> Result<(), PeerRejection> {
        if self.membership().log_id().is_none_or(|current| current.index <= removed.membership) {
            self.retire();
        }
        Ok(())
    }

    /// Marks this node's ID as removed, so that the node cannot start with that ID again.
    pub(crate) fn retire(&self) {
        // If this write fails, the members report the removal again at the next start.
        drop(self.change_identity(|identity| {
            identity.removed = true;
            Ok(())
        }));
        self.fatal_error.set(FatalError::Removed);
    }

    /// Stops the database's background threads, which ends any compaction, and waits until no blocking work uses a
    /// store. Once the last clone of the node is dropped, the data directory can be opened again.
    pub(crate) async fn release_stores(&self) {
        let store = self.replica.store();
        if self.blocking.spawn_blocking(move || store.quiesce()).await.is_err() {
            tracing::error!("the state store did not close cleanly");
        }

        self.blocking.close();
        self.blocking.wait().await;
        self.log.wait_for_reads().await;
        // Requests from peers can have started more of this work since Raft stopped.
        self.snapshots.shutdown().await;
    }

    pub(crate) fn free_space(&self) -> FreeSpace {
        FreeSpace::from_disk(usable_disk_space(self.data.path()).unwrap_or_default(), &self.options.raft)
    }

    pub(crate) fn local_level(&self) -> LevelReply {
        LevelReply { knows: self.replica.supported_level, max: self.options.level_max.get() }
    }

    pub(crate) fn local_status(&self) -> StatusReply {
        let summary = self.replica.summary();
        let disk = usable_disk_space(self.data.path()).unwrap_or_default();
        let wall_ms = self.options.clock.local_wall_ms();
        StatusReply {
            applied: summary.index,
            mark: summary.mark,
            disk_free: disk.free,
            disk_total: disk.total,
            wall_ms,
            // Leaders of every version wait for it.
            knows: self.local_level().allowed_level(),
        }
    }
}
