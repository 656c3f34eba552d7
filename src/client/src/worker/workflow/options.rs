//! The options of a single step.

use std::time::Duration;

/// The options of [`Task::step_with`](crate::Task::step_with).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct StepOptions {
    pub(super) timeout: Option<Duration>,
    pub(super) retries: Option<u32>,
}

impl StepOptions {
    /// Creates options that leave the step to the job's limits.
    pub fn new() -> Self {
        Self::default()
    }

    /// Limits each try of the step. After this time, the code is dropped, and the try fails with the reason `time`.
    /// Code that blocks cannot be dropped, so its late result is discarded.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Replaces the job's retries during this step. A lost worker also uses a retry, so 0 means at most once.
    pub fn retries(self, retries: u32) -> Self {
        Self { retries: Some(retries), ..self }
    }
}
