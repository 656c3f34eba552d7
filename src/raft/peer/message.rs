//! The requests and answers between nodes: the envelope of every request, and the requests that openraft does not
//! define.

use crate::queue::feature_level::FeatureLevel;
use serde::{Deserialize, Serialize};

use crate::raft::{
    options::Timers,
    state::slice::Place,
    types::{SnapshotMeta, Vote},
};
use crate::{
    output::{Run, Stream, Usage},
    queue::command::Request,
    storage::{ClusterId, DiskId},
};

/// Raised whenever a message changes its meaning. Nodes with different protocol versions refuse each other's requests.
pub const PROTOCOL: u16 = 2;

/// Precedes the body of every request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub envelope: Envelope,
    pub topic: Topic,
}

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Topic {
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
    /// The first release does not know this topic and refuses it as a request that does not decode.
    Leave,
    /// As [`Self::Leave`].
    Level,
    /// Releases up to a4ce49b do.
    Rows,
    /// Releases up to a4ce49b do.
    Introduce,
    /// Only members of feature level 6 are asked.
    Version,
    /// Asked from feature level 7 on.
    HasFile,
    /// Releases up to ded1daf do not know this topic and refuse it as a request that does not decode.
    Output,
    /// As [`Self::Output`]. The question is a [`crate::output::Parcel`], and the answer the first byte that the receiver lacks.
    KeepOutput,
    /// Releases up to bf98193 do not know this topic and refuse it as a request that does not decode.
    Departure,
    /// As [`Self::Departure`].
    DateOutput,
    /// Releases up to cc494421 reject this topic. The sender then falls back to [`Self::Output`].
    OutputInventory,
    /// Requests the ID of the member's last log entry. Releases up to cc494421 reject this topic.
    LastLogId,
    /// Sent only to members that support [`Self::OutputInventory`].
    OutputRoom,
}

/// Is part of every request. A node answers only requests for its own cluster, id and disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    pub protocol: u16,
    /// `None` only if the sender belongs to no cluster yet, or sends to a pristine node.
    pub cluster: Option<ClusterId>,
    pub from: u64,
    pub to: u64,
    /// The receiver's disk, as the sender knows it. `None` only in a probe.
    pub disk: Option<DiskId>,
}

/// Why a node refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum PeerRefusal {
    #[error("it speaks peer protocol {known}")]
    Protocol { known: u16 },
    #[error("it is node {id}")]
    OtherNode { id: u64 },
    #[error("it belongs to another cluster")]
    OtherCluster,
    #[error("its disk is not the one that is a member; if it was wiped: raftq cluster replace")]
    OtherDisk,
    #[error("it belongs to no cluster yet; if it was wiped: raftq cluster replace")]
    Pristine,
    /// The receiver does not know the sender as a member. Its membership is that of log entry `membership`.
    #[error("it does not know the sender as a member")]
    NotMember { membership: Option<u64> },
    #[error("it does not lead")]
    NotLeader { leader: Option<u64> },
    #[error("it failed: {0}")]
    Failed(String),
}

impl PeerRefusal {
    /// Whether another node answered than the one that was meant.
    pub fn is_of_a_stranger(&self) -> bool {
        matches!(self, Self::OtherNode { .. } | Self::OtherDisk | Self::OtherCluster | Self::Pristine)
    }
}

/// Precedes the bytes of a snapshot file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SnapshotPrologue {
    pub vote: Vote,
    pub meta: SnapshotMeta,
}

/// Asks the leader for the index that a linearizable read must wait for.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ReadIndex;

/// Asks a node for its identity, whatever cluster it belongs to.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Probe;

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

/// Makes a pristine node part of a cluster. A repeated invitation does no harm.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Invitation {
    pub cluster: ClusterId,
}

/// Tells a node that it is not in the membership of log entry `membership`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Removed {
    pub membership: u64,
}

/// Asks the leader to propose a request for a member that no longer leads: that member must still report what its pool
/// ran.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Propose {
    pub request: Request,
    pub within_ms: u64,
}

/// Asks the leader whether this member may stop now. The answer is yes if the leader does not need it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Leave;

/// Asks a member how far it lets the feature level rise.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct LevelQuestion;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelReply {
    /// The newest feature level that the member knows.
    pub knows: FeatureLevel,
    /// The newest one that it allows, if it sets a limit.
    pub max: Option<FeatureLevel>,
}

/// Asks a member for the hash of a slice of its rows, as they were at hash mark `mark`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RowsQuestion {
    pub mark: u64,
    pub from: Place,
    /// Another version may write rows in another way, so only members of this one are compared.
    pub version: String,
    /// What most members have. A member with another hash stops.
    pub agreed: Option<u128>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsReply {
    pub hash: u128,
    /// Where the next slice begins.
    pub next: Place,
}

/// Tells a node who asks, and asks who is there. As a [`Probe`], it is for whoever is at the address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduce {
    pub sender: Introduction,
    /// Where the receiver is to look as well.
    pub look: Look,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduced {
    pub receiver: Introduction,
    pub found: Option<Found>,
    /// The leader that the receiver follows, and the machine that its requests come from.
    pub leader: Option<(u64, String)>,
}

/// A process of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    pub node: u64,
    pub disk: DiskId,
    pub cluster: Option<ClusterId>,
    /// Random at each start. Two processes with one disk are a node and a copy of it.
    pub process: u64,
    /// The addresses at which others reach the node.
    pub api: String,
    pub peer: String,
    pub timers: Timers,
    /// How many more files the disk has room for, if that is what is short.
    pub files_left: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Look {
    Nowhere,
    /// At this address.
    At(String),
    /// Where the receiver's log says that the sender is.
    ForSender,
}

/// Who answered where the receiver looked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    pub address: String,
    /// The log entry of the membership that names the address.
    pub membership: Option<u64>,
    pub who: Result<Introduction, String>,
}

/// Asks a member which version it runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct VersionQuestion;

/// Asks a member whether its machine has one of these files or directories. The leader's pool lacks them all.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct HasFile {
    pub paths: Vec<String>,
}

/// Asks a member for what it keeps of a command's output. The answer is an optional [`crate::output::Piece`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OutputQuestion {
    pub run: Run,
    pub stream: Stream,
    /// The first byte that is wanted.
    pub from: u64,
    /// How many bytes are wanted at most.
    pub most: u32,
}

/// Asks a member which parts of these outputs it stores intact. The response is a [`crate::output::Inventory`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct InventoryRequest {
    pub runs: Vec<Run>,
}

/// Asks a full member whether evicting only older output makes room for a copy. The response is a `bool`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct RoomRequest {
    pub run: Run,
    pub usage: Usage,
}

/// Tells a member that another one, or it itself, is to be removed. It copies what would then be on one member only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Departure {
    pub leaving: u64,
    pub within_ms: u64,
}

/// What a member could not copy in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleOutputs {
    pub bytes: u64,
    /// No other member takes it.
    pub is_refused: bool,
}

/// Tells a member that has just taken a copy of an output when its last byte was written.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct OutputDate {
    pub run: Run,
    pub written_ms: u64,
}

/// Asks a member for its status.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StatusQuestion;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    pub applied: u64,
    /// The last hash mark that the member applied, and its state hash there.
    pub mark: Option<(u64, u128)>,
    pub disk_free: u64,
    pub disk_total: u64,
    pub wall_ms: u64,
    /// The newest feature level that the member knows and allows.
    pub knows: FeatureLevel,
}
