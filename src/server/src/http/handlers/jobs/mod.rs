//! Routes that submit, read and change jobs.

pub mod actions;
pub mod archive;
pub mod bulk;
mod bulk_cursor;
pub mod edit;
pub mod list;
pub mod output_upload;
pub mod read;
pub mod rerun;
mod resubmit_legacy;
pub mod submit;
mod unique_keys;
mod unique_until_start;
pub mod wait;
pub mod why;
