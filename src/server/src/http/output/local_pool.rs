//! The interface from the HTTP layer to the node's worker pool. The trait keeps this layer independent of the pool,
//! which is one of the leader's tasks.

use std::time::Duration;

use futures::future::BoxFuture;
use raftq_types::ids::{JobId, LeaseId};

/// This node's worker pool, which runs commands only while the node is the leader.
pub trait LocalPool: Send + Sync {
    /// Returns whether commands can read the node's files, including keys and tokens, and the operator has not accepted
    /// that risk.
    fn exposes_node_files(&self) -> bool;

    /// Returns the tail of the command's output so far, or `None` if no command runs here under this lease. A finished
    /// command remains available for a while if it wrote more than its report retains.
    fn output(&self, job: JobId, lease: LeaseId) -> BoxFuture<'_, Option<LiveOutput>>;

    /// Stops claiming, gives running commands up to `wait` to finish, and returns the jobs that had to be interrupted.
    /// Those jobs also get their grace periods.
    fn drain(&self, wait: Duration) -> BoxFuture<'_, Vec<JobId>>;

    /// Like [`Self::drain`], but without the wait and the grace periods.
    fn interrupt(&self) -> BoxFuture<'_, Vec<JobId>>;

    /// Returns the jobs that a drain has interrupted so far, and their longest grace period.
    fn interruptions(&self) -> (Vec<JobId>, Duration);

    /// Ends one call of [`Self::drain`] or [`Self::interrupt`]. The pool claims jobs again after the last one.
    fn resume(&self);
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveOutput {
    pub stdout: LiveText,
    pub stderr: LiveText,
    /// The command's current memory use, if the command runs in this node's pool.
    pub ram_mb: Option<u64>,
}

/// The tail of an output stream.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveText {
    pub text: String,
    /// The total number of bytes written, if the worker reports it.
    pub total: Option<u64>,
}
