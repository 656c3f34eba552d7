//! Summarizes groups from their counters, without reading their jobs.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::ids::{JobId, WallMs};

pub use crate::state::group_counts::GroupCounts;
use crate::{
    rows::{GroupTotals, Row, RowKey, RowReader},
    state::State,
};

/// The source of the reason that a job receives when its group reaches the failure limit.
pub const MAX_FAILS_SOURCE: &str = "max_fails";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupSummary {
    pub counts: GroupCounts,
    /// When the earliest of the finished jobs started.
    pub started_at: Option<WallMs>,
    pub last_finished_at: Option<WallMs>,
}

impl State {
    /// Summarizes the group's jobs in the queues that `in_scope` accepts. Returns `None` if there are no such jobs.
    pub fn group(&self, rows: &dyn RowReader, name: &str, in_scope: impl Fn(&str) -> bool) -> Option<GroupSummary> {
        let mut summary = GroupSummary::default();
        let live = self.dependencies.groups.live_counts(name);
        live.filter(|(queue, _)| in_scope(queue)).for_each(|(_, counts)| summary.counts.add_live(counts));
        if let Some(totals) = self.group_totals(rows, &name.into()) {
            for (_, ends) in totals.by_queue.iter().filter(|(queue, _)| in_scope(queue)) {
                summary.counts.add_finished(ends);
                (summary.started_at, summary.last_finished_at) = (totals.started_at, Some(totals.last_finished_at));
            }
        }
        (summary.counts.total() > 0).then_some(summary)
    }

    /// Returns the first `limit` groups whose names sort after `after`.
    pub fn group_names(&self, rows: &dyn RowReader, after: &str, limit: usize) -> Vec<Arc<str>> {
        let mut finished = BTreeSet::new();
        self.changes.scan(rows, &RowKey::GroupTotals(after.into()), &mut |key, _| {
            if let RowKey::GroupTotals(name) = key
                && **name != *after
            {
                finished.insert(name.clone());
            }
            finished.len() < limit
        });
        finished.extend(self.active_group_names(after, limit));
        finished.into_iter().take(limit).collect()
    }

    /// Like [`Self::group_names`], for the groups that have live jobs.
    pub fn active_group_names(&self, after: &str, limit: usize) -> Vec<Arc<str>> {
        self.dependencies.groups.active_after(after).take(limit).cloned().collect()
    }

    /// Returns the jobs that wait for this live job because they depend on one of its groups.
    pub fn group_waiters_of(&self, id: JobId) -> Vec<JobId> {
        let groups = &self.dependencies.groups;
        let waiters: BTreeSet<JobId> = groups.groups_of(id).flat_map(|group| groups.waiters_after(group, id)).collect();
        waiters.into_iter().collect()
    }

    pub(crate) fn group_counts(&self, rows: &dyn RowReader, name: &str) -> GroupCounts {
        self.group(rows, name, |_| true).unwrap_or_default().counts
    }

    pub(crate) fn group_totals(&self, rows: &dyn RowReader, name: &Arc<str>) -> Option<Box<GroupTotals>> {
        match self.changes.read(rows, &RowKey::GroupTotals(name.clone())) {
            Some(Row::GroupTotals(totals)) => Some(totals),
            _ => None,
        }
    }
}
