//! Exit codes (docs/reference/cli-conventions.md, Exit codes) and error messages of commands.

use std::{io, path::Path, process::ExitCode};

use raftq_api::ErrorBody;
use raftq_client::ClientError;
#[cfg(feature = "server")]
use raftq_server::node::ServerError;
use raftq_types::error_code::ErrorCode;
#[cfg(feature = "server")]
use raftq_worker::remote::WorkerError;

use crate::loadgen::LoadError;

pub const PACKAGED_NODE_CONFIG: &str = "/etc/raftq/node.toml";

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitKind {
    Ok,
    /// The job failed, or the operation failed for some IDs.
    Failed,
    Usage,
    /// No node responds, or there is no leader.
    Unreachable,
    /// The queue is drained or full, or the request is not allowed.
    Rejected,
    OutcomeUnknown,
    TimedOut,
    /// The exit code of the command that `submit --wait` waited for, or of a node that stopped.
    Command(u8),
}

impl ExitKind {
    pub fn code(self) -> u8 {
        match self {
            ExitKind::Ok => 0,
            ExitKind::Failed => 1,
            ExitKind::Usage => 2,
            ExitKind::Unreachable => 3,
            ExitKind::Rejected => 4,
            ExitKind::OutcomeUnknown => 5,
            ExitKind::TimedOut => 6,
            ExitKind::Command(code) => code,
        }
    }

    /// `Ok` or `Failed`.
    pub fn ok_if(ok: bool) -> Self {
        if ok { ExitKind::Ok } else { ExitKind::Failed }
    }
}

impl From<ExitKind> for ExitCode {
    fn from(exit: ExitKind) -> Self {
        ExitCode::from(exit.code())
    }
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    #[error("{}", add_hint(.0))]
    Client(#[from] ClientError),
    #[error("{0}")]
    Usage(String),
    /// The API rejected one job of a batch.
    #[error("{}", .0.message)]
    Rejected(ErrorBody),
    /// The command failed partway. The message starts with the work that was completed.
    #[error("{done}; then the command failed: {failure}")]
    Partial { done: String, failure: Box<CliError> },
    /// A node could not start, or had to stop.
    #[cfg(feature = "server")]
    #[error("{0}")]
    Server(ServerError),
    #[error("{0}")]
    TimedOut(String),
    #[error("{0:#}")]
    Other(#[from] anyhow::Error),
}

impl From<io::Error> for CliError {
    fn from(error: io::Error) -> Self {
        CliError::Other(error.into())
    }
}

impl From<LoadError> for CliError {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Client(error) => CliError::Client(error),
            LoadError::Rejected(error) => CliError::Rejected(error),
            LoadError::TimedOut(message) => CliError::TimedOut(message),
            LoadError::Invalid(message) => CliError::Usage(message),
            LoadError::Io(error) => error.into(),
        }
    }
}

#[cfg(feature = "server")]
impl From<WorkerError> for CliError {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Client(error) => CliError::Client(error),
            WorkerError::UnreportedResults => CliError::TimedOut(error.to_string()),
            WorkerError::Signals(error) => error.into(),
        }
    }
}

pub type CliResult = Result<ExitKind, CliError>;

impl CliError {
    pub fn usage(message: impl Into<String>) -> Self {
        CliError::Usage(message.into())
    }

    /// Adds what was done before the failure.
    pub fn with_progress(self, done: impl Into<String>) -> Self {
        CliError::Partial { done: done.into(), failure: Box::new(self) }
    }

    /// Returns the API error if the cluster rejected the request or one of its jobs.
    pub fn rejection(&self) -> Option<&ErrorBody> {
        match self {
            CliError::Client(ClientError::Refused(error)) | CliError::Rejected(error) => Some(error),
            _ => None,
        }
    }

    pub fn exit(&self) -> ExitKind {
        match self {
            CliError::Client(error) => exit_for_error(error),
            CliError::Usage(_) => ExitKind::Usage,
            CliError::Rejected(error) => exit_for_code(&error.code),
            CliError::Partial { failure, .. } => failure.exit(),
            #[cfg(feature = "server")]
            CliError::Server(error) => ExitKind::Command(error.exit_code()),
            CliError::TimedOut(_) => ExitKind::TimedOut,
            CliError::Other(_) => ExitKind::Failed,
        }
    }

    /// Converts the failure to an API error. Client-side failures have separate codes.
    pub fn body(&self) -> ErrorBody {
        let message = self.to_string();
        match self {
            CliError::Client(ClientError::Refused(error)) | CliError::Rejected(error) => {
                ErrorBody { message, ..error.clone() }
            }
            CliError::Client(ClientError::OutcomeUnknown { key, .. }) => {
                ErrorBody::new(ErrorCode::OutcomeUnknown.as_str(), message).with("key", key.as_str())
            }
            CliError::Client(error) => ErrorBody::new(error_code(error), message),
            CliError::Partial { done, failure } => ErrorBody { message, ..failure.body() }.with("done", done.as_str()),
            CliError::Usage(_) => ErrorBody::new(USAGE, message),
            CliError::TimedOut(_) => ErrorBody::new(ErrorCode::Timeout.as_str(), message),
            #[cfg(feature = "server")]
            CliError::Server(_) => ErrorBody::new(FAILED, message),
            CliError::Other(_) => ErrorBody::new(FAILED, message),
        }
    }

    /// Returns whether standard output was closed (`raftq list | head`). This is not a failure and needs no message.
    pub fn is_broken_pipe(&self) -> bool {
        let CliError::Other(error) = self else { return false };
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// The error code for an invalid command line.
pub const USAGE: &str = "usage";
/// The error code for a local failure that has no more specific code.
const FAILED: &str = "failed";

fn error_code(error: &ClientError) -> &'static str {
    match error {
        ClientError::Unreachable { .. } => "unreachable",
        ClientError::NoLeader { .. } => ErrorCode::NoLeader.as_str(),
        ClientError::OutcomeUnknown { .. } => ErrorCode::OutcomeUnknown.as_str(),
        ClientError::Timeout { .. } => ErrorCode::Timeout.as_str(),
        ClientError::Protocol { .. } => "protocol",
        ClientError::Usage(_) => USAGE,
        ClientError::Refused(_) => unreachable!("rejections carry the cluster's own code"),
    }
}

fn exit_for_error(error: &ClientError) -> ExitKind {
    match error {
        ClientError::Unreachable { .. } | ClientError::NoLeader { .. } | ClientError::Protocol { .. } => {
            ExitKind::Unreachable
        }
        ClientError::Refused(refused) => exit_for_code(&refused.code),
        ClientError::OutcomeUnknown { .. } => ExitKind::OutcomeUnknown,
        ClientError::Timeout { .. } => ExitKind::TimedOut,
        ClientError::Usage(_) => ExitKind::Usage,
    }
}

/// Maps an API error code to an exit code. Errors about a job are job failures, and invalid requests are usage errors.
pub fn exit_for_code(code: &str) -> ExitKind {
    match ErrorCode::parse(code) {
        Some(ErrorCode::Invalid | ErrorCode::TooLarge | ErrorCode::UnsupportedMediaType) => ExitKind::Usage,
        Some(
            ErrorCode::NotFound
            | ErrorCode::Gone
            | ErrorCode::Finished
            | ErrorCode::NotFinal
            | ErrorCode::NotCancelable
            | ErrorCode::Canceling
            | ErrorCode::NotClaimed
            | ErrorCode::Claimed
            | ErrorCode::StaleLease
            | ErrorCode::Conflict,
        ) => ExitKind::Failed,
        Some(ErrorCode::Unavailable | ErrorCode::TlsRequired) => ExitKind::Unreachable,
        Some(ErrorCode::OutcomeUnknown) => ExitKind::OutcomeUnknown,
        _ => ExitKind::Rejected,
    }
}

/// On a machine with a packaged node, `raftq node` would create a second, empty cluster.
fn start_command(packaged_config: &Path) -> &'static str {
    if packaged_config.exists() { "sudo systemctl start raftq" } else { "raftq node" }
}

/// Adds a hint to the client's error message.
fn add_hint(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { cause, .. } => add_connection_hint(error, cause),
        ClientError::NoLeader { problem: None, .. } => format!("{error}; see `raftq cluster status --local`"),
        ClientError::Refused(rejection) => add_rejection_hint(error, rejection),
        _ => error.to_string(),
    }
}

fn add_connection_hint(error: &ClientError, cause: &str) -> String {
    if cause.contains("not signed by any CA") {
        format!("{error}: specify the CA of the nodes with --ca or RAFTQ_CA, or store it with `raftq login --ca`")
    } else if cause.contains("Permission denied") {
        format!("{error}: only the node's user can use its socket; for a packaged node, use `sudo -u raftq`")
    } else if cause.contains("certificate") || cause.contains("TLS") {
        error.to_string()
    } else {
        let start = start_command(Path::new(PACKAGED_NODE_CONFIG));
        format!("{error}: start a node with `{start}`, or specify a running node with --server or RAFTQ_SERVER")
    }
}

fn add_rejection_hint(error: &ClientError, rejection: &ErrorBody) -> String {
    let detail = |name: &str| rejection.details.get(name).and_then(|value| value.as_str());
    match ErrorCode::parse(&rejection.code) {
        Some(ErrorCode::Internal) => format!("{error}; see the node's log for details"),
        Some(ErrorCode::TlsRequired) => format!("{error}, and specify the CA of the nodes with --ca or RAFTQ_CA"),
        Some(ErrorCode::Drained) => {
            let by = detail("by").map_or_default(|user| format!(" by {user}"));
            let reason = detail("reason").map_or_default(|reason| format!(": {reason}"));
            format!("submissions are closed (drained{by}{reason}); reopen them with `raftq drain off`")
        }
        Some(ErrorCode::NoSpace) => format!("{error} (docs/operations/runbooks.md, `A disk is full`)"),
        Some(ErrorCode::Gone) => match detail("oldest") {
            Some(oldest) => format!("{error}: `raftq events --from {oldest}`"),
            None => error.to_string(),
        },
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: &'static str) -> CliError {
        ClientError::Refused(ErrorBody::new(code, "no")).into()
    }

    #[test]
    fn exit_codes_match_documentation() {
        let servers = || "a:1".to_string();
        let cause = || "refused".to_string();

        for (failure, code) in [
            (CliError::usage("what"), 2),
            (ClientError::Unreachable { servers: servers(), cause: cause() }.into(), 3),
            (ClientError::NoLeader { servers: servers(), problem: None }.into(), 3),
            (refused("drained"), 4),
            (refused("queue_full"), 4),
            (refused("busy"), 4),
            (refused("forbidden"), 4),
            (ClientError::OutcomeUnknown { key: "k/0".into(), cause: cause() }.into(), 5),
            (ClientError::Timeout { servers: servers(), cause: cause() }.into(), 6),
            (refused("unavailable"), 3),
            (refused("outcome_unknown"), 5),
            (refused("not_found"), 1),
            (refused("not_cancelable"), 1),
            (refused("invalid"), 2),
        ] {
            assert_eq!(failure.exit().code(), code, "{failure}");
        }
        assert_eq!(ExitKind::Command(77).code(), 77);
    }

    #[test]
    fn error_bodies_match_api_format() {
        let drained = ClientError::Refused(ErrorBody::new("drained", "closed").with("by", "ops"));
        let unknown = ClientError::OutcomeUnknown { key: "k/0".into(), cause: "silence".into() };
        for (failure, code, details) in [
            (CliError::from(drained), "drained", serde_json::json!({ "by": "ops" })),
            (refused("drained").with_progress("3 submitted"), "drained", serde_json::json!({ "done": "3 submitted" })),
            (CliError::from(unknown), "outcome_unknown", serde_json::json!({ "key": "k/0" })),
            (ClientError::NoLeader { servers: "a:1".into(), problem: None }.into(), "no_leader", serde_json::json!({})),
            (CliError::usage("what"), "usage", serde_json::json!({})),
            (CliError::TimedOut("late".into()), "timeout", serde_json::json!({})),
            (CliError::Other(anyhow::anyhow!("odd")), "failed", serde_json::json!({})),
        ] {
            let body = failure.body();
            assert_eq!(&*body.code, code, "{failure}");
            assert_eq!(serde_json::json!(body.details), details, "{failure}");
            assert_eq!(body.message, failure.to_string());
        }
    }

    #[test]
    fn start_command_with_packaged_node_names_its_service() {
        let directory = tempfile::tempdir().unwrap();
        let config = directory.path().join("node.toml");
        assert_eq!(start_command(&config), "raftq node");

        std::fs::write(&config, "").unwrap();
        assert_eq!(start_command(&config), "sudo systemctl start raftq");
    }
}
