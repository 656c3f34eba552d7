//! Why an attempt failed, in one word: the names that the core judges by, workers report, and docs/jobs.md lists.
//!
//! They are texts and no enum, because a worker may report a reason of its own.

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
/// Of an op that never ran because an earlier op failed.
pub const PRECEDING_OP: &str = "preceding_op";
/// Of an op that never ran because a job that it depends on did not end as required.
pub const DEPENDENCY: &str = "dependency";
/// Of a job that fits no known worker.
pub const RESOURCES_IMPOSSIBLE: &str = "resources_impossible";

/// Stands for the reasons that workers make up.
pub const OTHER: &str = "other";
/// How the error of an [`EXIT_NONZERO`] begins if the disk with the command's result file was full.
pub const NO_SPACE: &str = "there is no space left in ";

/// The reasons for which jobs are given up. [`OTHER`] is the last.
pub const OF_GIVEN_UP: [&str; 14] = [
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
    OTHER,
];

/// The one of [`OF_GIVEN_UP`] that this reason counts as.
pub fn of_given_up(reason: &str) -> &'static str {
    OF_GIVEN_UP.into_iter().find(|known| *known == reason).unwrap_or(OTHER)
}
