//! Stores the environments that submitted jobs inherit.

use std::collections::BTreeMap;

use futures::future::join_all;
use raftq_api::Submission;
use raftq_types::{applied::CommandResponse, command::Command, error_code::ErrorCode, job::Json};

use crate::http::{
    error::ApiError,
    request::{ApiRequest, run_blocking},
};

/// Stores the environments before the jobs that refer to them. This step does not use the request's idempotency key,
/// because storing an environment twice has no effect.
pub async fn store_environments(call: &ApiRequest, submission: Submission) -> Result<Submission, ApiError> {
    let mut environments = submission.environments.clone();
    // Propose concurrently, so that the environments share log entries. A few hundred sequential proposals would exceed
    // the request's deadline.
    let stored = environments.iter().map(|(digest, value)| store_environment(call, *digest, value.clone()));
    let stored: Vec<bool> = join_all(stored).await.into_iter().collect::<Result<_, _>>()?;
    let mut stored = stored.into_iter();
    environments.retain(|_, _| stored.next() == Some(false));
    inline_environments(submission, environments).await
}

/// Inlines the environments into the specs. This runs on a blocking thread, because the result can be megabytes in
/// size.
pub async fn inline_environments(
    mut submission: Submission,
    environments: BTreeMap<u128, Json>,
) -> Result<Submission, ApiError> {
    if environments.is_empty() {
        return Ok(submission);
    }
    run_blocking(move || {
        submission.write_environments(&environments)?;
        Ok(submission)
    })
    .await
}

/// Stores an environment. Returns false if the cluster is at the limit and nothing can be evicted, because finished
/// jobs still refer to the stored environments. Each job then carries a copy of the environment.
pub async fn store_environment(call: &ApiRequest, digest: u128, value: Json) -> Result<bool, ApiError> {
    let command = Command::Environment { digest, value };
    match call.propose_until(None, command, call.context.deadline).await?.answer {
        CommandResponse::Refused(refusal) if refusal.error_code() == ErrorCode::Busy => Ok(false),
        CommandResponse::Refused(refusal) => Err(refusal.into()),
        _ => Ok(true),
    }
}
