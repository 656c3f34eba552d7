//! Messages between nodes: the envelope of every request, and the requests and responses that openraft does not define.

use raftq_output::{AttemptId, DiskUsage, Stream};
use raftq_types::{command::CommandRequest, feature_level::FeatureLevel};
use serde::{Deserialize, Serialize};

use crate::{
    options::Timers,
    state::range_hash::RangeStart,
    storage::{ClusterId, DiskId},
    types::{SnapshotMeta, Vote},
};

/// Incremented whenever a message changes its meaning. Nodes with different protocol versions reject each other's
/// requests.
pub const PROTOCOL_VERSION: u16 = 2;

/// Precedes the body of every request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RpcHeader {
    pub envelope: Envelope,
    pub topic: RpcKind,
}

/// The kind of a request. The position of a variant is its number on the wire, so only append variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RpcKind {
    Append,
    Vote,
    PreVote,
    Transfer,
    Snapshot,
    ReadIndex,
    Status,
    Probe,
    Invite,
    Removed,
    Propose,
    Leave,
    Level,
    Rows,
    Introduce,
    Version,
    HasFile,
    Output,
    /// The request is a [`raftq_output::UploadChunk`], and the response is the offset of the first byte that the
    /// receiver is missing.
    KeepOutput,
    Departure,
    DateOutput,
    OutputInventory,
    /// Requests the ID of the member's last log entry.
    LastLogId,
    OutputSpace,
    /// Requests a [`SnapshotSpaceReply`].
    SnapshotSpace,
    /// Asks the receiver to read further requests on this connection before it has responded to the earlier ones.
    Pipeline,
    /// Requests a [`raftq_common::tls::CertificateReport`].
    Certificates,
    /// Offers a newer [`raftq_common::tls::Keyring`].
    Keyring,
    /// Requests a ticket for one request from the admin socket.
    AdminTicket,
    /// Asks a node of any cluster from which cluster it was restored.
    Predecessor,
    /// Requests the member's [`crate::NodeMemory`].
    Memory,
}

/// Addresses a request. A node serves only requests for its own cluster, ID and disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub protocol: u16,
    /// `None` only if the sender does not belong to a cluster yet, or if the receiver is a pristine node.
    pub cluster: Option<ClusterId>,
    pub from: u64,
    pub to: u64,
    /// The receiver's disk, as the sender knows it. `None` only in a probe.
    pub disk: Option<DiskId>,
}

/// The reason why a node rejected a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PeerRejection {
    #[error("it uses peer protocol {known}")]
    Protocol { known: u16 },
    #[error("it is node {id}")]
    OtherNode { id: u64 },
    #[error("it belongs to another cluster")]
    OtherCluster,
    #[error(
        "its disk is not the disk that joined the cluster; if it was wiped, see docs/operations/membership.md, `Replace a node`"
    )]
    OtherDisk,
    #[error(
        "it does not belong to a cluster yet; if it was wiped, see docs/operations/membership.md, `Replace a node`"
    )]
    Pristine,
    /// The receiver does not know the sender as a member. Its membership is that of log entry `membership`.
    #[error("it does not recognize the sender as a member")]
    NotMember { membership: Option<u64> },
    #[error("it is not the leader")]
    NotLeader { leader: Option<u64> },
    #[error("it failed: {0}")]
    Failed(String),
}

impl PeerRejection {
    /// Whether the response came from a node other than the intended receiver.
    pub fn is_from_wrong_node(&self) -> bool {
        matches!(self, Self::OtherNode { .. } | Self::OtherDisk | Self::OtherCluster | Self::Pristine)
    }
}

/// Precedes the bytes of a snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotPrologue {
    pub vote: Vote,
    pub meta: SnapshotMeta,
}

/// Whether a member could receive a snapshot now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotSpaceReply {
    /// The free bytes, plus the bytes that evicting command output would free.
    pub available: u64,
    /// Why the last snapshot was not installed, for as long as the member waits before it accepts another.
    pub failure: Option<String>,
}

/// Requests the index that a linearizable read must wait for. Sent to the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReadIndexRequest;

/// Requests a node's identity, regardless of its cluster.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ProbeRequest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeReply {
    pub node: u64,
    pub disk: DiskId,
    pub cluster: Option<ClusterId>,
    /// Whether the node has a membership in its Raft log.
    pub formed: bool,
    /// The addresses at which others reach the node.
    pub api: String,
    pub peer: String,
    /// The disk that the node's membership records for the sender, if the sender is a member.
    pub your_disk: Option<DiskId>,
}

/// Adds a pristine node to a cluster. Invitations are idempotent.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Invitation {
    pub cluster: ClusterId,
}

/// Tells a node that it is not in the membership of log entry `membership`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RemovedNotification {
    pub membership: u64,
}

/// Forwards a request to the leader. A former leader needs this to report the results of its pool.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ForwardedProposal {
    pub request: CommandRequest,
    pub within_ms: u64,
}

/// Requests the leader's permission to stop. The leader grants it if it does not need this member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StopRequest;

/// Requests the highest feature level that a member supports and allows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LevelRequest;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelReply {
    /// The newest feature level that the member supports.
    pub knows: FeatureLevel,
    /// The newest level that the member allows, if it sets a limit.
    pub max: Option<FeatureLevel>,
}

/// Requests the hash of a slice of a member's rows at hash mark `mark`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowHashRequest {
    pub mark: u64,
    pub from: RangeStart,
    /// Only members that run this version are compared, because other versions may encode rows differently.
    pub version: String,
    /// The majority's hash. A member with a different hash stops.
    pub agreed: Option<u128>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowHashReply {
    pub hash: u128,
    /// Where the next slice begins.
    pub next: RangeStart,
}

/// Identifies the sender and requests the receiver's identity. Like a [`ProbeRequest`], it addresses any node at the
/// address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloRequest {
    pub sender: ProcessIdentity,
    /// An additional address that the receiver should probe.
    pub target: ProbeTarget,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HelloReply {
    pub receiver: ProcessIdentity,
    pub found: Option<ProbeResult>,
    /// The leader that the receiver follows, and the machine that its requests come from.
    pub leader: Option<(u64, String)>,
}

/// Describes a node's process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessIdentity {
    pub node: u64,
    pub disk: DiskId,
    pub cluster: Option<ClusterId>,
    /// A random number chosen at startup. Two processes with the same disk ID are a node and a copy of it.
    pub process: u64,
    /// The addresses at which others reach the node.
    pub api: String,
    pub peer: String,
    pub timers: Timers,
    /// How many more files the disk can hold, if that is the limiting resource.
    pub files_left: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProbeTarget {
    Nowhere,
    /// At this address.
    At(String),
    /// At the sender's address according to the receiver's log.
    ForSender,
}

/// The result of the receiver's additional probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeResult {
    pub address: String,
    /// The log index of the membership that contains the address.
    pub membership: Option<u64>,
    pub who: Result<ProcessIdentity, String>,
}

/// Requests the version that a member runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct VersionRequest;

/// Checks whether a member's machine has any of these files or directories. The leader's pool found none of them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileExistsRequest {
    pub paths: Vec<String>,
}

/// Requests a range of a command's output from a member. The response is an optional
/// [`raftq_output::OutputChunk`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OutputRequest {
    pub run: AttemptId,
    pub stream: Stream,
    /// The offset of the first requested byte.
    pub from: u64,
    /// The maximum number of bytes to return.
    pub most: u32,
}

/// Queries which parts of these outputs a member stores intact. The response is a
/// [`raftq_output::Inventory`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InventoryRequest {
    pub runs: Vec<AttemptId>,
}

/// Queries whether a full member can fit a copy by evicting only older output. The response is a `bool`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct CopySpaceRequest {
    pub run: AttemptId,
    pub usage: DiskUsage,
}

/// Announces that a member, possibly the receiver, is about to be removed. The receiver copies the output that would
/// otherwise remain on only one member.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RemovalNotice {
    pub leaving: u64,
    pub within_ms: u64,
}

/// The output that a member could not copy in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnreplicatedOutputs {
    pub bytes: u64,
    /// Whether all other members rejected the copy.
    pub is_refused: bool,
}

/// Sends the time of an output's last write to a member that has just received a copy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OutputTimestamp {
    pub run: AttemptId,
    pub written_ms: u64,
}

/// Requests a member's status.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StatusRequest;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    pub applied: u64,
    /// The last hash mark that the member applied, and its state hash there.
    pub mark: Option<(u64, u128)>,
    pub disk_free: u64,
    pub disk_total: u64,
    pub wall_ms: u64,
    /// The newest feature level that the member supports and allows.
    pub knows: FeatureLevel,
}
