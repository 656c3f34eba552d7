//! openraft's requests to other nodes, sent over [`crate::rpc`].

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    Stream, StreamExt, TryStreamExt,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use openraft::{
    Instant as _, RaftMetrics, RaftNetworkFactory, RaftNetworkV2,
    async_runtime::WatchReceiver,
    errors::{RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::WatchReceiverOf,
};
use raftq_types::codec::{self, Format};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, time::Instant};

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    membership::snapshot_space::SnapshotTransfers,
    options::Timers,
    rpc::{
        idle_timeout::{self, TransferTimeouts},
        message::{Envelope, PROTOCOL_VERSION, PeerRejection, RpcKind, SnapshotPrologue},
        pool::{CallError, ConnectionKind, PeerLink, PeerPool},
        raft_message as wire,
    },
    snapshot::{Snapshot, SnapshotSource},
    storage::ClusterId,
    transport::{commit_bypass::bypass_commits, commit_delay::delay_commits, snapshot_backoff::SnapshotBackoff},
    types::{Member, TypeConfig, Vote},
};

/// The delay between attempts to reach a node that is down. It is short, so that a restarted node is found quickly.
const BACKOFF: Duration = Duration::from_millis(200);

/// Creates a [`RaftClient`] for each node and purpose.
pub struct RaftClientFactory {
    pub peers: PeerPool,
    pub node: u64,
    pub cluster: Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>,
    /// An append waits for the follower's disk, so openraft's heartbeat interval would be too short as a timeout.
    pub append_timeout: Duration,
    /// The index of the last entry in this node's log.
    pub newest: watch::Receiver<u64>,
    pub stop: FatalErrorSlot,
    pub timers: Timers,
    pub metrics: Metrics,
    pub transfers: Arc<SnapshotTransfers>,
}

/// openraft's metrics. Empty until openraft has started.
pub type Metrics = Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>;

/// The outcome of one request in a stream of appends.
type AppendOutcome = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// openraft's client for one node and purpose.
pub struct RaftClient {
    envelope: Envelope,
    cluster: Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>,
    line: Arc<PeerLink>,
    votes: Arc<PeerLink>,
    commits: Arc<PeerLink>,
    append_timeout: Duration,
    newest: watch::Receiver<u64>,
    stop: FatalErrorSlot,
    timers: Timers,
    metrics: Metrics,
    transfers: Arc<SnapshotTransfers>,
    /// For asking the node whether it has space for a snapshot.
    service: Arc<PeerLink>,
    snapshot_backoff: SnapshotBackoff,
    /// The last entry that the node has acknowledged, and the term of the leader who sent it.
    acknowledged: Option<(u64, u64)>,
    purpose: ConnectionKind,
    /// A leader creates its clients when its term begins or the membership changes.
    created: Instant,
}

impl RaftClientFactory {
    fn client(&self, target: u64, member: &Member, purpose: ConnectionKind) -> RaftClient {
        let cluster = (self.cluster)();
        RaftClient {
            envelope: Envelope {
                protocol: PROTOCOL_VERSION,
                cluster,
                from: self.node,
                to: target,
                disk: Some(member.disk),
            },
            cluster: Arc::clone(&self.cluster),
            line: self.peers.link(&member.peer, purpose),
            votes: self.peers.link(&member.peer, ConnectionKind::Vote),
            commits: self.peers.link(&member.peer, ConnectionKind::Commit),
            append_timeout: self.append_timeout,
            newest: self.newest.clone(),
            stop: self.stop.clone(),
            timers: self.timers,
            metrics: Arc::clone(&self.metrics),
            transfers: Arc::clone(&self.transfers),
            service: self.peers.link(&member.peer, ConnectionKind::Service),
            snapshot_backoff: SnapshotBackoff::default(),
            acknowledged: None,
            purpose,
            created: Instant::now(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for RaftClientFactory {
    type Network = RaftClient;

    async fn new_client(&mut self, target: u64, member: &Member) -> RaftClient {
        self.client(target, member, ConnectionKind::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: u64, member: &Member) -> RaftClient {
        self.client(target, member, ConnectionKind::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, member: &Member) -> RaftClient {
        self.client(target, member, ConnectionKind::Snapshot)
    }
}

impl RaftClient {
    async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        line: &PeerLink,
        topic: RpcKind,
        question: &Q,
        within: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let outcome = line.call(topic, self.envelope(), question, within).await;
        outcome.map_err(|error| self.rpc_error(error, topic))
    }

    fn envelope(&self) -> Envelope {
        Envelope { cluster: (self.cluster)(), ..self.envelope.clone() }
    }

    /// Returns a function that sends a commit notification in the background.
    fn commit_notifier(&self) -> impl Fn(AppendEntriesRequest<TypeConfig>) + use<> {
        let (link, envelope, within) = (Arc::clone(&self.commits), self.envelope(), self.append_timeout);
        move |request| {
            let (link, envelope, request) = (Arc::clone(&link), envelope.clone(), wire::AppendRequest::from(request));
            tokio::spawn(async move {
                // Heartbeats detect everything that the response could reveal.
                drop(link.call::<_, wire::AppendResponse>(RpcKind::Append, envelope, &request, within).await);
            });
        }
    }

    fn rpc_error(&self, error: CallError, topic: RpcKind) -> RPCError<TypeConfig> {
        tracing::debug!(to = self.envelope.to, ?topic, %error, "peer call failed");
        match &error {
            CallError::Timeout { within, .. } => RPCError::Timeout(self.timed_out(topic, *within)),
            CallError::Rejected { refusal, .. } => {
                self.stop_if_removed(refusal);
                RPCError::Unreachable(Unreachable::new(&error))
            }
            CallError::Unreachable { .. } | CallError::Stalled { .. } | CallError::Malformed { .. } => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
        }
    }

    fn timed_out(&self, topic: RpcKind, timeout: Duration) -> Timeout<TypeConfig> {
        let action = if topic == RpcKind::Append { RPCTypes::AppendEntries } else { RPCTypes::Vote };
        Timeout { action, id: self.envelope.from, target: self.envelope.to, timeout }
    }

    /// The log index of this node's membership.
    fn membership_index(&self) -> Option<u64> {
        let membership = Arc::clone(&self.metrics.get()?.borrow_watched().membership_config);
        membership.log_id().map(|id| id.index)
    }

    /// How much longer this leader must stay silent because a majority does not respond.
    fn remaining_silence(&self) -> Option<Duration> {
        let metrics = self.metrics.get()?.borrow_watched();
        if metrics.membership_config.membership().voter_ids().eq([self.envelope.from]) {
            return None;
        }
        self.timers
            .remaining_silence(metrics.last_quorum_acked.map_or_else(|| self.created.elapsed(), |at| at.elapsed()))
    }

    /// Stops this node if a peer with a newer membership does not list it, which means that it was removed while
    /// offline.
    fn stop_if_removed(&self, refusal: &PeerRejection) {
        if let PeerRejection::NotMember { membership: Some(theirs) } = refusal
            && self.membership_index().is_none_or(|ours| ours < *theirs)
        {
            self.stop.set(FatalError::Removed);
        }
    }

    /// Logs an error if the peer has lost an entry that it acknowledged to the same leader.
    fn check_for_lost_entries(&mut self, rpc: &wire::AppendRequest, answer: &wire::AppendResponse) {
        let term = rpc.vote.leader_id.term;
        let before = rpc.prev_log_id.map_or(0, |id| id.index);
        let last = rpc.last_log_id().map_or(0, |id| id.index);
        match answer {
            wire::AppendResponse::Success => self.acknowledged = self.acknowledged.max(Some((term, last))),
            wire::AppendResponse::Conflict if self.acknowledged >= Some((term, before)) => {
                self.acknowledged = None;
                tracing::error!(
                    member = self.envelope.to,
                    entry = before,
                    "this member has lost entries that it had acknowledged: it uses an old copy of its data, or its \
                     disk loses synced writes. It can also have lost its votes; replace it (docs/operations/membership.md, \
                     `Replace a node`)"
                );
            }
            wire::AppendResponse::PartialSuccess(_)
            | wire::AppendResponse::Conflict
            | wire::AppendResponse::HigherVote(_) => {}
        }
    }

    /// Sends a snapshot, unless the node has no space for it or the last transfer failed too recently.
    async fn offer_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, Unreachable<TypeConfig>> {
        let to = self.envelope.to;
        // These errors recur until the node is back or has space, so they do not merit a warning.
        let obstacle = self.transfers.find_obstacle(&self.service, self.envelope()).await;
        if let Some(obstacle) = obstacle.map_err(|error| Unreachable::new(&error))? {
            self.transfers.mark_blocked(to);
            return Err(Unreachable::new(&obstacle));
        }
        self.snapshot_backoff.check(Instant::now()).map_err(|error| Unreachable::new(&error))?;
        let mut sent_bytes = 0;
        let outcome = self.send_snapshot(vote, snapshot, &mut sent_bytes).await;
        outcome.map_err(|error| {
            let retry_in = self.snapshot_backoff.record_failure(sent_bytes, Instant::now());
            tracing::warn!(to, %error, ?retry_in, "cannot send a snapshot");
            Unreachable::new(&error)
        })
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        sent_bytes: &mut u64,
    ) -> Result<SnapshotResponse<TypeConfig>, CallError> {
        let _sending = self.transfers.mark_sending(self.envelope.to);
        let _log_retention = snapshot.snapshot.retain_log(&snapshot.meta);
        let prologue = SnapshotPrologue { vote, meta: snapshot.meta };
        let prologue = Bytes::from(codec::encode(Format::PEER, &prologue));
        let rows = snapshot.snapshot.chunks().inspect_ok(|chunk| *sent_bytes += chunk.len() as u64);
        let chunks = stream::iter([Ok(prologue)]).chain(rows);
        let (chunks, overdue) = idle_timeout::with_idle_timeout(chunks, TransferTimeouts::SNAPSHOT);
        tokio::select! {
            sent = self.line.send(RpcKind::Snapshot, self.envelope(), chunks) => sent.map(|response: wire::SnapshotResponse| response.into()),
            () = overdue => Err(self.line.stalled_error()),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<TypeConfig>, RPCError<TypeConfig>> {
        let is_heartbeat = self.purpose == ConnectionKind::Heartbeat;
        let within = if is_heartbeat { option.hard_ttl() } else { self.append_timeout };
        if is_heartbeat && self.remaining_silence().is_some() {
            return Err(RPCError::Timeout(self.timed_out(RpcKind::Append, within)));
        }
        let rpc = wire::AppendRequest::from(rpc);
        let answer = self.call(&self.line, RpcKind::Append, &rpc, within).await;
        if matches!(answer, Err(RPCError::Timeout(_)))
            && let Some(silence) = self.remaining_silence()
        {
            // The request may have arrived, and kept this member from electing another leader.
            tokio::time::sleep(silence).await;
        }
        let answer = answer?;
        self.check_for_lost_entries(&rpc, &answer);
        Ok(answer.into())
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let requests = bypass_commits(delay_commits(requests, self.newest.clone()), self.commit_notifier());
        stream_append_sequential(self, requests, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::VoteRequest::from(rpc);
        let response: wire::VoteResponse = self.call(&self.votes, RpcKind::Vote, &request, option.hard_ttl()).await?;
        Ok(response.into())
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::VoteRequest::from(rpc);
        let response: wire::VoteResponse =
            self.call(&self.votes, RpcKind::PreVote, &request, option.hard_ttl()).await?;
        Ok(response.into())
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.offer_snapshot(vote, snapshot) => sent.map_err(StreamingError::Unreachable),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::TransferRequest::from(rpc);
        let response: wire::TransferResponse =
            self.call(&self.votes, RpcKind::Transfer, &request, option.hard_ttl()).await?;
        Ok(response.map_err(Into::into))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
