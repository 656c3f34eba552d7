//! Live output of the jobs that run in this node's pool, looked up by job and lease.

use std::{collections::BTreeMap, sync::Arc};

use raftq_common::sync::Mutex;
use raftq_types::ids::{JobId, LeaseId};
use raftq_worker::{LiveTail, TaskHandle};

/// All clones share one table.
#[derive(Clone, Default)]
pub struct LiveOutputTable(Arc<Mutex<BTreeMap<LeaseId, (JobId, TaskHandle)>>>);

impl LiveOutputTable {
    /// The last output of the job's command. `None` if the job doesn't run here under this lease.
    pub async fn tail(&self, job: JobId, lease: LeaseId) -> Option<LiveTail> {
        let handle = self.0.lock().get(&lease).filter(|(owner, _)| *owner == job).map(|(_, handle)| handle.clone())?;
        handle.tail().await
    }

    pub(super) fn insert(&self, job: JobId, handle: TaskHandle) {
        self.0.lock().insert(handle.lease(), (job, handle));
    }

    pub(super) fn remove(&self, lease: LeaseId) {
        self.0.lock().remove(&lease);
    }
}
