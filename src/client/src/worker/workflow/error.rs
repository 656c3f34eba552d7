//! The error of a failed step.

use std::sync::Arc;

use raftq_api::{StepRecord, StepStatus};

use crate::{JobOutcome, JobStatus};

/// A step has failed for good, and fails in the same way in every replay.
///
/// If the handler returns this error, even as the source of another error, the job fails without a retry.
#[derive(Clone, Debug, thiserror::Error)]
#[error("step '{name}' failed")]
pub struct StepError {
    name: Arc<str>,
    #[source]
    cause: StepCause,
    is_timeout: bool,
    children: Vec<JobOutcome>,
}

/// The source of every [`StepError`]. A wrapper such as `anyhow::Error` hides an error's type, but not its source.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::worker) struct StepCause(Box<str>);

impl StepError {
    /// Returns the step's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the recorded error of the step's code, or else a description of the failure.
    pub fn message(&self) -> &str {
        &self.cause.0
    }

    /// Returns whether the step waited for a signal until its timeout expired.
    pub fn is_timeout(&self) -> bool {
        self.is_timeout
    }

    /// Returns the outcomes of all of the step's children, in input order.
    pub fn children(&self) -> &[JobOutcome] {
        &self.children
    }

    pub(super) fn new(name: &Arc<str>, message: impl Into<Box<str>>) -> Self {
        Self { name: Arc::clone(name), cause: StepCause(message.into()), is_timeout: false, children: Vec::new() }
    }

    pub(super) fn from_record(record: StepRecord, children: Vec<JobOutcome>) -> Self {
        let is_timeout = record.status == StepStatus::Timeout;
        let mut failed = children.iter().filter(|child| child.status != Some(JobStatus::Success));
        let message = match failed.next().and_then(|first| first.require_success().err()) {
            Some(first) => format!("{} of {} children failed; {first}", 1 + failed.count(), children.len()),
            None if is_timeout => {
                format!("the signal '{}' did not arrive in time", record.signal.as_ref().unwrap_or(&record.name))
            }
            None => record.error.unwrap_or_default().into(),
        };
        Self { is_timeout, children, ..Self::new(&record.name, message) }
    }
}
