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
use futures::stream;
use raftq_common::{
    net::{
        ConnectionPermit, Listener,
        local_users::{LocalRejection, LocalUsers},
    },
    task,
    tls::{PeerIdentity, PortConfigWatch, TlsPort},
};
use raftq_types::codec::{self, Format};
use tokio::{net::TcpStream, runtime::Handle, time::timeout};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

#[cfg(test)]
use crate::transport::drop_injection::{self, DropKind};
use crate::{
    fatal::FatalError,
    node_core::NodeCore,
    rpc::{
        framing::FramedConnection,
        message::{Envelope, PROTOCOL_VERSION, PeerRejection, ReadIndexRequest, RpcHeader, RpcKind, SnapshotPrologue},
        raft_message::SnapshotResponse,
    },
    snapshot::Snapshot,
    transport::{
        pipelined_server,
        reply::{decode_rejection, encode_response, failure_rejection, respond},
        service,
    },
};

/// A request is aborted if its sender sends nothing for this long.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum request size. Released versions could write entries of up to 256 MiB.
pub(super) const REQUEST_BYTES_MAX: usize = 512 << 20;
/// How long a connection with outdated TLS settings can stay idle. Peers use their connections every few seconds.
const STALE_TLS_IDLE_TIMEOUT: Duration = Duration::from_secs(20);
const LOCAL_USER_REFUSAL: &str =
    "its local_users setting does not admit the sender's user; run both nodes as one user, or admit a group";

/// The state that all connections share.
#[derive(Clone)]
struct PeerServer {
    core: Arc<NodeCore>,
    /// The runtime for requests that are not part of Raft.
    services: Handle,
    tasks: TaskTracker,
    local_users: LocalUsers,
}

/// Serves other nodes until `cancel`. Requests in progress are then dropped, and all tasks have finished when this
/// function returns.
pub async fn serve(listener: Listener, core: Arc<NodeCore>, services: Handle, cancel: CancellationToken) {
    let listener = match listener.into_current_runtime() {
        Ok(listener) => listener,
        Err(error) => {
            return core.fatal_error.set(FatalError::Raft(format!("cannot listen on the peer port: {error}")));
        }
    };
    let local_users = listener.local_users().cloned().unwrap_or(LocalUsers::Everyone);
    let server = PeerServer { core, services, tasks: TaskTracker::new(), local_users };

    loop {
        let (stream, from, permit) = tokio::select! {
            () = cancel.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let permit = Arc::new(permit);
        let serving = serve_connection(stream, from, Arc::clone(&permit), server.clone(), cancel.clone());
        permit.set_task(server.tasks.spawn(task::boxed(serving)).abort_handle());
    }

    drop(listener);
    server.tasks.close();
    server.tasks.wait().await;
}

/// Serves one connection. Peers keep their connections open, so shutdown relies on `cancel` to close it.
async fn serve_connection(
    stream: TcpStream,
    from: SocketAddr,
    permit: Arc<ConnectionPermit>,
    server: PeerServer,
    cancel: CancellationToken,
) {
    let outcome = tokio::select! {
        outcome = serve_requests(stream, from, &permit, &server) => outcome,
        () = cancel.cancelled() => return,
    };
    if let Err(error) = outcome {
        tracing::debug!(%from, %error, "peer connection closed");
    }
}

/// Performs the handshake. A peer that is not admitted can still get a connection, with the refusal in its identity.
async fn accept_connection(stream: TcpStream, from: SocketAddr, server: &PeerServer) -> io::Result<FramedConnection> {
    let port = &server.core.options.tls.peer;
    // Omit the source port, which differs for each connection.
    let log_message = || format!("rejected a node at {}", from.ip().to_canonical());
    let admitted = server.local_users.admit(&stream).await;
    let accepted = port.accept_peer(stream).await.inspect_err(|error| port.log_rejection(&log_message(), error))?;
    let mut connection = FramedConnection::new(accepted)?;

    // Tokens do not protect this port, so only a node certificate replaces the check of the user.
    if let (Err(rejection), None) = (admitted, connection.peer.node) {
        if matches!(rejection, LocalRejection::OtherUser(_)) {
            port.log_rejection(&log_message(), &io::Error::new(io::ErrorKind::PermissionDenied, rejection));
        }
        connection.peer.refusal = Some(LOCAL_USER_REFUSAL);
    }
    Ok(connection)
}

/// Serves one request at a time, until the connection closes or switches to pipelining.
async fn serve_requests(
    stream: TcpStream,
    from: SocketAddr,
    permit: &ConnectionPermit,
    server: &PeerServer,
) -> io::Result<()> {
    let core = &server.core;
    let port = &core.options.tls.peer;

    // The subscription precedes the handshake, so that a change during the handshake is noticed.
    let mut tls_changes = port.watch_config();
    let mut connection = accept_connection(stream, from, server).await?;

    loop {
        let head = match connection.peer.refusal {
            None => next_request(&mut connection, port, &mut tls_changes).await,
            // A rejected peer can send one request, so that it receives the reason for the rejection.
            Some(_) => timeout(CHUNK_TIMEOUT, connection.read_header()).await?,
        };
        let head = match head {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(()),
            // The likely cause is an HTTP client that was given the peer port.
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return connection.reject_http().await,
            Err(error) => return Err(error),
        };

        // Keep a member's connection open, even though it is idle most of the time.
        permit.set_idle(false);
        let mut body = RequestBody {
            connection: &mut connection,
            from: from.ip().to_canonical(),
            has_ended: false,
            after_response: AfterResponse::NextRequest,
        };

        #[cfg(test)]
        if drop_injection::should_drop(&head, core, DropKind::Request) {
            body.discard().await?;
            drop_injection::stay_silent(body.connection, &head, core, DropKind::Request).await;
            return Ok(());
        }

        let response = handle_request(&head, &mut body, server).await;
        body.discard().await?;

        #[cfg(test)]
        if drop_injection::should_drop(&head, core, DropKind::Response) {
            drop_injection::stay_silent(body.connection, &head, core, DropKind::Response).await;
            return Ok(());
        }

        let after_response = body.after_response;
        connection.send_response(response).await?;
        if after_response == AfterResponse::Close
            || connection.peer.refusal.is_some()
            || !port.is_current(&connection.peer)
        {
            return connection.close().await;
        }
        if after_response == AfterResponse::Pipeline {
            return pipelined_server::serve(connection.into_pipelined(), from.ip().to_canonical(), core, tls_changes)
                .await;
        }
    }
}

/// Reads the head of the next request. Returns `None` if the peer has closed the connection, or if the connection's TLS
/// settings are outdated and it has stayed idle since the change.
async fn next_request(
    connection: &mut FramedConnection,
    port: &TlsPort,
    tls_changes: &mut PortConfigWatch,
) -> io::Result<Option<Bytes>> {
    loop {
        tokio::select! {
            head = connection.read_header() => return head,
            _ = tls_changes.changed() => if !port.is_current(&connection.peer) { break },
        }
    }
    timeout(STALE_TLS_IDLE_TIMEOUT, connection.read_header()).await.unwrap_or(Ok(None))
}

/// The chunks that follow the head of a request. An empty chunk ends them.
struct RequestBody<'a> {
    connection: &'a mut FramedConnection,
    from: IpAddr,
    has_ended: bool,
    after_response: AfterResponse,
}

/// What happens to the connection after the response.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterResponse {
    NextRequest,
    Pipeline,
    Close,
}

impl RequestBody<'_> {
    /// The next chunk. `None` at the end of the request.
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        if self.has_ended {
            return Ok(None);
        }
        let chunk = self.connection.next_frame_with_idle_timeout(CHUNK_TIMEOUT).await?.ok_or_else(truncated_error)?;
        self.has_ended = chunk.is_empty();
        Ok((!self.has_ended).then_some(chunk))
    }

    /// Reads and concatenates all chunks. Only very large requests have more than one chunk.
    async fn read_to_end(&mut self) -> io::Result<Bytes> {
        let first = self.next().await?.ok_or_else(truncated_error)?;
        let Some(second) = self.next().await? else { return Ok(first) };

        let mut body = BytesMut::from(first);
        body.extend_from_slice(&second);
        while let Some(chunk) = self.next().await? {
            if body.len() + chunk.len() > REQUEST_BYTES_MAX {
                self.discard().await?;
                return Err(io::Error::new(io::ErrorKind::InvalidData, "it is too large"));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.freeze())
    }

    /// Leaves the rest of the request unread, if there is any. Only closing the connection can stop its sender.
    fn abandon(&mut self) {
        if !self.has_ended {
            self.has_ended = true;
            self.after_response = AfterResponse::Close;
        }
    }

    /// Discards the rest of the request, because the sender reads the response only after it has sent everything.
    async fn discard(&mut self) -> io::Result<()> {
        while self.next().await?.is_some() {}
        Ok(())
    }
}

async fn handle_request(head: &[u8], body: &mut RequestBody<'_>, server: &PeerServer) -> Bytes {
    let core = &server.core;
    let RpcHeader { envelope, topic } = match core.check_head(head, &body.connection.peer) {
        Ok(head) => head,
        Err(refusal) => {
            if refusal.is_from_wrong_node() {
                // The intended node's hostname may now resolve elsewhere, so the sender must reconnect.
                body.after_response = AfterResponse::Close;
            }
            return encode_response::<()>(&Err(refusal));
        }
    };

    // These two requests take over the connection. A snapshot is too large to be read into memory first.
    if topic == RpcKind::Pipeline {
        body.after_response = AfterResponse::Pipeline;
        return encode_response(&Ok(()));
    }
    if topic == RpcKind::Snapshot {
        let response = receive_snapshot(body, core).await;
        body.abandon();
        return encode_response(&response);
    }

    let request = match body.read_to_end().await {
        Ok(request) => request,
        Err(error) => return encode_response::<()>(&Err(decode_rejection(error))),
    };
    // If the sender has given up, it will retry. Drop the old request, which could otherwise wait for a disk
    // indefinitely.
    tokio::select! {
        response = dispatch(server, RpcHeader { envelope, topic }, request, body.from) => response,
        () = body.connection.wait_for_hangup() => encode_response::<()>(&Err(failure_rejection("the sender closed the connection"))),
    }
}

/// Handles Raft's own requests on this thread, and all others on the runtime for services.
async fn dispatch(server: &PeerServer, head: RpcHeader, request: Bytes, address: IpAddr) -> Bytes {
    let core = &server.core;
    let sender = head.envelope.from;
    match head.topic {
        RpcKind::Append => respond(&request, |append| core.handle_append(append, address)).await,
        RpcKind::Vote => respond(&request, |vote| core.handle_vote(sender, vote)).await,
        RpcKind::PreVote => respond(&request, |vote| core.handle_pre_vote(sender, vote)).await,
        RpcKind::Transfer => respond(&request, |transfer| core.handle_transfer(transfer)).await,
        RpcKind::ReadIndex => respond(&request, |ReadIndexRequest| core.local_read_index()).await,
        _ => {
            let task = server.tasks.spawn_on(service::handle(Arc::clone(core), head, request), &server.services);
            AbortOnDropHandle::new(task)
                .await
                .unwrap_or_else(|error| encode_response::<()>(&Err(failure_rejection(error))))
        }
    }
}

/// Rejects a peer that the TLS layer did not accept, or whose certificate belongs to a node other than the claimed
/// sender.
fn certificate_rejection(peer: &PeerIdentity, envelope: &Envelope) -> Option<PeerRejection> {
    let from = envelope.from;
    let other_node = peer.node.filter(|node| *node != from);
    let mismatch = other_node.map(|node| {
        failure_rejection(format!("the sender is node {from}, but presented the certificate of node {node}"))
    });
    peer.refusal.map(failure_rejection).or(mismatch)
}

/// Loads a snapshot into a new store, and passes it to Raft once all of it is verified.
async fn receive_snapshot(body: &mut RequestBody<'_>, core: &Arc<NodeCore>) -> Result<SnapshotResponse, PeerRejection> {
    let prologue = body.next().await.and_then(|chunk| chunk.ok_or_else(truncated_error)).map_err(decode_rejection)?;
    let SnapshotPrologue { vote, meta } = codec::decode(Format::PEER, &prologue).map_err(decode_rejection)?;

    // A failed installation stops the node, so everything that is likely to fail happens before Raft is involved.
    let chunks = stream::try_unfold(body, |body| async move { Ok(body.next().await?.map(|chunk| (chunk, body))) });
    let received = core.snapshot_receiver.receive(meta.clone(), chunks).await.map_err(failure_rejection)?;

    let snapshot = Snapshot { meta, snapshot: received.source() };
    let response = core.raft.install_full_snapshot(vote, snapshot).await;
    received.release().await;

    response.map(SnapshotResponse::from).map_err(|error| {
        if core.fatal_error.is_set() {
            return failure_rejection(error);
        }
        core.fatal_error.set(FatalError::from_raft(&error));
        failure_rejection("cannot install the snapshot")
    })
}

fn truncated_error() -> io::Error {
    io::Error::new(io::ErrorKind::UnexpectedEof, "the request was truncated")
}

impl NodeCore {
    /// Decodes the head of a request, and checks its sender and its receiver.
    pub(super) fn check_head(&self, head: &[u8], peer: &PeerIdentity) -> Result<RpcHeader, PeerRejection> {
        let head: RpcHeader =
            codec::decode(Format::PEER, head).map_err(|_| failure_rejection("cannot decode the request"))?;
        if let Some(refusal) = certificate_rejection(peer, &head.envelope) {
            return Err(refusal);
        }
        self.check_envelope(&head.envelope, head.topic)?;
        Ok(head)
    }

    /// Whether a request with this envelope is meant for this node.
    fn check_envelope(&self, envelope: &Envelope, topic: RpcKind) -> Result<(), PeerRejection> {
        if envelope.protocol != PROTOCOL_VERSION {
            return Err(PeerRejection::Protocol { known: PROTOCOL_VERSION });
        }
        // A node uses these requests to find out who is at an address, so it cannot name the receiver yet.
        if matches!(topic, RpcKind::Probe | RpcKind::Introduce | RpcKind::Predecessor) {
            return Ok(());
        }

        let identity = self.identity();
        self.record_intended_recipient(&identity, envelope, topic);
        if envelope.to != identity.node {
            return Err(PeerRejection::OtherNode { id: identity.node });
        }
        if envelope.disk != Some(identity.disk) {
            return Err(PeerRejection::OtherDisk);
        }
        match identity.cluster {
            None if topic == RpcKind::Invite => Ok(()),
            None => Err(PeerRejection::Pristine),
            own if envelope.cluster == own => Ok(()),
            Some(_) => Err(PeerRejection::OtherCluster),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sender_id_must_match_certificate() {
        let envelope = Envelope { protocol: PROTOCOL_VERSION, cluster: None, from: 3, to: 1, disk: None };
        let mut peer = PeerIdentity::default();
        for (shown, is_rejected) in [(None, false), (Some(3), false), (Some(2), true)] {
            peer.node = shown;
            assert_eq!(certificate_rejection(&peer, &envelope).is_some(), is_rejected, "{shown:?}");
        }
    }
}
