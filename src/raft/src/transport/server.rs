//! The server side of the peer port. It runs on the consensus thread and passes every request that is not part of Raft
//! to [`service`].
//!
//! A node accepts only requests for its own cluster, ID and disk ([`Envelope`]). A node without a cluster accepts only
//! a probe, an introduction and an invitation, so an empty disk under an old ID never votes.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use raftq_common::{
    net::{Listener, Place},
    tls::{Changes, PeerFacts, Port},
};
use raftq_types::codec::{self, Format};
use tokio::{net::TcpStream, runtime::Handle, time::timeout};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use crate::{
    fatal::StopReason,
    node_core::NodeCore,
    rpc::{
        framing::Wire,
        message::{Envelope, Head, PROTOCOL, PeerRefusal, ReadIndex, SnapshotPrologue, Topic},
        raft_message::SnapshotResponse,
    },
    snapshot::{Contents, Incoming, Snapshot, throttled_file::PacedFile},
    transport::{
        reply::{encoded, failed, respond, undecodable},
        service,
    },
};

/// A request is aborted if its sender sends nothing for this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum request size. Released versions could write entries of up to 256 MiB.
const QUESTION_BYTES_MAX: usize = 512 << 20;
/// How long a connection with outdated TLS settings can stay idle. Peers use their connections every few seconds.
const UNUSED_AFTER_CHANGE: Duration = Duration::from_secs(20);

/// The state that all connections share.
#[derive(Clone)]
struct Server {
    core: Arc<NodeCore>,
    /// The runtime for requests that are not part of Raft.
    services: Handle,
    tasks: TaskTracker,
}

/// Serves other nodes until `cancel`. Requests in progress are then dropped, and all tasks have finished when this
/// function returns.
pub async fn serve(listener: Listener, core: Arc<NodeCore>, services: Handle, cancel: CancellationToken) {
    let listener = match listener.into_current_runtime() {
        Ok(listener) => listener,
        Err(error) => return core.stop.because(StopReason::Raft(format!("cannot listen on the peer port: {error}"))),
    };
    let server = Server { core, services, tasks: TaskTracker::new() };
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, from, place) = accepted;
        let place = Arc::new(place);
        let serving = connection(stream, (from, Arc::clone(&place)), server.clone(), cancel.clone());
        place.is_served_by(server.tasks.spawn(serving).abort_handle());
    }
    drop(listener);
    server.tasks.close();
    server.tasks.wait().await;
}

/// Serves one connection. Peers keep their connections open, so shutdown relies on `cancel` to close it.
async fn connection(
    stream: TcpStream,
    (from, place): (SocketAddr, Arc<Place>),
    server: Server,
    cancel: CancellationToken,
) {
    let ended = tokio::select! {
        ended = converse(stream, (from, &place), &server) => ended,
        () = cancel.cancelled() => return,
    };
    if let Err(error) = ended {
        tracing::debug!(%from, %error, "peer connection ended");
    }
}

async fn converse(stream: TcpStream, (from, place): (SocketAddr, &Place), server: &Server) -> io::Result<()> {
    let core = &server.core;
    let port = &core.options.tls.peer;
    let mut changes = port.changes();
    // Omit the source port, which differs for each connection.
    let refused = || format!("a node at {} was refused", from.ip().to_canonical());
    let accepted = port.accept_peer(stream).await.inspect_err(|error| port.report(&refused(), error))?;
    let mut wire = Wire::new(accepted)?;
    loop {
        let head = match wire.peer.refusal {
            None => next_request(&mut wire, port, &mut changes).await,
            // A rejected peer can send one request, so that it receives the reason for the rejection.
            Some(_) => timeout(CHUNK_TIMEOUT, wire.head()).await?,
        };
        let head = match head {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return wire.refuse_http().await,
            Err(error) => return Err(error),
        };
        // Keep a member's connection open, even though it is idle most of the time.
        place.rests(false);
        let mut body = Body { wire: &mut wire, from: from.ip().to_canonical(), is_over: false, is_for_another: false };
        #[cfg(test)]
        if super::drop_injection::is_lost(&head, core, super::drop_injection::Lost::Request) {
            body.skip().await?;
            super::drop_injection::stay_silent(body.wire, &head, core, super::drop_injection::Lost::Request).await;
            return Ok(());
        }
        let answer = answer(&head, &mut body, server).await;
        body.skip().await?;
        #[cfg(test)]
        if super::drop_injection::is_lost(&head, core, super::drop_injection::Lost::Answer) {
            super::drop_injection::stay_silent(body.wire, &head, core, super::drop_injection::Lost::Answer).await;
            return Ok(());
        }
        let is_for_another = body.is_for_another;
        wire.answer(answer).await?;
        // An older sender would reuse this connection forever, even if the intended node's hostname now resolves
        // elsewhere.
        if is_for_another || wire.peer.refusal.is_some() || !port.is_current(&wire.peer) {
            return wire.close().await;
        }
    }
}

/// Reads the head of the next request. Returns `None` if the peer has closed the connection, or if the connection's TLS
/// settings are outdated and it has stayed idle since the change.
async fn next_request(wire: &mut Wire, port: &Port, changes: &mut Changes) -> io::Result<Option<Bytes>> {
    loop {
        tokio::select! {
            head = wire.head() => return head,
            _ = changes.changed() => if !port.is_current(&wire.peer) { break },
        }
    }
    timeout(UNUSED_AFTER_CHANGE, wire.head()).await.unwrap_or(Ok(None))
}

/// The body of a request.
struct Body<'a> {
    wire: &'a mut Wire,
    from: IpAddr,
    is_over: bool,
    /// Whether the request is addressed to a different node.
    is_for_another: bool,
}

impl Body<'_> {
    /// The next chunk. `None` at the end of the request.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.is_over {
            return Ok(None);
        }
        let chunk = self.wire.next_while_moving(CHUNK_TIMEOUT).await?.ok_or_else(cut_short)?;
        self.is_over = chunk.is_empty();
        Ok((!self.is_over).then_some(chunk))
    }

    /// Reads and concatenates all chunks. Only very large requests have more than one chunk.
    async fn whole(&mut self) -> io::Result<Bytes> {
        let first = self.next().await?.ok_or_else(cut_short)?;
        let Some(second) = self.next().await? else { return Ok(first) };
        let mut whole = BytesMut::from(first);
        whole.extend_from_slice(&second);
        while let Some(chunk) = self.next().await? {
            if whole.len() + chunk.len() > QUESTION_BYTES_MAX {
                self.skip().await?;
                return Err(io::Error::new(io::ErrorKind::InvalidData, "it is too large"));
            }
            whole.extend_from_slice(&chunk);
        }
        Ok(whole.freeze())
    }

    /// Discards the rest of the request, because the sender reads the response only after it has sent everything.
    async fn skip(&mut self) -> io::Result<()> {
        while self.next().await?.is_some() {}
        Ok(())
    }
}

async fn answer(head: &[u8], body: &mut Body<'_>, server: &Server) -> Bytes {
    let core = &server.core;
    let Ok(Head { envelope, topic }) = codec::decode(Format::PEER, head) else {
        return encoded::<()>(&Err(failed("the question does not decode")));
    };
    if let Some(refusal) = refused_by_certificate(&body.wire.peer, &envelope) {
        return encoded::<()>(&Err(refusal));
    }
    if let Err(refusal) = core.admit(&envelope, topic) {
        body.is_for_another = refusal.is_of_a_stranger();
        return encoded::<()>(&Err(refusal));
    }
    if topic == Topic::Snapshot {
        return encoded(&receive_snapshot(body, core).await);
    }
    let request = match body.whole().await {
        Ok(request) => request,
        Err(error) => return encoded::<()>(&Err(undecodable(error))),
    };
    // If the sender has given up, it will retry. Drop the old request, which could otherwise wait for a disk
    // indefinitely.
    tokio::select! {
        response = dispatch(server, Head { envelope, topic }, request, body.from) => response,
        () = body.wire.hung_up() => encoded::<()>(&Err(failed("the sender closed the connection"))),
    }
}

/// Handles Raft's own requests on this thread, and all others on the runtime for services.
async fn dispatch(server: &Server, head: Head, request: Bytes, address: IpAddr) -> Bytes {
    let (core, sender) = (&server.core, head.envelope.from);
    match head.topic {
        Topic::Append => respond(&request, |append| core.append(append, address)).await,
        Topic::Vote => respond(&request, |vote| core.vote(sender, vote)).await,
        Topic::PreVote => respond(&request, |vote| core.pre_vote(sender, vote)).await,
        Topic::Transfer => respond(&request, |transfer| core.accept_transfer(transfer)).await,
        Topic::ReadIndex => respond(&request, |ReadIndex| core.own_read_index()).await,
        _ => {
            let task = server.tasks.spawn_on(service::handle(Arc::clone(core), head, request), &server.services);
            AbortOnDropHandle::new(task).await.unwrap_or_else(|error| encoded::<()>(&Err(failed(error))))
        }
    }
}

/// Rejects a peer that the TLS layer did not accept, or whose certificate belongs to a node other than the claimed
/// sender.
fn refused_by_certificate(peer: &PeerFacts, envelope: &Envelope) -> Option<PeerRefusal> {
    let from = envelope.from;
    let other = peer.node.filter(|node| *node != from);
    let other = other.map(|node| failed(format!("the sender is node {from}, and showed a certificate of node {node}")));
    peer.refusal.map(failed).or(other)
}

/// Writes a snapshot to a file, verifies the entire file, and only then passes it to Raft.
async fn receive_snapshot(body: &mut Body<'_>, core: &Arc<NodeCore>) -> Result<SnapshotResponse, PeerRefusal> {
    let snapshots = Arc::clone(&core.snapshots);
    let creating = tokio::task::spawn_blocking(move || {
        let incoming = snapshots.incoming();
        snapshots.receiving(&incoming).map(|file| (incoming, file))
    });
    let (incoming, file) = creating.await.map_err(failed)?.map_err(failed)?;
    let prologue = receive_file(body, file).await.map_err(failed)?;
    install(core, prologue, incoming).await
}

async fn install(
    core: &Arc<NodeCore>,
    prologue: SnapshotPrologue,
    incoming: Incoming,
) -> Result<SnapshotResponse, PeerRefusal> {
    let (snapshots, file) = (Arc::clone(&core.snapshots), incoming.path().to_path_buf());
    let header = tokio::task::spawn_blocking(move || snapshots.verify(&file)).await.map_err(failed)?.map_err(failed)?;
    if header.meta() != prologue.meta {
        return Err(failed("the snapshot is not the one it was announced as"));
    }
    let (level, knows) = (header.applied.feature_level, core.replica.knows);
    if level > knows {
        core.stop.because(StopReason::NewerLevel { level, knows });
        return Err(failed("it does not know the feature level of the snapshot"));
    }
    let file = tokio::task::spawn_blocking(|| incoming.open()).await.map_err(failed)?.map_err(failed)?;
    tracing::info!(meta = %prologue.meta, bytes = file.bytes, "snapshot received");
    let snapshot = Snapshot { meta: prologue.meta, snapshot: Contents::File(file) };
    core.raft.install_full_snapshot(prologue.vote, snapshot).await.map(SnapshotResponse::from).map_err(|error| {
        if core.stop.is_set() {
            return failed(error);
        }
        core.stop.because(StopReason::Raft(error.to_string()));
        failed("the snapshot could not be installed")
    })
}

async fn receive_file(body: &mut Body<'_>, mut file: PacedFile) -> io::Result<SnapshotPrologue> {
    let prologue = body.next().await?.ok_or_else(cut_short)?;
    let prologue: SnapshotPrologue = codec::decode(Format::PEER, &prologue).map_err(io::Error::other)?;
    while let Some(chunk) = body.next().await? {
        file = file.put(chunk).await?;
    }
    Ok(prologue)
}

fn cut_short() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the question was cut short")
}

impl NodeCore {
    /// Whether a request with this envelope is meant for this node.
    fn admit(&self, envelope: &Envelope, topic: Topic) -> Result<(), PeerRefusal> {
        if envelope.protocol != PROTOCOL {
            return Err(PeerRefusal::Protocol { known: PROTOCOL });
        }
        if topic == Topic::Probe || topic == Topic::Introduce {
            return Ok(());
        }
        let identity = self.identity();
        self.note_caller(&identity, envelope, topic);
        if envelope.to != identity.node {
            return Err(PeerRefusal::OtherNode { id: identity.node });
        }
        if envelope.disk != Some(identity.disk) {
            return Err(PeerRefusal::OtherDisk);
        }
        match identity.cluster {
            None if topic == Topic::Invite => Ok(()),
            None => Err(PeerRefusal::Pristine),
            own if envelope.cluster == own => Ok(()),
            Some(_) => Err(PeerRefusal::OtherCluster),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_speaks_only_for_itself() {
        let envelope = Envelope { protocol: PROTOCOL, cluster: None, from: 3, to: 1, disk: None };
        let mut peer = PeerFacts::default();
        for (shown, refused) in [(None, false), (Some(3), false), (Some(2), true)] {
            peer.node = shown;
            assert_eq!(refused_by_certificate(&peer, &envelope).is_some(), refused, "{shown:?}");
        }
    }
}
