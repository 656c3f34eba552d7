//! Lists and counts the jobs that match a filter.

use raftq_api::{
    Field, JobState,
    endpoints::{JobListQuery, JobListResponse, ListJobs},
};

use super::{JobInfo, JobStatus};
use crate::{Client, ClientError};

const PAGE_SIZE_MAX: usize = 1000;

/// Selects the jobs that meet all of its conditions. The default selects every job that is not archived.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct JobFilter {
    query: JobListQuery,
    limit: Option<usize>,
}

impl JobFilter {
    /// Creates a filter without conditions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects the jobs in this queue.
    pub fn queue(self, queue: &str) -> Self {
        Self { query: JobListQuery { queue: Some(queue.to_owned()), ..self.query }, ..self }
    }

    /// Selects the jobs in this group, except for those that were replaced or pruned.
    pub fn group(self, group: &str) -> Self {
        let members = Some("current".to_owned());
        Self { query: JobListQuery { group: Some(group.to_owned()), members, ..self.query }, ..self }
    }

    /// Selects the jobs in this state. Repeat the call to accept several states.
    pub fn state(mut self, state: JobState) -> Self {
        self.query.state = Some(match self.query.state {
            Some(others) => format!("{others},{}", state.name()),
            None => state.name().to_owned(),
        });
        self
    }

    /// Selects the jobs with this status. Repeat the call to accept several statuses.
    pub fn status(mut self, status: JobStatus) -> Self {
        self.query.status = Some(match self.query.status {
            Some(others) => format!("{others},{status}"),
            None => status.to_string(),
        });
        self
    }

    /// Selects the jobs for which an expression is true, such as `kind = "mail" and attempts > 1`.
    pub fn expression(self, expression: &str) -> Self {
        Self { query: JobListQuery { filter: Some(expression.to_owned()), ..self.query }, ..self }
    }

    /// Starts with the newest job instead of the oldest.
    pub fn newest_first(self) -> Self {
        Self { query: JobListQuery { order: Some("newest".to_owned()), ..self.query }, ..self }
    }

    /// Stops after this many jobs.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }
}

impl Client {
    /// Lists the matching jobs. A long list takes several requests, so it is not a snapshot of one moment.
    pub async fn list_jobs(&self, filter: JobFilter) -> Result<Vec<JobInfo>, ClientError> {
        let limit = filter.limit.unwrap_or(usize::MAX);
        let mut query = JobListQuery { fields: Some(Field::join(JobInfo::FIELDS)), ..filter.query };
        let mut jobs = Vec::new();
        while jobs.len() < limit {
            query.limit = Some((limit - jobs.len()).min(PAGE_SIZE_MAX));
            let page: JobListResponse<JobInfo> = self.endpoint(ListJobs).query(&query).fetch().await?;
            jobs.extend(page.jobs);
            query.after = page.next;
            if query.after.is_none() {
                break;
            }
        }
        Ok(jobs)
    }

    /// Counts the jobs that [`Client::list_jobs`] would return, without transferring them.
    pub async fn count_jobs(&self, filter: JobFilter) -> Result<usize, ClientError> {
        let limit = filter.limit.unwrap_or(usize::MAX);
        // Each listed job stands for all jobs with the same status and failure.
        let mut query = JobListQuery { fields: Some(Field::join(&[Field::Id])), similar: Some(1), ..filter.query };
        let mut count = 0;
        loop {
            let page: JobListResponse = self.endpoint(ListJobs).query(&query).fetch().await?;
            count += page.jobs.iter().filter_map(|example| example.similar).sum::<u64>() as usize;
            query.after = page.next;
            if query.after.is_none() || count >= limit {
                return Ok(count.min(limit));
            }
        }
    }
}
