//! The comparison of a table with a group's jobs.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::JobId;

super::messages! {
    /// What submitting the rows with `once` would do.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    pub struct PlanResponse {
        /// One entry per row, in order.
        pub rows: Vec<RowPlan>,
        /// The number of jobs in the user's current batch.
        pub members: u64,
        /// How many of those jobs were deleted.
        pub deleted: u64,
        /// Whether a user has ended that batch.
        pub reset: bool,
    }

    /// What submitting one row would do.
    #[derive(Clone, Debug, Serialize, Deserialize)]
    #[cfg_attr(test, derive(schemars::JsonSchema))]
    pub struct RowPlan {
        pub action: RowAction,
        /// The unique key with which to submit the row.
        pub unique: Arc<str>,
        /// The row's current job, or null for a new row.
        pub id: Option<JobId>,
        /// The index of that job.
        pub index: Option<i64>,
        /// Whether that job has finished.
        pub finished: bool,
        /// Whether that job is in the user's current batch.
        pub member: bool,
        /// Whether that job would be replaced if one of its inputs got a new job.
        pub repeatable: bool,
    } adds {
        /// The `table` with which that job was submitted, unless it is `shared`.
        pub table: Option<Arc<str>>,
        /// Whether several tables have submitted that job. Omitted if false.
        pub shared: Option<bool>,
    }
}

/// Whether a row keeps its job, retries its failed job, gets its first job, or gets another job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline))]
pub enum RowAction {
    Keep,
    Retry,
    Add,
    Replace,
}
