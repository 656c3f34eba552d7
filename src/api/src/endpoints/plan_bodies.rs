//! The bodies of the route that compares a table with a group's jobs.

pub use crate::messages::files::{FileRecord, InputVersion, OwnedFiles};
pub use crate::messages::plan::{
    ExistingJob, KeyKind, PlanRequest, PlanResponse, ReplaceReason, RowAction, RowPlan, RowVersion,
};
