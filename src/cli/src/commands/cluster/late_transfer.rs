//! Waits for a leadership transfer that outlasts its request, because the pool's commands use their grace periods.

use std::time::Duration;

use raftq_api::{JobId, TransferResponse, endpoints::ShowCluster};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::{context::CliContext, error::CliError};

/// The time for the last reports and the transfer itself.
const TRANSFER_MARGIN: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The details of the request's error.
#[derive(Deserialize)]
struct PendingTransfer {
    interrupted: Vec<JobId>,
    grace_ms: u64,
    leaving: u64,
}

/// Returns `failure` unless it announces such a transfer.
pub async fn wait(context: &CliContext, failure: CliError) -> Result<TransferResponse, CliError> {
    let pending = failure.rejection().and_then(|error| serde_json::from_value(error.details.clone().into()).ok());
    let Some(PendingTransfer { interrupted, grace_ms, leaving }) = pending else { return Err(failure) };
    context.output.note(&failure.to_string());

    let latest = Instant::now() + Duration::from_millis(grace_ms) + TRANSFER_MARGIN;
    let deadline = context.wait_deadline().unwrap_or(latest).min(latest);
    while Instant::now() < deadline {
        let status = context.client.endpoint(ShowCluster).deadline(deadline).local().send().await;
        if let Some(leader) = status.ok().and_then(|status| status.leader).filter(|leader| leader.id != leaving) {
            return Ok(TransferResponse { interrupted, leader: leader.id });
        }
        sleep(POLL_INTERVAL).await;
    }
    Err(CliError::TimedOut(format!("node {leaving} is still the leader; see `raftq cluster status`")))
}
