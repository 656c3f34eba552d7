//! Tells batches on whose behalf a part of a request runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{command::BatchItem, ids::JobId, job::Origin};

use super::implicit_batches::InheritedPlaces;
use crate::{
    context::ApplyContext,
    rows::batches::{BatchId, Lineage},
};

/// The job whose children are being submitted.
#[derive(Clone, Copy, Debug)]
pub enum Parent {
    Finishing(JobId),
    /// The only child is the job's continuation.
    Continuing(JobId),
    /// The job finished earlier, and its children were deferred.
    Deferred(JobId),
    /// A step of the job waits for the children.
    Step(JobId),
}

/// What batches need to remember during one request.
#[derive(Default)]
pub struct BatchScope {
    pub(super) parent: Option<Parent>,
    /// The newest job that existed before the list that is being resubmitted.
    pub(super) last_job_before_list: Option<JobId>,
    pub(super) inherited_places: InheritedPlaces,
    /// Jobs with a failure limit that have begun to wait.
    pub(super) arrivals: BTreeSet<JobId>,
    /// The batches of the run that submits the current job, by group.
    pub(super) run_batches: BTreeMap<Arc<str>, BatchId>,
    /// Whether retention is deleting jobs.
    pub(super) is_retention: bool,
    /// The last job that submitted jobs and its schedule, so that its spec is read only once.
    pub(super) last_sender: Option<(JobId, Option<Arc<str>>)>,
    /// The same for the lineage that it passes on.
    pub(super) last_lineage: Option<(JobId, Lineage)>,
    /// The jobs that have begun to wait again since the last [`crate::commands::settle`].
    pub(super) waiting_again: Vec<JobId>,
}

impl ApplyContext<'_> {
    /// Runs `submit`, and treats the jobs that it creates as the children of `parent`.
    pub fn with_parent<T>(&mut self, parent: Parent, submit: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.batch_scope.parent.replace(parent);
        let result = submit(self);
        self.batch_scope.parent = outer;
        result
    }

    /// Returns the job that submits the current job, either as a child or while it is running.
    pub fn sender(&self, origin: Option<Origin>) -> Option<JobId> {
        match (self.batch_scope.parent, origin) {
            (Some(Parent::Finishing(id) | Parent::Continuing(id) | Parent::Deferred(id) | Parent::Step(id)), _) => {
                Some(id)
            }
            (None, Some(Origin::RunningJob(id))) => self.live_job(id)?.lease().map(|_| id),
            (None, _) => None,
        }
    }

    /// Runs `submit`. A list states which of its jobs precede its callbacks, so its later jobs do not outdate them.
    pub fn as_one_list<T>(&mut self, jobs: &[BatchItem], submit: impl FnOnce(&mut Self) -> T) -> T {
        self.batch_scope.last_job_before_list = Some(self.state.counters.last_job);
        self.batches().continue_keyed_batches(jobs);
        let result = submit(self);
        self.batch_scope.last_job_before_list = None;
        result
    }

    /// Runs `change` with the group's batch of the run that `sender` belongs to as the current batch.
    pub fn in_run_of<T>(&mut self, sender: Option<JobId>, group: &Arc<str>, change: impl FnOnce(&mut Self) -> T) -> T {
        let owner = self.batches().requesting_owner();
        sender.inspect(|sender| self.batches().enter_run_batch(*sender, group, &owner));
        let result = change(self);
        self.batches().leave_run();
        result
    }

    /// Runs `delete`, and lets each batch go with its last job.
    pub fn as_retention(&mut self, delete: impl FnOnce(&mut Self)) {
        self.batch_scope.is_retention = self.state.rules().explicit_batches;
        delete(self);
        self.batch_scope.is_retention = false;
    }
}
