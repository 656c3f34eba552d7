//! Queries on the open waits of workflows.

use raftq_types::{ids::JobId, workflow::Child};

use crate::state::State;

impl State {
    /// Returns whether the queue has a job that could use the slot of a run that is only waiting.
    pub fn has_ready_jobs(&self, queue: &str) -> bool {
        !self.is_paused(queue) && self.indexes.ready(queue).next().is_some()
    }

    /// Returns the unfinished jobs that this job's steps wait for.
    pub fn awaited_children(&self, id: JobId) -> impl Iterator<Item = Child> {
        self.waits.children_of(id)
    }

    /// Returns whether a child is canceled once the jobs for which `has_ended` holds have ended.
    pub fn is_orphaned_by(&self, child: JobId, has_ended: impl Fn(JobId) -> bool) -> bool {
        let is_abandoned = || self.waits.slots_of(child).all(|(step, _)| has_ended(step.job));
        self.waits.is_step_child(child) && is_abandoned()
    }
}
