//! Runs jobs, both for the leader's pool and for the remote worker (`raftq worker`).
//!
//! - `runner` accepts tasks and returns reports. It does not know where jobs come from.
//! - `supervisor` is the process that owns the commands, and `protocol` has its messages.
//! - `leases` tracks the leases of the running jobs and the calls that report to the queue.
//! - `resources` assigns GPUs and other named resources to the leases.
//! - `remote` is the event loop of `raftq worker`.
//! - `autoscaler` implements `raftq runners`, which starts workers in a batch system.
//! - `sys` accesses users, processes and cgroups.
//!
//! ```text
//!   pool, remote worker            supervisor (own process)          commands
//!        │ Task                         │                               │
//!   ┌────▼─────┐  Start, Stop, Alive ┌──▼───────────┐ fork, exec,  ┌────▼────┐
//!   │  Runner  ├────────────────────►│ one loop over│ signals      │ process │
//!   │ (tokio)  │◄────────────────────┤ epoll        │◄─────────────┤ trees   │
//!   └────┬─────┘  Started, Ended     └──────────────┘ output, exit └─────────┘
//!        │ Report
//! ```
//!
//! **Why a separate process.** Commands must be dead before another worker reruns their jobs, even if the node received
//! SIGKILL or SIGSTOP and cannot act. The commands therefore belong to the [`supervisor`], a child subreaper that holds
//! one end of a socket. The supervisor kills every tree when the socket closes or the node's permit expires
//! ([`Runner::set_leadership_deadline`], or [`Runner::extend_lease`] for a remote worker). Rejected alternative:
//! PR_SET_PDEATHSIG, which kills only the shell and not its children, fires when the spawning *thread* exits, and is
//! cleared by setuid programs.
//!
//! **When a job finishes.** A job finishes when its entire process tree is gone. The supervisor terminates a command's
//! background processes (TERM, grace period, KILL) and reaps them before reporting. After a report, no process of that
//! lease is running.
//!
//! **What the runner does not do**: decide about retries, talk to the queue, or trust a clock that can jump
//! ([`Boottime`] includes suspend and never jumps).

pub mod autoscaler;
pub mod leases;
mod protocol;
mod registration;
pub mod remote;
pub mod resources;
pub mod runner;
pub mod supervisor;
pub mod sys;

pub use protocol::CapturedOutput;
pub use protocol::capture::source_byte_count;
pub use protocol::failure_reason::FailureReason;
pub use raftq_common::clock::boottime::Boottime;
pub use raftq_types::runner::LOG_PREFIX;
pub use runner::environment::parse_variable_name;
pub use runner::exec_args::{KINDS, Shell, claimable_kinds};
pub use runner::missing_paths::missing_paths;
pub use runner::report::{AttemptOutcome, AttemptReport};
pub use runner::supervisor_client::{OutputSink, SupervisorHandle, SupervisorOptions};
pub use runner::task_state::{LiveTail, Progress, TaskUpdates};
pub use runner::{CancelMode, ClusterAccess, KillTimeoutError, RunPermit, Runner, Task, TaskHandle};
pub use sys::blocking::run_blocking;
pub use sys::capacity::Capacity;
pub use sys::user::{RunAsPolicy, set_non_dumpable};

/// The host name under which a worker is listed. Jobs also run if it can't be read.
pub fn host_name() -> String {
    let name = sys::procfs::read("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}

/// The maximum number of concurrent jobs that a user can configure.
pub const SLOTS_MAX: u32 = 1000;
