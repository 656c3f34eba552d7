//! Views of individual jobs and of job lists.

pub mod claimed;
pub mod dependents;
pub mod downstream_members;
pub mod error_causes;
pub mod error_variants;
pub mod failures;
pub mod graph;
pub mod list;
pub mod page;
pub mod read;
pub mod results;
pub mod select;
pub mod stale_inputs;
pub mod step_history;
pub mod steps;
pub mod stuck;
pub mod value_stream;
mod wait_reasons;
pub mod why;
pub mod workflow_summary;
