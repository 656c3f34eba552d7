//! Reads the results of a group, or of a job's dependencies, in pages.

use std::{collections::VecDeque, mem};

use raftq_api::{
    ChildRecord, JobId, JobState, LeaseId, MaybeKnown, ResultPage, ResultRecord,
    endpoints::{LeasedPageQuery, ListGroupResults, ListInputs, PageQuery},
};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use super::{JobFailure, JobStatus};
use crate::{Client, ClientError};

/// The result or failure of one job.
#[derive(Clone, Debug)]
pub struct JobOutcome {
    pub id: JobId,
    /// `None` if the job was deleted.
    pub state: Option<JobState>,
    /// `None` if the job was deleted.
    pub status: Option<JobStatus>,
    /// The job's name. The children of a step have none, because their position identifies them.
    pub name: Option<String>,
    /// The job's `fail_reason`, such as `error` or `panic`.
    pub reason: Option<String>,
    /// The job's error message, which can be shortened.
    pub error: Option<String>,
    /// The error in one line.
    pub summary: Option<String>,
    result: Option<Box<RawValue>>,
}

/// The reason why a result is not available.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// The job has failed, was canceled or is on hold.
    #[error(transparent)]
    Failed(JobFailure),
    /// The job has not ended yet.
    #[error("cannot get the result of job {0}: the job has not finished")]
    Unfinished(JobId, JobStatus),
    /// The job was deleted, or the token cannot see it.
    #[error("cannot get the result of job {0}: the job was deleted")]
    Deleted(JobId),
    /// This many members of a group were deleted.
    #[error("cannot get all results: {0} of the group's jobs were deleted")]
    MembersDeleted(u64),
    /// The job succeeded, but its result does not have the expected type.
    #[error("cannot decode the result of job {0}: {1}")]
    Decode(JobId, serde_json::Error),
    /// A page could not be read.
    #[error(transparent)]
    Client(#[from] ClientError),
}

/// The outcomes of many jobs, which are read one page at a time.
#[must_use = "nothing is read until you call `values` or `next`"]
pub struct Results {
    client: Client,
    source: Source,
    page: VecDeque<ResultRecord>,
    /// The deleted members that the caller has not been told about.
    deleted: u64,
    after: Option<String>,
    is_last_page: bool,
}

enum Source {
    Group(String),
    Inputs(JobId, LeaseId),
}

impl Client {
    /// Reads the results of a group's current batch, by job ID and without its callbacks. This does not wait.
    pub fn group_results(&self, name: &str) -> Results {
        Results::new(self, Source::Group(name.to_owned()))
    }

    pub(crate) fn inputs(&self, job: JobId, lease: LeaseId) -> Results {
        Results::new(self, Source::Inputs(job, lease))
    }
}

impl Results {
    /// Returns all results.
    ///
    /// # Errors
    /// If any job has failed, is unfinished or was deleted. Use [`Results::next`] to tolerate such jobs.
    pub async fn values<T: DeserializeOwned>(mut self) -> Result<Vec<T>, ResultError> {
        let mut values = Vec::new();
        while let Some(outcome) = self.next().await? {
            values.push(outcome.result()?);
        }
        Ok(values)
    }

    /// Returns the next job's outcome, or `None` after the last job. This method is cancel safe.
    ///
    /// # Errors
    /// [`ResultError::MembersDeleted`] or [`ResultError::Client`]. You can continue after either.
    pub async fn next(&mut self) -> Result<Option<JobOutcome>, ResultError> {
        while self.deleted == 0 && self.page.is_empty() && !self.is_last_page {
            let page = self.read_page().await?;
            self.page = page.results.into();
            self.deleted = page.deleted;
            self.is_last_page = page.next.is_none();
            self.after = page.next;
        }
        match mem::take(&mut self.deleted) {
            0 => Ok(self.page.pop_front().map(JobOutcome::of_record)),
            deleted => Err(ResultError::MembersDeleted(deleted)),
        }
    }

    fn new(client: &Client, source: Source) -> Self {
        Self { client: client.clone(), source, page: VecDeque::new(), deleted: 0, after: None, is_last_page: false }
    }

    async fn read_page(&self) -> Result<ResultPage, ClientError> {
        let after = self.after.clone();
        match &self.source {
            Source::Group(name) => {
                self.client
                    .endpoint(ListGroupResults(name.clone()))
                    .query(&PageQuery { limit: None, after })
                    .fetch()
                    .await
            }
            Source::Inputs(job, lease) => {
                self.client.endpoint(ListInputs(*job)).query(&LeasedPageQuery { lease: lease.0, after }).fetch().await
            }
        }
    }
}

impl JobOutcome {
    /// Decodes the result. Fails unless the job has succeeded.
    pub fn result<T: DeserializeOwned>(&self) -> Result<T, ResultError> {
        self.require_success()?;
        let json = self.result.as_deref().unwrap_or(RawValue::NULL);
        serde_json::from_str(json.get()).map_err(|error| ResultError::Decode(self.id, error))
    }

    pub(crate) fn require_success(&self) -> Result<(), ResultError> {
        let id = self.id;
        match self.status {
            Some(JobStatus::Success) => Ok(()),
            Some(status) if status.is_unsuccessful() => Err(ResultError::Failed(JobFailure {
                id,
                state: self.state.unwrap_or(status.likely_state()),
                status,
                reason: self.reason.clone(),
                error: self.error.clone(),
                summary: self.summary.clone(),
            })),
            Some(status) => Err(ResultError::Unfinished(id, status)),
            None => Err(ResultError::Deleted(id)),
        }
    }

    pub(crate) fn of_child(child: ChildRecord) -> Self {
        let ChildRecord { id, state, status, result, fail_reason, error, summary, .. } = child;
        Self::of_record(ResultRecord {
            id,
            state,
            status,
            result,
            fail_reason,
            error: error.map(Into::into),
            summary: summary.map(Into::into),
            ..ResultRecord::default()
        })
    }

    fn of_record(record: ResultRecord) -> Self {
        let status = record.status.as_ref().map(JobStatus::of_record);
        Self {
            id: record.id,
            state: record.state.as_ref().and_then(MaybeKnown::known).or(status.map(JobStatus::likely_state)),
            status,
            name: record.name.map(Into::into),
            reason: record.fail_reason.map(Into::into),
            error: record.error,
            summary: record.summary,
            result: record.result,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::TestCluster;

    #[tokio::test]
    async fn next_with_deleted_members_reports_them_and_continues() {
        let records =
            json!([{ "id": 1, "status": "success" }, { "id": 2, "status": null }, { "id": 3, "status": "blocked" }]);
        let page = serde_json::from_str(&records.to_string()).unwrap();
        let mut results =
            Results { page, deleted: 2, is_last_page: true, ..TestCluster::new().client().group_results("g") };
        assert!(matches!(results.next().await, Err(ResultError::MembersDeleted(2))));
        let mut values = Vec::new();
        while let Some(outcome) = results.next().await.unwrap() {
            values.push(outcome.result::<Option<u8>>());
        }
        assert!(matches!(values[..], [Ok(None), Err(ResultError::Deleted(_)), Err(ResultError::Unfinished(..))]));
    }
}
