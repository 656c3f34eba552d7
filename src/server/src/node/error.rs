//! Why a node did not start, or stopped: one sentence for the user, and an exit code that tells a service manager
//! whether a restart can help.

use std::{io, path::PathBuf};

use raftq_common::{net::local_users::LocalUsersError, tls::TlsError};
use raftq_raft::{ExposureError, FatalError, OpenError, storage::StorageError};

use crate::config::Address;

#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    #[error("{}", bind_error_message(listener, address, source))]
    Bind { listener: &'static str, address: Address, source: io::Error },
    #[error("cannot start the runtime: {0}; check the limits of processes and open files (ulimit -u, ulimit -n)")]
    Runtime(io::Error),
    #[error("the data directory {} is in use by another node; stop that node, or use another data directory", path.display())]
    DataDirInUse { path: PathBuf },
    #[error("cannot use the data directory {}: {source}; set data_dir to a directory that this user can write to", path.display())]
    DataDirUnusable { path: PathBuf, source: io::Error },
    #[error("cannot use a test clock: the data directory {} is not empty; set --data-dir to a new directory", path.display())]
    TestClockWithData { path: PathBuf },
    #[error("cannot start the command supervisor: {source}; check that {} is writable, and check the process limit (ulimit -u)", scratch.display())]
    Supervisor { scratch: PathBuf, source: io::Error },
    #[error("[commands] {0}")]
    CommandUser(String),
    #[error("{0}; generate a token with `raftq token draw`, or unset the variable")]
    BootstrapToken(String),
    #[error("cannot restrict the node to local users: {0}")]
    LocalUsers(#[from] LocalUsersError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Open(OpenError),
    #[error(transparent)]
    InsecureExposure(#[from] ExposureError),
    #[error(transparent)]
    Stopped(FatalError),
}

impl From<OpenError> for ServerError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Replay(reason) => Self::Stopped(*reason),
            error => Self::Open(error),
        }
    }
}

impl ServerError {
    /// Returns 2 if a restart would fail in the same way, and 1 if the failure might be transient.
    pub fn exit_code(&self) -> u8 {
        match self {
            // During boot, the node can start before the machine has its address or the correct time.
            Self::Bind { source, .. } if !is_permanent_bind_error(source) => 1,
            Self::Tls(TlsError::NotYetValid { .. }) => 1,
            // The disk might be mounted after the node starts. Until then, the directory is missing or empty.
            Self::DataDirUnusable { path, .. } if !path.exists() => 1,
            Self::Stopped(FatalError::Wiped(_)) => 1,
            Self::Bind { .. } | Self::DataDirInUse { .. } | Self::DataDirUnusable { .. } | Self::Tls(_) => 2,
            Self::CommandUser(_) | Self::BootstrapToken(_) | Self::InsecureExposure(ExposureError::Insecure { .. }) => {
                2
            }
            Self::TestClockWithData { .. } => 2,
            Self::InsecureExposure(ExposureError::Marker { .. }) => 1,
            // The user database can be on a server that is not reachable yet.
            Self::LocalUsers(LocalUsersError::UnknownGroup(_)) => 1,
            Self::LocalUsers(LocalUsersError::Unsupported(_)) => 2,
            Self::Open(OpenError::Storage(error)) => storage_exit_code(error),
            Self::Open(
                OpenError::Removed { .. }
                | OpenError::Superseded { .. }
                | OpenError::Timers(_)
                | OpenError::PinTooLow { .. },
            ) => 2,
            Self::Stopped(
                FatalError::ClusterMismatch { .. }
                | FatalError::Superseded { .. }
                | FatalError::Restored { .. }
                | FatalError::Cloned { .. }
                | FatalError::NewerLevel { .. }
                | FatalError::Corrupt(_),
            ) => 2,
            Self::Runtime(_) | Self::Supervisor { .. } | Self::Open(_) | Self::Stopped(_) => 1,
        }
    }

    /// Whether another process holds a port or the data directory. That process might be about to exit.
    pub fn is_in_use(&self) -> bool {
        match self {
            Self::Bind { source, .. } => source.kind() == io::ErrorKind::AddrInUse,
            Self::DataDirInUse { .. } => true,
            _ => false,
        }
    }
}

/// Whether listening at the same address would fail again.
fn is_permanent_bind_error(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied)
}

fn storage_exit_code(error: &StorageError) -> u8 {
    match error {
        StorageError::Locked { .. }
        | StorageError::Corrupt { .. }
        | StorageError::Lost { .. }
        | StorageError::Mismatched { .. }
        | StorageError::NodeIdMismatch { .. }
        | StorageError::OlderFormat { .. }
        | StorageError::NewerFormat { .. } => 2,
        // The other half may be on a disk that is mounted later.
        StorageError::StoreMissing { .. } | StorageError::NoSpace { .. } | StorageError::Io { .. } => 1,
    }
}

fn bind_error_message(listener: &str, address: &Address, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => format!(
            "the {listener} address {address} is in use by another process; stop that process (is this node already \
             running?), or set another address with --{listener}"
        ),
        io::ErrorKind::AddrNotAvailable => {
            format!(
                "the {listener} address {address} does not belong to this machine; set --{listener} to a local address"
            )
        }
        io::ErrorKind::PermissionDenied => {
            format!("no permission to listen on the {listener} address {address}; use a port above 1023")
        }
        _ => {
            format!("cannot listen on the {listener} address {address}: {error}; set another address with --{listener}")
        }
    }
}
