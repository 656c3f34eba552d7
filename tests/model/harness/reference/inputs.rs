//! A dependency means the current job in a place, and retention spares the inputs of live jobs.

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
    /// The successor of each job that has lost its place.
    pub places: BTreeMap<JobId, JobId>,
    /// The failures that a resubmitted key repairs in this entry. Batches decide that, so the core supplies them.
    pub repairs: BTreeMap<JobId, JobId>,
    /// The replaced jobs whose dependents have yet to follow, each with the last dependent that was examined.
    pub(super) moving: BTreeMap<JobId, JobId>,
    /// The jobs that the current request replaces.
    pub(super) outdated: Vec<JobId>,
    /// The successes that a resubmission no longer finds.
    pub forgotten: BTreeSet<JobId>,
    /// Pairs of a live job and an input that retention has spared for it.
    pub retained: BTreeSet<(JobId, JobId)>,
    /// The archived jobs that retention currently ignores.
    pub spared: BTreeSet<JobId>,
    /// The spared jobs that have asked to be deleted on success.
    pub deferred_removals: BTreeSet<JobId>,
}

impl Model {
    /// Returns the last successor of a job, or the job itself if it has none or one was deleted.
    pub(super) fn current_job(&self, id: JobId) -> JobId {
        let mut current = id;
        while let Some(job) = self.jobs.get(&current) {
            let is_failure = job.has_failed() || job.status() == Status::Error;
            let replacement = job.replaced_by.or(job.superseded_by.filter(|_| is_failure));
            match self.inputs.places.get(&current).copied().or(replacement) {
                Some(next) => current = next,
                None => return current,
            }
        }
        id
    }

    pub(super) fn take_place(&mut self, old: JobId, new: JobId) {
        if new > old {
            self.inputs.places.insert(old, new);
            self.hand_over_dependents(old);
        }
    }

    pub(super) fn repair_failures(&mut self, new: JobId) {
        for (old, successor) in self.inputs.repairs.clone() {
            let is_failure = |job: &Job| job.has_failed() || matches!(job.status(), Status::Error | Status::Canceled);
            if successor == new && self.jobs.get(&old).is_some_and(is_failure) {
                self.inputs.repairs.remove(&old);
                self.take_place(old, new);
            }
        }
    }

    pub(super) fn hand_over_dependents(&mut self, id: JobId) {
        if !self.readers_of(id).is_empty() {
            self.inputs.moving.insert(id, JobId(0));
        }
    }

    pub(super) fn move_dependents(&mut self) {
        while let Some((old, last)) = self.inputs.moving.pop_first() {
            let Some(id) = self.readers_of(old).into_iter().find(|id| *id > last) else { continue };
            self.inputs.moving.insert(old, id);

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

    /// An op that has begun, a cleanup that is due, and a wait for the job's own key keep their input.
    pub(super) fn with_current_input(&self, job: &Job, op: usize, dependency: &Dependency) -> Dependency {
        let on = self.current_job(dependency.on);
        let has_begun = op < job.next_op() + usize::from(job.held().is_some());
        let accepts_success = Dependency { outcome: Some(Status::Success), ..dependency.clone() }.is_met();
        let stays = on == dependency.on
            || has_begun
            || (dependency.is_met() && !accepts_success)
            || (job.spec.unique.is_some() && job.spec.unique == self.jobs[&dependency.on].spec.unique)
            || self.leads_to(on, job.id);
        if stays {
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
        self.inputs.spared.insert(id);
    }

    pub(super) fn remove_or_defer(&mut self, id: JobId) {
        self.remove_unless_input(id);
        if self.jobs.contains_key(&id) {
            self.inputs.deferred_removals.insert(id);
        }
    }

    pub(super) fn release_inputs(&mut self) {
        for (reader, id) in self.inputs.retained.clone() {
            if self.jobs.get(&reader).is_none_or(|job| job.status().is_final()) {
                self.inputs.retained.remove(&(reader, id));
                self.inputs.spared.remove(&id);
                if self.inputs.deferred_removals.remove(&id) && self.jobs.get(&id).is_some_and(|job| job.archived) {
                    self.remove_or_defer(id);
                }
            }
        }
    }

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
