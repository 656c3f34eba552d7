//! Errors that prevent a load generator run from being measured.

use std::io;

use raftq_api::ErrorBody;
use raftq_client::ClientError;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error("{0}")]
    Client(#[from] ClientError),
    /// The cluster rejected a request, or one job in a request.
    #[error("{}", .0.message)]
    Rejected(ErrorBody),
    #[error("{0}")]
    TimedOut(String),
    /// An unexpected response or a limit on the local machine invalidates the measurement.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}
