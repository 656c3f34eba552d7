//! The failure reasons that workers report, the state machine evaluates, and docs/reference/scheduling.md lists.
//!
//! Reasons are strings instead of an enum because workers can report custom reasons.

pub const EXIT_NONZERO: &str = "exit_nonzero";
pub const SIGNAL: &str = "signal";
pub const RAM: &str = "ram";
pub const TIME: &str = "time";
pub const NOT_EXECUTABLE: &str = "not_executable";
pub const NOT_FOUND: &str = "not_found";
pub const INVALID_EXIT: &str = "invalid_exit";
pub const KILLED: &str = "killed";
pub const CWD_MISSING: &str = "cwd_missing";
pub const ENV_INVALID: &str = "env_invalid";
pub const START_FAILED: &str = "start_failed";
pub const INTERRUPTED: &str = "interrupted";
pub const LOST_CONTACT: &str = "lost_contact";
/// The op never ran because an earlier op failed.
pub const PRECEDING_OP: &str = "preceding_op";
/// The op never ran because a dependency did not finish with the required status.
pub const DEPENDENCY: &str = "dependency";
/// The job does not fit on any known worker.
pub const RESOURCES_IMPOSSIBLE: &str = "resources_impossible";
/// The job did not start by its deadline.
pub const EXPIRED: &str = "expired";

/// The reason of a final run that compensates for a cancellation.
pub const CANCELED: &str = "canceled";

/// The error of a [`LOST_CONTACT`] attempt whose job was prefetched.
pub const MAY_HAVE_RUN: &str = "the job may have run: its worker had prefetched it and was lost before reporting";

/// The category for custom reasons.
pub const OTHER: &str = "other";
/// The prefix of an [`EXIT_NONZERO`] error when the disk that holds the command's result file was full.
pub const NO_SPACE: &str = "there is no space left in ";

/// The reasons for which a job fails permanently. [`OTHER`] is last.
pub const TERMINAL_REASONS: [&str; 15] = [
    EXIT_NONZERO,
    SIGNAL,
    RAM,
    TIME,
    NOT_EXECUTABLE,
    NOT_FOUND,
    INVALID_EXIT,
    KILLED,
    CWD_MISSING,
    ENV_INVALID,
    START_FAILED,
    LOST_CONTACT,
    RESOURCES_IMPOSSIBLE,
    EXPIRED,
    OTHER,
];

/// Maps a reason to its category in [`TERMINAL_REASONS`].
pub fn terminal_category(reason: &str) -> &'static str {
    TERMINAL_REASONS.into_iter().find(|known| *known == reason).unwrap_or(OTHER)
}
