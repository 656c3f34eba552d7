//! The client side of the peer transport: frames over TCP, with a connection pool for each peer and purpose.
//!
//! Each purpose has separate connections, so that a large append or a snapshot never delays a heartbeat or a vote. A
//! new connection is opened when all pooled connections are busy or broken. Errors distinguish an unreachable peer from
//! a slow peer, because openraft backs off from the former and retries the latter.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use raftq_common::tls::{PeerStream, TlsPort};
use raftq_types::codec::{self, Format};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use crate::{
    rpc::{
        framing::{self, FramedConnection},
        message::{Envelope, PeerRejection, RpcHeader, RpcKind},
    },
    storage::DiskId,
};

/// The additional timeout per MiB of an append, which can carry tens of megabytes. This allows a large entry to
/// replicate over a 2 Mbit/s link, but not over a slower link.
const TIME_PER_MIB: Duration = Duration::from_secs(4);
/// The maximum number of idle connections per peer and purpose.
const IDLE_MAX: usize = 4;
/// The receiver ID of a probe, which matches any node at the address.
const ANY_NODE: u64 = 0;

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    Replication,
    /// Commit notifications.
    Commit,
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
    lines: Arc<Mutex<LinkMap>>,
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
    /// Changes when the peer moves to another address.
    address: Mutex<String>,
    purpose: ConnectionKind,
    round_trip_max: Option<Duration>,
    port: Arc<TlsPort>,
    moved: AddressOverrides,
    /// Whether the warning about this peer's round-trip time has been logged.
    is_far: AtomicBool,
    /// Open connections without a request in progress.
    idle: Mutex<Vec<FramedConnection>>,
}

impl PeerPool {
    /// Peers with a longer round trip than this are reported in the log.
    pub fn new(round_trip_max: Duration, port: Arc<TlsPort>) -> Self {
        Self { lines: Arc::default(), round_trip_max: Some(round_trip_max), port, moved: Arc::default() }
    }

    pub fn link(&self, address: &str, purpose: ConnectionKind) -> Arc<PeerLink> {
        let mut lines = self.lines.lock().expect("no holder of this lock panics");
        let new = || PeerLink {
            address: Mutex::new(address.to_owned()),
            purpose,
            round_trip_max: self.round_trip_max,
            port: Arc::clone(&self.port),
            moved: Arc::clone(&self.moved),
            is_far: AtomicBool::new(false),
            idle: Mutex::default(),
        };
        Arc::clone(lines.entry((address.to_owned(), purpose)).or_insert_with(|| Arc::new(new())))
    }

    /// Changes the address of a peer, including in all existing [`PeerLink`]s.
    pub fn update_address(&self, from: &str, to: &str) {
        let mut lines = self.lines.lock().expect("no holder of this lock panics");
        let of_peer: Vec<_> = lines.keys().filter(|(address, _)| address == from).cloned().collect();
        for key in of_peer.into_iter().filter(|_| from != to) {
            let Some(line) = lines.remove(&key) else { continue };
            line.set_address(to);
            lines.insert((to.to_owned(), key.1), line);
        }
    }

    /// Sends requests for this disk to another address, until connecting to that address fails.
    pub fn override_address(&self, disk: DiskId, to: &str) {
        self.moved.lock().expect("no holder of this lock panics").insert(disk, to.to_owned());
    }

    /// The member's new address, if it has moved from the address in the membership.
    pub fn address_override(&self, disk: DiskId) -> Option<String> {
        self.moved.lock().expect("no holder of this lock panics").get(&disk).cloned()
    }

    /// Drops all idle connections.
    pub fn close(&self) {
        let lines = std::mem::take(&mut *self.lines.lock().expect("no holder of this lock panics"));
        for line in lines.values() {
            line.idle.lock().expect("no holder of this lock panics").clear();
        }
    }
}

impl PeerLink {
    /// Sends a request and waits for the response, with a total timeout of `within`. Large replication requests get
    /// more time.
    pub async fn call<Q: Serialize, A: DeserializeOwned>(
        &self,
        topic: RpcKind,
        envelope: Envelope,
        question: &Q,
        within: Duration,
    ) -> Result<A, CallError> {
        let question = Bytes::from(codec::encode(Format::PEER, question));
        let within = match self.purpose {
            ConnectionKind::Replication => {
                within + TIME_PER_MIB * u32::try_from(question.len() >> 20).unwrap_or(u32::MAX)
            }
            _ => within,
        };
        let body = stream::iter(framing::frames(question).map(Ok));
        match timeout(within, self.send(topic, envelope, body)).await {
            Ok(answer) => answer,
            Err(_) => {
                self.clear_idle();
                Err(CallError::Timeout { address: self.address(), within })
            }
        }
    }

    /// Sends a request with a streamed body. The caller is responsible for the timeout.
    pub async fn send<A: DeserializeOwned>(
        &self,
        topic: RpcKind,
        envelope: Envelope,
        body: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<A, CallError> {
        let mut wire = self.acquire_connection(envelope.disk).await?;
        if let Some(other) = wire.peer.node.filter(|node| envelope.to != ANY_NODE && *node != envelope.to) {
            let reason = format!("expected node {}, but it presented the certificate of node {other}", envelope.to);
            // Send only the head, which contains no secrets. It shows a new node that a member is expected at its
            // address, so that the node does not bootstrap a cluster. The call fails regardless of the response.
            _ = exchange(&mut wire, &RpcHeader { envelope, topic }, stream::empty()).await;
            return Err(CallError::Unreachable { address: self.address(), reason });
        }
        let answer = exchange(&mut wire, &RpcHeader { envelope, topic }, body)
            .await
            .map_err(|error| self.handle_io_error(&error))?;
        let outcome: Result<A, PeerRejection> = codec::decode(Format::PEER, &answer)
            .map_err(|e| CallError::Malformed { address: self.address(), reason: e.to_string() })?;
        match &outcome {
            // The intended node's hostname may now resolve to another address.
            Err(refusal) if refusal.is_from_wrong_node() => self.clear_idle(),
            _ => self.release_connection(wire),
        }
        outcome.map_err(|refusal| CallError::Rejected { address: self.address(), refusal })
    }

    fn set_address(&self, address: &str) {
        *self.address.lock().expect("no holder of this lock panics") = address.to_owned();
        self.clear_idle();
    }

    fn address(&self) -> String {
        self.address.lock().expect("no holder of this lock panics").clone()
    }

    /// Returns the error for a transfer that the caller aborted because it stalled.
    pub fn stalled_error(&self) -> CallError {
        self.clear_idle();
        CallError::Stalled { address: self.address() }
    }

    async fn acquire_connection(&self, disk: Option<DiskId>) -> Result<FramedConnection, CallError> {
        while let Some(wire) = self.take_idle() {
            if !wire.is_closed() && self.port.is_current(&wire.peer) {
                return Ok(wire);
            }
        }
        let stream = self.connect(disk).await.map_err(|e| self.unreachable(&e))?;
        self.check_round_trip(stream.round_trip);
        let wire = match self.purpose {
            ConnectionKind::Snapshot => FramedConnection::for_snapshots(stream),
            _ => FramedConnection::new(stream),
        };
        wire.map_err(|e| self.unreachable(&e))
    }

    async fn connect(&self, disk: Option<DiskId>) -> io::Result<PeerStream> {
        let moved = |disk| self.moved.lock().expect("no holder of this lock panics").get(&disk).cloned();
        let Some((disk, address)) = disk.and_then(|disk| Some((disk, moved(disk)?))) else {
            return self.port.connect_peer(&self.address()).await;
        };
        let connected = self.port.connect_peer(&address).await;
        if connected.is_err() {
            self.moved.lock().expect("no holder of this lock panics").remove(&disk);
        }
        connected
    }

    /// Warns if the round trip to the peer is too long. Checking the connections of one purpose is enough.
    fn check_round_trip(&self, round_trip: Option<Duration>) {
        let Some(most) = self.round_trip_max.filter(|_| self.purpose == ConnectionKind::Service) else { return };
        let Some(round_trip) = round_trip else { return };
        if round_trip > most && !self.is_far.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                peer = %self.address(),
                ?round_trip,
                "the latency to this member is too high for the Raft timeouts, which causes unnecessary elections; \
                 set `profile = \"wan\"` in [raft] on every node, or set heartbeat_ms to more than twice the \
                 round-trip time"
            );
        }
    }

    fn take_idle(&self) -> Option<FramedConnection> {
        self.idle.lock().expect("no holder of this lock panics").pop()
    }

    fn release_connection(&self, mut wire: FramedConnection) {
        wire.shrink_buffers();
        let mut idle = self.idle.lock().expect("no holder of this lock panics");
        if idle.len() < IDLE_MAX {
            idle.push(wire);
        }
    }

    /// Drops the idle connections after a failure. They may be broken too, because a machine that loses power does not
    /// close its connections.
    fn clear_idle(&self) {
        self.idle.lock().expect("no holder of this lock panics").clear();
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
    wire: &mut FramedConnection,
    head: &RpcHeader,
    body: impl Stream<Item = io::Result<Bytes>>,
) -> io::Result<Bytes> {
    wire.feed(Bytes::from(codec::encode(Format::PEER, head))).await?;
    let mut body = std::pin::pin!(body);
    while let Some(chunk) = body.next().await {
        wire.feed(chunk?).await?;
    }
    wire.finish_request().await?;
    wire.next_frame().await?.ok_or_else(|| io::Error::new(io::ErrorKind::UnexpectedEof, "it closed the connection"))
}

#[cfg(test)]
mod tests {
    use raftq_common::tls::{
        PortTlsMode,
        testing::{Certificates, now},
    };
    use tokio::net::TcpListener;

    use super::*;
    use crate::rpc::message::{PROTOCOL_VERSION, ReadIndexRequest};

    const LATE: Duration = Duration::from_millis(50);
    const SOON: Duration = Duration::from_secs(20);

    fn envelope() -> Envelope {
        Envelope { protocol: PROTOCOL_VERSION, cluster: None, from: 1, to: 2, disk: None }
    }

    /// Reads one request from a connection without responding.
    async fn question(wire: &mut FramedConnection) {
        while !wire.next_frame().await.expect("a question").expect("a frame").is_empty() {}
    }

    async fn accepted(listener: &TcpListener) -> FramedConnection {
        FramedConnection::new(listener.accept().await.expect("accepted").0).expect("open")
    }

    async fn call_peer(line: &PeerLink, within: Duration) -> Result<u64, CallError> {
        line.call(RpcKind::ReadIndex, envelope(), &ReadIndexRequest, within).await
    }

    fn number(number: u64) -> Bytes {
        codec::encode(Format::PEER, &Ok::<u64, PeerRejection>(number)).into()
    }

    #[tokio::test]
    async fn late_response_is_discarded_and_healthy_connection_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let line =
            PeerPool::default().link(&listener.local_addr().expect("an address").to_string(), ConnectionKind::Service);
        let peer = tokio::spawn(async move {
            let mut first = accepted(&listener).await;
            question(&mut first).await;
            first.wait_for_hangup().await;
            let mut second = accepted(&listener).await;
            // Too late: the caller has given up and dropped the connection.
            _ = first.send_response(number(1)).await;
            for answer in [2, 3] {
                question(&mut second).await;
                second.send_response(number(answer)).await.expect("answered");
            }
            drop(second);
            let mut third = accepted(&listener).await;
            question(&mut third).await;
            third.send_response(number(4)).await.expect("answered");
        });
        assert!(matches!(call_peer(&line, LATE).await, Err(CallError::Timeout { .. })));
        assert_eq!(call_peer(&line, SOON).await.expect("answered"), 2);
        assert_eq!(call_peer(&line, SOON).await.expect("on the same connection"), 3);
        let hung_up = line.take_idle().expect("kept");
        hung_up.wait_for_hangup().await;
        line.release_connection(hung_up);
        assert_eq!(call_peer(&line, SOON).await.expect("on a new one, for the peer had closed it"), 4);
        peer.await.expect("no panic");
    }

    /// Two containers may exchange their addresses.
    #[tokio::test]
    async fn connection_to_wrong_node_is_not_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let line =
            PeerPool::default().link(&listener.local_addr().expect("an address").to_string(), ConnectionKind::Service);
        let peer = tokio::spawn(async move {
            let mut other = accepted(&listener).await;
            question(&mut other).await;
            let refusal = codec::encode(Format::PEER, &Err::<u64, _>(PeerRejection::OtherNode { id: 3 }));
            other.send_response(refusal.into()).await.expect("answered");
            let mut right = accepted(&listener).await;
            question(&mut right).await;
            right.send_response(number(4)).await.expect("answered");
            drop(other);
        });
        assert!(matches!(call_peer(&line, SOON).await, Err(CallError::Rejected { .. })));
        assert_eq!(call_peer(&line, SOON).await.expect("of the right node"), 4);
        peer.await.expect("no panic");
    }

    /// The membership records the new address only later.
    #[tokio::test]
    async fn moved_member_uses_new_address_until_unreachable() {
        let [old, new] = [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
            .map(|listener| listener.expect("listening"));
        let address = |listener: &TcpListener| listener.local_addr().expect("an address").to_string();
        let (peers, disk) = (PeerPool::default(), DiskId(7));
        let line = peers.link(&address(&old), ConnectionKind::Service);
        peers.override_address(disk, &address(&new));
        let peer = tokio::spawn(async move {
            for (listener, answer) in [(new, 1), (old, 2)] {
                let mut wire = accepted(&listener).await;
                drop(listener);
                question(&mut wire).await;
                wire.send_response(number(answer)).await.expect("answered");
            }
        });
        let call_peer = async || {
            let envelope = Envelope { disk: Some(disk), ..envelope() };
            line.call::<_, u64>(RpcKind::ReadIndex, envelope, &ReadIndexRequest, SOON).await
        };
        assert_eq!(call_peer().await.expect("at the new address"), 1);
        line.clear_idle();
        assert!(call_peer().await.is_err(), "nobody is there any more");
        assert_eq!(call_peer().await.expect("at the old one"), 2);
        peer.await.expect("no panic");
    }

    #[tokio::test]
    async fn wrong_node_receives_only_request_header() {
        let place = Certificates::new(&[1, 3], now());
        let [own, other] = [1, 3].map(|node| place.ports(node, PortTlsMode::Require).peer);
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let address = listener.local_addr().expect("an address").to_string();
        let peer = tokio::spawn(async move {
            let socket = listener.accept().await.expect("accepted").0;
            let mut wire =
                FramedConnection::new(other.accept_peer(socket).await.expect("of this cluster")).expect("open");
            let head = wire.read_header().await.expect("a question").expect("a head");
            assert_eq!(wire.next_frame().await.expect("a frame"), Some(Bytes::new()), "no body");
            wire.send_response(number(1)).await.expect("answered");
            codec::decode::<RpcHeader>(Format::PEER, &head).expect("a head")
        });
        let error = call_peer(&PeerPool::new(SOON, own).link(&address, ConnectionKind::Service), SOON)
            .await
            .expect_err("not node 2");
        assert!(error.to_string().contains("presented the certificate of node 3"), "{error}");
        assert_eq!(peer.await.expect("no panic"), RpcHeader { envelope: envelope(), topic: RpcKind::ReadIndex });
    }

    #[tokio::test]
    async fn foreign_protocol_is_detected() {
        use tokio::io::AsyncWriteExt;
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("listening");
        let line =
            PeerPool::default().link(&listener.local_addr().expect("an address").to_string(), ConnectionKind::Service);
        let peer = tokio::spawn(async move {
            let mut stream = listener.accept().await.expect("accepted").0;
            stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.expect("written");
            stream
        });
        match call_peer(&line, SOON).await {
            Err(CallError::Malformed { reason, .. }) => assert!(reason.contains("peer address"), "{reason}"),
            other => panic!("{other:?}"),
        }
        drop(peer.await.expect("no panic"));
    }
}
