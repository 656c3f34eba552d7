//! Keeps the members of a superseded cluster down.
//!
//! After a recovery or a restore, a majority of the old members could still elect a leader, accept writes and run the
//! same jobs as the new cluster. A member that meets the successor therefore stops, and leaves a marker file that
//! prevents it from starting again, even while the successor is down. An operator overrides the fence by deleting the
//! file.
//!
//! A restored cluster is a successor only at a member's address. Anywhere else it is a copy, such as a rehearsal, so the
//! old members ask at those addresses, and the restored cluster never announces itself.
//!
//! Only the file's existence matters, so the fence also works on a full disk. The fact is not part of the
//! [`DiskIdentity`], which an operator cannot edit.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::PathBuf,
    time::Duration,
};

use tokio::time::timeout;

use crate::{
    fatal::FatalError,
    node_core::NodeCore,
    rpc::{
        message::{ProcessIdentity, RpcKind},
        pool::ConnectionKind,
    },
    storage::{ClusterId, DataDir, DiskIdentity, StorageError},
};

const MARKER: &str = "superseded";
/// A node with a hung disk stops without the marker after this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub fn marker(data: &DataDir) -> PathBuf {
    data.path().join(MARKER)
}

/// Whether the node must not start. Removes the marker if an operator has deleted the stores that it refers to.
pub fn is_fenced(data: &DataDir, identity: &DiskIdentity) -> Result<bool, StorageError> {
    let path = marker(data);
    let storage_error = |error| StorageError::from_io(&path, &error);
    let exists = path.try_exists().map_err(storage_error)?;
    if exists && identity.cluster.is_none() {
        fs::remove_file(&path).and_then(|()| File::open(data.path())?.sync_all()).map_err(storage_error)?;
        return Ok(false);
    }
    Ok(exists)
}

impl NodeCore {
    /// Fences and stops this node if `peer` has left its cluster for a new one.
    pub(super) async fn stop_if_superseded(&self, peer: &ProcessIdentity) {
        let Some(cluster) = self.superseding_cluster(peer) else { return };
        let reason = FatalError::Superseded { survivor: peer.node, cluster, path: self.options.data_dir.clone() };
        self.fence(reason, format!("node {} recovered as cluster {cluster}\n", peer.node)).await;
    }

    /// Fences and stops this node if `peer`, which responds at a member's `address`, was restored from this cluster.
    pub(super) async fn stop_if_restored(&self, address: &str, peer: &ProcessIdentity) {
        let Some((own, cluster)) = self.identity().cluster.zip(peer.cluster).filter(|(own, other)| own != other) else {
            return;
        };
        let link = self.peers.link(address, ConnectionKind::Service);
        let predecessor: Result<Option<ClusterId>, _> =
            link.call(RpcKind::Predecessor, self.envelope(0, None), &(), RESPONSE_TIMEOUT).await;
        if !predecessor.is_ok_and(|predecessor| predecessor == Some(own)) {
            return;
        }

        let reason = FatalError::Restored { at: address.to_owned(), cluster, path: self.options.data_dir.clone() };
        self.fence(reason, format!("restored at {address} as cluster {cluster}\n")).await;
    }

    async fn fence(&self, reason: FatalError, note: String) {
        self.raft.runtime_config().elect(false);
        let data = self.data.clone();
        let writing = tokio::task::spawn_blocking(move || write_marker(&data, &note));
        let written = async { timeout(WRITE_TIMEOUT, writing).await?? };
        if let Err(error) = written.await {
            tracing::error!(%error, "cannot record that this node's cluster was replaced; do not restart this node");
        }
        self.fatal_error.set(reason);
    }

    /// The cluster of `peer`, if it is a member with another cluster ID. Only a recovery gives a disk another ID.
    fn superseding_cluster(&self, peer: &ProcessIdentity) -> Option<ClusterId> {
        // During its own recovery, this node has the new ID before it has the new membership.
        let _changing = self.membership_change.try_lock().ok()?;
        let membership = self.membership();
        membership.membership().get_node(&peer.node).filter(|member| member.disk == peer.disk)?;
        peer.cluster.filter(|cluster| Some(*cluster) != self.identity().cluster)
    }
}

fn write_marker(data: &DataDir, note: &str) -> io::Result<()> {
    let mut file = File::create(marker(data))?;
    // The note is only for operators, and may not fit on the disk.
    drop(file.write_all(note.as_bytes()));
    file.sync_all()?;
    File::open(data.path())?.sync_all()
}
