//! Exit codes (docs/command-line.md, Exit codes) and error messages of commands.

use std::{io, process::ExitCode};

use raftq_api::ErrorBody;
use raftq_client::ClientError;
use raftq_server::node::ServerError;
use raftq_worker::remote::WorkerError;

use crate::loadgen::LoadError;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Ok,
    /// The job failed, or the operation failed for some IDs.
    Failed,
    Usage,
    /// No node responds, or there is no leader.
    Unreachable,
    /// The queue is drained or full, or the request is not allowed.
    Refused,
    OutcomeUnknown,
    TimedOut,
    /// The exit code of the command that `submit --wait` waited for, or of a node that stopped.
    Command(u8),
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Exit::Ok => 0,
            Exit::Failed => 1,
            Exit::Usage => 2,
            Exit::Unreachable => 3,
            Exit::Refused => 4,
            Exit::OutcomeUnknown => 5,
            Exit::TimedOut => 6,
            Exit::Command(code) => code,
        }
    }

    /// `Ok` or `Failed`.
    pub fn ok_if(ok: bool) -> Self {
        if ok { Exit::Ok } else { Exit::Failed }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.code())
    }
}

/// The reason why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("{}", advise(.0))]
    Client(#[from] ClientError),
    #[error("{0}")]
    Usage(String),
    /// The API rejected one job of a batch.
    #[error("{}", .0.message)]
    Refused(ErrorBody),
    /// The command failed partway. The message starts with the work that was completed.
    #[error("{done}; then: {failure}")]
    Partly { done: String, failure: Box<Failure> },
    /// A node could not start, or had to stop.
    #[error("{0}")]
    Server(ServerError),
    #[error("{0}")]
    TimedOut(String),
    #[error("{0:#}")]
    Other(#[from] anyhow::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::Other(error.into())
    }
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Client(error) => Failure::Client(error),
            LoadError::Refused(error) => Failure::Refused(error),
            LoadError::TimedOut(message) => Failure::TimedOut(message),
            LoadError::Invalid(message) => Failure::Usage(message),
            LoadError::Io(error) => error.into(),
        }
    }
}

impl From<WorkerError> for Failure {
    fn from(error: WorkerError) -> Self {
        match error {
            WorkerError::Client(error) => Failure::Client(error),
            WorkerError::UnreportedResults => Failure::TimedOut(error.to_string()),
            WorkerError::Signals(error) => error.into(),
        }
    }
}

pub type Outcome = Result<Exit, Failure>;

impl Failure {
    pub fn usage(message: impl Into<String>) -> Self {
        Failure::Usage(message.into())
    }

    /// Adds what was done before the failure.
    pub fn after(self, done: impl Into<String>) -> Self {
        Failure::Partly { done: done.into(), failure: Box::new(self) }
    }

    /// Returns the API error if the cluster rejected the request or one of its jobs.
    pub fn refusal(&self) -> Option<&ErrorBody> {
        match self {
            Failure::Client(ClientError::Refused(error)) | Failure::Refused(error) => Some(error),
            _ => None,
        }
    }

    pub fn exit(&self) -> Exit {
        match self {
            Failure::Client(error) => exit_of(error),
            Failure::Usage(_) => Exit::Usage,
            Failure::Refused(error) => exit_of_code(&error.code),
            Failure::Partly { failure, .. } => failure.exit(),
            Failure::Server(error) => Exit::Command(error.exit_code()),
            Failure::TimedOut(_) => Exit::TimedOut,
            Failure::Other(_) => Exit::Failed,
        }
    }

    /// Converts the failure to an API error. Client-side failures have separate codes.
    pub fn body(&self) -> ErrorBody {
        let message = self.to_string();
        match self {
            Failure::Client(ClientError::Refused(error)) | Failure::Refused(error) => {
                ErrorBody { message, ..error.clone() }
            }
            Failure::Client(ClientError::OutcomeUnknown { key, .. }) => {
                ErrorBody::new("outcome_unknown", message).with("key", key.as_str())
            }
            Failure::Client(error) => ErrorBody::new(code_of(error), message),
            Failure::Partly { done, failure } => ErrorBody { message, ..failure.body() }.with("done", done.as_str()),
            Failure::Usage(_) => ErrorBody::new(USAGE, message),
            Failure::TimedOut(_) => ErrorBody::new("timeout", message),
            Failure::Server(_) | Failure::Other(_) => ErrorBody::new("failed", message),
        }
    }

    /// Returns whether standard output was closed (`raftq list | head`). This is not a failure and needs no message.
    pub fn is_broken_pipe(&self) -> bool {
        let Failure::Other(error) = self else { return false };
        error.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    }
}

/// The error code for an invalid command line.
pub const USAGE: &str = "usage";

fn code_of(error: &ClientError) -> &'static str {
    match error {
        ClientError::Unreachable { .. } => "unreachable",
        ClientError::NoLeader { .. } => "no_leader",
        ClientError::OutcomeUnknown { .. } => "outcome_unknown",
        ClientError::Timeout { .. } => "timeout",
        ClientError::Protocol { .. } => "protocol",
        ClientError::Usage(_) => USAGE,
        ClientError::Refused(_) => unreachable!("refusals carry the cluster's own code"),
    }
}

fn exit_of(error: &ClientError) -> Exit {
    match error {
        ClientError::Unreachable { .. } | ClientError::NoLeader { .. } | ClientError::Protocol { .. } => {
            Exit::Unreachable
        }
        ClientError::Refused(refused) => exit_of_code(&refused.code),
        ClientError::OutcomeUnknown { .. } => Exit::OutcomeUnknown,
        ClientError::Timeout { .. } => Exit::TimedOut,
        ClientError::Usage(_) => Exit::Usage,
    }
}

/// Maps an API error code to an exit code. Errors about a job are job failures, and invalid requests are usage errors.
pub fn exit_of_code(code: &str) -> Exit {
    match code {
        "invalid" | "too_large" | "unsupported_media_type" => Exit::Usage,
        "not_found" | "gone" | "finished" | "not_final" | "not_cancelable" | "canceling" | "not_claimed"
        | "claimed" | "stale_lease" | "conflict" => Exit::Failed,
        "unavailable" | "tls_required" => Exit::Unreachable,
        "outcome_unknown" => Exit::OutcomeUnknown,
        _ => Exit::Refused,
    }
}

/// Adds a hint to the client's error message.
fn advise(error: &ClientError) -> String {
    match error {
        ClientError::Unreachable { cause, .. } if cause.contains("not signed by any CA") => {
            format!("{error}: name their CA with --ca or RAFTQ_CA")
        }
        ClientError::Unreachable { cause, .. } if cause.contains("Permission denied") => {
            format!("{error}: only the user of the node may use its socket (sudo -u raftq, after a package)")
        }
        ClientError::Unreachable { cause, .. } if cause.contains("certificate") || cause.contains("TLS") => {
            error.to_string()
        }
        ClientError::Unreachable { .. } => {
            format!("{error}: start one with `raftq node`, or name one that runs with --server or RAFTQ_SERVER")
        }
        ClientError::NoLeader { problem: None, .. } => format!("{error}; see `raftq cluster status --local`"),
        ClientError::Refused(refused) if refused.code == "internal" => {
            format!("{error}; the node's log has the details")
        }
        ClientError::Refused(refused) if refused.code == "drained" => {
            error.to_string().replace("wait for undrain", "`raftq drain off` opens them")
        }
        ClientError::Refused(refused) if refused.code == "no_space" => {
            format!("{error} (docs/operations.md, `A disk is full`)")
        }
        ClientError::Refused(refused) if refused.message.contains("`command` is no field of a job") => {
            "`command` is no field that a filter can compare: ops.args.argv has the words of a command, and ops.args.shell \
             a line of the shell, as in --filter 'ops.args.shell =~ \"sort\"'"
                .to_owned()
        }
        ClientError::Refused(refused) if refused.code == "gone" => {
            match refused.details.get("oldest").and_then(|oldest| oldest.as_str()) {
                Some(oldest) => format!("{error}: `raftq events --from {oldest}`"),
                None => error.to_string(),
            }
        }
        _ => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: &'static str) -> Failure {
        ClientError::Refused(ErrorBody::new(code, "no")).into()
    }

    #[test]
    fn exit_codes_are_those_of_the_contract() {
        let servers = || "a:1".to_string();
        let cause = || "refused".to_string();
        for (failure, code) in [
            (Failure::usage("what"), 2),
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
        assert_eq!(Exit::Command(77).code(), 77);
    }

    #[test]
    fn failures_have_bodies_like_the_apis_errors() {
        let drained = ClientError::Refused(ErrorBody::new("drained", "closed").with("by", "ops"));
        let unknown = ClientError::OutcomeUnknown { key: "k/0".into(), cause: "silence".into() };
        for (failure, code, details) in [
            (Failure::from(drained), "drained", serde_json::json!({ "by": "ops" })),
            (refused("drained").after("3 submitted"), "drained", serde_json::json!({ "done": "3 submitted" })),
            (Failure::from(unknown), "outcome_unknown", serde_json::json!({ "key": "k/0" })),
            (ClientError::NoLeader { servers: "a:1".into(), problem: None }.into(), "no_leader", serde_json::json!({})),
            (Failure::usage("what"), "usage", serde_json::json!({})),
            (Failure::TimedOut("late".into()), "timeout", serde_json::json!({})),
            (Failure::Other(anyhow::anyhow!("odd")), "failed", serde_json::json!({})),
        ] {
            let body = failure.body();
            assert_eq!((&*body.code, &serde_json::json!(body.details)), (code, &details), "{failure}");
            assert_eq!(body.message, failure.to_string());
        }
    }
}
