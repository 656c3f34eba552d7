//! Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them.

tokio::task_local! {
    /// The ID of the job whose handler is running.
    pub(crate) static RUNNING_JOB: u64;
}

/// Returns the job of the current handler, or else the job whose command runs this process.
pub(crate) fn current() -> Option<u64> {
    RUNNING_JOB.try_with(|id| *id).ok().or_else(|| std::env::var("RAFTQ_JOB_ID").ok()?.parse().ok())
}
