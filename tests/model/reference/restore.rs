//! Restoring a backup. All leases count as lost, and no job ID or lease number is reused.

use raftq_core::RestorePoint;
use raftq_types::{command::EntryClocks, job::LeaderTerm};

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
        self.live_ids(|job| job.held().is_some()).into_iter().for_each(|id| self.lose(id));
        self.bury_stirred();
        self.wake_all();
        self.drop_unused_turns();
    }
}
