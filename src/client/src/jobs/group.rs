//! Reads the progress of a group of jobs, and waits for the group.

use std::time::Duration;

use raftq_api::{
    Field, GroupCountsView, JobStatus, StartBatchRequest, WallMs,
    endpoints::{GroupQuery, JobListQuery, JobListResponse, ListJobs, ShowGroup, StartBatch},
};
use serde::{Deserialize, Serialize};

use super::waiter::{ENDED, LONG_POLL, OUTAGE_PAUSE, is_outage};
use crate::{Client, ClientError, JobState, request::millis, running_job};

/// The delay between checks while all members wait for other jobs, because a long poll returns immediately in that state.
const BLOCKED_PAUSE: Duration = Duration::from_millis(500);
/// The IDs of a page must fit in a request line of 8 KiB.
const BLOCKED_PAGE_SIZE: usize = 400;

/// How a group ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum GroupOutcome {
    /// Every member succeeded.
    Success,
    /// A member failed.
    Error,
    /// A member was canceled, and no member failed.
    Canceled,
}

impl GroupOutcome {
    /// Every outcome, for a job that runs however its group ends.
    pub const ANY: &'static [Self] = &[Self::Success, Self::Error, Self::Canceled];
}

impl From<GroupOutcome> for JobState {
    fn from(outcome: GroupOutcome) -> Self {
        match outcome {
            GroupOutcome::Success => Self::Succeeded,
            GroupOutcome::Error => Self::Failed,
            GroupOutcome::Canceled => Self::Canceled,
        }
    }
}

/// The progress of a group.
#[derive(Clone, Debug, Deserialize)]
#[non_exhaustive]
pub struct GroupInfo {
    pub name: String,
    pub total: u64,
    pub counts: GroupCountsView,
    /// The share of the members that have succeeded, failed or were canceled, from 0 to 1.
    pub progress: f64,
    /// The estimated time remaining.
    pub eta_ms: Option<u64>,
    pub started_at: Option<WallMs>,
    pub last_finished_at: Option<WallMs>,
    pub outcome: Option<GroupOutcome>,
    /// Whether no member is ready, delayed or running.
    pub settled: bool,
}

impl Client {
    /// Reads a group's progress. An unknown group is rejected with `not_found`.
    pub async fn group(&self, name: &str) -> Result<GroupInfo, ClientError> {
        self.endpoint(ShowGroup(name.to_owned())).fetch().await
    }

    /// Starts a new, empty batch, so that a job can depend on a group that may get no members. The previous batch keeps
    /// its jobs and callbacks.
    pub async fn start_batch(&self, group: &str) -> Result<(), ClientError> {
        let call = self.endpoint(StartBatch(group.to_owned())).body(&StartBatchRequest::default());
        call.map_call(|call| call.sent_by_job(running_job::current())).execute().await
    }

    /// Waits until no member can run without a user's action. Waiting continues through failovers and outages.
    pub async fn wait_for_group(&self, name: &str) -> Result<GroupInfo, ClientError> {
        loop {
            match self.poll_group(name).await {
                Err(error) if is_outage(&error) => {
                    tracing::warn!(group = name, %error, "cannot wait for the group; retrying");
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                }
                result => return result,
            }
        }
    }

    async fn poll_group(&self, name: &str) -> Result<GroupInfo, ClientError> {
        let query = GroupQuery { wait_ms: millis(LONG_POLL) };
        let mut is_stuck = false;
        loop {
            let poll = self.endpoint(ShowGroup(name.to_owned())).query(&query).waiting(LONG_POLL);
            let group = poll.deadline(self.deadline() + LONG_POLL).fetch::<GroupInfo>().await?;
            if group.settled && (group.counts.waiting == 0 || is_stuck) {
                return Ok(group);
            }

            // A group also settles while its members wait for a job outside the group.
            is_stuck = group.settled && self.are_blocked_members_stuck(name).await?;
            if group.settled && !is_stuck {
                tokio::time::sleep(BLOCKED_PAUSE).await;
            }
        }
    }

    async fn are_blocked_members_stuck(&self, name: &str) -> Result<bool, ClientError> {
        let mut blocked = JobListQuery {
            group: Some(name.to_owned()),
            members: Some("batch".to_owned()),
            status: Some(JobStatus::join(&[JobStatus::Blocked])),
            fields: Some(Field::join(&[Field::Id])),
            limit: Some(BLOCKED_PAGE_SIZE),
            ..JobListQuery::default()
        };

        loop {
            let page: JobListResponse = self.endpoint(ListJobs).query(&blocked).fetch().await?;
            if !page.jobs.is_empty() {
                let query = JobListQuery {
                    ids: Some(page.jobs.iter().map(|job| job.id.to_string()).collect::<Vec<_>>().join(",")),
                    status: Some(JobStatus::join(&ENDED)),
                    fields: Some(Field::join(&[Field::Id])),
                    wait_ms: Some(0),
                    ..JobListQuery::default()
                };
                let ended: JobListResponse = self.endpoint(ListJobs).query(&query).fetch().await?;
                if ended.stuck.len() < page.jobs.len() {
                    return Ok(false);
                }
            }

            blocked.after = page.next;
            if blocked.after.is_none() {
                return Ok(true);
            }
        }
    }
}
