//! Applies the first entry of a cluster that is restored from a backup, or recovered from a surviving node.
//!
//! The old cluster may have issued job IDs and leases that this state does not contain. Both counters therefore skip
//! every number that could have been issued (P2, P3).
//!
//! A restore expires all leases, because their holders may have finished or been replaced since the backup. A recovery
//! keeps them, because their holders are probably still running and would notice an expiry only at their next touch.

use raftq_types::{
    command::{EntryClocks, QueueEntry},
    feature_level::FeatureLevel,
    ids::{Index, JobId, LeaseId, WallMs},
    job::LeaderTerm,
};

use crate::{
    commands::{
        admin::pause,
        lease::{expire, touch},
    },
    context::{ApplyContext, authorized_job::AuthorizedJob, wake},
    rows::RowReader,
    state::State,
};

/// The starting point of the new cluster's log. This is not a command, so clients cannot propose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    pub index: Index,
    pub wall: WallMs,
    /// New job IDs and lease IDs are greater than these numbers.
    pub last_job: JobId,
    pub last_lease: LeaseId,
    /// Whether to pause all queues until an operator resumes them.
    pub paused: bool,
}

impl State {
    /// Turns the state from a backup into the initial state of a new cluster. Returns the number of expired leases.
    pub fn restore(&mut self, rows: &dyn RowReader, restoration: &RestorePoint) -> u64 {
        self.begin_cluster(rows, restoration, expire_all_leases)
    }

    /// Turns the state of a surviving node into the initial state of a new cluster.
    pub fn recover(&mut self, rows: &dyn RowReader, restoration: &RestorePoint) {
        self.begin_cluster(rows, restoration, renew_remote_leases);
    }

    fn begin_cluster<T>(
        &mut self,
        rows: &dyn RowReader,
        restoration: &RestorePoint,
        handle_leases: fn(&mut ApplyContext) -> T,
    ) -> T {
        let RestorePoint { index, wall, last_job, last_lease, paused } = *restoration;
        // The cluster clock has not advanced since the backup, as in any period without a leader.
        let clocks = EntryClocks { cluster: self.position().clocks.cluster, wall };
        let entry = QueueEntry { clocks, leader_term: LeaderTerm::default(), requests: Vec::new() };
        let mut context = ApplyContext::begin(self, rows, index, &entry);

        let counters = &mut context.state.counters;
        counters.last_job = counters.last_job.max(last_job);
        counters.last_lease = counters.last_lease.max(last_lease);

        if paused {
            pause::pause(&mut context, None, true);
        }
        if context.state.faults().version.is_some() {
            // The new cluster may run a different version.
            context.state.set_version(None);
        }

        let outcome = handle_leases(&mut context);
        wake::dependents(&mut context);
        context.into_effects();
        self.ended_index.refresh(&self.changes, rows);
        outcome
    }

    /// Removes the tokens that the backup contained. The authentication mode and the jobs' grants are unchanged.
    ///
    /// The backup can be of an older level than `next_level`, to which the new cluster will rise.
    pub fn drop_tokens(&mut self, next_level: FeatureLevel) {
        let level = self.level();
        self.set_level(level.max(next_level));
        self.preserve_tokens_at_upgrade();
        for id in self.access.tokens.keys().cloned().collect::<Vec<_>>() {
            self.remove_token(&id);
        }
        self.set_level(level);
    }
}

fn expire_all_leases(context: &mut ApplyContext) -> u64 {
    let leased = leased_jobs(context);
    let ended = leased.len() as u64;
    for id in leased {
        expire::expire_lease(context, id);
    }
    ended
}

/// Gives each remote lease its full length again, because the old cluster may have granted a renewal that this state
/// does not contain. The leases of the old pool already have the pool timeout as their deadline, as after a failover.
fn renew_remote_leases(context: &mut ApplyContext) {
    for id in leased_jobs(context) {
        context.change_silently(AuthorizedJob::system(id), |job, writer| {
            touch::renew(touch::current_lease(job), writer.clocks.cluster);
        });
    }
}

fn leased_jobs(context: &ApplyContext) -> Vec<JobId> {
    context.state.live.values().filter(|job| job.lease().is_some()).map(|job| job.id).collect()
}
