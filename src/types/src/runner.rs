//! Constants that the processes that run commands share with the programs that display their state and output.

/// The prefix of output lines for the job's log (docs/reference/job-environment.md, Progress and log lines).
pub const LOG_PREFIX: &str = "::raftq log ";

/// How long the registration of a `raftq worker` lasts after a heartbeat.
pub const REGISTRATION_TTL_MS: u64 = 70_000;

/// The name of the temporary directory on a command's `PATH` that has the worker's own `raftq`.
pub const PROGRAM_DIRECTORY: &str = "raftq-worker-bin";

/// Why a process cannot submit jobs if it has a run's time, but not the run's job.
pub const LOST_RUN: &str = "cannot submit: RAFTQ_SCHEDULED_AT is set without RAFTQ_JOB_ID, so the jobs would belong to no \
                            run; pass the ID of the running job in RAFTQ_JOB_ID, or use `raftq schedule backfill`";
