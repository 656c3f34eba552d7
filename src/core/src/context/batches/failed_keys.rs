//! Finds the failures that a resubmission supersedes, by group and unique key.

use std::sync::Arc;

use raftq_types::ids::JobId;

use super::{BatchQueries, Batches};
use crate::{
    rows::{
        batches::{Batch, BatchId, Membership},
        keys,
    },
    state::batches::Activity,
};

impl Batches<'_, '_> {
    /// Supersedes the failures with this unique key that are older than job `successor`, and returns their places.
    pub(super) fn supersede_failures(&mut self, group: &Arc<str>, key: &Arc<str>, successor: JobId) -> Vec<Membership> {
        let older = self.queries().failures_with_key(group, key).into_iter().filter(|(failed, _)| *failed < successor);
        older.map(|(failed, membership)| self.give_up_place(failed, membership, Some(successor))).collect()
    }

    /// Records the newest finished failure with this key in a batch. Feature level 12 keeps only one per group.
    pub(super) fn add_failed_key(&mut self, group: &Arc<str>, key: &Arc<str>, id: JobId, membership: Membership) {
        let mut failures = Vec::new();
        if self.rules.membership_defines_batches {
            failures = self.queries().read_failed_key(group, key);
            failures.retain(|(_, other)| {
                let is_repairable = |batch: Batch| {
                    self.queries().is_current_or_next(&batch)
                        && (batch.run_key.is_none() || self.can_run_submit(batch.id))
                };
                other.batch != membership.batch && is_repairable(self.batch(other.batch))
            });
        }
        failures.push((id, membership));
        self.write_failed_key(group, key, failures);
    }

    /// Forgets the failure of job `id` in a batch. A newer failure with the same key remains.
    pub(super) fn remove_failed_key(&mut self, group: &Arc<str>, key: &Arc<str>, id: JobId, batch: BatchId) {
        let mut failures = self.queries().read_failed_key(group, key);
        if let Some(position) =
            failures.iter().position(|(failed, membership)| *failed == id && membership.batch == batch)
        {
            failures.remove(position);
            self.write_failed_key(group, key, failures);
        }
    }

    fn can_run_submit(&self, batch: BatchId) -> bool {
        self.has_live_run(batch) || self.index().first_rank(batch, Activity::Active).is_some()
    }

    fn write_failed_key(&mut self, group: &Arc<str>, key: &Arc<str>, failures: Vec<(JobId, Membership)>) {
        self.context
            .state
            .changes
            .set(keys::FailedKey(group.clone(), key.clone()), (!failures.is_empty()).then_some(failures));
    }
}

impl BatchQueries<'_, '_> {
    /// Returns the failures with this unique key in the current batches that the request may change. Older batches are
    /// left alone, because a recurring batch reuses its keys.
    pub(super) fn failures_with_key(&self, group: &Arc<str>, key: &Arc<str>) -> Vec<(JobId, Membership)> {
        let mut failures = Vec::new();
        if let Some(id) =
            self.context.state.indexes.job_with_unique_key(key).filter(|id| self.context.state.live[id].has_failed())
        {
            let counted = self.context.state.dependencies.batches.counted_memberships(id);
            failures.extend(
                counted.into_iter().filter(|membership| membership.is_in_group()).map(|membership| (id, membership)),
            );
        }
        failures.extend(self.read_failed_key(group, key));

        // Only a run repairs its own batch.
        if let Some(own) =
            self.context.batch_scope.run_batches.get(group).filter(|_| self.context.state.rules().runs_own_jobs)
        {
            failures.retain(|(_, membership)| membership.batch == *own);
        } else if self.context.state.rules().explicit_batches {
            failures.retain(|(_, membership)| self.context.state.run_of(self.context.rows, membership.batch).is_none());
        }
        failures.retain(|(_, membership)| {
            let batch = self.batch(membership.batch);
            batch.group == *group && self.is_current_or_next(&batch) && self.can_change_batch(&batch)
        });
        failures
    }

    fn read_failed_key(&self, group: &Arc<str>, key: &Arc<str>) -> Vec<(JobId, Membership)> {
        self.context.read(keys::FailedKey(group.clone(), key.clone())).unwrap_or_default()
    }
}
