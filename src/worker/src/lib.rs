//! Runs jobs. This module knows what a command is, but not where jobs come from: both the leader's pool and the remote
//! worker (`raftq worker`) call it.
//!
//! ```text
//!   pool, remote runner            supervisor (own process)          commands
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
//! ([`Runner::alive`], or [`Runner::extend`] for a remote worker). Rejected alternative: PR_SET_PDEATHSIG, which kills
//! only the shell and not its children, fires when the spawning *thread* exits, and is cleared by setuid programs.
//!
//! **When a job finishes.** A job finishes when its entire process tree is gone. The supervisor terminates a command's
//! background processes (TERM, grace period, KILL) and reaps them before reporting. After a report, no process of that
//! lease is running.
//!
//! **What this module does not do**: decide about retries, talk to the queue, or trust a clock that can jump
//! ([`Boottime`] includes suspend and never jumps).

mod account;
mod attempt;
mod blocking;
mod boottime;
mod capacity;
mod cgroup;
mod cgroup_limits;
mod children;
mod jobs_file;
mod lacks;
pub mod lease_actions;
pub mod leases;
mod link;
mod memory;
mod memory_watch;
mod orphans;
mod output;
mod output_files;
mod output_frame;
mod own_directory;
mod procfs;
mod protocol;
mod reason;
mod report;
mod run;
mod runner;
mod scratch;
pub mod signals;
mod spec;
mod stop_signal;
pub mod supervisor;
mod tree;

pub use account::{Users, hide_memory};
pub use blocking::run_blocking;
pub use boottime::Boottime;
pub use capacity::Capacity;
pub use lacks::lacks;
pub use link::{KeepOutputs, Options, Supervisor};
pub use output::{LOG_PREFIX, bytes_behind};
pub use protocol::Output;
pub use reason::Reason;
pub use report::{Outcome, Report};
pub use run::{Progress, Tail, Updates};
pub use runner::{Cancel, ClusterAccess, Handle, RunPermit, Runner, StillRunning, Task};
pub use spec::{KINDS, Shell, kinds_of};

/// The host name under which a worker is listed. Jobs also run if it can't be read.
pub fn host_name() -> String {
    let name = procfs::read("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}
