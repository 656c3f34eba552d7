//! Keeps the results that a live job can read, beyond the retention policy. Applies since feature level 13.
//!
//! Retention takes the oldest jobs from an index, so a job that it must spare leaves that index until the callback has
//! ended. Skipping the job instead would make every later tick read it again.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    ids::{JobId, WallMs},
    job::Job,
};

use crate::{
    context::ApplyContext,
    rows::{batches::BatchId, keys},
};

impl ApplyContext<'_> {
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

    /// Returns a live job that depends on this job by ID. Applies since feature level 14.
    pub fn reader_by_id(&self, id: JobId) -> Option<JobId> {
        self.state.dependencies.inputs.last_reader(id).filter(|_| self.state.rules().dependencies_follow_repairs)
    }

    /// Hides an archived job from retention until `reader` has ended.
    pub fn retain_input(&mut self, id: JobId, ended_at: WallMs, reader: JobId) {
        let state = &mut *self.state;
        state.ended_index.remove_archived(&mut state.changes, self.rows, ended_at, id);
        state.changes.mark(keys::RetainedInput(reader, id));
        state.dependencies.batches.add_retained_input(reader, id);
    }

    /// Hands up to `limit` inputs of a reader that has ended back to retention. Returns them, or `None` if no reader has
    /// ended.
    pub fn release_next_inputs(&mut self, limit: usize) -> Option<Vec<JobId>> {
        let reader = *self.state.dependencies.batches.ended_readers.pending.first()?;
        let inputs = self.retained_inputs(JobId(reader), limit);
        if inputs.len() < limit {
            self.state.dependencies.batches.ended_readers.pending.remove(&reader);
        }

        for &id in &inputs {
            self.state.changes.delete(keys::RetainedInput(JobId(reader), id));
            // A user may have deleted or retried the job in the meantime.
            let archived = self.finished_job(id).filter(|job| job.archived);
            if let Some((job, ended_at)) = archived.as_ref().and_then(|job| Some((job, job.ended_at.time()?))) {
                self.index_for_queue_retention(job);
                let state = &mut *self.state;
                state.ended_index.add_archived(&mut state.changes, self.rows, ended_at, id);
            }
        }

        if let Some(&last) = inputs.last() {
            let next = self.read_retained_inputs(JobId(reader), last, 1).pop();
            let firsts = &mut self.state.dependencies.batches.first_retained_inputs;
            firsts.remove(&JobId(reader));
            firsts.extend(next.map(|next| (JobId(reader), next)));
        }
        Some(inputs)
    }

    pub(super) fn start_reading_batches(&mut self, id: JobId, bindings: &[(Arc<str>, BatchId)]) {
        if self.state.rules().membership_defines_batches {
            for (_, batch) in bindings {
                self.state.changes.mark(keys::BatchReader(*batch, id));
                self.state.dependencies.batches.readers.insert((*batch, id));
            }
        }
    }

    /// Call this when a job finishes or is deleted.
    pub(super) fn stop_reading_batches(&mut self, job: &Job) {
        if !self.state.rules().membership_defines_batches || !job.extras().waits {
            return;
        }
        let bindings = self.state.bindings(self.rows, job.id);
        for (_, batch) in &bindings {
            self.state.changes.delete(keys::BatchReader(*batch, job.id));
            self.state.dependencies.batches.readers.remove(&(*batch, job.id));
        }

        let can_have_inputs = !bindings.is_empty() || self.state.rules().dependencies_follow_repairs;
        if can_have_inputs && !self.retained_inputs(job.id, 1).is_empty() {
            self.state.dependencies.batches.ended_readers.pending.insert(job.id.0);
        }
    }

    /// Returns a live callback of the batch whose ID is above `rank`.
    pub(super) fn first_reader(&self, batch: BatchId, rank: JobId) -> Option<JobId> {
        let first = JobId(rank.0 + 1);
        let index = &self.state.dependencies.batches;
        let reader = if self.state.rules().splits_preserve_results {
            index.readers.range((batch, first)..=(batch, JobId(u64::MAX))).next().map(|(_, id)| *id)
        } else {
            self.scan_first_reader(batch, first)
        };

        // A callback that was submitted at feature level 12 has no row.
        reader.or_else(|| index.callbacks(batch, first..=JobId(u64::MAX)).next().map(|(id, ..)| id))
    }

    fn has_readers(&self) -> bool {
        let index = &self.state.dependencies.batches;
        if !self.state.rules().membership_defines_batches || index.last_id == 0 {
            return false;
        }
        let has_rows = if self.state.rules().splits_preserve_results {
            !index.readers.is_empty()
        } else {
            self.scan_for_any_reader()
        };
        has_rows || index.has_callbacks()
    }

    fn retained_inputs(&self, reader: JobId, limit: usize) -> Vec<JobId> {
        if !self.state.rules().splits_preserve_results {
            return self.scan_retained_inputs(reader, limit);
        }
        let first = self.state.dependencies.batches.first_retained_inputs.get(&reader);
        first.map_or_else(Vec::new, |first| self.read_retained_inputs(reader, *first, limit))
    }

    /// Feature level 14 does not charge for these rows. Releasing an input pays for deleting its row.
    fn read_retained_inputs(&self, reader: JobId, first: JobId, limit: usize) -> Vec<JobId> {
        let inputs = self.state.changes.scan_prefix(self.rows, keys::RetainedInput(reader, first));
        inputs.uncharged().map_first(limit, |keys::RetainedInput(_, id), ()| id)
    }
}
