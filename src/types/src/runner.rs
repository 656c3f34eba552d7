//! Constants that the processes that run commands share with the programs that display their state and output.

/// The prefix of output lines for the job's log (docs/reference/job-environment.md, Progress and log lines).
pub const LOG_PREFIX: &str = "::raftq log ";

/// How long the registration of a `raftq worker` lasts after a heartbeat.
pub const REGISTRATION_TTL_MS: u64 = 70_000;
