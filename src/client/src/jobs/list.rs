//! Lists and counts the jobs that match a filter.

use std::collections::BTreeMap;

use serde::{Deserialize, de::DeserializeOwned};

use super::{JobInfo, JobStatus};
use crate::{Client, ClientError, path_with_query};

const PAGE_SIZE_MAX: usize = 1000;

/// Selects the jobs that meet all of its conditions. The default selects every job that is not archived.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct JobFilter {
    parameters: BTreeMap<&'static str, String>,
    statuses: Vec<JobStatus>,
    limit: Option<usize>,
}

#[derive(Deserialize)]
struct Page<T> {
    jobs: Vec<T>,
    next: Option<String>,
}

/// One job that stands for all jobs with the same status and failure.
#[derive(Deserialize)]
struct Example {
    similar: usize,
}

impl JobFilter {
    /// Creates a filter without conditions.
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects the jobs in this queue.
    pub fn queue(self, queue: &str) -> Self {
        self.with("queue", queue)
    }

    /// Selects the jobs in this group.
    pub fn group(self, group: &str) -> Self {
        self.with("group", group)
    }

    /// Selects the jobs with this status. Repeat the call to accept several statuses.
    pub fn status(mut self, status: JobStatus) -> Self {
        self.statuses.push(status);
        self
    }

    /// Selects the jobs for which an expression is true, such as `kind = "mail" and attempts > 1`.
    pub fn expression(self, expression: &str) -> Self {
        self.with("filter", expression)
    }

    /// Starts with the newest job instead of the oldest.
    pub fn newest_first(self) -> Self {
        self.with("order", "newest")
    }

    /// Stops after this many jobs.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }

    fn with(mut self, name: &'static str, value: &str) -> Self {
        self.parameters.insert(name, value.into());
        self
    }

    fn query(&self) -> Vec<(&'static str, String)> {
        let mut query: Vec<_> = self.parameters.clone().into_iter().collect();
        if !self.statuses.is_empty() {
            query.push(("status", self.statuses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")));
        }
        query
    }
}

impl Client {
    /// Lists the matching jobs. A long list takes several requests, so it is not a snapshot of one moment.
    pub async fn list_jobs(&self, filter: JobFilter) -> Result<Vec<JobInfo>, ClientError> {
        let limit = filter.limit.unwrap_or(usize::MAX);
        let (mut jobs, mut cursor) = (Vec::new(), None);
        while jobs.len() < limit {
            let size = (limit - jobs.len()).min(PAGE_SIZE_MAX);
            let format = [("fields", JobInfo::FIELDS.to_owned()), ("limit", size.to_string())];
            let page: Page<JobInfo> = self.read_page(&filter, format, cursor).await?;
            jobs.extend(page.jobs);
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
        }
        Ok(jobs)
    }

    /// Counts the jobs that [`Client::list_jobs`] would return, without transferring them.
    pub async fn count_jobs(&self, filter: JobFilter) -> Result<usize, ClientError> {
        let limit = filter.limit.unwrap_or(usize::MAX);
        let (mut count, mut cursor) = (0, None);
        loop {
            let format = [("fields", "id".to_owned()), ("similar", "1".to_owned())];
            let page: Page<Example> = self.read_page(&filter, format, cursor).await?;
            count += page.jobs.iter().map(|example| example.similar).sum::<usize>();
            cursor = page.next;
            if cursor.is_none() || count >= limit {
                return Ok(count.min(limit));
            }
        }
    }

    async fn read_page<T: DeserializeOwned>(
        &self,
        filter: &JobFilter,
        format: [(&'static str, String); 2],
        cursor: Option<String>,
    ) -> Result<Page<T>, ClientError> {
        let mut query = filter.query();
        query.extend(format);
        query.extend(cursor.map(|cursor| ("after", cursor)));
        self.get(&path_with_query("/v1/jobs", &query)).await
    }
}
