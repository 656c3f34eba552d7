//! Dependencies are checked when an op is next to run, against the outcomes that were stored when the other jobs
//! finished.

use std::sync::Arc;

use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, JobRef, Spec, Status},
    refusal::Refusal,
};

use super::{
    Model,
    job::{Job, OpStatus},
    rejections::invalid,
};

/// How many dependents one entry wakes.
pub const WAKES_CHUNK: usize = 10_000;

/// One dependency of one op.
#[derive(Clone, Debug)]
pub struct Dependency {
    pub on: JobId,
    pub accept: FinalStatuses,
    /// The first outcome of the other job that this job observed. Later outcomes do not replace it.
    pub outcome: Option<Status>,
    /// Set for a dependency on the earlier jobs of a group. In that case, `on` identifies the dependency instead of a
    /// job.
    pub group: Option<Arc<str>>,
}

/// Added to the position of a dependency on a group.
const GROUP: u64 = 1 << 62;

pub fn on_group(position: usize) -> JobId {
    JobId(GROUP + position as u64)
}

impl Dependency {
    fn accepted(&self) -> FinalStatuses {
        let any = FinalStatuses { success: true, error: true, canceled: false };
        if self.accept == FinalStatuses::default() { any } else { self.accept }
    }

    /// Returns the message for a failed dependency, with the job, its status and the required statuses.
    fn mismatch(&self) -> Option<String> {
        let accepted = self.accepted();
        let outcome = self.outcome?;
        let all = [(accepted.success, "succeeded"), (accepted.error, "failed"), (accepted.canceled, "canceled")];
        let required: Vec<&str> = all.into_iter().filter(|(accepts, _)| *accepts).map(|(_, name)| name).collect();
        let (outcome, required) = (outcome.outcome_name(), required.join(" or "));
        Some(format!("job {} finished as {outcome}, but the dependency requires {required}", self.on))
    }

    pub fn has_failed(&self) -> bool {
        self.outcome.is_some() && !self.is_met()
    }

    pub fn is_met(&self) -> bool {
        let accept = self.accepted();
        match self.outcome {
            Some(Status::Success) => accept.success,
            Some(Status::Error) => accept.error,
            Some(Status::Canceled) => accept.canceled,
            _ => false,
        }
    }
}

/// The job that a dependency refers to, which either exists or is in the same batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Job(JobId),
    Member(usize),
    /// The previously submitted jobs of a group.
    Group,
}

/// The targets of a job's dependencies, op by op.
pub type Targets = Vec<Vec<Target>>;

impl Model {
    /// Resolves the dependencies of a job. The error reports the first dependency that refers to no job.
    pub(super) fn targets(&self, jobs: &[Result<Arc<Spec>, Refusal>], at: usize) -> Result<Targets, Refusal> {
        let spec = jobs[at].as_ref().map_err(Refusal::clone)?;
        let mut targets = Vec::new();
        for (op, depends) in spec.ops.iter().enumerate() {
            let mut of_op = Vec::new();
            for (position, depend) in depends.depends.iter().enumerate() {
                let target = self.target(&depend.on, jobs, at);
                of_op.push(target.ok_or_else(|| invalid(format!("ops[{op}].depends[{position}]")))?);
            }
            targets.push(of_op);
        }
        Ok(targets)
    }

    fn target(&self, reference: &JobRef, jobs: &[Result<Arc<Spec>, Refusal>], at: usize) -> Option<Target> {
        let member = match reference {
            JobRef::Id(id) => return self.jobs.contains_key(id).then_some(Target::Job(self.current_job(*id))),
            JobRef::Back(back) => at.checked_sub(*back as usize)?,
            JobRef::Group(_) => return Some(Target::Group),
            JobRef::Named(name) => {
                jobs.iter().position(|job| job.as_ref().is_ok_and(|spec| has_batch_name(spec, name)))?
            }
        };
        (member != at).then_some(Target::Member(member))
    }

    /// Finishes a job whose next op has a failed dependency, even if other dependencies or a delay are pending. A job
    /// that is leased or suspended is unaffected.
    pub(super) fn settle(&mut self, id: JobId) {
        let job = &self.jobs[&id];
        if !matches!(job.status(), Status::Blocked | Status::Delayed) {
            return;
        }
        let op = job.current();
        let Some(failed) = job.depends[op].iter().find(|dependency| dependency.has_failed()) else { return };
        let why = failed.mismatch().expect("the dependency has an outcome");
        if failed.outcome == Some(Status::Canceled) {
            self.give_reason(id, "dependency", &why);
            self.job_mut(id).end_unfinished(&OpStatus::Canceled);
        } else {
            self.record_without_lease(id, op, "dependency", Some(&why));
            self.fail_from(id, op);
        }
        self.changed(id);
    }

    /// Returns the outcome that a dependent with these accepted statuses observes. A suspended job has not finished,
    /// but counts as failed for a dependent that accepts only failure.
    pub(super) fn outcome_for(other: &Job, accept: FinalStatuses) -> Option<Status> {
        let is_awaited_failure = other.has_failed() && wants_failure(accept);
        Some(if is_awaited_failure { Status::Error } else { other.status() }).filter(|status| status.is_final())
    }

    /// Stores a finished job's outcome in its dependents and rechecks them. If this finishes a job with a lower ID,
    /// that job's dependents are woken first. A suspended job wakes only the dependents that wait for its failure.
    pub(super) fn wake_dependents(&mut self, ended: JobId, status: Status) {
        let is_suspended = status == Status::Suspended;
        let status = if is_suspended { Status::Error } else { status };
        let is_resolved = |dependency: &Dependency| {
            dependency.on == ended
                && dependency.outcome.is_none()
                && (!is_suspended || wants_failure(dependency.accept))
        };
        let waits = |job: &&Job| job.depends.iter().flatten().any(is_resolved);
        let waiting: Vec<JobId> = self.live().filter(waits).map(|job| job.id).take(self.wakes_left).collect();
        if waiting.is_empty() {
            self.ended.remove(&ended);
        }
        for id in waiting {
            self.wakes_left -= 1;
            self.resolve(id, |dependency| is_resolved(dependency).then_some(status));
            if self.ended.keys().next() != Some(&ended) || !self.inputs.pending_handovers.is_empty() {
                return;
            }
        }
    }

    /// Returns the outcome of a dependency of job `id` on a group, once all earlier jobs of the group have finished.
    pub(super) fn group_outcome(&self, group: &str, id: JobId) -> Option<Status> {
        self.live().all(|job| job.id >= id || !job.spec.groups.contains(group)).then_some(Status::Success)
    }

    /// Wakes the next job whose group has finished. Returns false if there is no such job.
    pub(super) fn wake_for_group(&mut self) -> bool {
        let mut due = Vec::new();
        for job in self.live() {
            let pending = job.depends.iter().flatten().filter(|dependency| dependency.outcome.is_none());
            for group in pending.filter_map(|dependency| dependency.group.as_ref()) {
                due.extend(self.group_outcome(group, job.id).map(|outcome| (group.clone(), job.id, outcome)));
            }
        }
        let Some((group, id, outcome)) = due.into_iter().min() else { return false };
        self.wakes_left -= 1;
        self.resolve(id, |dependency| (dependency.group.as_ref() == Some(&group)).then_some(outcome));
        true
    }

    /// Stores outcomes in a job's pending dependencies. A job that still waits does not change.
    fn resolve(&mut self, id: JobId, outcome: impl Fn(&Dependency) -> Option<Status>) {
        let job = self.job_mut(id);
        let before = job.status();
        for dependency in job.depends.iter_mut().flatten().filter(|dependency| dependency.outcome.is_none()) {
            dependency.outcome = outcome(dependency);
        }
        if job.status() != before {
            self.changed(id);
        }
        self.settle(id);
        self.check_changed_jobs();
    }

    /// Recomputes the dependencies of a requeued job. The job waits for unfinished dependencies, even if they had
    /// finished before. For the others, a previously accepted outcome takes precedence over the latest outcome. A
    /// dependency whose outcome can no longer be determined is dropped.
    pub(super) fn refreshed_dependencies(&self, id: JobId) -> Vec<Vec<Dependency>> {
        let job = &self.jobs[&id];
        let next = job.next_op();
        let refresh = |dependency: &Dependency| {
            let job = self.jobs.get(&dependency.on);
            let other = job.map(Job::status);
            let outcome = match &dependency.group {
                Some(group) => self.group_outcome(group, id),
                None if other.is_some_and(|status| !status.is_final()) => Self::outcome_for(job?, dependency.accept),
                None if dependency.is_met() => dependency.outcome,
                None => Some(other.or(dependency.outcome)?),
            };
            Some(Dependency { outcome, ..dependency.clone() })
        };

        let renew = |(op, dependencies): (usize, &Vec<Dependency>)| {
            if op < next {
                dependencies.clone()
            } else {
                dependencies
                    .iter()
                    .filter_map(|dependency| refresh(&self.with_current_input(job, op, dependency)))
                    .collect()
            }
        };
        job.depends.iter().enumerate().map(renew).collect()
    }

    /// Returns an unfinished job that depends on this job and is not in `deleted`.
    pub fn waits_for(&self, id: JobId, deleted: &[JobId]) -> Option<JobId> {
        let waits = |job: &&Job| {
            job.depends.iter().flatten().any(|dependency| dependency.on == id && dependency.outcome.is_none())
        };
        self.live().filter(|job| !deleted.contains(&job.id)).find(waits).map(|job| job.id)
    }
}

fn wants_failure(accept: FinalStatuses) -> bool {
    accept.error && !accept.success
}

pub fn has_batch_name(spec: &Spec, name: &str) -> bool {
    spec.batch_name.as_deref() == Some(name)
}
