//! The numbers of an op's runs.

use super::extended::extra_fields;
#[cfg(test)]
use crate::openapi::schema;

extra_fields! {
    pub struct RunNumber {
        /// The position in the op's whole history, from 1. Unlike `attempt`, it also counts interrupted runs, and is
        /// never reused. Absent if no worker held the job.
        #[cfg_attr(test, schemars(transform = schema::list_marker))]
        pub run: Option<u32>,
    }
}
