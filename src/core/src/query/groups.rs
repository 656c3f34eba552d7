//! Summarizes groups from their counters, without reading their jobs.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use raftq_types::{
    ids::{JobId, WallMs},
    totals::Ends,
};

pub use crate::state::group_counts::GroupCounts;
use crate::{
    query::group_names::NamedGroup,
    rows::{
        GroupTotals, RowReader, Scan, ScanKey, TypedKey,
        batches::{Batch, BatchId, Membership},
        keys,
    },
    state::{State, batches::Activity},
};

/// The source of the reason that a job receives when its group reaches the failure limit.
pub const MAX_FAILS_SOURCE: &str = "max_fails";

/// How many members are examined to find one that a token can see.
const ACTIVE_EXAMINED_MAX: usize = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupSummary {
    pub counts: GroupCounts,
    /// When the earliest of the finished jobs started.
    pub started_at: Option<WallMs>,
    pub last_finished_at: Option<WallMs>,
}

impl State {
    /// Returns whether no user and no run has a batch in the group. Always false while empty submissions create none.
    pub fn is_unknown_group(&self, rows: &dyn RowReader, name: &Arc<str>) -> bool {
        self.rules().groups_must_exist
            && self.batches_for(rows, name, None).is_empty()
            && self.group(rows, name, |_| true).is_none()
    }

    /// Like [`Self::group_for`], for a user without members.
    pub fn group(&self, rows: &dyn RowReader, name: &str, in_scope: impl Fn(&str) -> bool) -> Option<GroupSummary> {
        self.group_for(rows, name, None, in_scope)
    }

    /// Like [`Self::summarize_group`], for what the name means to `user` outside a run.
    pub fn group_for(
        &self,
        rows: &dyn RowReader,
        name: &str,
        user: Option<&str>,
        in_scope: impl Fn(&str) -> bool,
    ) -> Option<GroupSummary> {
        self.summarize_group(rows, &self.named_group(rows, name, user, None), in_scope)
    }

    /// Counts only the members in the queues that `in_scope` accepts, and returns `None` if there are none, unless the
    /// batch was declared and is still empty.
    pub fn summarize_group(
        &self,
        rows: &dyn RowReader,
        named: &NamedGroup,
        in_scope: impl Fn(&str) -> bool,
    ) -> Option<GroupSummary> {
        let NamedGroup { group: name, batches, .. } = named;
        let has_jobs = |summary: &GroupSummary| summary.counts.total() > 0;
        let is_declared_empty = |batch: &Batch| {
            self.batch_counts(batch, |_| true).total() == 0
                && self.changes.read(rows, keys::DeclaredBatch(batch.id)).is_some()
        };
        if !batches.is_empty() && batches.iter().all(is_declared_empty) {
            return Some(GroupSummary::default());
        }

        Some(self.summarize(rows, batches, &in_scope)).filter(has_jobs).or_else(|| {
            // Before feature level 16, a newer batch that is out of scope must not hide an older batch that is in scope.
            let summary = match &*self.current_batches(rows, name) {
                [] => self.legacy_group(rows, name, &in_scope),
                _ if self.rules().explicit_batches => return None,
                batches => self.summarize(rows, batches, &in_scope),
            };
            Some(summary).filter(has_jobs)
        })
    }

    /// Returns a member in scope that is ready, delayed or running, and so keeps these batches from settling.
    pub fn active_member(&self, batches: &[BatchId], in_scope: impl Fn(&str) -> bool) -> Option<JobId> {
        let index = &self.dependencies.batches;
        let lists = batches.iter().flat_map(|batch| [(*batch, Activity::Delayed), (*batch, Activity::Active)]);
        let members = lists.flat_map(|(batch, activity)| index.ranked_before(batch, activity, JobId(u64::MAX)));

        let is_counted = |place: &Membership| batches.contains(&place.batch) && place.is_in_group();
        members.take(ACTIVE_EXAMINED_MAX).find(|id| {
            self.job(*id).is_some_and(|job| in_scope(&job.shape.queue))
                && index.counted_memberships(*id).iter().any(is_counted)
        })
    }

    /// Summarizes the batches that a job's dependency on the group is bound to.
    pub fn awaited_group(&self, rows: &dyn RowReader, name: &Arc<str>, id: JobId, user: Option<&str>) -> GroupSummary {
        self.summarize(rows, &self.awaited_batches(rows, name, id, user), |_| true)
    }

    fn summarize(&self, rows: &dyn RowReader, batches: &[Batch], in_scope: impl Fn(&str) -> bool) -> GroupSummary {
        let mut summary = GroupSummary::default();
        for batch in batches {
            let counts = self.batch_counts(batch, &in_scope);
            summary.counts.add_live(&counts);
            summary.counts.add_finished(&Ends {
                success: counts.succeeded,
                error: counts.errors,
                canceled: counts.canceled,
            });

            if counts.total() > counts.live() {
                summary.started_at = summary.started_at.into_iter().chain(batch.started_at).min();
                summary.last_finished_at = summary.last_finished_at.max(Some(batch.last_finished_at));
            }
        }

        self.uncount_duplicates(rows, batches, in_scope, &mut summary.counts);
        summary
    }

    /// Returns the first `limit` groups whose names sort after `after`.
    pub fn group_names(&self, rows: &dyn RowReader, after: &str, limit: usize) -> Vec<Arc<str>> {
        let batches = self.changes.scan_from(rows, keys::CurrentBatch(after.into(), Arc::default()));
        let legacy_totals = self.changes.scan_from(rows, keys::GroupTotals(after.into()));

        let mut names = stored_names(batches, |keys::CurrentBatch(name, _)| name, after, limit);
        names.extend(stored_names(legacy_totals, |keys::GroupTotals(name)| name, after, limit));
        names.extend(self.active_group_names(after, limit));
        names.into_iter().take(limit).collect()
    }

    /// Like [`Self::group_names`], for the groups that have live jobs.
    pub fn active_group_names(&self, after: &str, limit: usize) -> Vec<Arc<str>> {
        self.dependencies.groups.active_after(after).take(limit).cloned().collect()
    }

    /// Returns the live jobs within this range of IDs whose own groups name the group, in ascending order.
    pub fn live_members(&self, group: &Arc<str>, ids: Range<JobId>) -> impl DoubleEndedIterator<Item = JobId> {
        self.dependencies.groups.members_in(group, ids)
    }

    /// Returns whether the dependency of job `id` at this position is a dependency on a group that waits for `member`.
    pub fn awaits_member(&self, id: JobId, position: u32, member: JobId) -> bool {
        let groups = &self.dependencies.groups;
        let batches = &self.dependencies.batches;
        let Some(wait) = batches.wait(id, position) else {
            return member < id
                && groups.awaited_group(id, position).is_some_and(|group| groups.contains(group, member));
        };
        let is_awaited =
            |membership: Membership| wait.batches.contains(&membership.batch) && membership.rank(member) < id;
        batches.counted_memberships(member).into_iter().any(is_awaited)
    }

    pub(crate) fn group_counts(&self, rows: &dyn RowReader, name: &str) -> GroupCounts {
        self.group(rows, name, |_| true).unwrap_or_default().counts
    }

    pub(crate) fn group_totals(&self, rows: &dyn RowReader, name: &Arc<str>) -> Option<Box<GroupTotals>> {
        self.changes.read(rows, keys::GroupTotals(name.clone()))
    }
}

/// Returns the first `limit` distinct group names in the keys of a scan, other than `after`.
fn stored_names<K: TypedKey + ScanKey>(
    scan: Scan<K>,
    name_of: fn(K) -> Arc<str>,
    after: &str,
    limit: usize,
) -> BTreeSet<Arc<str>> {
    let mut names = BTreeSet::new();
    scan.visit_while(|key, _| {
        let name = name_of(key);
        if *name != *after {
            names.insert(name);
        }
        names.len() < limit
    });
    names
}
