//! The response of GET /v1/cluster.
//!
//! Other releases have other fields and names, so every field has a default, and roles and modes are strings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{job_actions::PoolView, queue_admin::NoticeView};
#[cfg(test)]
use crate::openapi::{schema, untyped};

/// A node's view of the cluster. A token without the role `read` gets only the leader and the members' addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Cluster"))]
pub struct ClusterStatus {
    /// The cluster ID, or null if the node belongs to no cluster.
    pub cluster: Option<String>,
    /// The ID of the responding node.
    pub id: u64,
    /// `pristine` means that the node belongs to no cluster yet.
    #[cfg_attr(test, schemars(extend("enum" = ["leader", "follower", "candidate", "learner", "pristine", "stopped"])))]
    pub role: String,
    /// Increases with each election.
    pub term: u64,
    pub leader: Option<LeaderView>,
    /// Why the node is not serving, and what to do.
    pub problem: Option<String>,
    /// Configuration and disk space problems and their remedies, one sentence each. Only the leader reports all
    /// members.
    pub remarks: Vec<String>,
    /// An externally reachable cluster address, if the node is unprotected.
    pub insecure: Option<String>,
    /// Null if the node does not use TLS.
    pub tls: Option<TlsView>,
    /// The authentication mode: `off`, `observe` or `require`.
    #[cfg_attr(test, schemars(with = "schema::AuthMode"))]
    pub auth: Option<String>,
    /// An externally reachable cluster address that requires no token.
    pub open: Option<String>,
    /// The local users that this node admits without a token: `owner`, `group:NAME` or `everyone`. Null if not set,
    /// which admits everyone.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub local_users: Option<String>,
    /// Warnings about who can control the cluster through this node.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub notes: Vec<NoticeView>,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The highest index that the node knows to be committed.
    pub committed: u64,
    /// The state hash at the last applied entry.
    #[cfg_attr(test, schemars(with = "StateHashView"))]
    pub hash: Option<StateHashView>,
    /// The state hash at the last entry at which all members recorded their hashes.
    pub mark: Option<StateHashView>,
    /// The hash of the range of rows that all members hashed last.
    #[cfg_attr(test, schemars(with = "Option<untyped::RowsHash>", transform = schema::optional))]
    pub rows: Option<StateHashView>,
    /// The active feature level, which rises once every member supports the next level.
    #[cfg_attr(test, schemars(with = "u32"))]
    pub feature_level: Option<u32>,
    /// The highest feature level that the node supports.
    #[cfg_attr(test, schemars(with = "u32"))]
    pub feature_level_known: Option<u32>,
    /// The nodes that pin the feature level, or null. Only the leader reports other nodes.
    pub feature_level_hold: Option<LevelPinView>,
    /// The disk space of a majority of the voters. Submissions are rejected at `low`, and finishes at `full`.
    #[cfg_attr(test, schemars(with = "serde_json::Value", extend("enum" = ["plenty", "low", "full", null])))]
    pub space: Option<String>,
    pub members: Vec<MemberView>,
    /// The wall clocks that are off by more than 10 s. Schedules wait while no majority agrees on the time.
    pub clock_problem: Option<String>,
    /// A voter change that is in progress.
    pub change: Option<VoterChangeView>,
    pub pool: PoolView,
    /// The responding node's version.
    #[cfg_attr(test, schemars(with = "String"))]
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
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Leader"))]
pub struct LeaderView {
    pub id: u64,
    /// The leader's client address.
    pub api: String,
}

/// A node of the cluster.
///
/// An optional field is `None` if the responding node does not know the value or redacts it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Member"))]
pub struct MemberView {
    pub id: u64,
    /// The member's client address.
    pub api: String,
    /// The address for other nodes. Empty if redacted.
    pub peer: String,
    /// `voter` or `learner`.
    #[cfg_attr(test, schemars(extend("enum" = ["voter", "learner"])))]
    pub role: String,
    pub reachable: Option<bool>,
    /// Whether the member responds to the leader, and has stored the entries that the leader had ten seconds ago.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub healthy: Option<bool>,
    /// The index of the last entry that the member has stored.
    pub applied: Option<u64>,
    /// How many log entries the member is behind the leader.
    pub lag: Option<u64>,
    pub disk_free_mb: Option<u64>,
    /// Submissions are rejected while a majority of the voters has less free space.
    pub disk_low_mb: Option<u64>,
    /// How far the member's wall clock is ahead of the majority.
    pub clock_ahead_ms: Option<i64>,
}

/// A state hash, which is equal on all members at the same index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "StateHash"))]
pub struct StateHashView {
    /// Negative if the hash is redacted.
    pub index: i64,
    /// Identifies the range of rows, in hexadecimal. `None` for a hash of the whole state.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(skip))]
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

/// The nodes that pin the feature level, so that a downgrade remains possible.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "LevelHold"))]
pub struct LevelPinView {
    /// The highest level that these nodes allow.
    pub max: u32,
    pub nodes: Vec<u64>,
    /// The newest level that every member supports. Null if a member has not reported, or if the node is not the
    /// leader.
    pub possible: Option<u32>,
}

/// A voter change. Until the change completes, every entry needs a majority of both lists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "VoterChange"))]
pub struct VoterChangeView {
    pub from: Vec<u64>,
    pub to: Vec<u64>,
    /// The unreachable voters that block the change.
    pub waits_for: Vec<u64>,
}

/// A node's TLS configuration and certificates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Tls"))]
pub struct TlsView {
    /// The client port. `plain_from` covers the last hour.
    pub api: TlsPortView,
    /// The peer port. `plain_from` covers the last 20 seconds.
    pub peer: TlsPortView,
    /// When each certificate expires, in milliseconds since 1970: api, api-ca, peer, peer-ca.
    pub certificates_end_at: BTreeMap<String, u64>,
    /// The certificates that should be renewed now.
    #[cfg_attr(test, schemars(with = "Vec<String>", transform = schema::optional))]
    pub certificates_end_soon: Option<Vec<String>>,
    /// The host name that clients use for this node, if the certificate is not valid for that name.
    #[cfg_attr(test, schemars(transform = schema::optional))]
    pub host_without_certificate: Option<String>,
    /// Whether the files have changed and cannot be loaded.
    pub reload_failed: bool,
}

/// The TLS state of one port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TlsPort"))]
pub struct TlsPortView {
    /// `off`, `optional` or `require`.
    #[cfg_attr(test, schemars(extend("enum" = ["off", "optional", "require"])))]
    pub mode: String,
    /// Addresses that connected without TLS while the port accepted both.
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
