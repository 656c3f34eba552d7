//! The response of GET /v1/cluster.
//!
//! Older nodes omit fields and newer nodes add names, so every field has a default, and roles and modes are strings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{job_actions::PoolView, queue_admin::NoticeView};

/// One node's view of the cluster and of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterStatus {
    /// The cluster ID. `None` if the node belongs to no cluster.
    pub cluster: Option<String>,
    /// The ID of the responding node.
    pub id: u64,
    /// `leader`, `follower`, `candidate`, `learner`, `pristine` or `stopped`.
    pub role: String,
    pub term: u64,
    pub leader: Option<LeaderView>,
    /// Why there is no leader, or what the leader waits for.
    pub problem: Option<String>,
    /// Warnings about the node's configuration.
    pub remarks: Vec<String>,
    /// An address that other machines can reach without TLS.
    pub insecure: Option<String>,
    /// `None` if both ports use plaintext.
    pub tls: Option<TlsView>,
    /// The authentication mode: `off`, `observe` or `require`.
    pub auth: Option<String>,
    /// An address that other machines can reach without a token.
    pub open: Option<String>,
    /// The local users that the node admits without a token: `owner`, `group:NAME` or `everyone`. `None` if the node
    /// has no such setting, and therefore admits everyone.
    pub local_users: Option<String>,
    /// Warnings about who can control the cluster through this node.
    pub notes: Vec<NoticeView>,
    pub applied: u64,
    pub committed: u64,
    /// The state hash at the last applied entry.
    pub hash: Option<StateHashView>,
    /// The state hash at the last entry at which all members stored their hash.
    pub mark: Option<StateHashView>,
    /// The hash of the range of rows that all members hashed last.
    pub rows: Option<StateHashView>,
    /// The active feature level.
    pub feature_level: Option<u32>,
    /// The highest feature level that the node supports.
    pub feature_level_known: Option<u32>,
    pub feature_level_hold: Option<LevelPinView>,
    /// The free disk space of a majority: `plenty`, `low` or `full`.
    pub space: Option<String>,
    pub members: Vec<MemberView>,
    /// Describes which wall clocks are skewed.
    pub clock_problem: Option<String>,
    pub change: Option<VoterChangeView>,
    pub pool: PoolView,
    /// The node's raftq version.
    pub version: Option<String>,
}

impl ClusterStatus {
    /// Returns whether the responding node considers itself the leader.
    pub fn is_leader(&self) -> bool {
        self.role == "leader"
    }

    /// Returns whether the responding node has never belonged to a cluster.
    pub fn is_pristine(&self) -> bool {
        self.role == "pristine"
    }
}

/// The leader and its client address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LeaderView {
    pub id: u64,
    pub api: String,
}

/// A cluster member. An optional field is `None` if the responding node does not know the value or redacts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberView {
    pub id: u64,
    /// The address for clients.
    pub api: String,
    /// The address for other nodes. Empty if redacted.
    pub peer: String,
    /// `voter` or `learner`.
    pub role: String,
    pub reachable: Option<bool>,
    pub applied: Option<u64>,
    /// How many log entries the member is behind the leader.
    pub lag: Option<u64>,
    pub disk_free_mb: Option<u64>,
    /// The threshold below which the member's disk space counts as low.
    pub disk_low_mb: Option<u64>,
    /// The offset of the member's wall clock. Negative if the clock is behind.
    pub clock_ahead_ms: Option<i64>,
}

/// A hash of the state, or of a range of rows, at a log index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StateHashView {
    /// Negative if the hash is redacted.
    pub index: i64,
    /// Identifies the range of rows, in hexadecimal. `None` for a hash of the whole state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slice: Option<String>,
    /// The hash, in hexadecimal.
    pub value: String,
}

impl StateHashView {
    /// Returns the placeholder for a hash that the client may not read. The index is invalid, so that clients do not
    /// mistake two placeholders for equal states.
    pub fn redacted() -> Self {
        Self { index: -1, ..Self::default() }
    }

    /// Returns whether this is a placeholder, which cannot be compared.
    pub fn is_redacted(&self) -> bool {
        self.index < 0
    }
}

/// The nodes whose `feature_level_max` pins the feature level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LevelPinView {
    pub max: u32,
    pub nodes: Vec<u64>,
    /// The level that the cluster could use without the pin, if known.
    pub possible: Option<u32>,
}

/// An unfinished change of the set of voters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VoterChangeView {
    pub from: Vec<u64>,
    pub to: Vec<u64>,
    /// The nodes that block the change.
    pub waits_for: Vec<u64>,
}

/// A node's TLS configuration and certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsView {
    pub api: TlsPortView,
    pub peer: TlsPortView,
    /// When each certificate expires, in milliseconds since the Unix epoch.
    pub certificates_end_at: BTreeMap<String, u64>,
    /// The certificates that need renewal. `None` for older nodes, which leave this decision to the client.
    pub certificates_end_soon: Option<Vec<String>>,
    /// The node's advertised host, if its certificate is not valid for that host.
    pub host_without_certificate: Option<String>,
    /// Whether the last attempt to load new certificates failed.
    pub reload_failed: bool,
}

/// The TLS state of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TlsPortView {
    /// `off`, `optional` or `require`.
    pub mode: String,
    /// The IP addresses that recently connected without TLS.
    pub plain_from: Vec<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decode_status_of_other_release_uses_defaults() {
        let body = json!({ "id": 2, "role": "witness", "members": [{ "id": 2 }], "added_later": true });
        let members = vec![MemberView { id: 2, ..MemberView::default() }];
        let expected = ClusterStatus { id: 2, role: "witness".to_owned(), members, ..ClusterStatus::default() };
        assert_eq!(serde_json::from_value::<ClusterStatus>(body).unwrap(), expected);
    }

    #[test]
    fn encode_redacted_hash_has_invalid_index_and_no_slice() {
        assert_eq!(json!(StateHashView::redacted()), json!({ "index": -1, "value": "" }));
    }
}
