//! Routes that submit, read and change jobs.

pub mod actions;
pub mod archive;
pub mod bulk;
mod bulk_cursor;
mod bulk_edit;
mod bulk_forecast;
mod bulk_selection;
mod cascade;
pub mod edit;
pub mod environments;
pub mod graph;
mod leased;
mod legacy;
mod limit_differences;
pub mod list;
pub mod output_upload;
mod paging;
pub mod read;
pub mod rerun;
mod rerun_dependencies;
pub mod results;
pub mod steps;
mod submission;
pub mod submit;
mod unique_keys;
pub mod wait;
pub mod why;
