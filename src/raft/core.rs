//! [`NodeCore`]: what the parts of a running node share. Transport, leadership, cluster and the proposer work on it.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::future::{Either, FutureExt, ready};
use openraft::{RaftMetrics, async_runtime::WatchReceiver};
use tokio::{
    runtime::Handle,
    sync::{RwLock, Semaphore, watch},
    time::Instant,
};

use crate::queue::{
    applied::Answer, brings_many_jobs, command::Request, feature_level::FeatureLevel, refusal::Refusal, shorten,
};
use crate::raft::{
    disk_space::{DiskState, FreeSpace, accepts},
    introductions::Introductions,
    last_backup::LastBackup,
    leader_lease::LeaderLeaseClock,
    log::store::LogStore,
    options::NodeOptions,
    peer::connections::{CallError, Peers, Purpose},
    peer::message::{
        Envelope, Invitation, LevelReply, PROTOCOL, PeerRefusal, ProbeReply, Propose, Removed, StatusReply, Topic,
    },
    permit::{PermitTerms, sets_pool_timeout},
    propose::{self, Committed, Proposals, ProposeError, Proposed},
    reachability::Reachability,
    snapshot::Snapshots,
    snapshot::state_machine::StateMachine,
    state::apply::Applier,
    state::replica::Replica,
    status::{ExpectedMember, Leader, Leadership, SliceStatus},
    stop::{Stop, StopReason},
    stop_requests::StopRequests,
    transport::raft_requests::Acknowledged,
    types::{LeaderId, Member, StoredMembership, TypeConfig},
    wall_clock::WallClock,
};
use crate::storage::{ClusterId, DataDir, DiskId, Identity, Journal, disk_room};

pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// Everything that lives as long as the node, grouped by when it is needed. Types for these groups would only lengthen
/// the paths to the fields.
pub struct NodeCore {
    pub options: NodeOptions,
    pub raft: Raft,
    /// The runtime of the consensus thread, which runs openraft and the peer port.
    pub consensus: Handle,
    pub replica: Arc<Replica>,
    pub snapshots: Arc<Snapshots>,
    pub applier: Applier,
    pub log: LogStore,
    pub journal: Arc<Journal>,
    pub data: DataDir,
    pub identity: Arc<Mutex<Identity>>,
    pub peers: Peers,
    pub stop: Stop,
    /// Random at each start of the process. It is part of the leader term that entries are stamped with, and tells a copy of
    /// this node from itself.
    pub incarnation: u64,
    /// When this process began to listen for other nodes.
    pub opened: Instant,
    pub leadership: watch::Sender<Leadership>,
    /// Why this node does not serve requests, if it knows.
    pub problem: watch::Sender<Option<String>>,
    /// What this node knows of the members' wall clocks.
    pub wall_clock: watch::Sender<WallClock>,
    pub introductions: Introductions,
    pub reachability: Reachability,
    /// The last slice of its rows that this node was asked for.
    pub rows: watch::Sender<Option<SliceStatus>>,
    pub last_backup: LastBackup,
    /// Held while the membership is being changed.
    pub changing: tokio::sync::Mutex<()>,

    // While it leads. What it knows of members comes from their last answers.
    /// The queue of the proposer. Set once the proposer is there.
    pub proposals: OnceLock<Proposals>,
    /// How many more entries may be proposed before an earlier one is answered.
    pub in_flight: Arc<Semaphore>,
    pub proposed: Proposed,
    pub lease: LeaderLeaseClock,
    /// Read-locked while the pool relies on an extended [`crate::raft::CommandPermit`].
    pub permit_terms: Arc<RwLock<PermitTerms>>,
    pub space: watch::Sender<DiskState>,
    /// The free disk space of the members.
    pub disks: watch::Sender<BTreeMap<u64, FreeSpace>>,
    /// How far the members let the feature level rise.
    pub levels: watch::Sender<BTreeMap<u64, LevelReply>>,
    /// Members that want to stop.
    pub stop_requests: StopRequests,

    // While it follows.
    pub acknowledged: Acknowledged,
    /// The leader to whose process this node holds a connection (see [`crate::raft::leadership::crash_hint`]).
    pub line_to: watch::Sender<Option<u64>>,
    /// When a leader last sent something, in milliseconds of the boot-time clock.
    pub heard_leader_ms: AtomicU64,
    /// The machine from which that came.
    pub leader_at: Mutex<Option<IpAddr>>,
    /// When this node last granted a pre-vote, on the same clock.
    pub promised_ms: AtomicU64,

    // While it belongs to no cluster.
    /// The member that other nodes look for at this node's address.
    pub expected_member: watch::Sender<Option<ExpectedMember>>,
    /// Whether a backup is being restored here, or was. Changed and read under the lock of `identity`.
    pub restoring: AtomicBool,
}

impl NodeCore {
    pub fn identity(&self) -> Identity {
        self.identity.lock().expect("no holder of this lock panics").clone()
    }

    pub fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The newest membership in the log. Raft uses it whether it is committed or not.
    pub fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.metrics().borrow_watched().membership_config)
    }

    /// The leader, if this node knows one.
    pub fn leader(&self) -> Option<Leader> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let id = metrics.current_leader.filter(|&id| id == self.options.id || self.hears_leader())?;
        let member = metrics.membership_config.membership().get_node(&id)?.clone();
        Some(Leader { id, member })
    }

    /// Raft remembers a leader until there is another. After a silence of two election timeouts clients are no longer
    /// sent to that leader: without a majority no other one will follow it.
    fn hears_leader(&self) -> bool {
        let silent_ms = self.options.clock.monotonic_ms().saturating_sub(self.heard_leader_ms.load(Ordering::Relaxed));
        silent_ms <= self.options.raft.timers.election_max_ms * 2
    }

    /// Notes that this node accepted something from a leader.
    pub(super) fn heard_leader(&self, from: IpAddr) {
        *self.leader_at.lock().expect("no holder of this lock panics") = Some(from);
        self.heard_leader_ms.store(self.options.clock.monotonic_ms(), Ordering::Relaxed);
    }

    /// The Raft term in which this node leads, if it leads.
    pub fn leading(&self) -> Option<LeaderId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if !metrics.state.is_leader() || metrics.running_state.is_err() || !metrics.vote.committed {
            return None;
        }
        Some(metrics.vote.leader_id)
    }

    /// Proposes a request. This is the only way into the log, whoever made the request.
    pub fn propose(
        &self,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Committed, ProposeError>> + use<> {
        match self.admitted(request) {
            Ok(Ok((proposals, request))) if sets_pool_timeout(&request.command) => {
                Either::Left(Either::Left(self.propose_pool_timeout(proposals.clone(), request, deadline).boxed()))
            }
            Ok(Ok((proposals, request))) => Either::Left(Either::Right(proposals.propose(request, deadline))),
            Ok(Err(refusal)) => {
                let (index, answer) = (self.replica.summary().index, Answer::Refused(refusal));
                Either::Right(ready(Ok(Committed { index, answer })))
            }
            Err(error) => Either::Right(ready(Err(error))),
        }
    }

    /// The request and the queue of the proposer, unless this node must not propose it or a member could not read it.
    fn admitted(&self, mut request: Request) -> Result<Result<(&Proposals, Request), Refusal>, ProposeError> {
        let not_leader = || {
            let leader = self.leader().filter(|leader| leader.id != self.options.id);
            ProposeError::NotLeader { leader }
        };
        let proposals = self.proposals.get().filter(|_| self.leading().is_some()).ok_or_else(not_leader)?;
        if !accepts(*self.space.borrow(), &request.command) {
            return Err(ProposeError::NoSpace);
        }
        let level = self.replica.summary().feature_level;
        if level < self.replica.knows {
            request.command.refuse_newer(level);
            if level < FeatureLevel(6) && brings_many_jobs(&mut request.command) {
                let reading = self.replica.read();
                shorten(&mut request.command, reading.state(), &reading);
            }
            if let Err(refusal) = request.command.check_level(level) {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok((proposals, request)))
    }

    /// Proposes here if this node leads, else through the leader.
    pub async fn propose_anywhere(&self, request: Request, deadline: Instant) -> Result<Committed, ProposeError> {
        match self.propose(request.clone(), deadline).await {
            Err(ProposeError::NotLeader { leader: Some(leader) }) => {
                // The leader could only say that it failed.
                let (request, _) = propose::encode(request).await?;
                let within = deadline.saturating_duration_since(Instant::now());
                let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
                let question = Propose { request, within_ms };
                let asked = self.ask((leader.id, &leader.member), Topic::Propose, &question, within).await;
                asked.map_err(|error| {
                    tracing::debug!(leader = leader.id, %error, "the leader did not propose for this node");
                    ProposeError::Unknown
                })
            }
            outcome => outcome,
        }
    }

    pub(super) async fn propose_for_member(&self, question: Propose) -> Result<Committed, PeerRefusal> {
        let deadline = Instant::now() + Duration::from_millis(question.within_ms);
        self.propose(question.request, deadline).await.map_err(|error| match error {
            ProposeError::NotLeader { leader } => PeerRefusal::NotLeader { leader: leader.map(|leader| leader.id) },
            error => PeerRefusal::Failed(error.to_string()),
        })
    }

    /// Sends a member a request and waits for the answer.
    pub async fn ask<Q: serde::Serialize, A: serde::de::DeserializeOwned>(
        &self,
        (id, member): (u64, &Member),
        topic: Topic,
        question: &Q,
        within: Duration,
    ) -> Result<A, CallError> {
        let envelope = self.envelope(id, Some(member.disk));
        let line = self.peers.line(&member.peer, Purpose::Service);
        let response: Result<A, CallError> = line.call(topic, envelope, question, within).await;
        self.reachability.record(id, topic, response.as_ref().err());
        response
    }

    /// Asks the node at an address for its identity.
    pub async fn probe(&self, peer: &str, within: Duration) -> Result<ProbeReply, CallError> {
        let envelope = self.envelope(0, None);
        let line = self.peers.line(peer, Purpose::Service);
        line.call(Topic::Probe, envelope, &crate::raft::peer::message::Probe, within).await
    }

    pub(super) fn envelope(&self, to: u64, disk: Option<DiskId>) -> Envelope {
        Envelope { protocol: PROTOCOL, cluster: self.identity().cluster, from: self.options.id, to, disk }
    }

    /// Records for good which cluster this disk belongs to.
    pub fn join(&self, cluster: ClusterId) -> Result<(), PeerRefusal> {
        self.change_identity(|identity| match identity.cluster.replace(cluster) {
            Some(own) if own != cluster => Err(PeerRefusal::OtherCluster),
            _ => Ok(()),
        })
    }

    /// As [`NodeCore::join`], for an invitation by another node. A node refuses while it restores a cluster, and once
    /// it is a voter of one: an invitation that still arrives then was begun earlier, and its sender must not go on.
    fn accept(&self, invitation: Invitation) -> Result<(), PeerRefusal> {
        self.change_identity(|identity| match identity.cluster.replace(invitation.cluster) {
            Some(own) if own != invitation.cluster => Err(PeerRefusal::OtherCluster),
            _ if self.restoring.load(Ordering::SeqCst) => Err(PeerRefusal::OtherCluster),
            _ if self.voters().contains(&self.options.id) => Err(PeerRefusal::OtherCluster),
            _ => Ok(()),
        })
    }

    fn change_identity(
        &self,
        change: impl FnOnce(&mut Identity) -> Result<(), PeerRefusal>,
    ) -> Result<(), PeerRefusal> {
        let mut identity = self.identity.lock().expect("no holder of this lock panics");
        let mut changed = identity.clone();
        change(&mut changed)?;
        if changed == *identity {
            return Ok(());
        }
        if identity.cluster.is_none() && changed.cluster.is_some() {
            self.last_backup.forget();
        }
        let state = self.replica.store();
        self.data.identify_as(&self.journal, &state, &changed).map_err(|error| {
            self.stop.because(StopReason::of(&error));
            PeerRefusal::Failed(error.to_string())
        })?;
        *identity = changed;
        Ok(())
    }

    pub(super) fn probed(&self, envelope: &Envelope) -> ProbeReply {
        let identity = self.identity();
        let same_cluster = envelope.cluster.is_none() || envelope.cluster == identity.cluster;
        let membership = self.membership();
        let known = membership.membership().get_node(&envelope.from).filter(|_| same_cluster);
        ProbeReply {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            formed: self.is_formed(),
            api: self.options.api.clone(),
            peer: self.options.peer.clone(),
            your_disk: known.map(|member| member.disk),
        }
    }

    pub(super) async fn invited(self: &Arc<Self>, invitation: Invitation) -> Result<(), PeerRefusal> {
        let this = Arc::clone(self);
        let joining = tokio::task::spawn_blocking(move || this.accept(invitation));
        joining.await.map_err(|e| PeerRefusal::Failed(e.to_string()))?
    }

    pub(super) fn told_removed(&self, removed: Removed) -> Result<(), PeerRefusal> {
        if self.membership().log_id().is_none_or(|own| own.index <= removed.membership) {
            self.retire();
        }
        Ok(())
    }

    /// Marks this node's id as spent. Every later start under this id is refused.
    pub(super) fn retire(&self) {
        // If this cannot be written, the members will report the removal again at the next start.
        drop(self.change_identity(|identity| {
            identity.removed = true;
            Ok(())
        }));
        self.stop.because(StopReason::Removed);
    }

    pub(super) fn free_space(&self) -> FreeSpace {
        FreeSpace::of(disk_room(self.data.path()).unwrap_or_default(), &self.options.raft)
    }

    pub(super) fn own_level(&self) -> LevelReply {
        LevelReply { knows: self.replica.knows, max: self.options.level_max.get() }
    }

    pub(super) fn own_status(&self) -> StatusReply {
        let summary = self.replica.summary();
        let disk = disk_room(self.data.path()).unwrap_or_default();
        let wall_ms = self.options.clock.own_wall_ms();
        StatusReply {
            applied: summary.index,
            mark: summary.mark,
            disk_free: disk.free,
            disk_total: disk.total,
            wall_ms,
            // Leaders of every version wait for it.
            knows: self.own_level().allowed(),
        }
    }
}
