//! Counts of finished jobs.

use serde::{Deserialize, Serialize};

use crate::job::Status;

/// The number of jobs that have finished since the cluster was initialized, per final status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema), schemars(rename = "Totals"))]
pub struct Ends {
    pub success: u64,
    /// Buried jobs have not finished. A failed job counts here once canceled.
    pub error: u64,
    pub canceled: u64,
}

impl Ends {
    pub fn add(&mut self, other: Ends) {
        self.success += other.success;
        self.error += other.error;
        self.canceled += other.canceled;
    }

    /// Reclassifies the last counted cancellation as an error, because that job had already failed.
    pub fn had_failed(&mut self) {
        self.canceled -= 1;
        self.error += 1;
    }

    pub fn count(&mut self, status: Status) {
        *self.of(status) += 1;
    }

    pub fn uncount(&mut self, status: Status) {
        *self.of(status) -= 1;
    }

    fn of(&mut self, status: Status) -> &mut u64 {
        match status {
            Status::Success => &mut self.success,
            Status::Error => &mut self.error,
            Status::Canceled => &mut self.canceled,
            Status::Queued
            | Status::Delayed
            | Status::Blocked
            | Status::Suspended
            | Status::Reserved
            | Status::Running
            | Status::Canceling => panic!("a job that has ended is final"),
        }
    }
}
