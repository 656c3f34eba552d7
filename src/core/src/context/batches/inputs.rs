//! Knows which live callbacks read a batch, so that retention spares its members. Applies since feature level 13.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{ids::JobId, job::Job};

use super::Batches;
use crate::rows::{batches::BatchId, keys};

impl Batches<'_, '_> {
    /// Finds the finished jobs that are inputs of a live callback, and returns that callback for each.
    pub fn readers_of(&self, mut ids: Vec<JobId>) -> BTreeMap<JobId, JobId> {
        let mut readers = BTreeMap::new();
        if !self.has_readers() {
            return readers;
        }
        ids.sort_unstable();

        // Most batches have no live callback, so each batch is checked once before its members are.
        let mut is_read = BTreeMap::new();
        for (id, mut memberships) in self.stored_memberships_of_each(&ids) {
            memberships.retain(|membership| {
                let has_reader = || self.first_reader(membership.batch, JobId(0)).is_some();
                membership.is_counted()
                    && membership.has_result()
                    && *is_read.entry(membership.batch).or_insert_with(has_reader)
            });
            let reader =
                memberships.iter().find_map(|membership| self.first_reader(membership.batch, membership.rank(id)));
            readers.extend(reader.map(|reader| (id, reader)));
        }
        readers
    }

    pub(super) fn start_reading_batches(&mut self, id: JobId, bindings: &[(Arc<str>, BatchId)]) {
        if self.rules.membership_defines_batches {
            for (_, batch) in bindings {
                self.context.state.changes.mark(keys::BatchReader(*batch, id));
                self.index_mut().readers.insert((*batch, id));
            }
        }
    }

    /// Call this when a job finishes or is deleted.
    pub(super) fn stop_reading_batches(&mut self, job: &Job) {
        if !self.rules.membership_defines_batches || !job.extras().waits {
            return;
        }
        let bindings = self.context.state.bindings(self.rows, job.id);
        for (_, batch) in &bindings {
            self.context.state.changes.delete(keys::BatchReader(*batch, job.id));
            self.index_mut().readers.remove(&(*batch, job.id));
        }

        let can_have_inputs = !bindings.is_empty() || self.rules.dependencies_follow_repairs;
        if can_have_inputs && !self.context.retained_inputs(job.id, 1).is_empty() {
            self.index_mut().ended_readers.pending.insert(job.id.0);
        }
    }

    /// Returns a live callback of the batch whose ID is above `rank`.
    pub(super) fn first_reader(&self, batch: BatchId, rank: JobId) -> Option<JobId> {
        let first = JobId(rank.0 + 1);
        let index = self.index();
        let reader = if self.rules.splits_preserve_results {
            index.readers.range((batch, first)..=(batch, JobId(u64::MAX))).next().map(|(_, id)| *id)
        } else {
            self.context.scan_first_reader(batch, first)
        };

        // A callback that was submitted at feature level 12 has no row.
        reader.or_else(|| index.callbacks(batch, first..=JobId(u64::MAX)).next().map(|(id, ..)| id))
    }

    fn has_readers(&self) -> bool {
        let index = self.index();
        if !self.rules.membership_defines_batches || index.last_id == 0 {
            return false;
        }
        let has_rows = if self.rules.splits_preserve_results {
            !index.readers.is_empty()
        } else {
            self.context.scan_for_any_reader()
        };
        has_rows || index.has_callbacks()
    }
}
