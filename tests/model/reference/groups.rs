//! The outcomes of batches, their callbacks and their failure limits (docs/reference/batches.md).

use std::collections::{BTreeSet, VecDeque};

use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, Status, Suspension},
};

use super::{
    Dependency, Model,
    batches::{Participant, Role},
    job::Job,
};

/// How many jobs are examined to find the callbacks that a job was waiting for.
const CAUSES_EXAMINED: usize = 8;

impl Model {
    pub fn members<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.live().filter(move |job| job.spec.groups.contains(group))
    }

    /// Returns what a dependency of job `id` on the group observes, once all jobs that it waits for have finished.
    pub(super) fn group_outcome(&self, group: &str, id: JobId, accept: FinalStatuses) -> Option<Status> {
        if accept.is_empty() {
            return self.members(group).all(|job| job.id >= id).then_some(Status::Success);
        }
        let Some(batch) = self.awaited_batch(group, id) else { return Some(Status::Success) };
        let has = |status: &Status| self.has_finished_as(batch, id, *status);
        let worst = [Status::Error, Status::Canceled].into_iter().find(has).unwrap_or(Status::Success);
        (self.awaited_jobs(batch, id).is_empty() && !self.awaits_deferred_jobs(batch, id)).then_some(worst)
    }

    /// Whether a job that the callback waits for has failed, and no such job can make progress without a user.
    pub(super) fn has_batch_failed(&self, batch: usize, id: JobId) -> bool {
        let awaited = self.awaited_jobs(batch, id);
        awaited.iter().all(|job| matches!(job.status(), Status::Blocked | Status::Buried))
            && !self.awaits_deferred_jobs(batch, id)
            && (awaited.iter().any(|job| job.has_failed()) || self.has_finished_as(batch, id, Status::Error))
    }

    fn ranked_before(&self, batch: usize, id: JobId) -> impl Iterator<Item = &Participant> {
        self.batches.all[batch].counted().filter(move |it| it.rank < id)
    }

    fn has_finished_as(&self, batch: usize, id: JobId, status: Status) -> bool {
        let mut others = self.ranked_before(batch, id).filter(|it| it.job != id && !it.awaited_callbacks.contains(&id));
        others.any(|it| it.outcome.as_ref().is_some_and(|(outcome, _)| *outcome == status))
    }

    fn awaits_deferred_jobs(&self, batch: usize, id: JobId) -> bool {
        self.batches.all[batch].deferred.iter().any(|(_, rank)| *rank < id)
    }

    /// Returns the live jobs that a callback waits for. A later job that cannot run before the callback is ignored.
    fn awaited_jobs(&self, batch: usize, id: JobId) -> Vec<&Job> {
        let live = self.ranked_before(batch, id).filter(|it| it.outcome.is_none()).map(|it| &self.jobs[&it.job]);
        let is_ignored = |job: &Job| {
            let is_waiting = matches!(job.status(), Status::Delayed | Status::Blocked | Status::Buried);
            is_waiting && (job.id == id || (job.id > id && !job.has_failed() && self.waits_through_others(job, id)))
        };
        live.filter(|job| !is_ignored(job)).collect()
    }

    fn waits_through_others(&self, job: &Job, on: JobId) -> bool {
        let mut awaited = BTreeSet::from([on]);
        while let Some(next) =
            self.live().find(|job| !awaited.contains(&job.id) && awaited.iter().any(|on| self.waits_directly(job, *on)))
        {
            awaited.insert(next.id);
        }
        awaited.contains(&job.id)
    }

    fn waits_directly(&self, job: &Job, on: JobId) -> bool {
        job.depends.iter().flatten().filter(|it| it.outcome.is_none()).any(|dependency| match &dependency.group {
            None => dependency.on == on,
            Some(group) if dependency.accept.is_empty() => on < job.id && self.members(group).any(|it| it.id == on),
            Some(group) => self
                .awaited_batch(group, job.id)
                .is_some_and(|batch| self.ranked_before(batch, job.id).any(|it| it.job == on)),
        })
    }

    /// Returns the callbacks that an unsuccessful job was waiting for, and whether it ended because of a callback for a
    /// failure that did not occur.
    pub(super) fn causes(&self, id: JobId) -> (Vec<JobId>, bool) {
        let (mut callbacks, mut is_unneeded, mut unvisited) = (Vec::new(), false, VecDeque::from([(id, true)]));
        for _ in 0..CAUSES_EXAMINED {
            let Some((other, is_cause)) = unvisited.pop_front() else { break };
            let depends: Vec<&Dependency> =
                self.jobs.get(&other).into_iter().flat_map(|job| job.depends.iter().flatten()).collect();
            callbacks.extend(depends.iter().any(|it| it.group.is_some()).then_some(other));
            for dependency in depends.into_iter().filter(|it| !it.is_met()) {
                let is_cause = is_cause && dependency.has_failed();
                match dependency.group {
                    Some(_) => is_unneeded |= is_cause && !dependency.accept.success,
                    None => unvisited.push_back((dependency.on, is_cause)),
                }
            }
        }
        (callbacks, is_unneeded)
    }

    /// Called when a job has failed for good.
    pub(super) fn note_failure(&mut self, id: JobId) {
        let is_member = |batch: &usize| self.batches.all[*batch].counted().any(|it| it.job == id && it.is_in_group());
        let batches: Vec<usize> = (0..self.batches.all.len()).filter(is_member).collect();
        self.batches.halting.extend(batches);
    }

    /// Puts waiting members on hold: those that have just arrived, and all members of batches that had a failure.
    pub(super) fn halt_batches(&mut self) {
        for id in std::mem::take(&mut self.batches.arrivals) {
            (0..self.batches.all.len()).for_each(|batch| self.hold_if_at_limit(batch, id));
        }
        for batch in std::mem::take(&mut self.batches.halting) {
            self.live_ids(|_| true).into_iter().for_each(|id| self.hold_if_at_limit(batch, id));
        }
    }

    /// Each job opts in with its own limit, and callbacks still run.
    fn hold_if_at_limit(&mut self, batch: usize, id: JobId) {
        let Some((job, limit)) = self.jobs.get(&id).and_then(|job| Some((job, job.spec.policy.max_fails?))) else {
            return;
        };
        let batch = &self.batches.all[batch];
        let has_failed = |it: &&Participant| match &it.outcome {
            Some((status, _)) => *status == Status::Error,
            None => self.jobs[&it.job].has_failed(),
        };
        let would_run = job.held().is_none() && job.wait.suspension.is_none_or(|it| it == Suspension::Unschedulable);
        if would_run
            && batch.counted().any(|it| it.job == id && it.role == Role::Member && it.outcome.is_none())
            && batch.counted().filter(|it| it.is_in_group()).filter(has_failed).count() >= limit as usize
        {
            self.give_reason(id, "max_fails", &format!("group {} reached its failure limit", batch.group));
            self.job_mut(id).wait.suspend(Suspension::OnHold);
            self.changed(id);
        }
    }
}
