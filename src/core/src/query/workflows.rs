//! Queries on workflows and their open waits.

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{ids::JobId, workflow::Child};

use crate::{query::read_budget, state::State};

impl State {
    /// Returns the workflows of each queue whose code has diverged from their history.
    pub fn diverged_jobs(&self) -> impl Iterator<Item = (&Arc<str>, &BTreeSet<JobId>)> {
        self.indexes.queues().map(|(queue, index)| (queue, &index.diverged))
    }

    /// Returns the workflows of each queue that have failed to undo their steps.
    pub fn failed_undos(&self) -> impl Iterator<Item = (&Arc<str>, &BTreeSet<JobId>)> {
        self.indexes.queues().map(|(queue, index)| (queue, &index.failed_undos))
    }

    /// Returns whether the queue has a job that could use the slot of a run that is only waiting.
    pub fn has_ready_jobs(&self, queue: &str) -> bool {
        !self.is_paused(queue) && self.indexes.ready(queue).next().is_some()
    }

    /// Returns the unfinished jobs that this job's steps wait for.
    pub fn awaited_children(&self, id: JobId) -> impl Iterator<Item = Child> {
        self.waits.children_of(id).inspect(|_| read_budget::charge(read_budget::EDGE))
    }

    /// Returns the jobs whose steps wait for this job, once for each wait.
    pub fn waiting_parents(&self, child: JobId) -> impl Iterator<Item = JobId> {
        self.waits.slots_of(child).map(|(step, _)| step.job).inspect(|_| read_budget::charge(read_budget::EDGE))
    }

    /// Returns how many waits must be abandoned before this job is canceled, or `None` if no step created the job.
    pub fn waits_until_orphaned(&self, child: JobId) -> Option<usize> {
        self.waits.is_step_child(child).then(|| self.waiting_parents(child).count())
    }
}
