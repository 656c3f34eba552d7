//! Reads the progress of a group of jobs, and waits for the group.

use raftq_api::{
    GroupCountsView, StartBatchRequest, WallMs,
    endpoints::{GroupQuery, ShowGroup, StartBatch},
};
use serde::{Deserialize, Serialize};

use super::waiter::{LONG_POLL, OUTAGE_PAUSE, is_outage};
use crate::{Client, ClientError, JobState, request::millis, running_job};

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
    /// Whether no member can run without a user's action.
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

    /// Waits until a group has [settled](GroupInfo::settled). Waiting continues through failovers and outages.
    pub async fn wait_for_group(&self, name: &str) -> Result<GroupInfo, ClientError> {
        let query = GroupQuery { wait_ms: millis(LONG_POLL) };
        loop {
            let poll = self.endpoint(ShowGroup(name.to_owned())).query(&query).waiting(LONG_POLL);
            match poll.deadline(self.deadline() + LONG_POLL).fetch::<GroupInfo>().await {
                Ok(group) if group.settled => return Ok(group),
                Ok(_) => {}
                Err(error) if is_outage(&error) => {
                    tracing::warn!(group = name, %error, "cannot wait for the group; retrying");
                    tokio::time::sleep(OUTAGE_PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }
}
