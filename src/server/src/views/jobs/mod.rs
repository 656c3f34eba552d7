//! Views of individual jobs and of job lists.

pub mod claimed;
pub mod failures;
pub mod list;
pub mod read;
pub mod select;
pub mod why;
