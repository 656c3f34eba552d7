//! Views of individual jobs and of job lists.

pub mod claimed;
pub mod dependents;
pub mod failures;
pub mod list;
pub mod read;
pub mod released_text;
pub mod select;
mod wait_reasons;
pub mod why;
