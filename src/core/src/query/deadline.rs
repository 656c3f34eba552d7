//! Computes when the next tick is due.

use raftq_types::{
    applied::NextDeadline,
    ids::{ClusterMs, WallMs},
};

use crate::{
    query::deferred_children,
    rows::UpgradeProgress,
    state::{State, pauses::ALL_QUEUES_KEY},
};

/// Retention's deadline is rounded up to a multiple of this interval. Otherwise, every entry that finishes jobs would
/// cause a tick later, and each tick would delete too few jobs to form a range.
const RETENTION_INTERVAL_MS: u64 = 250;

impl State {
    /// Returns when the state needs the next tick. A deadline in the past means immediately.
    pub fn next_deadline(&self) -> NextDeadline {
        if !self.faults.suspended().is_empty() {
            // Suspended tasks remain due, so use a fixed interval instead of ticking continuously.
            return NextDeadline { cluster: Some(self.counters.position.clocks.cluster.after(1_000)), wall: None };
        }
        if self.has_work_for_tick() {
            return NextDeadline { cluster: Some(ClusterMs(0)), wall: None };
        }

        NextDeadline { cluster: self.next_cluster_deadline(), wall: self.next_wall_deadline() }
    }

    /// A restore pauses all queues. The jobs that it is meant to recover have often passed their deletion age by then.
    pub(crate) fn is_retention_paused(&self) -> bool {
        self.rules().pauses_hold_retention && self.paused.contains(ALL_QUEUES_KEY)
    }

    /// Returns whether a tick has work to do regardless of the time.
    fn has_work_for_tick(&self) -> bool {
        self.dependencies.has_pending_wakeups()
            || self.feasibility_scan.due
            || deferred_children::is_due(self)
            || self.waits.first_orphan(self.rules()).is_some()
            || self.waits.ended_children().next().is_some()
            || !self.halting.is_empty()
            || self.is_upgrading()
    }

    fn next_cluster_deadline(&self) -> Option<ClusterMs> {
        let deadlines = [
            self.indexes.first_due().map(|(at, _)| at),
            self.keys.next_deadline(),
            self.single_keys.next_deadline(),
            self.workers.next_deadline(),
            self.feasibility_scan
                .next_deadline()
                .filter(|_| self.settings.hold_impossible || self.rules().unified_placement),
            self.limits.first_deadline().map(|(at, _)| *at),
            self.paused.next_deadline(),
            self.waits.deadlines().next().map(|(at, _)| at),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn next_wall_deadline(&self) -> Option<WallMs> {
        let run_at = self.indexes.first_run_at().map(|(at, _)| at);
        let start_deadline = self.indexes.start_deadlines().next().map(|(at, _)| *at);
        [run_at, start_deadline, self.retention_deadline()].into_iter().flatten().min()
    }

    fn retention_deadline(&self) -> Option<WallMs> {
        if self.is_retention_paused() {
            return None;
        }
        let of_queues = self.retention.due().next().map(|(at, _)| *at);
        let due = self.ended_index.next_deadline(&self.settings).into_iter().chain(of_queues).min()?;
        Some(due.0.checked_next_multiple_of(RETENTION_INTERVAL_MS).map_or(due, WallMs))
    }

    /// Returns whether ticks still have to examine jobs that predate feature level 11.
    fn is_upgrading(&self) -> bool {
        let has_work = |progress: UpgradeProgress| progress.next.is_some() || progress.next_to_index.is_some();
        self.rules().group_outcomes && self.upgrade.map_or(self.counters.ended > 0, has_work)
    }
}
