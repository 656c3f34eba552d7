//! restore: the first entry of a cluster that begins with a backup.
//!
//! After the backup was taken, the old cluster gave ids and leases that this state does not know. So both counters jump
//! past every number that can have been given (P2, P3). All leases end as if they had expired, because their holders
//! may have finished, or been replaced, after the backup.

use raftq_types::{
    command::{Clocks, Entry},
    ids::{Index, JobId, LeaseId, WallMs},
    job::LeaderTerm,
};

use crate::{
    commands::{admin::pause, lease::expire},
    rows::{RowKey, Rows},
    state::State,
    step::{Step, wake},
};

/// Where the new cluster's log begins. This is not a command, so nobody can propose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restoration {
    pub index: Index,
    pub wall: WallMs,
    /// Job ids and leases will be above these numbers.
    pub last_job: JobId,
    pub last_lease: LeaseId,
    /// Pause all queues, until an operator resumes them.
    pub paused: bool,
}

impl State {
    /// Makes the state of a backup the first state of a new cluster. Returns how many leases ended.
    pub fn restore(&mut self, rows: &dyn Rows, restoration: &Restoration) -> u64 {
        let Restoration { index, wall, last_job, last_lease, paused } = *restoration;
        // The cluster clock has stood still since the backup, as it does whenever there is no leader.
        let clocks = Clocks { cluster: self.position().clocks.cluster, wall };
        let entry = Entry { clocks, leader_term: LeaderTerm::default(), requests: Vec::new() };
        let mut step = Step::begin(self, rows, index, &entry);
        let counters = &mut step.state.counters;
        counters.last_job = counters.last_job.max(last_job);
        counters.last_lease = counters.last_lease.max(last_lease);
        if paused {
            pause::pause(&mut step, None, true);
        }
        if step.state.faults().version.is_some() {
            // The new cluster may run another one.
            step.state.set_version(None);
        }
        let ended = end_leases(&mut step);
        wake::dependents(&mut step);
        step.end();
        self.ended_index.refresh(&self.changes, rows);
        ended
    }
}

impl State {
    /// Leaves out the tokens of a backup. Whether tokens are required stays as it was.
    pub fn drop_tokens(&mut self) {
        for id in std::mem::take(&mut self.access.tokens).into_keys() {
            self.changes.delete(RowKey::Token(id));
        }
    }
}

fn end_leases(step: &mut Step) -> u64 {
    let held: Vec<JobId> = step.state.live.values().filter(|job| job.lease().is_some()).map(|job| job.id).collect();
    let ended = held.len() as u64;
    for id in held {
        expire::expire_lease(step, id);
    }
    ended
}
