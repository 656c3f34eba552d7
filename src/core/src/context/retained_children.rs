//! Keeps the children that a retry of their parent needs, beyond the retention policy. Applies since feature level 15.
//!
//! A retry submits a deleted child again, which repeats the work that the child had finished. Such a child therefore
//! stays like an input of its parent, until the parent succeeds or is deleted.

use raftq_types::{
    ids::JobId,
    job::{Job, Status},
};

use crate::{context::ApplyContext, rows::keys};

impl ApplyContext<'_> {
    /// Returns the workflow whose retry would continue this finished job, or use the result of its repair.
    pub fn parent_that_needs(&self, job: &Job) -> Option<JobId> {
        if !self.state.rules().retention_spares_children || !self.has_work_to_keep(job) {
            return None;
        }

        // The parent of a continuation is its predecessor.
        let id = job.failure_owner().or_else(|| self.spec(job.chain().unwrap_or(job.id))?.parent)?;
        let found = self.find_unchecked(id)?;
        let parent = found.job();
        let has_steps = parent.workflow().is_some_and(|workflow| workflow.steps > 0);
        (has_steps && parent.status() != Status::Success).then_some(id)
    }

    /// Returns whether this orphan may have done work, which its step will not learn of before a retry.
    pub fn outlives_step(&self, orphan: &Job) -> bool {
        let has_begun = orphan.lease().is_some() || orphan.started_at.time().is_some();
        has_begun && self.state.rules().retention_spares_children
    }

    /// Returns a workflow's children to retention. Call this when the workflow succeeds or is deleted.
    pub fn release_retained_children(&mut self, parent: JobId) {
        let has_retained_jobs = self.state.dependencies.batches.first_retained_inputs.contains_key(&parent);
        if has_retained_jobs && self.state.rules().retention_spares_children {
            self.state.dependencies.batches.ended_readers.pending.insert(parent.0);
        }
    }

    /// A step stores the result of a child that succeeds in time, and a job that has done nothing can start over.
    fn has_work_to_keep(&self, job: &Job) -> bool {
        if job.extras().outlived_step {
            return true;
        }
        if job.status() == Status::Success {
            // Most jobs succeed in their first attempt, and deleting those must not cost another read.
            let has_run_twice = job.ops.iter().any(|op| op.runs.as_ref().is_some_and(|runs| runs.recorded > 1));
            return (has_run_twice || job.has_steps())
                && self.read(keys::Counts(job.id)).is_some_and(|counts| counts.requeues > 0);
        }
        job.has_steps() || job.chain().is_some() || (job.failure_owner().is_some() && job.current() > 0)
    }
}
