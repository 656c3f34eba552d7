//! The status that a node reports about itself and its cluster.

use std::collections::BTreeMap;

use raftq_types::feature_level::FeatureLevel;
use tokio::time::Instant;

use crate::{
    membership::joint_config::JointConfig,
    proposal::admission::{DiskState, FreeSpace},
    storage::{ClusterId, DiskId},
    types::Member,
    upgrade::level_pin::LevelPin,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    Leader,
    Follower,
    Candidate,
    Learner,
    /// The node does not belong to a cluster yet.
    #[default]
    Pristine,
    /// Raft has stopped.
    Stopped,
}

/// The role, term and leader. This subset of [`RaftStatus`] is cheap to watch for changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub role: RaftRole,
    pub term: u64,
    pub leader: Option<LeaderInfo>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderInfo {
    pub id: u64,
    pub api: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub id: u64,
    pub cluster: Option<ClusterId>,
    pub role: RaftRole,
    pub term: u64,
    pub leader: Option<LeaderInfo>,
    /// The reason why this node is not serving requests, if known.
    pub problem: Option<String>,
    /// Whether other members have a leader that this node does not hear from.
    pub is_cut_off: bool,
    /// Warnings for the operator about the nodes' configuration and disk space, one sentence each.
    pub remarks: Vec<String>,
    /// A cluster address that is reachable from other machines. Set only if this node is unsecured.
    pub open_address: Option<String>,
    /// A cluster address that is reachable from other machines, whether or not this node is secured.
    pub reachable_address: Option<String>,
    pub applied: u64,
    pub committed: u64,
    pub members: Vec<MemberStatus>,
    /// How far each responding member's wall clock is ahead of the agreed time.
    pub clocks_ahead_ms: BTreeMap<u64, i64>,
    /// Whether a majority of the voters agrees on the time. If not, a leader suspends actions triggered by wall time.
    pub is_time_agreed: bool,
    /// The voter change in progress, if any.
    pub voter_change: Option<JointConfig>,
    /// The last applied index, and the state hash at that index.
    pub hash: (u64, u128),
    /// The last entry at which all members record their state hash, and this node's hash at that entry.
    pub mark: Option<(u64, u128)>,
    /// The last slice of the rows that the members have compared.
    pub rows: Option<RangeHashStatus>,
    /// The active feature level. `knows` is the newest level that this node supports.
    pub feature_level: FeatureLevel,
    pub knows: FeatureLevel,
    /// The nodes that pin the feature level. Only the leader knows about other nodes' pins.
    pub level_hold: Option<LevelPin>,
    pub disk: FreeSpace,
    /// The disk state of a majority. Only the leader knows it.
    pub space: Option<DiskState>,
    pub sync: SyncStatus,
    pub proposed_entries: u64,
    pub proposed_requests: u64,
    pub last_log: u64,
    pub purged: Option<u64>,
    pub snapshot: Option<u64>,
}

/// The hash of a slice of a node's rows. Hashes are comparable only for the same slice at the same index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeHashStatus {
    pub index: u64,
    pub slice: u64,
    pub hash: u128,
}

/// How fast the log's disk syncs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SyncStatus {
    pub count: u64,
    pub total_micros: u64,
    pub max_micros: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub id: u64,
    pub api: String,
    pub peer: String,
    pub voter: bool,
    /// Whether the member has responded recently. Only the leader knows this.
    pub reachable: Option<bool>,
    /// Whether the member responds and stores entries. Only the leader knows this.
    pub healthy: Option<bool>,
    /// The last entry that is known to be in the member's log. Only the leader knows this.
    pub applied: Option<u64>,
    pub lag: Option<u64>,
    /// The member's free disk space. Only the leader knows the value for other nodes.
    pub disk: Option<FreeSpace>,
    /// How far the member's wall clock is ahead of the agreed time. Only the leader reports this.
    pub clock_ahead_ms: Option<i64>,
}

/// The leader, as far as this node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownLeader {
    pub id: u64,
    pub member: Member,
}

impl From<KnownLeader> for LeaderInfo {
    fn from(leader: KnownLeader) -> Self {
        Self { id: leader.id, api: leader.member.api }
    }
}

/// A member that a cluster's nodes expect at this node's address, but whose disk ID differs from this node's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedMember {
    pub cluster: ClusterId,
    pub node: u64,
    pub disk: DiskId,
    /// When a request for that member last arrived. An old value means that the senders have stopped or have removed
    /// the member.
    pub at: Instant,
}
