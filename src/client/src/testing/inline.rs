//! The jobs of a [`TestCluster`](super::TestCluster). Whatever depends on a rule of the cluster is rejected instead of
//! simulated, so that no test passes with a result that a node would not return.

use std::{collections::BTreeMap, fmt::Display, time::SystemTime};

use raftq_api::{ErrorBody, JobId, LeaseItem, Spec, SubmitRequest, WallMs, json};
use raftq_common::sync::Mutex;
use raftq_types::{fail_reason, limits::JOB_BYTES_MAX};
use serde_json::value::RawValue;

use crate::{ClientError, JobFailure, JobState, JobStatus, request::millis};

/// The job fields that have no effect on a first attempt that nothing interrupts.
const ACCEPTED_FIELDS: [&str; 13] = [
    "args",
    "backoff",
    "comment",
    "grace_s",
    "groups",
    "kind",
    "lease_ms",
    "meta",
    "name",
    "queue",
    "rerun_on_loss",
    "retries",
    "tenant",
];
/// A result of this size fits in any job, beside the largest spec and checkpoint.
const RESULT_BYTES_MAX: usize = JOB_BYTES_MAX / 2;

type Outcome = Result<Box<RawValue>, JobFailure>;

#[derive(Default)]
pub(crate) struct InlineQueue {
    /// The job with ID `n` is at index `n - 1`.
    jobs: Mutex<Vec<InlineJob>>,
}

#[derive(Clone)]
pub(super) struct InlineJob {
    pub id: JobId,
    pub spec: Spec,
    pub submitted_at: WallMs,
    stage: Stage,
}

#[derive(Clone)]
enum Stage {
    Queued,
    Running,
    /// The handler may have received an error that a node would not return, so its outcome does not count.
    Rejected(ClientError),
    Ended(Outcome),
}

impl InlineQueue {
    /// Returns the error for an unsupported feature, and voids the outcome of the running job.
    pub fn reject(&self, feature: impl Display) -> ClientError {
        let error = unsupported(feature);
        for job in self.jobs.lock().iter_mut().filter(|job| matches!(job.stage, Stage::Running)) {
            job.stage = Stage::Rejected(error.clone());
        }
        error
    }

    /// Records the valid jobs, and returns one result for each job.
    pub fn submit(
        &self,
        batch: &SubmitRequest,
        key: Option<&str>,
    ) -> Result<Vec<Result<JobId, ClientError>>, ClientError> {
        if key.is_some() || batch.once {
            return Err(self.reject(if batch.once { "`once`" } else { "idempotency keys" }));
        }
        if let Some(field) = batch.jobs.iter().find_map(unsupported_field) {
            return Err(self.reject(format_args!("the job field `{field}`")));
        }

        let specs: Vec<_> = batch.jobs.iter().map(validate).collect();
        if let Some(Err(error)) = specs.iter().find(|spec| batch.atomic && spec.is_err()) {
            return Err(error.clone());
        }

        let submitted_at = WallMs(millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()));
        let mut jobs = self.jobs.lock();
        let mut record = |spec| {
            let id = JobId(jobs.len() as u64 + 1);
            jobs.push(InlineJob { id, spec, submitted_at, stage: Stage::Queued });
            id
        };
        Ok(specs.into_iter().map(|spec| spec.map(&mut record)).collect())
    }

    /// Returns the outcome of a job that has ended.
    pub fn outcome(&self, id: JobId) -> Result<Outcome, ClientError> {
        let stage = self.jobs.lock().iter().find(|job| job.id == id).map(|job| job.stage.clone());
        match stage {
            Some(Stage::Ended(outcome)) => Ok(outcome),
            Some(Stage::Rejected(error)) => Err(error),
            _ => Err(self.reject(format_args!("waiting for job {id} before `drain` has run it"))),
        }
    }

    pub(super) fn jobs(&self) -> Vec<InlineJob> {
        self.jobs.lock().clone()
    }

    pub(super) fn start_next(&self, is_served: impl Fn(&InlineJob) -> bool) -> Option<InlineJob> {
        let mut jobs = self.jobs.lock();
        let job = jobs.iter_mut().find(|job| matches!(job.stage, Stage::Queued) && is_served(job))?;
        job.stage = Stage::Running;
        Some(job.clone())
    }

    /// Ends a job with the lease call that a worker would send.
    pub(super) fn finish(&self, id: JobId, call: LeaseItem) -> Result<(), ClientError> {
        let mut jobs = self.jobs.lock();
        let job = &mut jobs[id.0 as usize - 1];
        if matches!(job.stage, Stage::Running) {
            job.stage = job.outcome_of(call).map_or_else(Stage::Rejected, Stage::Ended);
        }
        match &job.stage {
            Stage::Rejected(error) => Err(ClientError::Usage(format!("cannot run job {id}: {error}"))),
            _ => Ok(()),
        }
    }
}

impl InlineJob {
    pub fn kind(&self) -> &str {
        self.spec.kind.as_deref().unwrap_or_default()
    }

    pub fn queue(&self) -> &str {
        self.spec.queue.as_deref().unwrap_or("default")
    }

    pub fn status(&self) -> JobStatus {
        match &self.stage {
            Stage::Queued => JobStatus::Queued,
            Stage::Running | Stage::Rejected(_) => JobStatus::Running,
            Stage::Ended(Ok(_)) => JobStatus::Success,
            Stage::Ended(Err(failure)) => failure.status,
        }
    }

    fn outcome_of(&self, call: LeaseItem) -> Result<Outcome, ClientError> {
        if let Some(result) = call.result {
            let fits = result.get().len() <= RESULT_BYTES_MAX && json::check(result.get()).is_ok();
            return if fits { Ok(Ok(result)) } else { Err(unsupported("a result that is this large or this deep")) };
        }

        let Some(reason) = call.fail_reason else { return Err(unsupported("snoozing")) };
        let error = call.error.unwrap_or_default();
        if call.retryable != Some(false) && self.spec.retries.unwrap_or(0) > 0 {
            return Err(unsupported(format_args!("the retry after the error '{error}'")));
        }
        if has_own_rule(&reason) {
            return Err(unsupported(format_args!("the failure reason `{reason}`")));
        }
        Ok(Err(JobFailure {
            id: self.id,
            state: JobState::Failed,
            status: JobStatus::Buried,
            reason: Some(reason.into()),
            error: Some(error.into()),
            summary: call.summary.map(Into::into),
        }))
    }
}

fn unsupported(feature: impl Display) -> ClientError {
    ClientError::Usage(format!("a TestCluster does not support {feature}; use raftq_client::testing::TestNode"))
}

fn unsupported_field(job: &Spec) -> Option<String> {
    let json = serde_json::to_string(job).expect("the application's values are already JSON");
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(&json).expect("a job is an object");
    fields.into_keys().find(|name| !ACCEPTED_FIELDS.contains(&name.as_str()))
}

/// Applies the node's own checks.
fn validate(job: &Spec) -> Result<Spec, ClientError> {
    let checked = job.clone().into_queue().and_then(|spec| spec.check());
    checked.map(|()| job.clone()).map_err(|refusal| ClientError::Refused(ErrorBody::from(refusal)))
}

/// Returns whether the cluster treats this reason differently from an application's own.
fn has_own_rule(reason: &str) -> bool {
    use fail_reason::{CANCELED, DEPENDENCY, INTERRUPTED, PRECEDING_OP, TERMINAL_REASONS};
    TERMINAL_REASONS.contains(&reason) || [CANCELED, DEPENDENCY, INTERRUPTED, PRECEDING_OP].contains(&reason)
}
