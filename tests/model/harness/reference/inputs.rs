//! The inputs of a job, which are the jobs that it depends on.
//!
//! When a job is replaced, its dependents switch to its successor. Retention does not delete an input while a live job
//! can still read its result.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::JobId,
    job::{JobRef, Status},
};

use super::{Dependency, Job, Model};

#[derive(Clone, Debug, Default)]
pub struct Inputs {
    /// The successor of each job that was replaced.
    pub successors: BTreeMap<JobId, JobId>,
    /// The failures that a resubmitted key repairs in this entry. Batches decide that, so the core supplies them.
    pub repairs: BTreeMap<JobId, JobId>,
    /// The replaced jobs whose dependents have yet to switch, each with the last dependent that was examined, if any.
    pub(super) pending_handovers: BTreeMap<JobId, Option<JobId>>,
    /// The jobs that the current request replaces.
    pub(super) outdated: Vec<JobId>,
    /// The successes that a resubmission no longer finds.
    pub forgotten: BTreeSet<JobId>,
    /// Pairs of a live job and an input that retention keeps for it.
    pub retained: BTreeSet<(JobId, JobId)>,
    /// The archived jobs that retention currently ignores.
    pub exempt_from_deletion: BTreeSet<JobId>,
    /// The exempt jobs that have asked to be deleted on success.
    pub deferred_removals: BTreeSet<JobId>,
}

impl Model {
    /// Returns the last successor of a job, or the job itself if it has none or one was deleted.
    pub(super) fn current_job(&self, id: JobId) -> JobId {
        let mut current = id;
        while let Some(job) = self.jobs.get(&current) {
            let is_failure = job.has_failed() || job.status() == Status::Error;
            let replacement = job.replaced_by.or(job.superseded_by.filter(|_| is_failure));
            match self.inputs.successors.get(&current).copied().or(replacement) {
                Some(next) => current = next,
                None => return current,
            }
        }
        id
    }

    pub(super) fn set_successor(&mut self, old: JobId, new: JobId) {
        if new > old {
            self.inputs.successors.insert(old, new);
            self.hand_over_dependents(old);
        }
    }

    pub(super) fn repair_failures(&mut self, new: JobId) {
        for (old, successor) in self.inputs.repairs.clone() {
            let is_failure = |job: &Job| job.has_failed() || matches!(job.status(), Status::Error | Status::Canceled);
            if successor == new && self.jobs.get(&old).is_some_and(is_failure) {
                self.inputs.repairs.remove(&old);
                self.set_successor(old, new);
            }
        }
    }

    pub(super) fn hand_over_dependents(&mut self, id: JobId) {
        if !self.readers_of(id).is_empty() {
            self.inputs.pending_handovers.insert(id, None);
        }
    }

    /// Switches the dependents of each replaced job to its successor, in order of ID.
    pub(super) fn move_dependents(&mut self) {
        while let Some((old, last)) = self.inputs.pending_handovers.pop_first() {
            let is_unexamined = |id: &JobId| last.is_none_or(|last| *id > last);
            let Some(id) = self.readers_of(old).into_iter().find(is_unexamined) else { continue };
            self.inputs.pending_handovers.insert(old, Some(id));

            let job = &self.jobs[&id];
            let mut depends = job.depends.clone();
            let mut has_moved = false;
            for (op, dependencies) in depends.iter_mut().enumerate() {
                for dependency in dependencies.iter_mut().filter(|dependency| dependency.on == old) {
                    *dependency = self.with_current_input(job, op, dependency);
                    has_moved |= dependency.on != old;
                }
            }

            if has_moved {
                let job = self.job_mut(id);
                job.depends = depends;
                job.wait.placement.reservation = None;
                self.record_inputs(id, |input| input == old);
                self.changed(id);
                self.settle(id);
                self.check_changed_jobs();
            }
        }
    }

    /// Returns the dependency with its input replaced by that input's last successor, unless it must keep the input.
    pub(super) fn with_current_input(&self, job: &Job, op: usize, dependency: &Dependency) -> Dependency {
        let on = self.current_job(dependency.on);
        let has_begun = op < job.next_op() + usize::from(job.leased_op().is_some());
        let accepts_success = Dependency { outcome: Some(Status::Success), ..dependency.clone() }.is_met();
        let is_cleanup_due = dependency.is_met() && !accepts_success;

        // An op that has begun keeps its inputs, and a cleanup keeps the failure that it has received.
        if on == dependency.on || has_begun || is_cleanup_due {
            return dependency.clone();
        }

        // A job keeps waiting for the previous holder of its own key, and it must never wait for itself.
        let shares_key = job.spec.unique.is_some() && job.spec.unique == self.jobs[&dependency.on].spec.unique;
        if shares_key || self.leads_to(on, job.id) {
            return dependency.clone();
        }

        Dependency { on, outcome: Self::outcome_for(&self.jobs[&on], dependency.accept), ..dependency.clone() }
    }

    /// Makes a job's spec name the successors that its dependencies have followed.
    pub(super) fn record_inputs(&mut self, id: JobId, is_selected: impl Fn(JobId) -> bool) {
        let job = &self.jobs[&id];
        let mut spec = job.spec.clone();
        for (op, dependencies) in Arc::make_mut(&mut spec).ops.iter_mut().zip(&job.depends) {
            for declared in &mut op.depends {
                let JobRef::Id(input) = declared.on else { continue };
                let current = self.current_job(input);
                if is_selected(input) && dependencies.iter().any(|dependency| dependency.on == current) {
                    declared.on = JobRef::Id(current);
                }
            }
        }
        self.job_mut(id).spec = spec;
    }

    /// Archives a job instead if a live job can read its result.
    pub(super) fn remove_unless_input(&mut self, id: JobId) {
        let Some(reader) = self.readers_of(id).pop() else { return self.remove(id) };
        self.archive(id).expect("the job has ended");
        self.inputs.retained.insert((reader, id));
        self.inputs.exempt_from_deletion.insert(id);
    }

    pub(super) fn remove_or_defer(&mut self, id: JobId) {
        self.remove_unless_input(id);
        if self.jobs.contains_key(&id) {
            self.inputs.deferred_removals.insert(id);
        }
    }

    /// Ends the exemption of the inputs whose reader has finished or was deleted.
    pub(super) fn release_inputs(&mut self) {
        for (reader, id) in self.inputs.retained.clone() {
            if self.jobs.get(&reader).is_none_or(|job| job.status().is_final()) {
                self.inputs.retained.remove(&(reader, id));
                self.inputs.exempt_from_deletion.remove(&id);
                if self.inputs.deferred_removals.remove(&id) && self.jobs.get(&id).is_some_and(|job| job.archived) {
                    self.remove_or_defer(id);
                }
            }
        }
    }

    /// Returns the live jobs that depend on this job.
    fn readers_of(&self, id: JobId) -> Vec<JobId> {
        self.live_ids(|job| job.depends.iter().flatten().any(|dependency| dependency.on == id))
    }

    /// Whether job `from` is job `to`, or waits for it directly or indirectly.
    fn leads_to(&self, from: JobId, to: JobId) -> bool {
        let live = self.jobs.get(&from).filter(|job| !job.status().is_final());
        let mut dependencies = live.into_iter().flat_map(|job| job.depends.iter().flatten());
        from == to || dependencies.any(|dependency| dependency.outcome.is_none() && self.leads_to(dependency.on, to))
    }
}
