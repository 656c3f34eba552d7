//! Inspects, changes and waits for a submitted job.

use std::{fmt, marker::PhantomData, time::Duration};

use raftq_api::{
    CancelRequest, JobId, JobState, LogDoc, MaybeKnown, RetryRequest, SignalRequest, SubmitOutcome,
    endpoints::{
        CancelJob, DeleteJob, HoldJob, LogQuery, LogResponse, RerunJob, RetryJob, SendSignal, ShowJob, ShowLog,
        UnholdJob,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    JobInfo, JobStatus,
    new_job::encoding_error,
    signal::{SignalRecipient, note_recipient},
    waiter,
};
use crate::{Client, ClientError, encoding::encode_exact, running_job::admit_submission};

/// A submitted job whose result has the type `T`. Dropping the handle does not affect the job.
pub struct JobHandle<T = Value> {
    pub(super) client: Client,
    pub(super) id: JobId,
    pub(super) outcome: SubmitOutcome,
    pub(super) recipient_state: Option<JobState>,
    pub(super) output: PhantomData<fn() -> T>,
}

/// The reason why waiting did not produce a result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The job has failed, was canceled or is on hold, or it needs a job that has failed or is on hold.
    #[error(transparent)]
    Failed(JobFailure),
    /// The timeout expired. The job is not affected.
    #[error("cannot get the result of job {0}: the job did not finish in time")]
    Timeout(JobId),
    /// The job succeeded, but its result does not have the expected type.
    #[error("cannot decode the result of job {0}: {1}")]
    Decode(JobId, serde_json::Error),
    /// The cluster rejected the request, for example because the job was deleted.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// Describes a job that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("job {id} did not succeed ({}){}", .state.label(), .summary.as_ref().or(.error.as_ref()).or(.reason.as_ref()).map_or_default(|cause| format!(": {cause}")))]
#[non_exhaustive]
pub struct JobFailure {
    pub id: JobId,
    /// `Waiting` if the job needs a job that has failed or is on hold.
    pub state: JobState,
    pub status: JobStatus,
    /// The job's `fail_reason`, such as `error` or `panic`.
    pub reason: Option<String>,
    /// The handler's error message.
    pub error: Option<String>,
    /// The error in one line.
    pub summary: Option<String>,
}

impl Client {
    /// Returns a handle to an existing job, which any process can have submitted. `T` is the type of the result.
    pub fn job<T>(&self, id: JobId) -> JobHandle<T> {
        JobHandle {
            client: self.clone(),
            id,
            outcome: SubmitOutcome::Existing,
            recipient_state: None,
            output: PhantomData,
        }
    }
}

impl<T> JobHandle<T> {
    /// Returns the job's ID.
    pub fn id(&self) -> JobId {
        self.id
    }

    /// Returns whether the submission found a job with the same unique key, instead of creating a job.
    pub fn existed(&self) -> bool {
        self.outcome != SubmitOutcome::Created
    }

    /// Returns what the submission did, which depends on its [conflict policy](crate::NewJob::on_conflict).
    pub fn outcome(&self) -> SubmitOutcome {
        self.outcome
    }

    /// Returns the state in which the job has accepted a signal, if this handle comes from [`Client::signal`].
    pub fn recipient_state(&self) -> Option<JobState> {
        self.recipient_state
    }

    /// Reads the job's current state.
    pub async fn info(&self) -> Result<JobInfo, ClientError> {
        self.client.endpoint(ShowJob(self.id)).fetch().await
    }

    /// Reads all log lines that the cluster retains.
    pub async fn log(&self) -> Result<Vec<LogDoc>, ClientError> {
        let mut lines: Vec<LogDoc> = Vec::new();
        loop {
            let query = LogQuery { after: lines.last().map_or(0, |line| line.serial), limit: None };
            let page: LogResponse = self.client.endpoint(ShowLog(self.id)).query(&query).fetch().await?;
            if page.log.is_empty() {
                return Ok(lines);
            }
            lines.extend(page.log);
        }
    }

    /// Cancels the job. A running handler is interrupted, and has the job's [grace period](crate::NewJob::grace) to
    /// return. A second call shortens that time to the worker's [stop timeout](crate::Worker::stop_timeout).
    pub async fn cancel(&self) -> Result<(), ClientError> {
        let request = CancelRequest { kill: true, ..CancelRequest::default() };
        self.client.endpoint(CancelJob(self.id)).body(&request).execute().await
    }

    /// Runs a failed or canceled job again under its ID, or starts a retrying or scheduled job now. A job on hold is
    /// rejected.
    pub async fn retry(&self) -> Result<(), ClientError> {
        self.client.endpoint(RetryJob(self.id)).execute().await
    }

    /// Submits a copy of the job, even if the job has succeeded, and returns the copy.
    pub async fn rerun(&self) -> Result<Self, ClientError> {
        #[derive(serde::Deserialize)]
        struct Submitted {
            id: JobId,
        }
        let Submitted { id } = self.client.endpoint(RerunJob(self.id)).fetch().await?;
        Ok(Self { outcome: SubmitOutcome::Created, ..self.client.job(id) })
    }

    /// Keeps the job from starting until [`unhold`](Self::unhold).
    pub async fn hold(&self) -> Result<(), ClientError> {
        self.client.endpoint(HoldJob(self.id)).execute().await
    }

    /// Lifts the job's hold. A failed job is rejected.
    pub async fn unhold(&self) -> Result<(), ClientError> {
        self.client.endpoint(UnholdJob(self.id)).execute().await
    }

    /// Retries a workflow from this step, which runs again together with all later steps.
    pub async fn retry_from(&self, step: &str) -> Result<(), ClientError> {
        let request = RetryRequest { from_step: Some(step.into()), ..RetryRequest::default() };
        self.client.endpoint(RetryJob(self.id)).body(&request).execute().await
    }

    /// Lets a diverged workflow continue with the workers' code, which need not call the job's stored steps.
    pub async fn accept_code(&self) -> Result<(), ClientError> {
        let request = RetryRequest { accept_code: true, ..RetryRequest::default() };
        self.client.endpoint(RetryJob(self.id)).body(&request).execute().await
    }

    /// Deletes the job, unless a worker holds it.
    pub async fn delete(&self) -> Result<(), ClientError> {
        self.client.endpoint(DeleteJob(self.id)).execute().await
    }

    /// Sends a signal, which the job stores until a step [waits for it](crate::Task::wait_for). If the job has
    /// failed, the signal waits for a retry, and the client logs a warning.
    pub async fn send_signal(&self, name: &str, value: impl Serialize) -> Result<(), ClientError> {
        self.send_signal_with_key(name, value, &random_signal_key()).await
    }

    /// Like [`JobHandle::send_signal`], but safe to repeat: the job accepts only the first signal with this key.
    pub async fn send_signal_with_key(&self, name: &str, value: impl Serialize, key: &str) -> Result<(), ClientError> {
        admit_submission()?;
        let value = encode_exact(&value).map_err(|error| encoding_error("the signal's value", &error))?;
        let signal =
            SignalRequest { name: name.into(), value: Some(value), key: Some(key.into()), ..Default::default() };
        let response: SignalRecipient = self.client.endpoint(SendSignal(self.id)).body(&signal).fetch().await?;
        note_recipient(self.id, response.state);
        Ok(())
    }
}

impl<T: DeserializeOwned> JobHandle<T> {
    /// Waits for the job's result, without a time limit. Waiting continues through failovers and outages.
    ///
    /// All waits of a client share a few connections. Dropping the future stops waiting, and does not affect the job.
    /// In a handler, use [`Task::child`](crate::Task::child) instead.
    ///
    /// If the job continues as a new job, this method returns the outcome of the last job in that chain.
    pub async fn wait(&self) -> Result<T, WaitError> {
        if let Some(inline) = self.client.inline() {
            let result = inline.outcome(self.id)?.map_err(WaitError::Failed)?;
            return serde_json::from_str(result.get()).map_err(|error| WaitError::Decode(self.id, error));
        }

        let mut job = waiter::wait_for_end(&self.client, self.id).await?;
        while let Some(continuation) = job.latest_continuation.or(job.continued_as) {
            job = waiter::wait_for_end(&self.client, continuation).await?;
        }

        let status = JobStatus::of_record(&job.status);
        if status == JobStatus::Success {
            return job.outcome.result.decode().map_err(|error| WaitError::Decode(job.id, error));
        }
        let error = job.outcome.error.clone();
        let summary = job.outcome.summary.clone().or_else(|| job.error_line.clone());
        let state = job.state.as_ref().and_then(MaybeKnown::known).unwrap_or(status.likely_state());
        Err(WaitError::Failed(JobFailure {
            id: job.id,
            state,
            status,
            reason: job.fail_reason.clone(),
            error,
            summary,
        }))
    }

    /// Like [`JobHandle::wait`], but returns [`WaitError::Timeout`] after `timeout`.
    pub async fn wait_timeout(&self, timeout: Duration) -> Result<T, WaitError> {
        tokio::time::timeout(timeout, self.wait()).await.unwrap_or(Err(WaitError::Timeout(self.id)))
    }
}

impl<T> Clone for JobHandle<T> {
    fn clone(&self) -> Self {
        Self { client: self.client.clone(), ..*self }
    }
}

impl<T> fmt::Debug for JobHandle<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("JobHandle")
            .field("id", &self.id)
            .field("outcome", &self.outcome)
            .finish_non_exhaustive()
    }
}

pub(super) fn random_signal_key() -> String {
    format!("{:032x}", rand::random::<u128>())
}
