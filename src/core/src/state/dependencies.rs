//! Dependencies between jobs, and the outcomes that are known so far (docs/guides/pipelines.md, Dependencies).
//!
//! When a job finishes, its outcome is stored with each dependent, and later changes to the finished job do not affect
//! the stored outcome. A finished job wakes exactly its dependents. If that finishes a dependent, the wakeup cascades
//! through a work list instead of recursion. One entry wakes a bounded number of jobs, and the next tick continues. The
//! work list is stored in rows, so it survives a restart and the deletion of the finished job.
//!
//! A suspended job has not finished, but suspending a job wakes the dependents that wait for its failure, such as
//! cleanup jobs.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use raftq_types::{
    ids::JobId,
    job::{Dependency, FinalStatuses, Job, Status, dependency::group_dependencies},
};

use crate::{
    rows::{RowChanges, RowReader, TypedRows, keys},
    state::{
        batches::{BatchIndex, BatchWait},
        groups::GroupIndex,
        inputs::InputIndex,
        live_bytes,
    },
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DependencyIndex {
    /// Dependencies of live jobs that have any.
    deps: BTreeMap<JobId, Box<[Dependency]>>,
    /// The [memory](live_bytes) of `deps` and their indexes.
    bytes: u64,
    /// Pairs of a job and a dependent that has not received the job's outcome yet.
    dependents: BTreeSet<(JobId, JobId)>,
    /// The subset of `dependents` that waits for the job to fail.
    for_failure: BTreeSet<(JobId, JobId)>,
    /// The work list: finished or suspended jobs that still have dependents to wake. A job that has continued as
    /// another job is listed as `Running`.
    waking: BTreeMap<JobId, Status>,
    pub(crate) inputs: InputIndex,
    pub groups: GroupIndex,
    pub batches: BatchIndex,
}

/// The result of processing one item of the work list.
pub enum Wakeup {
    /// The dependent has received an outcome, and may have nothing left to wait for.
    Delivered { dependent: JobId },
    /// The job has continued as another job, to which the caller must [redirect](DependencyIndex::redirect) the dependent.
    Continued { job: JobId, dependent: JobId },
}

impl DependencyIndex {
    pub fn load(rows: &dyn RowReader, live: &BTreeMap<JobId, Box<Job>>) -> Self {
        let mut index = DependencyIndex::default();
        for (id, _) in live.iter().filter(|(_, job)| job.extras().waits) {
            let Some(deps) = rows.read(keys::Dependencies(*id)) else { panic!("job {id} lost its dependencies") };
            index.add(*id, deps);
        }
        rows.scan_all().for_each(|keys::Waking(id), status| {
            index.waking.insert(id, status);
        });
        index.inputs.load_moves(rows);

        // Waiters and counts are derived from the live jobs, once their groups and batches are loaded.
        index.groups = GroupIndex::load(rows);
        index.batches = BatchIndex::load(rows);
        let jobs: Vec<JobId> = index.deps.keys().copied().collect();
        jobs.into_iter().for_each(|id| index.await_groups(&RowChanges::default(), rows, id));
        live.values().for_each(|job| index.count(job));
        index.batches.load_work(rows);

        // Failure callbacks were already checked when the last request completed.
        while index.groups.pop_changed_with_callbacks().is_some() {}
        index
    }

    /// Registers a job as a waiter for its pending group dependencies. Only the spec contains the group names.
    pub fn await_groups(&mut self, changes: &RowChanges, rows: &dyn RowReader, id: JobId) {
        let pending = self.for_job(id).iter().filter(|dep| dep.is_pending());
        let open: BTreeMap<u32, FinalStatuses> =
            pending.filter_map(|dep| Some((dep.group_position()?, dep.accept))).collect();
        if open.is_empty() {
            return;
        }

        let spec = changes.read(rows, keys::Spec(id)).expect("a live job has a spec").spec;
        let bindings = changes.read(rows, keys::AwaitedBatches(id)).unwrap_or_default();
        for (position, group) in group_dependencies(&spec).filter(|(position, _)| open.contains_key(position)) {
            let accept = open[&position];
            let batches: Vec<_> =
                bindings.iter().filter(|(bound_group, _)| *bound_group == group).map(|(_, batch)| *batch).collect();
            if !accept.is_empty() && !batches.is_empty() {
                self.batches.add_wait(id, position, BatchWait { group, batches, accept });
                continue;
            }

            // Any other dependency waits for the group as a whole.
            if accept.wants_failure() {
                self.groups.add_failure_callback(id, group.clone());
            }
            self.groups.add_waiter(id, position, group);
        }
    }

    /// Adds a live job to the counts of its groups and batches, which exclude a job while it changes.
    pub fn count(&mut self, job: &Job) {
        if self.may_be_member(job.id) {
            self.groups.count(job);
            self.batches.count(job);
        }
    }

    pub fn uncount(&mut self, job: &Job) {
        if self.may_be_member(job.id) {
            self.groups.uncount(job);
            self.batches.uncount(job);
        }
    }

    /// Every change recounts its job, and this is much cheaper than listing the groups and batches of a job with none.
    fn may_be_member(&self, id: JobId) -> bool {
        self.groups.may_contain(id) || self.batches.may_contain(id)
    }

    pub fn has_pending(&self, id: JobId) -> bool {
        self.for_job(id).iter().any(Dependency::is_pending)
    }

    /// Returns the live jobs in this range that have dependencies.
    pub fn jobs_in(&self, ids: Range<JobId>) -> impl Iterator<Item = JobId> {
        self.deps.range(ids).map(|(id, _)| *id)
    }

    /// Returns the group of a pending dependency.
    pub fn awaited_group(&self, id: JobId, position: u32) -> Option<&Arc<str>> {
        self.groups.awaited_group(id, position).or_else(|| Some(&self.batches.wait(id, position)?.group))
    }

    /// Adds the dependencies of a job that is now live.
    pub fn add(&mut self, id: JobId, deps: Box<[Dependency]>) {
        let open = deps.iter().filter(|dep| dep.outcome.is_none() && dep.group_position().is_none());
        self.for_failure.extend(open.clone().filter(|dep| dep.accept.wants_failure()).map(|dep| (dep.on, id)));
        self.dependents.extend(open.map(|dep| (dep.on, id)));
        self.inputs.add(id, &deps);
        self.bytes += live_bytes::of_dependencies(&deps);
        let replaced = self.deps.insert(id, deps);
        self.bytes -= replaced.map_or(0, |deps| live_bytes::of_dependencies(&deps));
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Removes the dependencies of a job that is no longer live.
    pub fn remove(&mut self, id: JobId) -> Option<Box<[Dependency]>> {
        let deps = self.deps.remove(&id)?;
        self.groups.remove_waiter(id);
        self.batches.remove_waits(id);
        self.remove_edges(id, &deps);
        Some(deps)
    }

    /// Replaces a job's dependencies with a list that has the same dependencies on groups.
    pub(crate) fn replace_targets(&mut self, changes: &mut RowChanges, id: JobId, deps: Box<[Dependency]>) {
        let old = self.deps.remove(&id).expect("a dependent has dependencies");
        self.remove_edges(id, &old);

        changes.put(keys::Dependencies(id), deps.clone());
        self.add(id, deps);
    }

    fn remove_edges(&mut self, id: JobId, deps: &[Dependency]) {
        self.bytes -= live_bytes::of_dependencies(deps);
        for dep in deps {
            self.dependents.remove(&(dep.on, id));
            self.for_failure.remove(&(dep.on, id));
            self.inputs.remove(dep.on, id);
        }
    }

    /// Records that a job failed and was suspended, and schedules wakeups for the dependents that wait for its failure.
    pub fn on_failed(&mut self, changes: &mut RowChanges, id: JobId) {
        if dependents_in(&self.for_failure, id).next().is_some() {
            self.waking.insert(id, Status::Suspended);
            changes.put(keys::Waking(id), Status::Suspended);
        }
    }

    /// Records that a suspended job was requeued. Dependents that were not woken yet continue to wait.
    pub fn on_requeued(&mut self, changes: &mut RowChanges, id: JobId) {
        if self.waking.get(&id) == Some(&Status::Suspended) {
            self.waking.remove(&id);
            changes.delete(keys::Waking(id));
        }
    }

    /// Records that a job finished, and schedules wakeups for its dependents.
    pub fn on_finished(&mut self, changes: &mut RowChanges, id: JobId, status: Status) {
        if self.dependents_of(id).next().is_some() {
            self.waking.insert(id, status);
            changes.put(keys::Waking(id), status);
        }
    }

    /// Returns the dependents that have not received this job's outcome yet.
    pub fn dependents_of(&self, id: JobId) -> impl Iterator<Item = JobId> {
        dependents_in(&self.dependents, id)
    }

    pub fn for_job(&self, id: JobId) -> &[Dependency] {
        self.deps.get(&id).map_or(&[], |deps| deps)
    }

    pub fn is_waking(&self, id: JobId) -> bool {
        self.waking.contains_key(&id)
    }

    /// Returns whether both indexes hold the same dependencies.
    pub fn has_same_index(&self, other: &Self) -> bool {
        (&self.deps, &self.dependents) == (&other.deps, &other.dependents)
            && self.inputs.has_same_readers(&other.inputs)
    }

    /// Returns whether the next tick has dependents to wake.
    pub fn has_pending_wakeups(&self) -> bool {
        !self.waking.is_empty() || self.inputs.has_moves() || self.groups.has_ready() || self.batches.has_work()
    }

    /// Delivers the outcome of the first job on the work list to one dependent.
    pub fn resolve_next(&mut self, changes: &mut RowChanges) -> Option<Wakeup> {
        loop {
            let (id, status) = self.waking.first_key_value().map(|(id, status)| (*id, *status))?;
            let is_suspended = status == Status::Suspended;
            let edges = if is_suspended { &self.for_failure } else { &self.dependents };
            let Some(dependent) = dependents_in(edges, id).next() else {
                self.waking.remove(&id);
                changes.delete(keys::Waking(id));
                continue;
            };

            // A continued job has no outcome of its own to deliver.
            if status == Status::Running {
                return Some(Wakeup::Continued { job: id, dependent });
            }

            self.for_failure.remove(&(id, dependent));
            let deps = self.deps.get_mut(&dependent).expect("a dependent has dependencies");
            // Preserve known outcomes. After a requeue, one op can have the outcome of a job that another op still
            // waits for.
            let open = deps.iter_mut().filter(|dep| dep.on == id && dep.is_pending());
            for dep in open.filter(|dep| !is_suspended || dep.accept.wants_failure()) {
                dep.outcome = Some(if is_suspended { Status::Error } else { status });
            }

            // A suspended job can still succeed, so the dependent may need to be woken again.
            if !deps.iter().any(|dep| dep.on == id && dep.is_pending()) {
                self.dependents.remove(&(id, dependent));
            }
            changes.put(keys::Dependencies(dependent), deps.clone());
            return Some(Wakeup::Delivered { dependent });
        }
    }

    /// Makes a dependent wait for job `new` instead of job `old`.
    pub fn redirect(&mut self, changes: &mut RowChanges, dependent: JobId, old: JobId, new: JobId) {
        let mut deps: Box<[Dependency]> = self.for_job(dependent).into();
        deps.iter_mut().filter(|dep| dep.on == old && dep.is_pending()).for_each(|dep| dep.on = new);
        self.replace_targets(changes, dependent, deps);
    }

    /// Delivers the outcome of a group to one of its waiters.
    pub fn resolve_group(&mut self, changes: &mut RowChanges, group: &Arc<str>, id: JobId, outcome: Status) {
        let positions = self.groups.stop_waiting(id, group);
        let deps = self.deps.get_mut(&id).expect("a job that waits for a group has dependencies");
        for dep in deps.iter_mut().filter(|dep| dep.group_position().is_some_and(|at| positions.contains(&at))) {
            dep.outcome = Some(dep.accept.group_outcome(|| outcome));
        }
        changes.put(keys::Dependencies(id), deps.clone());
    }

    /// Delivers the outcome of its batches to one dependency.
    pub fn resolve_batches(
        &mut self,
        changes: &mut RowChanges,
        id: JobId,
        position: u32,
        outcome: Status,
    ) -> BatchWait {
        let deps = self.deps.get_mut(&id).expect("a callback has dependencies");
        deps.iter_mut()
            .filter(|dep| dep.group_position() == Some(position))
            .for_each(|dep| dep.outcome = Some(outcome));
        changes.put(keys::Dependencies(id), deps.clone());
        self.batches.remove_wait(id, position)
    }

    /// Tells the failure callbacks of a group that the group has failed, and returns them.
    pub fn resolve_group_failure(&mut self, changes: &mut RowChanges, group: &Arc<str>) -> Vec<JobId> {
        let callbacks: Vec<JobId> = self.groups.failure_callbacks_of(group).collect();
        callbacks.iter().for_each(|id| self.resolve_group(changes, group, *id, Status::Error));
        callbacks
    }
}

fn dependents_in(edges: &BTreeSet<(JobId, JobId)>, id: JobId) -> impl Iterator<Item = JobId> {
    edges.range((id, JobId(0))..=(id, JobId(u64::MAX))).map(|(_, dependent)| *dependent)
}
