//! Prepares a machine as a node or a worker, for `raftq cluster init --host` and `raftq join`.
//!
//! Every step can be repeated, so an interrupted command continues when it is run again.

mod account;
mod join_marker;
pub mod key_exposure;
mod layout;
mod node_addresses;
mod node_config;
mod node_files;
mod service;

use std::time::Duration;

use raftq_client::ClientError;
use raftq_types::error_code::ErrorCode;
use tokio::time::{Instant, sleep};

pub use self::{
    account::Account, join_marker::JoinMarker, layout::Layout, node_addresses::NodeAddresses, node_files::NodeFiles,
    service::Service,
};
use crate::error::{CliError, CliResult};

/// How long a setup may take without `--timeout`.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The leader's first attempts can use connections to a previous node at the same address.
const UNAVAILABLE_ATTEMPTS_MAX: u32 = 10;

/// Runs a setup on this thread, and passes the deadline to it.
pub fn block_on(timeout: Option<Duration>, setup: impl AsyncFnOnce(Instant) -> CliResult) -> CliResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Box::pin(setup(Instant::now() + timeout.unwrap_or(TIMEOUT_DEFAULT))))
}

/// Repeats a request while the cluster is electing a leader, is adding another node, or is sending its state.
pub async fn persist<T>(deadline: Instant, send: impl AsyncFn() -> Result<T, ClientError>) -> Result<T, CliError> {
    let mut unavailable = 0;
    loop {
        let error = match send().await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };

        let is_transient = match &error {
            ClientError::Refused(refusal) if refusal.code == ErrorCode::Unavailable => {
                unavailable += 1;
                unavailable < UNAVAILABLE_ATTEMPTS_MAX
            }
            ClientError::Unreachable { .. } => {
                unavailable += 1;
                unavailable < UNAVAILABLE_ATTEMPTS_MAX
            }
            ClientError::Refused(refusal) => refusal.code == ErrorCode::Busy,
            ClientError::NoLeader { .. } | ClientError::Timeout { .. } | ClientError::OutcomeUnknown { .. } => true,
            ClientError::Protocol { .. } | ClientError::Usage(_) => false,
        };

        if !is_transient {
            return Err(error.into());
        }
        if Instant::now() >= deadline {
            return Err(CliError::TimedOut(format!("{error}; run the command again to continue")));
        }
        sleep(RETRY_INTERVAL).await;
    }
}
