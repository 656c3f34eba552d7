//! Restoring a backup. All leases count as lost, and no job ID or lease number is reused.

use raftq_core::RestorePoint;
use raftq_types::{command::EntryClocks, job::LeaderTerm};

use super::Model;

impl Model {
    /// Turns the state of a backup into the initial state of a new cluster, without leases.
    pub fn restore(&mut self, restore_point: &RestorePoint) {
        let clocks = EntryClocks { cluster: self.now.cluster, wall: restore_point.wall };
        self.begin(restore_point.index, clocks, LeaderTerm::default());

        self.last_job = self.last_job.max(restore_point.last_job);
        self.last_lease = self.last_lease.max(restore_point.last_lease);
        if restore_point.paused {
            self.paused.insert("".into(), None);
        }

        self.live_ids(|job| job.leased_op().is_some()).into_iter().for_each(|id| self.lose(id));
        self.check_changed_jobs();
        self.wake_all();
    }
}
