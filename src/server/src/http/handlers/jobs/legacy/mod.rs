//! Submission options that take several log entries until the cluster reaches the level at which the core has them.

pub mod resubmit;
pub mod until_start;
