//! The bulk action `retry` with `from_step`, which restarts each workflow of a chunk from the same step.
//!
//! As in a bulk edit, each job has its own command and idempotency key, so a retried request restarts no job twice.

use std::sync::Arc;

use futures::future::try_join_all;
use raftq_types::{command::Command, ids::JobId};

use super::bulk_edit::{JobResults, propose_for_position};
use crate::http::{error::ApiError, request::ApiRequest};

pub async fn restart_jobs(call: &ApiRequest, step: &Arc<str>, ids: &[JobId]) -> Result<JobResults, ApiError> {
    let proposals =
        commands(step, ids).enumerate().map(|(position, command)| propose_for_position(call, position, command));

    let (indexes, results): (Vec<u64>, Vec<_>) = try_join_all(proposals).await?.into_iter().unzip();
    Ok(JobResults { index: indexes.into_iter().max().unwrap_or(0), results })
}

pub fn commands(step: &Arc<str>, ids: &[JobId]) -> impl Iterator<Item = Command> {
    ids.iter().map(|id| Command::RetryFrom { id: *id, step: Arc::clone(step) })
}
