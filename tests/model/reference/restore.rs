//! Restoring a backup. All leases count as lost, and no job ID or lease number is reused.

use raftq_core::RestorePoint;
use raftq_types::{command::EntryClocks, ids::JobId, job::LeaderTerm};

use super::Model;

impl Model {
    /// Turns the state of a backup into the initial state of a new cluster, without leases.
    pub fn restore(&mut self, restoration: &RestorePoint) {
        let clocks = EntryClocks { cluster: self.now.cluster, wall: restoration.wall };
        self.begin(restoration.index, clocks, LeaderTerm::default());
        self.last_job = self.last_job.max(restoration.last_job);
        self.last_lease = self.last_lease.max(restoration.last_lease);
        if restoration.paused {
            self.paused.insert("".into(), None);
        }
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            if let Some((op, lease)) = self.jobs[&id].held().map(|(op, lease)| (op, lease.clone())) {
                self.lose(id, op, &lease);
            }
        }
        self.bury_stirred();
        self.wake_all();
    }
}
