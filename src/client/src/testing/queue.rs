//! The jobs of the test cluster. This is a small model of the server's state machine, which is too large a dependency
//! for a client.

use std::{collections::BTreeMap, time::SystemTime};

use raftq_api::{
    ClaimRequest, ErrorBody, JobId, JobRef, LeaseId, LeaseItem, LogDoc, OnFailure, ScheduleRequest, Spec,
    SubmitRequest, UniqueUntil, WallMs,
};
use serde_json::value::RawValue;

use crate::{JobStatus, request::millis};

const BACKOFF_BASE_MS: u64 = 30_000;
const BACKOFF_CAP_MS: u64 = 1_800_000;

pub(crate) struct Queue {
    /// The job with ID `n` is at index `n - 1`.
    pub jobs: Vec<Job>,
    pub schedules: BTreeMap<String, ScheduleRequest>,
    pub now_ms: u64,
    leases: u64,
}

#[derive(Clone)]
pub(crate) struct Job {
    pub id: JobId,
    pub spec: Spec,
    pub status: JobStatus,
    pub lease: Option<LeaseId>,
    pub attempts: u32,
    pub result: Option<Box<RawValue>>,
    pub fail_reason: Option<Box<str>>,
    pub error: Option<Box<str>>,
    pub progress: Option<Box<RawValue>>,
    pub checkpoint: Option<Box<RawValue>>,
    pub log: Vec<LogDoc>,
    failures: u32,
    ready_at_ms: u64,
    /// The jobs to wait for, each with the statuses that let this job run.
    dependencies: Vec<(JobId, Vec<JobStatus>)>,
}

/// A job's ID, and whether the job existed before.
pub(super) type Submitted = Result<(JobId, bool), ErrorBody>;

impl Default for Queue {
    fn default() -> Self {
        let now_ms = millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        Self { jobs: Vec::new(), schedules: BTreeMap::new(), now_ms, leases: 0 }
    }
}

impl Queue {
    pub fn job(&mut self, id: JobId) -> Result<&mut Job, ErrorBody> {
        let job = id.0.checked_sub(1).and_then(|index| self.jobs.get_mut(index as usize));
        job.ok_or_else(|| ErrorBody::new("not_found", format!("job {id} does not exist")).with("id", id.0))
    }

    pub fn submit(&mut self, request: &SubmitRequest) -> Vec<Submitted> {
        let count_before = self.jobs.len();
        let mut results = Vec::new();
        for spec in &request.jobs {
            results.push(self.submit_one(spec, request, &results));
        }
        if request.atomic && results.iter().any(Result::is_err) {
            self.jobs.truncate(count_before);
            let aborted = ErrorBody::new("aborted", "another job in the batch was rejected");
            return results.into_iter().map(|result| result.and(Err(aborted.clone()))).collect();
        }
        results
    }

    pub fn claimable(&self, claim: &ClaimRequest) -> Vec<JobId> {
        let is_served = |job: &Job| {
            claim.queues.iter().flatten().any(|queue| **queue == *job.queue())
                && claim.kinds.as_ref().is_none_or(|kinds| kinds.iter().any(|kind| **kind == *job.kind()))
        };
        let mut jobs: Vec<&Job> =
            self.jobs.iter().filter(|job| job.status == JobStatus::Queued && is_served(job)).collect();
        jobs.sort_by_key(|job| job.spec.priority.map_or(0, |priority| priority.0));
        jobs.iter().take(claim.max.unwrap_or(1) as usize).map(|job| job.id).collect()
    }

    pub fn claim(&mut self, claim: &ClaimRequest) -> Vec<Job> {
        let mut claimed = Vec::new();
        for id in self.claimable(claim) {
            self.leases += 1;
            let job = &mut self.jobs[id.0 as usize - 1];
            job.lease = Some(LeaseId(self.leases));
            job.status = if claim.start { JobStatus::Running } else { JobStatus::Reserved };
            job.attempts += u32::from(claim.start);
            claimed.push(job.clone());
        }
        claimed
    }

    /// Applies a lease call, and returns whether the job is being canceled.
    pub fn apply(&mut self, call: LeaseItem) -> Result<bool, ErrorBody> {
        let now_ms = self.now_ms;
        let job = self.job(call.job)?;
        if job.lease != Some(call.lease) {
            return Err(ErrorBody::new("not_claimed", "the worker does not hold the job"));
        }
        let is_canceling = job.status == JobStatus::Canceling;
        match &*call.verb {
            "start" if job.status == JobStatus::Reserved => {
                (job.status, job.attempts) = (JobStatus::Running, job.attempts + 1);
            }
            "start" | "touch" => job.touch(call, now_ms),
            _ => job.give_up_lease(call, now_ms),
        }
        Ok(is_canceling)
    }

    /// Recomputes the status of every waiting job.
    pub fn settle(&mut self) {
        for index in 0..self.jobs.len() {
            let job = &self.jobs[index];
            if !matches!(job.status, JobStatus::Queued | JobStatus::Delayed | JobStatus::Blocked) {
                continue;
            }
            let unmet = job.dependencies.iter().filter_map(|(id, accepted)| {
                Some(&self.jobs[id.0 as usize - 1]).filter(|other| !accepted.contains(&other.status))
            });
            let status = match unmet.map(Job::is_finished).max() {
                Some(true) => JobStatus::Error,
                Some(false) => JobStatus::Blocked,
                None if job.ready_at_ms > self.now_ms => JobStatus::Delayed,
                None => JobStatus::Queued,
            };
            self.jobs[index].status = status;
            if status == JobStatus::Error {
                self.jobs[index].fail_reason = Some("dependency".into());
            }
        }
    }

    fn submit_one(&mut self, spec: &Spec, request: &SubmitRequest, earlier: &[Submitted]) -> Submitted {
        spec.clone().into_queue()?.check()?;
        let holds_key = |job: &&Job| job.holds_unique_key() || request.once && job.status == JobStatus::Success;
        if let Some(job) =
            self.jobs.iter().filter(holds_key).find(|job| spec.unique.is_some() && job.spec.unique == spec.unique)
        {
            return Ok((job.id, true));
        }
        let mut dependencies = Vec::new();
        for depends in &spec.depends {
            let accept = depends.accept;
            let accepted = [
                (JobStatus::Success, accept.success || accept.is_empty()),
                (JobStatus::Error, accept.error || accept.is_empty()),
                (JobStatus::Canceled, accept.canceled || matches!(depends.on, JobRef::Group(_))),
            ];
            let accepted: Vec<_> =
                accepted.into_iter().filter_map(|(status, is_accepted)| is_accepted.then_some(status)).collect();
            let ids = self.resolve(&depends.on, request, earlier).ok_or_else(|| {
                ErrorBody::new("invalid", "a dependency must refer to an earlier job").with("field", "depends")
            })?;
            dependencies.extend(ids.into_iter().map(|id| (id, accepted.clone())));
        }
        let id = JobId(self.jobs.len() as u64 + 1);
        self.jobs.push(Job {
            id,
            spec: spec.clone(),
            status: JobStatus::Queued,
            lease: None,
            attempts: 0,
            result: None,
            fail_reason: None,
            error: None,
            progress: None,
            checkpoint: None,
            log: Vec::new(),
            failures: 0,
            ready_at_ms: spec.run_at_ms.unwrap_or(self.now_ms.saturating_add(spec.delay_ms.unwrap_or(0))),
            dependencies,
        });
        Ok((id, false))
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

    pub fn cancel(&mut self) -> Result<(), ErrorBody> {
        if self.is_finished() {
            return Err(ErrorBody::new("finished", "the job has already finished"));
        }
        self.status = if self.lease.is_some() { JobStatus::Canceling } else { JobStatus::Canceled };
        Ok(())
    }

    pub fn kick(&mut self) {
        if self.status.is_unsuccessful() || self.status == JobStatus::Delayed {
            (self.status, self.failures, self.ready_at_ms) = (JobStatus::Queued, 0, 0);
        }
    }

    fn is_finished(&self) -> bool {
        matches!(self.status, JobStatus::Success | JobStatus::Error | JobStatus::Canceled)
    }

    fn holds_unique_key(&self) -> bool {
        !self.is_finished() && (self.spec.unique_until != Some(UniqueUntil::Start) || self.attempts == 0)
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
            _ if self.status == JobStatus::Canceling => JobStatus::Canceled,
            ("release", _) => JobStatus::Queued,
            ("bury", _) => JobStatus::Buried,
            (_, Some("success")) => {
                (self.result, self.fail_reason) = (call.result, None);
                JobStatus::Success
            }
            _ => self.fail(call, now_ms),
        };
    }

    fn fail(&mut self, call: LeaseItem, now_ms: u64) -> JobStatus {
        (self.fail_reason, self.error) = (call.fail_reason, call.error);
        if call.retryable == Some(false) || self.failures >= self.spec.retries.unwrap_or(0) {
            return if self.spec.on_failure == Some(OnFailure::Error) { JobStatus::Error } else { JobStatus::Buried };
        }
        let backoff = self.spec.backoff.unwrap_or_default();
        let grown = backoff.base_ms.unwrap_or(BACKOFF_BASE_MS).saturating_mul(2_u64.saturating_pow(self.failures));
        let delay_ms = call.delay_ms.unwrap_or(grown.min(backoff.cap_ms.unwrap_or(BACKOFF_CAP_MS)));
        self.ready_at_ms = now_ms.saturating_add(delay_ms);
        self.failures += 1;
        JobStatus::Queued
    }
}
