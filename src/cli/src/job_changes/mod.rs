//! Changes the jobs that a command selects. `operation` defines the requests, `action` applies one to a selection, and
//! `report` prints the results.

mod action;
pub mod ended_callbacks;
pub mod failed_workflows;
mod operation;
mod prompt;
pub mod report;

pub use self::{
    action::{JobAction, RequiredSelector, add_counts, apply, apply_individually, count_matching},
    operation::Operation,
};
