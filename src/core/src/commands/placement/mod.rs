//! Commands and rules that decide which worker runs a job.

pub mod claim;
pub mod claim_context;
pub mod devices;
pub mod learn;
pub mod reservation;
pub mod start_failure;
pub mod unschedulable;
