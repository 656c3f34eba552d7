//! The client side of the peer transport: frames over TCP, with a connection pool for each peer and purpose.
//!
//! Each purpose has separate connections, so that a large append or a snapshot never delays a heartbeat or a vote. A
//! new connection is opened when all pooled connections are busy or broken. Errors distinguish an unreachable peer from
//! a slow peer, because openraft backs off from the former and retries the latter.
//!
//! Connections belong to the link, not to a call. With TLS, connecting takes three round trips, which can be longer
//! than a heartbeat may wait. If a caller gives up, the link therefore finishes connecting or awaits the late response
//! in the background, and keeps the connection for the next call.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Display,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream};
use raftq_common::{
    sync::Mutex,
    tls::{PeerStream, TlsPort},
};
use raftq_types::codec::{self, Format};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{runtime::Handle, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    rpc::{
        framing::{self, FramedConnection},
        message::{Envelope, PeerRejection, RpcHeader, RpcKind},
        pipeline::PipelinedConnection,
    },
    storage::DiskId,
};

/// How long the link continues a step that its caller has abandoned, before it considers the peer's connections dead.
const ABANDONED_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of such steps per peer and purpose. Beyond it, the oldest loses its connection.
const ABANDONED_MAX: usize = 8;
/// The maximum number of idle connections per peer and purpose.
const IDLE_MAX: usize = 4;
/// The receiver ID of a probe, which matches any node at the address.
const ANY_NODE: u64 = 0;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    Replication,
    Heartbeat,
    Snapshot,
    Vote,
    /// Reads, probes, membership, status.
    Service,
}

#[derive(Debug, thiserror::Error)]
pub enum CallError {
    #[error("cannot reach {address}: {reason}")]
    Unreachable { address: String, reason: String },
    #[error("{address} did not respond within {within:?}")]
    Timeout { address: String, within: Duration },
    #[error("lost the connection to {address}: {reason}")]
    Disconnected { address: String, reason: String },
    #[error("{address} stopped reading the request")]
    Stalled { address: String },
    #[error("{address} refused: {refusal}")]
    Rejected { address: String, refusal: PeerRejection },
    #[error("{address} sent an invalid response: {reason}")]
    Malformed { address: String, reason: String },
}

/// All connections of this node. Callers with the same peer and purpose share them.
#[derive(Clone, Default)]
pub struct PeerPool {
    links: Arc<Mutex<LinkMap>>,
    /// The longest round trip that the timeouts allow. A slower peer is logged. `None` disables the warning.
    round_trip_max: Option<Duration>,
    /// This node's peer port. Outgoing connections use the same TLS settings.
    port: Arc<TlsPort>,
    moved: AddressOverrides,
}

/// The new addresses of members that have moved. Peers can learn an address before the log records it.
type AddressOverrides = Arc<Mutex<BTreeMap<DiskId, String>>>;

/// By address and purpose.
type LinkMap = BTreeMap<(String, ConnectionKind), Arc<PeerLink>>;

/// The connections to one peer for one purpose.
pub struct PeerLink {
    address: String,
    purpose: ConnectionKind,
    round_trip_max: Option<Duration>,
    port: Arc<TlsPort>,
    moved: AddressOverrides,
    /// Whether the warning about this peer's round-trip time has been logged.
    is_far: AtomicBool,
    /// Open connections without a request in progress.
    idle: Mutex<Vec<FramedConnection>>,
    /// The tasks that finish abandoned steps, oldest first.
    abandoned: Mutex<VecDeque<AbortOnDropHandle<()>>>,
    /// The peer's service link, whose connections are in regular use. Taking one of them saves a candidate or a new
    /// leader from connecting at the moment when time matters most.
    spare: Option<Arc<PeerLink>>,
}

/// Connecting, or one request with its response.
type StepFuture<T> = BoxFuture<'static, io::Result<(FramedConnection, T)>>;

/// A step in progress. If it is dropped, the link finishes it.
struct Step<'a, T: Send + 'static> {
    link: &'a Arc<PeerLink>,
    future: Option<StepFuture<T>>,
}

impl<T: Send + 'static> Drop for Step<'_, T> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            self.link.finish_in_background(future);
        }
    }
}

impl PeerPool {
    /// Peers with a longer round trip than this are reported in the log.
    pub fn new(round_trip_max: Duration, port: Arc<TlsPort>) -> Self {
        Self { links: Arc::default(), round_trip_max: Some(round_trip_max), port, moved: Arc::default() }
    }

    pub fn link(&self, address: &str, purpose: ConnectionKind) -> Arc<PeerLink> {
        let borrows = !matches!(purpose, ConnectionKind::Service | ConnectionKind::Snapshot);
        let spare = borrows.then(|| self.link(address, ConnectionKind::Service));

        let mut links = self.links.lock();
        let new = || PeerLink {
            address: address.to_owned(),
            purpose,
            round_trip_max: self.round_trip_max,
            port: Arc::clone(&self.port),
            moved: Arc::clone(&self.moved),
            is_far: AtomicBool::new(false),
            idle: Mutex::default(),
            abandoned: Mutex::default(),
            spare,
        };
        Arc::clone(links.entry((address.to_owned(), purpose)).or_insert_with(|| Arc::new(new())))
    }

    /// Sends requests for this disk to another address, until connecting to that address fails.
    pub fn override_address(&self, disk: DiskId, to: &str) {
        self.moved.lock().insert(disk, to.to_owned());
    }

    /// The member's new address, if it has moved from the address in the membership.
    pub fn address_override(&self, disk: DiskId) -> Option<String> {
        self.moved.lock().get(&disk).cloned()
    }

    /// Drops all connections that no caller is using.
    pub fn close(&self) {
        let links = std::mem::take(&mut *self.links.lock());
        for link in links.values() {
            link.close_unused();
        }
    }
}

impl PeerLink {
    /// Sends a request and waits for the response, with a total timeout of `within`.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        self: &Arc<Self>,
        topic: RpcKind,
        envelope: Envelope,
        request: &Q,
        within: Duration,
    ) -> Result<A, CallError> {
        let body = Bytes::from(codec::encode(Format::PEER, request));
        let (connection, response) = self.round_trip(RpcHeader { envelope, topic }, body, within).await?;
        self.finish_call(connection, &response)
    }

    /// Returns a connection for a stream of requests, which the peer reads without waiting for its responses.
    pub async fn open_pipeline(
        self: &Arc<Self>,
        envelope: Envelope,
        within: Duration,
    ) -> Result<PipelinedConnection, CallError> {
        // A request needs a body, although this one has nothing to say.
        let body = Bytes::from_static(&[0]);
        let (connection, response) =
            self.round_trip(RpcHeader { envelope, topic: RpcKind::Pipeline }, body, within).await?;
        self.decode_response::<()>(&response)?;
        Ok(connection.into_pipelined())
    }

    /// Sends a request with a streamed body. The caller is responsible for the timeout, and canceling the transfer
    /// closes its connection.
    pub async fn send<A: DeserializeOwned>(
        self: &Arc<Self>,
        topic: RpcKind,
        envelope: Envelope,
        body: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<A, CallError> {
        let head = RpcHeader { envelope, topic };
        let mut connection = self.acquire_connection(&head).await?;
        let response = exchange(&mut connection, &head, body).await.map_err(|error| self.handle_io_error(&error))?;
        self.finish_call(connection, &response)
    }

    pub fn decode_response<A: DeserializeOwned>(&self, response: &[u8]) -> Result<A, CallError> {
        let outcome: Result<A, PeerRejection> = codec::decode(Format::PEER, response)
            .map_err(|e| CallError::Malformed { address: self.address(), reason: e.to_string() })?;
        if outcome.as_ref().is_err_and(PeerRejection::is_from_wrong_node) {
            // The intended node's hostname may now resolve to another address.
            self.close_unused();
        }
        outcome.map_err(|refusal| CallError::Rejected { address: self.address(), refusal })
    }

    /// Whether a connection still uses this node's current TLS settings.
    pub fn is_current(&self, connection: &PipelinedConnection) -> bool {
        self.port.is_current(&connection.peer)
    }

    async fn round_trip(
        self: &Arc<Self>,
        head: RpcHeader,
        body: Bytes,
        within: Duration,
    ) -> Result<(FramedConnection, Bytes), CallError> {
        let steps = async {
            let mut connection = self.acquire_connection(&head).await?;
            let exchanging = async move {
                let response = exchange(&mut connection, &head, stream::iter(framing::frames(body).map(Ok))).await?;
                Ok((connection, response))
            };
            self.run_step(exchanging.boxed()).await.map_err(|error| self.handle_io_error(&error))
        };
        timeout(within, steps).await.unwrap_or_else(|_| Err(CallError::Timeout { address: self.address(), within }))
    }

    fn finish_call<A: DeserializeOwned>(&self, connection: FramedConnection, response: &[u8]) -> Result<A, CallError> {
        let outcome = self.decode_response(response);
        match &outcome {
            // After these two errors, the connection leads to the wrong node or cannot be trusted, so it is closed.
            Err(CallError::Rejected { refusal, .. }) if refusal.is_from_wrong_node() => {}
            Err(CallError::Malformed { .. }) => {}
            _ => self.release_connection(connection),
        }
        outcome
    }

    async fn run_step<T: Send + 'static>(self: &Arc<Self>, future: StepFuture<T>) -> io::Result<(FramedConnection, T)> {
        // The future lives in `step`, so that it continues in the background if the caller is canceled at this await.
        let mut step = Step { link: self, future: None };
        let outcome = step.future.insert(future).await;
        step.future = None;
        outcome
    }

    fn finish_in_background<T: Send + 'static>(self: &Arc<Self>, future: StepFuture<T>) {
        // There is no runtime if the caller is dropped because its runtime shuts down.
        let Ok(runtime) = Handle::try_current() else { return };
        let link = Arc::downgrade(self);
        let task = runtime.spawn(raftq_common::task::boxed(async move {
            let outcome = timeout(ABANDONED_TIMEOUT, future).await;
            match (link.upgrade(), outcome) {
                (Some(link), Ok(Ok((connection, _)))) => link.release_connection(connection),
                (Some(link), Err(_)) => link.clear_idle(),
                _ => {}
            }
        }));

        let mut abandoned = self.abandoned.lock();
        abandoned.retain(|task| !task.is_finished());
        if abandoned.len() == ABANDONED_MAX {
            abandoned.pop_front();
        }
        abandoned.push_back(AbortOnDropHandle::new(task));
    }

    fn close_unused(&self) {
        self.abandoned.lock().clear();
        self.clear_idle();
    }

    pub fn address(&self) -> String {
        self.address.clone()
    }

    /// Returns the error for a transfer that the caller aborted because it stalled.
    pub fn stalled_error(&self) -> CallError {
        self.clear_idle();
        CallError::Stalled { address: self.address() }
    }

    /// Returns a connection to the node that `head` names.
    async fn acquire_connection(self: &Arc<Self>, head: &RpcHeader) -> Result<FramedConnection, CallError> {
        let Envelope { to, disk, .. } = head.envelope;
        let mut connection = match self.take_usable().or_else(|| self.spare.as_ref()?.take_usable()) {
            Some(connection) => connection,
            None => {
                let link = Arc::clone(self);
                let opening = async move { Ok((link.open(disk).await?, ())) };
                self.run_step(opening.boxed()).await.map_err(|error| self.unreachable(&error))?.0
            }
        };

        if let Some(other) = connection.peer.node.filter(|node| to != ANY_NODE && *node != to) {
            let reason = format!("expected node {to}, but it presented the certificate of node {other}");
            // Send only the head, which contains no secrets. It shows a new node that a member is expected at its
            // address, so that the node does not bootstrap a cluster. The call fails regardless of the response.
            _ = exchange(&mut connection, head, stream::empty()).await;
            return Err(CallError::Unreachable { address: self.address(), reason });
        }
        Ok(connection)
    }

    fn take_usable(&self) -> Option<FramedConnection> {
        std::iter::from_fn(|| self.take_idle())
            .find(|connection| !connection.is_closed() && self.port.is_current(&connection.peer))
    }

    async fn open(&self, disk: Option<DiskId>) -> io::Result<FramedConnection> {
        let stream = self.connect(disk).await?;
        self.check_round_trip(stream.round_trip);
        match self.purpose {
            ConnectionKind::Snapshot => FramedConnection::for_snapshots(stream),
            _ => FramedConnection::new(stream),
        }
    }

    async fn connect(&self, disk: Option<DiskId>) -> io::Result<PeerStream> {
        let moved = |disk| self.moved.lock().get(&disk).cloned();
        let Some((disk, address)) = disk.and_then(|disk| Some((disk, moved(disk)?))) else {
            return self.port.connect_peer(&self.address).await;
        };
        let connected = self.port.connect_peer(&address).await;
        if connected.is_err() {
            self.moved.lock().remove(&disk);
        }
        connected
    }

    /// Warns if the round trip to the peer is too long. Checking the connections of one purpose is enough.
    fn check_round_trip(&self, round_trip: Option<Duration>) {
        let Some(round_trip_max) = self.round_trip_max.filter(|_| self.purpose == ConnectionKind::Service) else {
            return;
        };
        let Some(round_trip) = round_trip else { return };
        if round_trip > round_trip_max && !self.is_far.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                peer = %self.address,
                ?round_trip,
                "the latency to this member is too high for the Raft timeouts, which causes unnecessary elections; \
                 set `profile = \"wan\"` in [raft] on every node, or set heartbeat_ms to more than twice the \
                 round-trip time"
            );
        }
    }

    fn take_idle(&self) -> Option<FramedConnection> {
        self.idle.lock().pop()
    }

    fn release_connection(&self, mut connection: FramedConnection) {
        connection.shrink_buffers();
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }

    /// Drops the idle connections after a failure. They may be broken too, because a machine that loses power does not
    /// close its connections.
    fn clear_idle(&self) {
        self.idle.lock().clear();
    }

    fn handle_io_error(&self, error: &io::Error) -> CallError {
        self.clear_idle();
        if error.kind() == io::ErrorKind::InvalidData {
            let reason = "it speaks another protocol; is this its peer address?".to_owned();
            return CallError::Malformed { address: self.address(), reason };
        }
        self.unreachable(error)
    }

    fn unreachable(&self, error: &dyn Display) -> CallError {
        CallError::Unreachable { address: self.address(), reason: error.to_string() }
    }
}

async fn exchange(
    connection: &mut FramedConnection,
    head: &RpcHeader,
    body: impl Stream<Item = io::Result<Bytes>>,
) -> io::Result<Bytes> {
    connection.feed(Bytes::from(codec::encode(Format::PEER, head))).await?;
    let mut body = std::pin::pin!(body);
    while let Some(chunk) = body.next().await {
        connection.feed(chunk?).await?;
    }
    connection.finish_request().await?;
    connection
        .next_frame()
        .await?
        .ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection"))
}

#[cfg(test)]
mod tests;
