//! Inspects, changes and waits for a submitted job.

use std::{fmt, marker::PhantomData, time::Duration};

use raftq_api::{CancelRequest, JobId, LogDoc, SubmitOutcome};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json, value::RawValue};

use super::{JobInfo, JobStatus};
use crate::{Call, Client, ClientError, Method, request::millis};

/// Short enough for proxies, which close idle connections.
pub(super) const LONG_POLL: Duration = Duration::from_secs(20);
pub(super) const OUTAGE_PAUSE: Duration = Duration::from_millis(200);

/// A submitted job whose result has the type `T`. Dropping the handle does not affect the job.
pub struct JobHandle<T = Value> {
    pub(super) client: Client,
    pub(super) id: JobId,
    pub(super) outcome: SubmitOutcome,
    pub(super) output: PhantomData<fn() -> T>,
}

/// The reason why waiting did not produce a result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WaitError {
    /// The job was buried, failed or was canceled.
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
#[error("job {id} did not succeed ({status}){}", .error.as_ref().or(.reason.as_ref()).map(|cause| format!(": {cause}")).unwrap_or_default())]
#[non_exhaustive]
pub struct JobFailure {
    pub id: JobId,
    pub status: JobStatus,
    /// The job's `fail_reason`, such as `error` or `panic`.
    pub reason: Option<String>,
    /// The handler's error message.
    pub error: Option<String>,
}

#[derive(Deserialize)]
struct WaitResponse {
    /// Absent if the job did not change.
    job: Option<AwaitedJob>,
}

#[derive(Deserialize)]
struct AwaitedJob {
    status: JobStatus,
    version: u64,
    fail_reason: Option<String>,
    #[serde(default)]
    ops: Vec<AwaitedOp>,
}

#[derive(Deserialize)]
struct AwaitedOp {
    result: Option<Box<RawValue>>,
    #[serde(default)]
    history: Vec<PastAttempt>,
}

#[derive(Deserialize)]
struct PastAttempt {
    error: Option<String>,
}

#[derive(Deserialize)]
struct LogResponse {
    log: Vec<LogDoc>,
}

impl Client {
    /// Returns a handle to an existing job, which any process can have submitted. `T` is the type of the result.
    pub fn job<T>(&self, id: JobId) -> JobHandle<T> {
        JobHandle { client: self.clone(), id, outcome: SubmitOutcome::Existing, output: PhantomData }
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

    /// Reads the job's current state.
    pub async fn info(&self) -> Result<JobInfo, ClientError> {
        self.client.get(&format!("/v1/jobs/{}", self.id)).await
    }

    /// Reads all log lines that the cluster retains.
    pub async fn log(&self) -> Result<Vec<LogDoc>, ClientError> {
        let mut lines: Vec<LogDoc> = Vec::new();
        loop {
            let after = lines.last().map_or(0, |line| line.serial);
            let page: LogResponse = self.client.get(&format!("/v1/jobs/{}/log?after={after}", self.id)).await?;
            if page.log.is_empty() {
                return Ok(lines);
            }
            lines.extend(page.log);
        }
    }

    /// Cancels the job. A running handler is interrupted at its next lease renewal.
    pub async fn cancel(&self) -> Result<(), ClientError> {
        let request = CancelRequest { kill: true, ..CancelRequest::default() };
        let path = format!("/v1/jobs/{}/cancel", self.id);
        self.client.request::<IgnoredAny>(Method::POST, &path, &request).await.map(drop)
    }

    /// Retries a buried, failed or canceled job, or queues a delayed job now.
    pub async fn retry(&self) -> Result<(), ClientError> {
        let path = format!("/v1/jobs/{}/kick", self.id);
        self.client.request::<IgnoredAny>(Method::POST, &path, &json!({})).await.map(drop)
    }

    /// Deletes the job, unless a worker holds it.
    pub async fn delete(&self) -> Result<(), ClientError> {
        let path = format!("/v1/jobs/{}", self.id);
        self.client.request::<IgnoredAny>(Method::DELETE, &path, &json!({})).await.map(drop)
    }

    async fn next_change(&self, since: u64) -> Result<Option<AwaitedJob>, ClientError> {
        let (id, wait_ms) = (self.id, millis(LONG_POLL));
        let path =
            format!("/v1/jobs/{id}/wait?since={since}&timeout_ms={wait_ms}&fields=status,version,fail_reason,ops");
        let call = Call::read(path, self.client.deadline() + LONG_POLL).waiting(LONG_POLL);
        match self.client.fetch::<WaitResponse>(call).await {
            Ok(response) => Ok(response.job),
            Err(error) if is_outage(&error) => {
                tracing::warn!(job = id.0, %error, "cannot wait for the job; retrying");
                tokio::time::sleep(OUTAGE_PAUSE).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}

impl<T: DeserializeOwned> JobHandle<T> {
    /// Waits for the job's result, without a time limit. Waiting continues through failovers and outages.
    ///
    /// Dropping the future stops waiting, and does not affect the job.
    pub async fn wait(&self) -> Result<T, WaitError> {
        let mut since = 0;
        loop {
            let Some(job) = self.next_change(since).await? else { continue };
            if job.status == JobStatus::Success {
                let result = job.ops.last().and_then(|op| op.result.as_deref()).unwrap_or(RawValue::NULL);
                return serde_json::from_str(result.get()).map_err(|error| WaitError::Decode(self.id, error));
            }
            if job.status.is_unsuccessful() {
                let error = job.ops.into_iter().rev().find_map(|mut op| op.history.pop()?.error);
                let failure = JobFailure { id: self.id, status: job.status, reason: job.fail_reason, error };
                return Err(WaitError::Failed(failure));
            }
            since = job.version;
        }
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

pub(super) fn is_outage(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { .. } | ClientError::NoLeader { .. } | ClientError::Timeout { .. })
        || matches!(error.code(), Some("busy" | "timeout"))
}
