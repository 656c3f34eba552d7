//! Dependencies are checked when an op is next to run, against the outcomes that were stored when the other jobs
//! finished.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    ids::JobId,
    job::{FinalStatuses, JobRef, Spec, Status},
    refusal::Refusal,
};

use super::{
    Model,
    hold::Hold,
    job::{Lasting, OpStatus},
};

/// How many dependents one entry wakes.
pub const WAKES_CHUNK: usize = 10_000;

/// One dependency of one op.
#[derive(Clone, Debug)]
pub struct Latch {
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

impl Latch {
    fn accepted(&self) -> FinalStatuses {
        let any = FinalStatuses { success: true, error: true, canceled: false };
        if self.accept == FinalStatuses::default() { any } else { self.accept }
    }

    /// Returns the message for a failed dependency, with the job, its status and the required statuses.
    fn mismatch(&self) -> Option<String> {
        let (accepted, outcome) = (self.accepted(), self.outcome?);
        let all = [(accepted.success, "success"), (accepted.error, "error"), (accepted.canceled, "canceled")];
        let required: Vec<&str> = all.into_iter().filter(|(accepts, _)| *accepts).map(|(_, name)| name).collect();
        Some(format!("job {} ended as {}, required was {}", self.on, outcome.name(), required.join(" or ")))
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
                of_op.push(target.ok_or_else(|| Refusal::invalid(format!("ops[{op}].depends[{position}]"), ""))?);
            }
            targets.push(of_op);
        }
        Ok(targets)
    }

    fn target(&self, reference: &JobRef, jobs: &[Result<Arc<Spec>, Refusal>], at: usize) -> Option<Target> {
        let member = match reference {
            JobRef::Id(id) => return self.jobs.contains_key(id).then_some(Target::Job(*id)),
            JobRef::Back(back) => at.checked_sub(*back as usize)?,
            JobRef::Group(_) => return Some(Target::Group),
            JobRef::Named(name) => jobs.iter().position(|job| job.as_ref().is_ok_and(|spec| says(spec, name)))?,
        };
        (member != at).then_some(Target::Member(member))
    }

    /// Checks the dependencies of the next op, if nothing else holds the job. A failed dependency takes effect
    /// immediately, even if other dependencies or a delay are pending.
    pub(super) fn settle(&mut self, id: JobId) {
        let job = self.jobs.get_mut(&id).expect("the caller found it");
        let is_delayed = job.status() == Status::Delayed && self.level.rules().delayed_jobs_fail_early;
        if job.status() != Status::Queued && !is_delayed {
            return;
        }
        let unmet: Vec<Latch> = job.depends[job.current()].iter().filter(|latch| !latch.is_met()).cloned().collect();
        let op = job.current();
        match unmet.iter().find_map(|latch| Some((latch.outcome?, latch.mismatch()?))) {
            Some((Status::Canceled, why)) => {
                self.give_reason(id, "dependency", &why);
                self.jobs.get_mut(&id).expect("the job was found above").end_unfinished(&OpStatus::Canceled);
            }
            Some((_, why)) => {
                self.remember_unrun(id, op, "dependency", Some(&why));
                self.fail_from(id, op);
            }
            None if unmet.is_empty() || is_delayed => return,
            None => job.hold = Lasting::exactly(Hold::Blocked),
        }
        self.changed(id);
    }

    /// Returns the outcome that a dependent with these accepted statuses observes. A buried job has not finished, but
    /// counts as failed for a dependent that accepts only failure.
    pub(super) fn outcome_for(&self, other: &super::Job, accept: FinalStatuses) -> Option<Status> {
        let is_wanted = self.level.rules().burial_meets_failure_dependencies && wants_failure(accept);
        match other.status() {
            Status::Buried if other.hold.hold == Hold::Buried && is_wanted => Some(Status::Error),
            status => Some(status).filter(|status| status.is_final()),
        }
    }

    /// Stores a finished job's outcome in its dependents and rechecks them. If this finishes a job with a lower ID,
    /// that job's dependents are woken first. A buried job wakes only the dependents that wait for its failure.
    pub(super) fn wake_dependents(&mut self, ended: JobId, status: Status) {
        let is_buried = status == Status::Buried;
        let status = if is_buried { Status::Error } else { status };
        let hears =
            |latch: &Latch| latch.on == ended && latch.outcome.is_none() && (!is_buried || wants_failure(latch.accept));
        let waits = |job: &&super::Job| job.depends.iter().flatten().any(hears);
        let waiting: Vec<JobId> = self.live().filter(waits).map(|job| job.id).take(self.wakes_left).collect();
        if waiting.is_empty() {
            self.ended.remove(&ended);
        }
        for id in waiting {
            let latches = self.jobs.get_mut(&id).expect("it was found above").depends.iter_mut().flatten();
            latches.filter(|latch| hears(latch)).for_each(|latch| latch.outcome = Some(status));
            self.wakes_left -= 1;
            self.look_again(id);
            self.bury_stirred();
            if self.ended.keys().next() != Some(&ended) {
                return;
            }
        }
    }

    /// Whether the group has an unfinished job that was submitted before this job.
    pub(super) fn is_open(&self, group: &Arc<str>, before: JobId) -> bool {
        self.level.rules().group_dependencies
            && self.live().any(|job| job.id < before && job.spec.groups.contains(group))
    }

    /// Wakes the next job whose group dependency has finished. Returns false if there is no such job.
    pub(super) fn wake_for_group(&mut self) -> bool {
        let waits = |job: &super::Job| {
            let open = job.depends.iter().flatten().filter(|latch| latch.outcome.is_none());
            open.filter_map(|latch| latch.group.clone()).find(|group| !self.is_open(group, job.id))
        };
        let Some((id, group)) = self.live().find_map(|job| Some((job.id, waits(job)?))) else { return false };
        let latches = self.jobs.get_mut(&id).expect("it was found above").depends.iter_mut().flatten();
        latches.filter(|latch| latch.group.as_ref() == Some(&group)).for_each(|latch| {
            latch.outcome.get_or_insert(Status::Success);
        });
        self.wakes_left -= 1;
        self.look_again(id);
        self.bury_stirred();
        true
    }

    /// A job that still has pending dependencies is unchanged.
    fn look_again(&mut self, id: JobId) {
        let job = self.jobs.get_mut(&id).expect("the job was found above");
        if job.status().is_final() {
            return;
        }
        let latches = &job.depends[job.current()];
        let failed = latches.iter().any(|latch| latch.outcome.is_some() && !latch.is_met());
        if failed && job.status() == Status::Delayed && self.level.rules().delayed_jobs_fail_early {
            // The job can never run, so its delay is irrelevant.
            return self.settle(id);
        }
        if job.hold.hold != Hold::Blocked {
            return;
        }
        if failed || latches.iter().all(Latch::is_met) {
            job.hold = Lasting::exactly(Hold::None);
            self.changed(id);
            self.settle(id);
        }
    }

    /// Recomputes the dependencies of a kicked job. The job waits for unfinished dependencies, even if they had
    /// finished before. For the others, a previously accepted outcome takes precedence over the latest outcome. A
    /// dependency whose outcome can no longer be determined is dropped.
    pub(super) fn known_anew(&self, id: JobId) -> Vec<Vec<Latch>> {
        let job = &self.jobs[&id];
        let next = job.next_op();
        let look = |latch: &Latch| {
            let job = self.jobs.get(&latch.on);
            let other = job.map(super::Job::status);
            let outcome = match &latch.group {
                Some(group) => (!self.is_open(group, id)).then_some(Status::Success),
                None if other.is_some_and(|status| !status.is_final()) => self.outcome_for(job?, latch.accept),
                None if latch.is_met() => latch.outcome,
                None => Some(other.or(latch.outcome)?),
            };
            Some(Latch { outcome, ..latch.clone() })
        };
        let renew = |(op, latches): (usize, &Vec<Latch>)| {
            if op < next { latches.clone() } else { latches.iter().filter_map(look).collect() }
        };
        job.depends.iter().enumerate().map(renew).collect()
    }

    /// Reopens the dependencies of a finished job that is kicked below feature level 7. Accepted outcomes remain, and
    /// the other jobs are looked up again. A dependency on a deleted job is dropped, because its outcome can never be
    /// known.
    pub(super) fn reopen_dependencies(&mut self, id: JobId) {
        let now: BTreeMap<JobId, Status> = self.jobs.values().map(|job| (job.id, job.status())).collect();
        let groups = self.jobs[&id].depends.iter().flatten().filter_map(|latch| latch.group.clone());
        let over: BTreeSet<Arc<str>> = groups.filter(|group| !self.is_open(group, id)).collect();
        let job = self.jobs.get_mut(&id).expect("the caller found it");
        for latches in &mut job.depends {
            latches.retain(|latch| latch.is_met() || latch.group.is_some() || now.contains_key(&latch.on));
            for latch in latches.iter_mut().filter(|latch| !latch.is_met() && latch.group.is_none()) {
                latch.outcome = now.get(&latch.on).copied().filter(|status| status.is_final());
            }
            for latch in
                latches.iter_mut().filter(|latch| latch.group.as_ref().is_some_and(|group| over.contains(group)))
            {
                latch.outcome.get_or_insert(Status::Success);
            }
        }
    }

    /// Returns an unfinished job that depends on this job and is not in `going`.
    pub fn waits_for(&self, id: JobId, going: &[JobId]) -> Option<JobId> {
        let waits =
            |job: &&super::Job| job.depends.iter().flatten().any(|latch| latch.on == id && latch.outcome.is_none());
        self.live().filter(|job| !going.contains(&job.id)).find(waits).map(|job| job.id)
    }
}

fn wants_failure(accept: FinalStatuses) -> bool {
    accept.error && !accept.success
}

pub fn says(spec: &Spec, name: &str) -> bool {
    spec.batch_name.as_deref() == Some(name)
}
