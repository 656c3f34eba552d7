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
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable},
    network::{Backoff, RPCOption, RPCTypes, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
        VoteRequest, VoteResponse,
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
        follower_links::FollowerLinks,
        idle_timeout::{self, TransferTimeouts},
        message::{Envelope, PROTOCOL_VERSION, PeerRejection, RpcKind, SnapshotPrologue},
        pool::{CallError, ConnectionKind, PeerLink, PeerPool},
        raft_message as wire,
    },
    snapshot::{Snapshot, SnapshotSource},
    storage::ClusterId,
    transport::{
        append_stream::{AppendStream, SentAppend},
        commit_delay::delay_commits,
        snapshot_backoff::SnapshotBackoff,
    },
    types::{Member, TypeConfig, Vote},
};

/// The delay between attempts to reach a node that is down. It is short, so that a restarted node is found quickly.
const BACKOFF: Duration = Duration::from_millis(200);

/// Creates a [`RaftClient`] for each node and purpose.
pub struct RaftClientFactory {
    pub peers: PeerPool,
    pub node: u64,
    pub cluster: Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>,
    /// How long replication may make no progress before its connection is replaced.
    pub stall_timeout: Duration,
    /// The index of the last entry in this node's log.
    pub last_index: watch::Receiver<u64>,
    pub fatal_error: FatalErrorSlot,
    pub timers: Timers,
    pub metrics: Metrics,
    pub transfers: Arc<SnapshotTransfers>,
    pub followers: Arc<FollowerLinks>,
}

/// openraft's metrics. Empty until openraft has started.
pub type Metrics = Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>;

/// The outcome of one request in a stream of appends.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// An outcome in a replication session.
struct SessionStep {
    outcome: AppendOutcome,
    /// The requests in flight assume that this one succeeded in full, so any other outcome ends the session.
    continues: bool,
}

/// An entry's index, and the term of the leader that sent it. A later term sorts after every index of an earlier one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ReplicationPosition {
    term: u64,
    index: u64,
}

/// openraft's client for one node and purpose.
pub struct RaftClient {
    envelope: Envelope,
    cluster: Arc<dyn Fn() -> Option<ClusterId> + Send + Sync>,
    link: Arc<PeerLink>,
    vote_link: Arc<PeerLink>,
    appends: AppendStream,
    followers: Arc<FollowerLinks>,
    fastest_heartbeat: Duration,
    last_index: watch::Receiver<u64>,
    fatal_error: FatalErrorSlot,
    timers: Timers,
    metrics: Metrics,
    transfers: Arc<SnapshotTransfers>,
    /// For asking the node whether it has space for a snapshot.
    service_link: Arc<PeerLink>,
    snapshot_backoff: SnapshotBackoff,
    /// The last entry that the node has acknowledged.
    acknowledged: Option<ReplicationPosition>,
    purpose: ConnectionKind,
    /// A leader creates its clients when its term begins or the membership changes.
    created_at: Instant,
}

impl RaftClientFactory {
    fn client(&self, target: u64, member: &Member, purpose: ConnectionKind) -> RaftClient {
        let cluster = (self.cluster)();
        let link = self.peers.link(&member.peer, purpose);

        RaftClient {
            envelope: Envelope {
                protocol: PROTOCOL_VERSION,
                cluster,
                from: self.node,
                to: target,
                disk: Some(member.disk),
            },
            cluster: Arc::clone(&self.cluster),
            link: Arc::clone(&link),
            vote_link: self.peers.link(&member.peer, ConnectionKind::Vote),
            appends: AppendStream::new(link, self.last_index.clone(), self.stall_timeout),
            followers: Arc::clone(&self.followers),
            fastest_heartbeat: Duration::MAX,
            last_index: self.last_index.clone(),
            fatal_error: self.fatal_error.clone(),
            timers: self.timers,
            metrics: Arc::clone(&self.metrics),
            transfers: Arc::clone(&self.transfers),
            service_link: self.peers.link(&member.peer, ConnectionKind::Service),
            snapshot_backoff: SnapshotBackoff::default(),
            acknowledged: None,
            purpose,
            created_at: Instant::now(),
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
        link: &Arc<PeerLink>,
        kind: RpcKind,
        request: &Q,
        within: Duration,
    ) -> Result<A, RPCError<TypeConfig>> {
        let outcome = link.call(kind, self.envelope(), request, within).await;
        outcome.map_err(|error| self.rpc_error(error, kind))
    }

    fn envelope(&self) -> Envelope {
        Envelope { cluster: (self.cluster)(), ..self.envelope.clone() }
    }

    /// Returns the next outcome of a replication session, or `None` once all of its requests have been answered.
    async fn next_append_outcome(
        &mut self,
        requests: &mut Option<impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin>,
    ) -> Option<SessionStep> {
        let envelope = || Envelope { cluster: (self.cluster)(), ..self.envelope.clone() };
        match self.appends.next_response(requests, envelope).await.transpose()? {
            Ok((sent, response)) => {
                self.check_for_lost_entries(sent, &response);
                let continues = response == wire::AppendResponse::Success;
                Some(SessionStep { outcome: Ok(response.into_result(sent.previous, sent.last)), continues })
            }
            Err(error) => {
                let error = self.rpc_error(error, RpcKind::Append);
                if let (RPCError::Timeout(_) | RPCError::Network(_), Some(silence)) = (&error, self.remaining_silence())
                {
                    // The requests may have arrived, and kept this member from electing another leader.
                    tokio::time::sleep(silence).await;
                }
                Some(SessionStep { outcome: Err(error), continues: false })
            }
        }
    }

    fn rpc_error(&self, error: CallError, kind: RpcKind) -> RPCError<TypeConfig> {
        tracing::debug!(to = self.envelope.to, topic = ?kind, %error, "peer call failed");
        match &error {
            CallError::Timeout { within, .. } => RPCError::Timeout(self.timed_out(kind, *within)),
            // The node was there a moment ago, so openraft should reconnect without backing off.
            CallError::Disconnected { .. } => RPCError::Network(NetworkError::new(&error)),
            CallError::Rejected { refusal, .. } => {
                self.stop_if_removed(refusal);
                RPCError::Unreachable(Unreachable::new(&error))
            }
            CallError::Unreachable { .. } | CallError::Stalled { .. } | CallError::Malformed { .. } => {
                RPCError::Unreachable(Unreachable::new(&error))
            }
        }
    }

    fn timed_out(&self, kind: RpcKind, timeout: Duration) -> Timeout<TypeConfig> {
        let action = if kind == RpcKind::Append { RPCTypes::AppendEntries } else { RPCTypes::Vote };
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
            // A sole voter is its own majority.
            return None;
        }

        let since_quorum = metrics.last_quorum_acked.map_or_else(|| self.created_at.elapsed(), |at| at.elapsed());
        self.timers.remaining_silence(since_quorum)
    }

    /// Stops this node if a peer with a newer membership does not list it, which means that it was removed while
    /// offline.
    fn stop_if_removed(&self, refusal: &PeerRejection) {
        if let PeerRejection::NotMember { membership: Some(peer_index) } = refusal
            && self.membership_index().is_none_or(|own_index| own_index < *peer_index)
        {
            self.fatal_error.set(FatalError::Removed);
        }
    }

    /// Logs an error if the peer has lost an entry that it acknowledged to the same leader.
    fn check_for_lost_entries(&mut self, sent: SentAppend, response: &wire::AppendResponse) {
        let previous = ReplicationPosition { term: sent.term, index: sent.previous.map_or(0, |id| id.index) };
        let last = ReplicationPosition { term: sent.term, index: sent.last.map_or(0, |id| id.index) };

        match response {
            wire::AppendResponse::Success => self.acknowledged = self.acknowledged.max(Some(last)),
            wire::AppendResponse::Conflict if self.acknowledged >= Some(previous) => {
                self.acknowledged = None;
                tracing::error!(
                    member = self.envelope.to,
                    entry = previous.index,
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
        let obstacle = self.transfers.find_obstacle(&self.service_link, self.envelope()).await;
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
        // If the entries after the snapshot were purged during the transfer, the node would need another snapshot.
        let _log_retention = snapshot.snapshot.retain_log(&snapshot.meta);

        let prologue = SnapshotPrologue { vote, meta: snapshot.meta };
        let prologue = Bytes::from(codec::encode(Format::PEER, &prologue));
        let rows = snapshot.snapshot.chunks().inspect_ok(|chunk| *sent_bytes += chunk.len() as u64);
        let chunks = stream::iter([Ok(prologue)]).chain(rows);

        // A snapshot can have any size, so the timeout applies to each chunk instead of the whole transfer.
        let (chunks, overdue) = idle_timeout::with_idle_timeout(chunks, TransferTimeouts::SNAPSHOT);
        tokio::select! {
            sent = self.link.send(RpcKind::Snapshot, self.envelope(), chunks) => sent.map(|response: wire::SnapshotResponse| response.into()),
            () = overdue => Err(self.link.stalled_error()),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for RaftClient {
    type SnapshotData = SnapshotSource;

    /// Sends a heartbeat. Entries are sent by [`Self::stream_append`].
    ///
    /// openraft sends no other heartbeat to the node until this call returns, so the call must have a timeout.
    async fn append_entries(&mut self, rpc: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> AppendOutcome {
        // Heartbeats from a leader that hears no majority would keep the followers from electing one that does.
        if self.remaining_silence().is_some() {
            return Err(RPCError::Timeout(self.timed_out(RpcKind::Append, option.hard_ttl())));
        }

        let request = wire::AppendRequest::from(rpc);
        let sent_at = Instant::now();
        let response: wire::AppendResponse =
            self.call(&self.link, RpcKind::Append, &request, option.hard_ttl()).await?;

        // Load can only slow a heartbeat down, so the fastest one is the best estimate of the network's latency.
        if sent_at.elapsed() < self.fastest_heartbeat {
            self.fastest_heartbeat = sent_at.elapsed();
            self.followers.set_round_trip(self.envelope.to, self.fastest_heartbeat);
        }

        self.check_for_lost_entries((&request).into(), &response);
        Ok(response.into_result(request.prev_log_id, request.last_log_id()))
    }

    fn stream_append<S>(
        &mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        if self.purpose == ConnectionKind::Heartbeat {
            return stream_append_sequential(self, requests, option);
        }

        self.appends.start_session();
        let requests = Some(delay_commits(requests, self.last_index.clone()));
        let outcomes = stream::unfold(Some((self, requests)), |session| async move {
            let (client, mut requests) = session?;
            let SessionStep { outcome, continues } = client.next_append_outcome(&mut requests).await?;
            Some((outcome, continues.then_some((client, requests))))
        });
        Box::pin(std::future::ready(Ok(outcomes.boxed())))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::VoteRequest::from(rpc);
        let response: wire::VoteResponse =
            self.call(&self.vote_link, RpcKind::Vote, &request, option.hard_ttl()).await?;
        Ok(response.into())
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = wire::VoteRequest::from(rpc);
        let response: wire::VoteResponse =
            self.call(&self.vote_link, RpcKind::PreVote, &request, option.hard_ttl()).await?;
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
            self.call(&self.vote_link, RpcKind::Transfer, &request, option.hard_ttl()).await?;
        Ok(response.map_err(Into::into))
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(BACKOFF)))
    }
}
