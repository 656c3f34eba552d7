//! Submission options that take several log entries until the cluster reaches the level at which the core has them.

mod resubmit;
pub mod submit;
mod until_start;
