//! Routes that submit, read and change jobs.

pub mod actions;
pub mod archive;
pub mod bulk;
mod bulk_cursor;
pub mod edit;
pub mod get;
pub mod list;
pub mod output_upload;
pub mod rerun;
mod resubmit_legacy;
pub mod submit;
mod submit_next;
mod unique_keys;
pub mod wait;
pub mod why;
