//! The file in which a worker lists its leases, for [`super::predecessors`].
//!
//! The file is written in the background and never synced, so that it delays no job. It can therefore lag behind: a
//! lease that is missing simply expires, and a job that is not listed as begun may still have begun.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::Path,
    sync::Arc,
    time::Duration,
};

use raftq_api::{JobId, LeaseId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::{run_blocking, runner::scratch_root::LEASE_RECORD, sys::procfs};

/// The minimum time between two writes, which limits their cost while jobs are short.
const WRITE_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Serialize, Deserialize)]
pub struct LeaseRecord {
    pub origin: Origin,
    pub leases: Vec<RecordedLease>,
}

/// Where a worker ran. Job and lease IDs are unique only within a cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: String,
    pub host: String,
    pub machine_id: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedLease {
    pub job: JobId,
    pub lease: LeaseId,
    pub has_begun: bool,
}

impl Origin {
    pub fn of_this_process(cluster: String) -> Self {
        Self { cluster, host: crate::host_name(), machine_id: procfs::read("/etc/machine-id").unwrap_or_default() }
    }
}

impl LeaseRecord {
    /// Reads the record in a worker's directory. A kill can leave the end of a longer record behind it.
    pub fn read(root: &Path) -> Option<Self> {
        let json = fs::read(root.join(LEASE_RECORD)).ok()?;
        serde_json::Deserializer::from_slice(&json).into_iter().next()?.ok()
    }

    /// Overwrites the file in place, because some file systems flush a file that replaces another by a rename.
    fn write(&self, root: &Path) -> io::Result<()> {
        let json = if self.leases.is_empty() { Vec::new() } else { serde_json::to_vec(self)? };
        let file = File::options().write(true).create(true).truncate(false).open(root.join(LEASE_RECORD))?;
        file.write_all_at(&json, 0)?;
        file.set_len(json.len() as u64)
    }
}

/// Keeps the record in `root` up to date until the sender of `leases` is dropped.
pub async fn maintain(root: Arc<Path>, origin: Origin, mut leases: watch::Receiver<Vec<RecordedLease>>) {
    while leases.changed().await.is_ok() {
        let record = LeaseRecord { origin: origin.clone(), leases: leases.borrow_and_update().clone() };
        let root = Arc::clone(&root);
        if let Err(error) = run_blocking(move || record.write(&root)).await.and_then(|written| written) {
            tracing::debug!(%error, "cannot record the worker's leases");
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
