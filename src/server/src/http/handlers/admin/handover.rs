//! Stops the pool's commands before a request moves the leadership.
//!
//! A grace period can be longer than any request. A command that has been told to stop cannot resume, so the transfer
//! then completes without its request.

use std::{sync::Arc, time::Duration};

use raftq_api::{ErrorBody, JobId, Transfer};
use raftq_common::task;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::http::{error::ApiError, request::ApiRequest};

/// The part of the request's time that is reserved for the response.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the interrupted jobs once no command runs. The caller must then resume the pool.
pub(super) async fn drain_pool(call: &ApiRequest, successor: Option<u64>) -> Result<Vec<JobId>, ApiError> {
    let time_left = call.context.deadline.saturating_duration_since(Instant::now());
    let (sender, mut receiver) = oneshot::channel();
    let http = Arc::clone(&call.http);
    task::spawn(async move {
        let interrupted = http.pool.drain(Transfer::time_for_jobs(time_left)).await;
        if sender.send(interrupted).is_err() {
            if let Err(error) = http.node.transfer_leadership(successor, Instant::now() + TRANSFER_TIMEOUT).await {
                tracing::warn!(%error, "cannot transfer leadership");
            }
            http.pool.resume();
        }
    });

    let wait = time_left.saturating_sub(RESPONSE_MARGIN).max(time_left / 2);
    if let Ok(Ok(interrupted)) = timeout(wait, &mut receiver).await {
        return Ok(interrupted);
    }

    // Closing the channel decides whether the task or the caller continues.
    receiver.close();
    receiver.try_recv().map_err(|_| still_stopping_error(call))
}

fn still_stopping_error(call: &ApiRequest) -> ApiError {
    let (jobs, grace) = call.http.pool.interruptions();
    let message = format!(
        "the pool's commands have a grace period of up to {} s; the leadership moves when they have exited",
        grace.as_secs()
    );
    let error = ErrorBody::new("timeout", message)
        .with("interrupted", jobs.iter().map(|job| job.0).collect::<Vec<_>>())
        .with("grace_ms", grace.as_millis() as u64)
        .with("leaving", call.http.node.id());
    ApiError::Http(error)
}
