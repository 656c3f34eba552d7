//! The file in which a worker identifies its leases, for [`super::predecessors`].

use std::{
    fs::{self, File},
    io,
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{runner::scratch_root::INSTANCE_RECORD, sys::procfs};

/// The cluster stores the name and the instance with each lease, so the record never changes.
#[derive(Serialize, Deserialize)]
pub struct InstanceRecord {
    pub origin: Origin,
    pub worker: String,
    pub instance: u64,
}

/// Where a worker ran.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: String,
    pub host: String,
    pub machine_id: String,
}

impl Origin {
    pub fn of_this_process(cluster: String) -> Self {
        Self { cluster, host: crate::host_name(), machine_id: procfs::read("/etc/machine-id").unwrap_or_default() }
    }
}

impl InstanceRecord {
    /// Reads the record in a worker's directory.
    pub fn read(root: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(root.join(INSTANCE_RECORD)).ok()?).ok()
    }

    pub fn write(&self, root: &Path) -> io::Result<()> {
        let path = root.join(INSTANCE_RECORD);
        fs::write(&path, serde_json::to_vec(self)?)?;
        File::open(path)?.sync_all()
    }
}
