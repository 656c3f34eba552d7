//! The outcomes and failure limits of job groups (docs/guides/batches.md).

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::{JobId, WallMs},
    job::{Status, Suspension},
};

use super::{Model, job::Job};

/// A submission after this much idle time starts a new batch.
const IDLE_MS: u64 = 6 * 3_600_000;

/// The finished jobs that count toward a group's outcome.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    pub finished: BTreeMap<JobId, Status>,
    last_finished_at: WallMs,
}

impl Model {
    pub(super) fn members<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.live().filter(move |job| job.spec.groups.contains(group))
    }

    /// Call this before a job joins the groups.
    pub(super) fn restart_idle_groups(&mut self, groups: &BTreeSet<Arc<str>>) {
        for group in groups {
            let is_old = |batch: &Batch| self.now.wall.0.saturating_sub(batch.last_finished_at.0) >= IDLE_MS;
            if self.batches.get(group).is_some_and(is_old) && self.members(group).next().is_none() {
                self.batches.remove(group);
            }
        }
    }

    /// A replaced job is represented by its successor.
    pub(super) fn count_finished(&mut self, id: JobId, groups: &BTreeSet<Arc<str>>) {
        let job = &self.jobs[&id];
        for group in groups.iter().filter(|_| job.replaced_by.is_none()) {
            let batch = self.batches.entry(group.clone()).or_default();
            batch.finished.insert(id, job.status());
            batch.last_finished_at = batch.last_finished_at.max(self.now.wall);
        }
    }

    /// A job that is retried or deleted no longer counts.
    pub(super) fn uncount_finished(&mut self, id: JobId) {
        self.batches.retain(|_, batch| {
            batch.finished.remove(&id);
            !batch.finished.is_empty()
        });
    }

    fn finished_as(&self, group: &str, status: Status) -> usize {
        self.batches.get(group).map_or(0, |batch| batch.finished.values().filter(|it| **it == status).count())
    }

    fn failures(&self, group: &str) -> usize {
        self.members(group).filter(|job| job.has_failed()).count() + self.finished_as(group, Status::Error)
    }

    pub(super) fn group_outcome(&self, group: &str) -> Status {
        match (self.failures(group), self.finished_as(group, Status::Canceled)) {
            (0, 0) => Status::Success,
            (0, _) => Status::Canceled,
            _ => Status::Error,
        }
    }

    /// Whether the group has a failure, and no member can make progress without a user.
    pub(super) fn has_group_failed(&self, group: &str) -> bool {
        self.failures(group) > 0
            && self.members(group).all(|job| matches!(job.status(), Status::Blocked | Status::Buried))
    }

    /// Called when a job has failed for good.
    pub(super) fn check_failure_limit(&mut self, id: JobId) {
        let job = &self.jobs[&id];
        let reached = job.spec.groups.iter().filter(|group| job.is_at_failure_limit(self.failures(group)));
        let reached: Vec<_> = reached.cloned().collect();
        self.halting.extend(reached);
    }

    /// Puts the waiting members on hold. Each job opts in with its own limit, and callbacks still run.
    pub(super) fn hold_failed_groups(&mut self) {
        for group in std::mem::take(&mut self.halting) {
            let failures = self.failures(&group);
            let would_run = |job: &Job| {
                job.held().is_none() && job.wait.suspension.is_none_or(|it| it == Suspension::Unschedulable)
            };
            let is_stopped = |job: &&Job| {
                job.is_at_failure_limit(failures) && would_run(job) && job.pending_on(&group).next().is_none()
            };
            for id in self.members(&group).filter(is_stopped).map(|job| job.id).collect::<Vec<_>>() {
                self.give_reason(id, "max_fails", &format!("group {group} reached its failure limit"));
                self.job_mut(id).wait.suspend(Suspension::OnHold);
                self.changed(id);
            }
        }
    }
}

impl Job {
    fn is_at_failure_limit(&self, failures: usize) -> bool {
        self.spec.policy.max_fails.is_some_and(|max| failures >= max as usize)
    }
}
