//! The responses of the routes below /v1/cluster: membership, leadership, snapshots, backups and recovery.

use raftq_types::ids::{JobId, LeaseId, WallMs};
use serde::{Deserialize, Serialize};

/// The response of POST /v1/cluster/init.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InitClusterResponse {
    /// The ID of the new cluster.
    pub cluster: String,
}

/// The response of POST /v1/cluster/members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AddMemberResponse {
    pub id: u64,
    /// Explains which output only the replaced member stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_left: Option<String>,
}

/// The response of POST /v1/cluster/members/{id}/promote.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PromoteMemberResponse {
    pub id: u64,
    /// The member's new role, `voter`.
    pub role: String,
}

/// The response of DELETE /v1/cluster/members/{id}.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoveMemberResponse {
    pub id: u64,
    /// Explains which output only the removed member stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output_left: Option<String>,
    pub removed: bool,
}

/// The response of POST /v1/cluster/transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TransferResponse {
    /// The jobs that did not finish in time. The new leader runs them again.
    pub interrupted: Vec<JobId>,
    /// The node ID of the new leader.
    pub leader: u64,
}

/// The response of POST /v1/cluster/snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotResponse {
    /// The last log index that the snapshot includes.
    pub index: u64,
}

/// The response of POST /v1/cluster/backup/confirm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ConfirmBackupResponse {
    pub confirmed_at: WallMs,
}

/// The response of POST /v1/cluster/restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoreResponse {
    /// The ID of the new cluster.
    pub cluster: String,
    pub index: u64,
    /// New job IDs start after this ID.
    pub last_job: JobId,
    /// New lease IDs start after this ID.
    pub last_lease: LeaseId,
    /// How many leases in the backup were revoked.
    pub leases_ended: u64,
    /// Whether all queues are paused.
    pub paused: bool,
    /// Whether the new cluster already has a leader.
    pub led: Option<bool>,
    pub backup: BackupView,
}

/// A summary of a backup's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupView {
    /// The ID of the cluster that created the backup.
    pub cluster: String,
    pub index: u64,
    pub taken_at: WallMs,
    pub live_jobs: u64,
    pub ended_jobs: u64,
    pub archived_jobs: u64,
    pub last_job: JobId,
    /// Whether the cluster was rejecting new jobs.
    pub drained: bool,
    pub bytes: u64,
}

/// The response of POST /v1/cluster/recover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecoverResponse {
    /// The ID of the new cluster.
    pub cluster: String,
    /// The surviving node, which is the only member of the new cluster.
    pub node: u64,
    pub index: u64,
    /// New job IDs start after this ID.
    pub last_job: JobId,
    /// New lease IDs start after this ID.
    pub last_lease: LeaseId,
    /// How many leases of the old cluster were revoked.
    pub leases_ended: u64,
    /// Whether all queues are paused.
    pub paused: bool,
    /// Whether the node is already the leader.
    pub led: Option<bool>,
    /// The time of the last write that reached the node.
    pub last_write_at: WallMs,
    pub former_members: Vec<FormerMemberView>,
}

/// A member of the old cluster that a recovery left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerMemberView {
    pub id: u64,
    /// The address for clients.
    pub api: String,
    /// The address for other nodes.
    pub peer: String,
}
