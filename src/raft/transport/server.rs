//! Answers requests from other nodes.
//!
//! A node answers only requests for its own cluster, id and disk ([`Envelope`]). A node without a cluster answers only
//! a probe, an introduction and an invitation, so an empty disk under an old id never votes.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    path::Path,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use openraft::{
    errors::Fatal,
    raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest, VoteResponse},
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{net::TcpStream, sync::Semaphore, time::timeout};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::codec::{self, Format};
use crate::connect::{Listener, Place};
use crate::raft::{
    core::NodeCore,
    peer::message::{
        Departure, Envelope, HasFile, Head, Invitation, Leave, LevelQuestion, OutputQuestion, PROTOCOL, PeerRefusal,
        Probe, Propose, ReadIndex, Removed, RowsQuestion, SnapshotPrologue, StatusQuestion, Topic, VersionQuestion,
    },
    peer::wire::Wire,
    snapshot::paced_file::PacedFile,
    snapshot::{Contents, Incoming, Snapshot},
    stop::StopReason,
    types::TypeConfig,
};
use crate::tls::{Changes, PeerFacts, Port};

/// A sender that sends nothing for this long in the middle of a request is given up.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest question. Released versions could write entries of up to 256 MiB.
const QUESTION_BYTES_MAX: usize = 512 << 20;
/// How long a connection that was made on old terms may stay unused. Other nodes use theirs every few seconds.
const UNUSED_AFTER_CHANGE: Duration = Duration::from_secs(20);

type Append = AppendEntriesRequest<TypeConfig>;
type Appended = AppendEntriesResponse<TypeConfig>;
type Vote = VoteRequest<TypeConfig>;

/// Answers other nodes until `cancel`. Requests in progress are then dropped, and all tasks have ended when this
/// returns.
pub async fn serve(listener: Listener, core: Arc<NodeCore>, cancel: CancellationToken) {
    let connections = TaskTracker::new();
    loop {
        let accepted = tokio::select! {
            () = cancel.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, from, place) = accepted;
        let place = Arc::new(place);
        let serving = connection(stream, (from, Arc::clone(&place)), Arc::clone(&core), cancel.clone());
        place.is_served_by(connections.spawn(serving).abort_handle());
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

/// Answers one connection. Other nodes keep their connections open, so only `cancel` ends it when this node stops.
async fn connection(
    stream: TcpStream,
    (from, place): (SocketAddr, Arc<Place>),
    core: Arc<NodeCore>,
    cancel: CancellationToken,
) {
    let ended = tokio::select! {
        ended = converse(stream, (from, &place), &core) => ended,
        () = cancel.cancelled() => return,
    };
    if let Err(error) = ended {
        tracing::debug!(%from, %error, "peer connection ended");
    }
}

async fn converse(stream: TcpStream, (from, place): (SocketAddr, &Place), core: &Arc<NodeCore>) -> io::Result<()> {
    let port = &core.options.tls.peer;
    let mut changes = port.changes();
    // Without the port, which differs each time.
    let refused = || format!("a node at {} was refused", from.ip().to_canonical());
    let accepted = port.accept_peer(stream).await.inspect_err(|error| port.report(&refused(), error))?;
    let mut wire = Wire::new(accepted)?;
    loop {
        let head = match wire.peer.refusal {
            None => next_request(&mut wire, port, &mut changes).await,
            // It may ask once, and is told why it is refused.
            Some(_) => timeout(CHUNK_TIMEOUT, wire.head()).await?,
        };
        let head = match head {
            Ok(Some(head)) => head,
            Ok(None) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => return wire.refuse_http().await,
            Err(error) => return Err(error),
        };
        // A member's connection stays, though it is idle most of the time.
        place.rests(false);
        let mut body = Body { wire: &mut wire, from: from.ip().to_canonical(), is_over: false, is_for_another: false };
        #[cfg(test)]
        if super::losses::is_lost(&head, core, super::losses::Lost::Request) {
            body.skip().await?;
            super::losses::stay_silent(body.wire, &head, core, super::losses::Lost::Request).await;
            return Ok(());
        }
        let answer = answer(&head, &mut body, core).await;
        body.skip().await?;
        #[cfg(test)]
        if super::losses::is_lost(&head, core, super::losses::Lost::Answer) {
            super::losses::stay_silent(body.wire, &head, core, super::losses::Lost::Answer).await;
            return Ok(());
        }
        let is_for_another = body.is_for_another;
        wire.answer(answer).await?;
        // A sender of an older version would ask here for ever, though the other node's name leads elsewhere by now.
        if is_for_another || wire.peer.refusal.is_some() || !port.is_current(&wire.peer) {
            return wire.close().await;
        }
    }
}

/// The head of the next request. `None` once the connection is over: the other side has closed it, or it was made on terms
/// that no longer hold, and nobody used it since.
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
    /// The sender means another node than this one.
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

    /// All chunks together. A request has more than one only if it is very large.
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

    /// Reads the rest of the request, because the sender reads no answer before it has sent everything.
    async fn skip(&mut self) -> io::Result<()> {
        while self.next().await?.is_some() {}
        Ok(())
    }
}

async fn answer(head: &[u8], body: &mut Body<'_>, core: &Arc<NodeCore>) -> Bytes {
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
    let raft = &core.raft;
    match topic {
        Topic::Append => {
            let from = body.from;
            reply(body, |q| core.append(q, from)).await
        }
        Topic::Vote => reply(body, |q| core.vote(envelope.from, q)).await,
        Topic::PreVote => reply(body, |q| core.pre_vote(envelope.from, q)).await,
        Topic::Transfer => reply(body, |q| async { raft.handle_transfer_leader(q).await.map_err(fatal) }).await,
        Topic::ReadIndex => reply(body, |ReadIndex| core.own_read_index()).await,
        Topic::Status => reply(body, |StatusQuestion| async { Ok(core.own_status()) }).await,
        Topic::Probe => reply(body, |Probe| async { Ok(core.probed(&envelope)) }).await,
        Topic::Invite => reply(body, |invitation: Invitation| core.invited(invitation)).await,
        Topic::Propose => reply(body, |question: Propose| core.propose_for_member(question)).await,
        Topic::Removed => reply(body, |removed: Removed| async move { core.told_removed(removed) }).await,
        Topic::Leave => reply(body, |Leave| async { Ok(core.permits_stop(envelope.from)) }).await,
        Topic::Level => reply(body, |LevelQuestion| async { Ok(core.own_level()) }).await,
        Topic::Rows => reply(body, |question: RowsQuestion| core.hash_rows(question)).await,
        Topic::Introduce => reply(body, |question| async { Ok(core.introduced(question).await) }).await,
        Topic::Version => reply(body, |VersionQuestion| async { Ok(core.options.raft.program.version.clone()) }).await,
        Topic::HasFile => reply(body, has_file).await,
        Topic::Output => reply(body, |question: OutputQuestion| core.own_output(question)).await,
        Topic::KeepOutput => reply(body, |parcel| core.keep_output(envelope.from, parcel)).await,
        Topic::Departure => {
            reply(body, |departure: Departure| async move { Ok(core.copy_before(departure).await) }).await
        }
        Topic::DateOutput => reply(body, |date| core.date_output(date)).await,
        Topic::Snapshot => encoded(&receive_snapshot(body, core).await),
    }
}

/// A file system that does not answer holds up a few threads and those who ask, and nothing else.
async fn has_file(HasFile { paths }: HasFile) -> Result<bool, PeerRefusal> {
    static LOOKS: Semaphore = Semaphore::const_new(4);
    let Ok(look) = LOOKS.acquire().await else { return Ok(false) };
    let looking = tokio::task::spawn_blocking(move || {
        let _look = look;
        paths.iter().any(|path| Path::new(path).exists())
    });
    looking.await.map_err(|error| PeerRefusal::Failed(error.to_string()))
}

/// A node may speak only for itself.
fn refused_by_certificate(peer: &PeerFacts, envelope: &Envelope) -> Option<PeerRefusal> {
    let from = envelope.from;
    let other = peer.node.filter(|node| *node != from);
    let other = other.map(|node| failed(format!("the sender is node {from}, and showed a certificate of node {node}")));
    peer.refusal.map(failed).or(other)
}

async fn reply<Q, A, F>(body: &mut Body<'_>, answer: impl FnOnce(Q) -> F) -> Bytes
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, PeerRefusal>>,
{
    let question = body.whole().await.and_then(|bytes| codec::decode(Format::PEER, &bytes).map_err(io::Error::other));
    encoded(&match question {
        // An append waits for the disk. If its sender has given up, it will repeat the request, so the old one must not
        // stay here.
        Ok(question) => tokio::select! {
            outcome = answer(question) => outcome,
            () = body.wire.hung_up() => Err(failed("nobody waits for the answer")),
        },
        Err(error) => Err(failed(format!("the question does not decode: {error}"))),
    })
}

fn encoded<A: Serialize>(outcome: &Result<A, PeerRefusal>) -> Bytes {
    codec::encode(Format::PEER, outcome).into()
}

fn failed(error: impl std::fmt::Display) -> PeerRefusal {
    PeerRefusal::Failed(error.to_string())
}

fn fatal(error: Fatal<TypeConfig>) -> PeerRefusal {
    failed(error)
}

/// Writes a snapshot to a file, checks it to its end, and only then passes it to Raft.
async fn receive_snapshot(
    body: &mut Body<'_>,
    core: &Arc<NodeCore>,
) -> Result<openraft::raft::SnapshotResponse<TypeConfig>, PeerRefusal> {
    let incoming = core.snapshots.incoming();
    let file = core.snapshots.receiving(&incoming).map_err(failed)?;
    let prologue = receive_file(body, file).await.map_err(failed)?;
    install(core, prologue, incoming).await
}

async fn install(
    core: &Arc<NodeCore>,
    prologue: SnapshotPrologue,
    incoming: Incoming,
) -> Result<openraft::raft::SnapshotResponse<TypeConfig>, PeerRefusal> {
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
    let file = incoming.open().map_err(failed)?;
    tracing::info!(meta = %prologue.meta, bytes = file.bytes, "snapshot received");
    let snapshot = Snapshot { meta: prologue.meta, snapshot: Contents::File(file) };
    core.raft.install_full_snapshot(prologue.vote, snapshot).await.map_err(|error| {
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
    async fn append(&self, append: Append, from: IpAddr) -> Result<Appended, PeerRefusal> {
        let appended = self.raft.append_entries(append).await.map_err(failed)?;
        if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
            self.heard_leader(from);
        }
        Ok(appended)
    }

    async fn vote(&self, from: u64, request: Vote) -> Result<VoteResponse<TypeConfig>, PeerRefusal> {
        self.admit_candidate(from, &request)?;
        self.raft.vote(request).await.map_err(failed)
    }

    async fn pre_vote(&self, from: u64, request: Vote) -> Result<VoteResponse<TypeConfig>, PeerRefusal> {
        self.admit_candidate(from, &request)?;
        let answer = self.raft.pre_vote(request).await.map_err(failed)?;
        if answer.vote_granted {
            self.promised_ms.store(self.options.clock.monotonic_ms(), Ordering::Relaxed);
        }
        Ok(answer)
    }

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

    /// Tells a candidate that it was removed: it has missed that, and would ask for ever.
    ///
    /// Only its log can show it. A node that this one does not know may have been added while this one was away, and a
    /// majority may depend on this vote (Raft dissertation, 4.1). Such a node has entries behind the membership that is
    /// known here.
    fn admit_candidate(&self, from: u64, request: &Vote) -> Result<(), PeerRefusal> {
        let membership = self.metrics().committed_membership_config;
        let is_formed = membership.membership().nodes().next().is_some();
        let is_member = membership.membership().get_node(&from).is_some();
        let may_be_new = request.last_log_id >= *membership.log_id();
        let is_admitted = !is_formed || is_member || may_be_new;
        #[cfg(test)]
        let is_admitted = is_admitted && !crate::raft::undone::is_stranger(&self.membership(), from);
        if is_admitted {
            return Ok(());
        }
        Err(PeerRefusal::NotMember { membership: membership.log_id().map(|id| id.index) })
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
