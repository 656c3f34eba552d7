//! Identifies the job that submits other jobs, so that the callbacks of its batch also wait for them.

use raftq_types::runner::LOST_RUN;

use crate::ClientError;

tokio::task_local! {
    /// The ID of the job whose handler is running.
    pub(crate) static RUNNING_JOB: u64;
    /// Present while a handler is running, except within its steps.
    pub(crate) static ADMISSION: Option<Admission>;
}

/// Decides whether a handler may send a submission or a signal, and otherwise returns the reason.
pub(crate) type Admission = Box<dyn Fn() -> Result<(), &'static str> + Send + Sync>;

/// Refuses a submission or a signal that a workflow's replay would repeat.
pub(crate) fn admit_submission() -> Result<(), ClientError> {
    let admitted = ADMISSION.try_with(|admit| admit.as_ref().map_or(Ok(()), |admit| admit())).unwrap_or(Ok(()));
    admitted.map_err(|problem| ClientError::Usage(format!("cannot send the request: {problem}")))
}

/// Returns the job of the current handler, or else the job whose command runs this process.
pub(crate) fn current() -> Option<u64> {
    RUNNING_JOB.try_with(|id| *id).ok().or_else(|| std::env::var("RAFTQ_JOB_ID").ok()?.parse().ok())
}

/// Like [`current`], but fails in a subprocess that has a run's time without its job.
pub(crate) fn submitter() -> Result<Option<u64>, ClientError> {
    match current() {
        None if std::env::var_os("RAFTQ_SCHEDULED_AT").is_some_and(|time| !time.is_empty()) => {
            Err(ClientError::Usage(LOST_RUN.to_owned()))
        }
        job => Ok(job),
    }
}
