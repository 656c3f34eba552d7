//! Live output of the jobs that run in this node's pool, looked up by job and lease.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
};

use raftq_types::ids::{JobId, LeaseId};
use raftq_worker::{LiveTail, TaskHandle};

/// All clones share one table.
#[derive(Clone, Default)]
pub struct LiveOutputTable(Arc<Mutex<BTreeMap<LeaseId, (JobId, TaskHandle)>>>);

impl LiveOutputTable {
    /// The last output of the job's command. `None` if the job doesn't run here under this lease.
    pub async fn tail(&self, job: JobId, lease: LeaseId) -> Option<LiveTail> {
        let handle = self.handles().get(&lease).filter(|(owner, _)| *owner == job).map(|(_, handle)| handle.clone())?;
        handle.tail().await
    }

    pub(super) fn insert(&self, job: JobId, handle: TaskHandle) {
        self.handles().insert(handle.lease(), (job, handle));
    }

    pub(super) fn remove(&self, lease: LeaseId) {
        self.handles().remove(&lease);
    }

    /// The lock is held only for a lookup, never across an await.
    fn handles(&self) -> MutexGuard<'_, BTreeMap<LeaseId, (JobId, TaskHandle)>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}
