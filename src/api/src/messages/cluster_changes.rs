//! The responses of the routes below /v1/cluster: membership, leadership, snapshots, backups and recovery.

use raftq_types::ids::{JobId, LeaseId, WallMs};
use serde::{Deserialize, Serialize};

/// The initialized cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Formed"))]
pub struct InitClusterResponse {
    /// The ID of the new cluster.
    pub cluster: String,
}

/// The node that joined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "MemberAnswer"))]
pub struct AddMemberResponse {
    pub id: u64,
    /// Why the member's output was not copied to another node, and how to preserve the output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_left: Option<String>,
}

/// The promoted node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "PromotedMember"))]
pub struct PromoteMemberResponse {
    pub id: u64,
    /// The member's new role, `voter`.
    pub role: String,
}

/// A node that was removed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "RemovedMember"))]
pub struct RemoveMemberResponse {
    pub id: u64,
    /// Why the member's output was not copied to another node, and how to preserve the output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_left: Option<String>,
    pub removed: bool,
}

/// The new leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Transferred"))]
pub struct TransferResponse {
    /// The jobs that were interrupted and will run again.
    pub interrupted: Vec<JobId>,
    /// The node ID of the new leader.
    pub leader: u64,
}

/// The index up to which the state is on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "SnapshotAnswer"))]
pub struct SnapshotResponse {
    /// The last log index that the snapshot includes.
    pub index: u64,
}

/// When the node recorded the backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "ConfirmedBackup"))]
pub struct ConfirmBackupResponse {
    pub confirmed_at: WallMs,
}

/// The cluster that was formed from a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Restored"))]
pub struct RestoreResponse {
    /// The ID of the new cluster.
    pub cluster: String,
    /// The first index of the log.
    pub index: u64,
    /// The next job gets the ID after this ID.
    pub last_job: JobId,
    /// New lease IDs start after this ID.
    pub last_lease: LeaseId,
    /// The number of leases that the restore expired.
    pub leases_ended: u64,
    /// Whether all queues are paused.
    pub paused: bool,
    /// Whether the new cluster already has a leader.
    #[cfg_attr(test, schemars(with = "bool"))]
    pub led: Option<bool>,
    pub backup: BackupView,
}

/// A summary of a backup's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Backup"))]
pub struct BackupView {
    /// The ID of the cluster that created the backup.
    pub cluster: String,
    pub index: u64,
    /// Milliseconds since 1970.
    pub taken_at: WallMs,
    pub live_jobs: u64,
    pub ended_jobs: u64,
    pub archived_jobs: u64,
    pub last_job: JobId,
    /// Whether the cluster was rejecting new jobs.
    pub drained: bool,
    pub bytes: u64,
}

/// The cluster that was formed from a surviving node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Recovered"))]
pub struct RecoverResponse {
    /// The ID of the new cluster.
    pub cluster: String,
    /// The surviving node, which is the only member of the new cluster.
    pub node: u64,
    /// The first index of the log.
    pub index: u64,
    /// The next job gets the ID after this one.
    pub last_job: JobId,
    /// New lease IDs start after this ID.
    pub last_lease: LeaseId,
    /// Always 0, because a recovery keeps the leases.
    pub leases_ended: u64,
    /// Whether all queues are paused.
    pub paused: bool,
    /// Whether the node is already the leader.
    #[cfg_attr(test, schemars(with = "bool"))]
    pub led: Option<bool>,
    /// When the last write that the node had was proposed, in milliseconds since 1970.
    pub last_write_at: WallMs,
    pub former_members: Vec<FormerMemberView>,
}

/// A member of the old cluster that a recovery left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "FormerMember"))]
pub struct FormerMemberView {
    pub id: u64,
    /// The address for clients.
    pub api: String,
    /// The address for other nodes.
    pub peer: String,
}
