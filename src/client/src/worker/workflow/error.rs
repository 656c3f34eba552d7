//! The error of a failed step.

use std::sync::Arc;

use raftq_api::{StepRecord, StepStatus};
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::{JobOutcome, JobStatus};

/// A step has failed permanently, and fails in the same way in every replay.
///
/// If the handler returns this error, even as the source of another error, the job's steps are
/// [undone](crate::StepFuture::undo), and it fails without a retry.
#[derive(Clone, Debug, thiserror::Error)]
#[error("step '{}' failed", .cause.step)]
pub struct StepError {
    #[source]
    cause: StepCause,
    is_timeout: bool,
    children: Vec<JobOutcome>,
    details: Box<Details>,
}

/// The classes of [`StepError`] that a handler usually treats differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StepErrorKind {
    /// The timeout of a wait or a time limit has expired.
    TimedOut,
    /// Any other failure, including that of a canceled child.
    Failed,
}

#[derive(Clone, Debug, Default)]
struct Details {
    error_type: Option<Box<str>>,
    reason: Option<Box<str>>,
    data: Option<Box<RawValue>>,
}

/// The source of every [`StepError`]. A wrapper such as `anyhow::Error` hides an error's type, but not its source.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(in crate::worker) struct StepCause {
    pub step: Arc<str>,
    message: Box<str>,
}

impl StepError {
    /// Returns the step's name.
    pub fn name(&self) -> &str {
        &self.cause.step
    }

    /// Tells a timeout from other failures.
    pub fn kind(&self) -> StepErrorKind {
        if self.is_timeout || self.reason() == Some("time") { StepErrorKind::TimedOut } else { StepErrorKind::Failed }
    }

    /// Returns the recorded error of the step's code, or else a description of the failure.
    pub fn message(&self) -> &str {
        &self.cause.message
    }

    /// Returns the name of the original error's type, such as `ParseIntError`. A string or a boxed error has none.
    pub fn error_type(&self) -> Option<&str> {
        self.details.error_type.as_deref()
    }

    /// Returns why the step failed, as a word: the [code's own reason](crate::Failure::with_reason), `error`, `panic`,
    /// `time`, `invalid_result` or `lost_contact`. A wait that has failed by itself has no reason.
    pub fn reason(&self) -> Option<&str> {
        self.details.reason.as_deref()
    }

    /// Returns the value that the step's code [attached](crate::Failure::with_data) to its failure.
    pub fn data<T: DeserializeOwned>(&self) -> Result<Option<T>, serde_json::Error> {
        self.details.data.as_deref().map(|data| serde_json::from_str(data.get())).transpose()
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
        Self {
            cause: StepCause { step: Arc::clone(name), message: message.into() },
            is_timeout: false,
            children: Vec::new(),
            details: Box::default(),
        }
    }

    pub(super) fn from_record(record: &StepRecord, children: Vec<JobOutcome>) -> Self {
        let is_timeout = record.status == StepStatus::Timeout;
        let mut failed = children.iter().filter(|child| child.status != Some(JobStatus::Success));
        let message = match (&record.error, failed.next().and_then(|first| first.require_success().err())) {
            (Some(error), _) => error.to_string(),
            (None, Some(first)) => format!("{} of {} children failed; {first}", 1 + failed.count(), children.len()),
            (None, None) if is_timeout => {
                format!("the signal '{}' did not arrive in time", record.signal.as_ref().unwrap_or(&record.name))
            }
            (None, None) => String::new(),
        };
        let details =
            Details { error_type: record.error_type.clone(), reason: record.reason.clone(), data: record.data.clone() };
        Self { is_timeout, children, details: Box::new(details), ..Self::new(&record.name, message) }
    }
}
