//! Stops the pool's commands before a request moves the leadership.
//!
//! A grace period can be longer than any request. A command that has been told to stop cannot resume, so the transfer
//! then completes without its request.

use std::{sync::Arc, time::Duration};

use raftq_api::{ErrorBody, JobId, Transfer};
use raftq_common::task;
use raftq_types::error_code::ErrorCode;
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::http::{error::ApiError, request::ApiRequest, state::HttpState};

/// The part of the request's time that is reserved for the response.
const RESPONSE_MARGIN: Duration = Duration::from_millis(500);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Keeps the pool from claiming jobs until it is dropped.
pub(super) struct PoolDrain {
    http: Arc<HttpState>,
    pub interrupted: Vec<JobId>,
}

impl PoolDrain {
    /// Extends the request's deadline if commands were stopped, because a retry would have to stop them again.
    pub fn transfer_deadline(&self, requested: Instant) -> Instant {
        if self.interrupted.is_empty() { requested } else { requested.max(Instant::now() + TRANSFER_TIMEOUT) }
    }
}

impl Drop for PoolDrain {
    fn drop(&mut self) {
        self.http.pool.resume();
    }
}

/// Stops the commands without waiting for them to finish.
pub(super) async fn interrupt_pool(call: &ApiRequest) -> PoolDrain {
    // The guard comes first, so that a canceled request also resumes the pool.
    let mut drain = PoolDrain { http: Arc::clone(&call.http), interrupted: Vec::new() };
    drain.interrupted = call.http.pool.interrupt().await;
    drain
}

/// Returns once no command runs.
pub(super) async fn drain_pool(call: &ApiRequest, successor: Option<u64>) -> Result<PoolDrain, ApiError> {
    let time_left = call.context.deadline.saturating_duration_since(Instant::now());
    let (sender, mut receiver) = oneshot::channel();
    let http = Arc::clone(&call.http);
    task::spawn(async move {
        let interrupted = http.pool.drain(Transfer::time_for_jobs(time_left)).await;
        let Err(drain) = sender.send(PoolDrain { http, interrupted }) else { return };
        if let Err(error) = drain.http.node.transfer_leadership(successor, Instant::now() + TRANSFER_TIMEOUT).await {
            tracing::warn!(%error, "cannot transfer leadership");
        }
    });

    let wait = time_left.saturating_sub(RESPONSE_MARGIN).max(time_left / 2);
    if let Ok(Ok(drain)) = timeout(wait, &mut receiver).await {
        return Ok(drain);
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
    let error = ErrorBody::new(ErrorCode::Timeout.as_str(), message)
        .with("interrupted", jobs.iter().map(|job| job.0).collect::<Vec<_>>())
        .with("grace_ms", grace.as_millis() as u64)
        .with("leaving", call.http.node.id());
    ApiError::Http(error)
}
