//! Keeps the results that a live job can read, beyond the retention policy. Applies since feature level 13.
//!
//! Retention takes the oldest jobs from an index, so a job that it must spare leaves that index until the callback has
//! ended. Skipping the job instead would make every later tick read it again.

use raftq_types::ids::{JobId, WallMs};

use crate::{context::ApplyContext, rows::keys};

impl ApplyContext<'_> {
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

    pub(super) fn retained_inputs(&self, reader: JobId, limit: usize) -> Vec<JobId> {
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
