//! The jobs of the test cluster. This is a small model of the server's state machine, which is too large a dependency
//! for a client.

use std::{collections::BTreeMap, mem, time::SystemTime};

use raftq_api::{
    ClaimRequest, ErrorBody, FinalStatuses, JobId, JobRef, JobState, LeaseId, LeaseItem, LeaseResult, LogDoc,
    OnConflict, OnFailure, ReleaseCause, ScheduleRequest, Spec, StepType, StopCause, SubmitOutcome, SubmitRequest,
    UniqueUntil, WallMs,
};
use raftq_types::error_code::ErrorCode;
use serde_json::{Number, value::RawValue};

use super::{group::Group, warnings::Warnings, workflow::Workflow};
use crate::{JobStatus, request::millis};

const BACKOFF_BASE_MS: u64 = 30_000;
const BACKOFF_CAP_MS: u64 = 1_800_000;

pub(crate) struct Queue {
    /// The job with ID `n` is at index `n - 1`.
    pub jobs: Vec<Job>,
    pub schedules: BTreeMap<String, ScheduleRequest>,
    pub now_ms: u64,
    pub warnings: Warnings,
    /// The worker of each waiting claim, by a random ID.
    pub offers: BTreeMap<u64, Box<str>>,
    leases: u64,
}

#[derive(Clone)]
pub(crate) struct Job {
    pub id: JobId,
    pub spec: Spec,
    pub status: JobStatus,
    pub lease: Option<LeaseId>,
    /// The worker of the latest lease.
    pub worker: Box<str>,
    pub attempts: u32,
    pub result: Option<Box<RawValue>>,
    pub fail_reason: Option<Box<str>>,
    pub error: Option<Box<str>>,
    pub progress: Option<Box<RawValue>>,
    pub checkpoint: Option<Box<RawValue>>,
    pub log: Vec<LogDoc>,
    pub failures: u32,
    pub scheduled_at_ms: u64,
    /// Distinguishes the two reasons for [`JobStatus::Buried`].
    pub is_on_hold: bool,
    /// Whether the last lease ended with a failure, which distinguishes the two reasons for [`JobStatus::Delayed`].
    has_failed_attempt: bool,
    /// The running job was canceled twice.
    is_killed: bool,
    ready_at_ms: u64,
    started_at_ms: u64,
    dependencies: Vec<Dependency>,
    pub(super) workflow: Workflow,
}

#[derive(Clone)]
enum Dependency {
    Job(JobId, FinalStatuses),
    /// The members of a group at the time of the submission.
    Group(Vec<JobId>, FinalStatuses),
}

pub(super) type Submitted = Result<(JobId, SubmitOutcome), ErrorBody>;

impl Default for Queue {
    fn default() -> Self {
        let now_ms = millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        Self {
            jobs: Vec::new(),
            schedules: BTreeMap::new(),
            now_ms,
            warnings: Warnings::default(),
            offers: BTreeMap::new(),
            leases: 0,
        }
    }
}

impl Queue {
    pub fn job(&mut self, id: JobId) -> Result<&mut Job, ErrorBody> {
        let job = id.0.checked_sub(1).and_then(|index| self.jobs.get_mut(index as usize));
        job.ok_or_else(|| {
            ErrorBody::new(ErrorCode::NotFound.as_str(), format!("job {id} does not exist")).with("id", id.0)
        })
    }

    pub fn submit(&mut self, request: &SubmitRequest) -> Vec<Submitted> {
        let original = request.atomic.then(|| self.jobs.clone());
        let mut results = Vec::new();
        for spec in &request.jobs {
            results.push(self.submit_one(spec, request, &results));
        }
        if let Some(original) = original.filter(|_| results.iter().any(Result::is_err)) {
            self.jobs = original;
            let aborted = ErrorBody::new(ErrorCode::Aborted.as_str(), "another job in the batch was rejected");
            return results.into_iter().map(|result| result.and(Err(aborted.clone()))).collect();
        }
        results
    }

    pub(super) fn group(&self, name: &str) -> Group {
        Group::of(self.jobs.iter().filter(|job| job.is_in_group(name)))
    }

    pub fn claimable(&self, claim: &ClaimRequest) -> Vec<JobId> {
        let is_served = |job: &Job| {
            claim.queues.iter().flatten().any(|queue| **queue == *job.queue())
                && claim.kinds.as_ref().is_none_or(|kinds| kinds.iter().any(|kind| **kind == *job.kind()))
                && (claim.steps || !job.workflow.has_steps())
        };
        let mut jobs: Vec<&Job> = self.jobs.iter().filter(|job| job.is_claimable() && is_served(job)).collect();
        jobs.sort_by_key(|job| job.spec.priority.map_or(0, |priority| priority.0));
        jobs.iter().take(claim.max.unwrap_or(1) as usize).map(|job| job.id).collect()
    }

    pub fn claim(&mut self, claim: &ClaimRequest) -> Vec<Job> {
        let mut claimed = Vec::new();
        for id in self.claimable(claim) {
            self.leases += 1;
            let job = &mut self.jobs[id.0 as usize - 1];
            job.lease = Some(LeaseId(self.leases));
            job.has_failed_attempt = false;
            job.workflow.begin_run();
            job.status = JobStatus::Reserved;
            job.worker = claim.worker.id.clone();
            if claim.start || (claim.start_rerunnable && job.is_rerunnable()) {
                job.start(self.now_ms);
            }
            claimed.push(job.clone());
        }
        claimed
    }

    /// Applies a lease call, and returns its result.
    pub fn apply(&mut self, mut call: LeaseItem) -> Result<LeaseResult, ErrorBody> {
        let now_ms = self.now_ms;
        let job = self.job(call.job)?;
        if job.lease != Some(call.lease) {
            return Err(ErrorBody::new(ErrorCode::NotClaimed.as_str(), "the worker does not hold the job"));
        }
        if let Some(name) = call.delay_limit.as_ref().and_then(|delay| delay.name.as_deref())
            && !job.spec.limits.iter().any(|limit| limit.rsplit_once(':').map_or(&**limit, |(group, _)| group) == name)
        {
            return Err(ErrorBody::new(ErrorCode::Invalid.as_str(), "expected a limit group of this job")
                .with("field", "delay_limit.name"));
        }

        let stop = job.stop_cause(now_ms);
        let cancel = Some(job.signal(now_ms).into());
        if matches!(&*call.verb, "record" | "suspend") {
            call.clone().into_call()?;
            let is_ending = &*call.verb == "suspend" && job.is_ending();
            call.steps.retain(|step| !is_ending || step.step_type == StepType::Run);
            self.record_steps(call.job, mem::take(&mut call.steps))?;
        }

        let job = self.job(call.job)?;
        match &*call.verb {
            "record" => {}
            "start" if job.status == JobStatus::Reserved => job.start(now_ms),
            "start" | "touch" => job.touch(call, now_ms),
            _ => job.give_up_lease(call, now_ms),
        }

        if matches!(job.status, JobStatus::Buried | JobStatus::Error) && !job.is_on_hold {
            for group in job.spec.groups.clone() {
                self.apply_max_fails(&group);
            }
        }
        Ok(LeaseResult { ok: true, stop, cancel, ..LeaseResult::default() })
    }

    /// Recomputes the status of every waiting job and step.
    pub fn settle(&mut self) {
        self.settle_dependencies();
        while self.settle_workflows() {
            self.settle_dependencies();
        }
    }

    fn settle_dependencies(&mut self) {
        for index in 0..self.jobs.len() {
            let job = &self.jobs[index];
            if !job.is_waiting() {
                continue;
            }
            let forced = job.dependencies.iter().filter_map(|dependency| self.dependent_status(dependency));
            let status = match forced.max_by_key(|status| *status != JobStatus::Blocked) {
                Some(status) => status,
                None if job.workflow.is_suspended => JobStatus::Blocked,
                None if job.ready_at_ms > self.now_ms => JobStatus::Delayed,
                None => JobStatus::Queued,
            };
            self.jobs[index].status = status;
            if status == JobStatus::Error {
                self.jobs[index].fail_reason = Some("dependency".into());
            }
        }
    }

    /// Returns the status that a dependency forces on its job, or `None` if the dependency is met.
    fn dependent_status(&self, dependency: &Dependency) -> Option<JobStatus> {
        let job = |id: &JobId| &self.jobs[id.0 as usize - 1];
        match dependency {
            Dependency::Group(members, accept) => Group::of(members.iter().map(job)).dependent_status(*accept),
            Dependency::Job(id, accept) => {
                let is_accepted = match job(id).status {
                    JobStatus::Success => accept.success || accept.is_empty(),
                    JobStatus::Error => accept.error || accept.is_empty(),
                    JobStatus::Canceled => return (!accept.canceled).then_some(JobStatus::Canceled),
                    // A cleanup job does not wait for a retry.
                    _ if job(id).awaits_retry() && accept.error && !accept.success => true,
                    _ => return Some(JobStatus::Blocked),
                };
                (!is_accepted).then_some(JobStatus::Error)
            }
        }
    }

    fn apply_max_fails(&mut self, group: &str) {
        let failed = self.group(group).counts.failed;
        for job in self.jobs.iter_mut().filter(|job| job.is_waiting() && job.is_in_group(group)) {
            if job.spec.max_fails.is_some_and(|max| failed >= u64::from(max)) {
                job.status = JobStatus::Buried;
                job.is_on_hold = true;
            }
        }
    }

    fn submit_one(&mut self, spec: &Spec, request: &SubmitRequest, earlier: &[Submitted]) -> Submitted {
        spec.clone().into_queue()?.check()?;
        self.warnings.check(spec);
        let start_ms = spec.run_at_ms.unwrap_or(self.now_ms.saturating_add(spec.delay_ms.unwrap_or(0)));
        let policy =
            spec.on_conflict.unwrap_or(if request.once { OnConflict::SkipSucceeded } else { OnConflict::Keep });
        if let Some(holder) = self.jobs.iter_mut().rev().find(|job| job.holds_key_of(spec, policy)) {
            return Ok((holder.id, holder.resolve_conflict(spec, policy, start_ms)));
        }

        let mut dependencies = Vec::new();
        for depends in &spec.depends {
            let ids = self.resolve(&depends.on, request, earlier).ok_or_else(|| {
                ErrorBody::new(ErrorCode::Invalid.as_str(), "a dependency must refer to an earlier job")
                    .with("field", "depends")
            })?;
            dependencies.push(match depends.on {
                JobRef::Group(_) => Dependency::Group(ids, depends.accept),
                _ => Dependency::Job(ids[0], depends.accept),
            });
        }

        let id = JobId(self.jobs.len() as u64 + 1);
        self.jobs.push(Job {
            id,
            spec: spec.clone(),
            status: JobStatus::Queued,
            lease: None,
            worker: Box::default(),
            attempts: 0,
            result: None,
            fail_reason: None,
            error: None,
            progress: None,
            checkpoint: None,
            log: Vec::new(),
            failures: 0,
            scheduled_at_ms: start_ms,
            is_on_hold: false,
            has_failed_attempt: false,
            is_killed: false,
            ready_at_ms: start_ms,
            started_at_ms: 0,
            dependencies,
            workflow: Workflow::default(),
        });
        Ok((id, SubmitOutcome::Created))
    }

    fn resolve(&self, target: &JobRef, request: &SubmitRequest, earlier: &[Submitted]) -> Option<Vec<JobId>> {
        let position = match target {
            JobRef::Id(id) => return (1..=self.jobs.len() as u64).contains(&id.0).then(|| vec![*id]),
            JobRef::Group(group) => {
                return Some(
                    self.jobs.iter().filter(|job| job.spec.groups.contains(group)).map(|job| job.id).collect(),
                );
            }
            JobRef::Back(distance) => earlier.len().checked_sub(*distance as usize)?,
            JobRef::Named(label) => request.jobs.iter().position(|spec| spec.batch_name.as_ref() == Some(label))?,
        };
        earlier.get(position)?.as_ref().ok().map(|(id, _)| vec![*id])
    }
}

impl Job {
    pub fn queue(&self) -> &str {
        self.spec.queue.as_deref().unwrap_or("default")
    }

    pub fn kind(&self) -> &str {
        self.spec.kind.as_deref().unwrap_or_default()
    }

    pub fn timeout_ms(&self) -> Option<u64> {
        self.spec.timeout_s.as_ref().and_then(to_millis)
    }

    pub fn grace_ms(&self) -> Option<u64> {
        self.spec.grace_s.as_ref().and_then(to_millis)
    }

    pub fn stop_cause(&self, now_ms: u64) -> Option<StopCause> {
        match self.status {
            JobStatus::Canceling => Some(StopCause::Canceled),
            JobStatus::Running if now_ms - self.started_at_ms >= self.timeout_ms()? => Some(StopCause::Timeout),
            _ => None,
        }
    }

    pub fn signal(&self, now_ms: u64) -> &'static str {
        match self.stop_cause(now_ms) {
            None => "none",
            Some(StopCause::Canceled) if self.is_killed => "kill",
            Some(_) => "term",
        }
    }

    pub fn cancel(&mut self) -> Result<(), ErrorBody> {
        if self.is_finished() {
            return Err(ErrorBody::new(ErrorCode::Finished.as_str(), "the job has already finished"));
        }
        self.is_killed = self.status == JobStatus::Canceling;
        self.status = if self.lease.is_some() { JobStatus::Canceling } else { JobStatus::Canceled };
        Ok(())
    }

    pub fn kick(&mut self) {
        if self.status.is_unsuccessful() || self.status == JobStatus::Delayed {
            self.status = JobStatus::Queued;
            self.failures = 0;
            self.ready_at_ms = 0;
            self.is_on_hold = false;
            self.workflow.reopen_failed_steps();
        }
    }

    /// A worker offers no resources.
    pub fn is_claimable(&self) -> bool {
        self.status == JobStatus::Queued && self.spec.resources.values().all(|amount| amount.milli == 0)
    }

    pub fn is_finished(&self) -> bool {
        matches!(self.status, JobStatus::Success | JobStatus::Error | JobStatus::Canceled)
    }

    fn is_rerunnable(&self) -> bool {
        self.spec.rerun_on_loss != Some(false)
    }

    fn is_waiting(&self) -> bool {
        matches!(self.status, JobStatus::Queued | JobStatus::Delayed | JobStatus::Blocked)
    }

    pub(super) fn is_in_group(&self, name: &str) -> bool {
        self.spec.groups.iter().any(|group| **group == *name)
    }

    pub(super) fn awaited_jobs(&self) -> impl Iterator<Item = JobId> {
        self.dependencies
            .iter()
            .flat_map(|dependency| match dependency {
                Dependency::Job(id, _) => std::slice::from_ref(id),
                Dependency::Group(members, _) => members,
            })
            .copied()
    }

    pub(super) fn awaits_retry(&self) -> bool {
        self.status == JobStatus::Buried && !self.is_on_hold
    }

    fn holds_key_of(&self, spec: &Spec, policy: OnConflict) -> bool {
        if spec.unique.is_none() || self.spec.unique != spec.unique {
            return false;
        }
        if self.is_finished() {
            return policy == OnConflict::SkipSucceeded && self.status == JobStatus::Success;
        }
        let until_start = policy == OnConflict::Replace || spec.unique_until == Some(UniqueUntil::Start);
        let has_started = self.attempts > 0 || self.lease.is_some();
        !((until_start && has_started) || (policy == OnConflict::AddIfFailed && self.awaits_retry()))
    }

    fn resolve_conflict(&mut self, spec: &Spec, policy: OnConflict, start_ms: u64) -> SubmitOutcome {
        let outcome = match policy {
            OnConflict::Replace => SubmitOutcome::Replaced,
            OnConflict::RetryFailed | OnConflict::SkipSucceeded if self.awaits_retry() => {
                self.kick();
                SubmitOutcome::Retried
            }
            _ => return SubmitOutcome::Existing,
        };
        if !self.workflow.has_steps() {
            self.spec = spec.clone();
            self.ready_at_ms = start_ms;
            self.scheduled_at_ms = start_ms;
        }
        outcome
    }

    fn start(&mut self, now_ms: u64) {
        (self.status, self.attempts, self.started_at_ms) = (JobStatus::Running, self.attempts + 1, now_ms);
    }

    fn touch(&mut self, call: LeaseItem, now_ms: u64) {
        self.progress = call.progress.or(self.progress.take());
        self.checkpoint = call.checkpoint.or(self.checkpoint.take());
        for line in call.log {
            let serial = self.log.len() as u64 + 1;
            self.log.push(LogDoc { serial, op: 0, at: WallMs(now_ms), kind: line.kind, text: line.text });
        }
    }

    fn give_up_lease(&mut self, call: LeaseItem, now_ms: u64) {
        self.lease = None;
        self.ready_at_ms = now_ms.saturating_add(call.delay_ms.unwrap_or(0));

        self.status = match (&*call.verb, call.outcome.as_deref()) {
            _ if self.status == JobStatus::Canceling => {
                if call.cause == Some(ReleaseCause::Interrupted) {
                    self.fail_reason = Some("killed".into());
                }
                JobStatus::Canceled
            }
            ("release", _) => self.release(call, now_ms),
            ("suspend", _) => {
                self.workflow.suspend();
                JobStatus::Queued
            }
            ("bury", _) => {
                self.is_on_hold = true;
                JobStatus::Buried
            }
            (_, Some("success")) => {
                self.result = call.result;
                self.fail_reason = None;
                JobStatus::Success
            }
            _ => self.fail(call, now_ms),
        };
    }

    fn release(&mut self, call: LeaseItem, now_ms: u64) -> JobStatus {
        if self.status == JobStatus::Reserved {
            return JobStatus::Queued;
        }
        match call.cause {
            Some(ReleaseCause::Unstarted) => self.attempts -= 1,
            Some(ReleaseCause::Snoozed) => {}
            _ if self.stop_cause(now_ms) == Some(StopCause::Timeout) => return self.fail(call, now_ms),
            _ if self.is_rerunnable() => {}
            _ => {
                self.fail_reason = Some("lost_contact".into());
                return self.failed_status();
            }
        }
        JobStatus::Queued
    }

    pub fn state(&self) -> JobState {
        match self.status {
            JobStatus::Queued | JobStatus::Blocked | JobStatus::Unknown => JobState::Waiting,
            JobStatus::Delayed if self.has_failed_attempt => JobState::Retrying,
            JobStatus::Delayed => JobState::Scheduled,
            JobStatus::Reserved | JobStatus::Running | JobStatus::Canceling => JobState::Running,
            JobStatus::Success => JobState::Succeeded,
            JobStatus::Buried if self.is_on_hold => JobState::OnHold,
            JobStatus::Buried | JobStatus::Error => JobState::Failed,
            JobStatus::Canceled => JobState::Canceled,
        }
    }

    fn failed_status(&self) -> JobStatus {
        if self.spec.on_failure == Some(OnFailure::Error) { JobStatus::Error } else { JobStatus::Buried }
    }

    fn fail(&mut self, call: LeaseItem, now_ms: u64) -> JobStatus {
        let has_timed_out = self.stop_cause(now_ms) == Some(StopCause::Timeout);
        self.fail_reason = if has_timed_out { Some("time".into()) } else { call.fail_reason };
        self.error = call.error;
        self.workflow.failed_steps = call.failed_steps;
        if call.retryable == Some(false) || self.failures >= self.spec.retries.unwrap_or(0) {
            return self.failed_status();
        }
        let backoff = self.spec.backoff.unwrap_or_default();
        let grown = backoff.base_ms.unwrap_or(BACKOFF_BASE_MS).saturating_mul(2_u64.saturating_pow(self.failures));
        let delay_ms = call.delay_ms.unwrap_or(grown.min(backoff.cap_ms.unwrap_or(BACKOFF_CAP_MS)));
        self.ready_at_ms = now_ms.saturating_add(delay_ms);
        self.failures += 1;
        self.has_failed_attempt = true;
        JobStatus::Queued
    }
}

fn to_millis(seconds: &Number) -> Option<u64> {
    seconds.as_f64().map(|seconds| (seconds * 1000.0).round() as u64)
}
