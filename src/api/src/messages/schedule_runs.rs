//! The fields that treat a schedule's slot, its job and its batches as one run.

use serde::{Deserialize, Serialize};

use crate::{JobId, JobState, MaybeKnown};

/// One run of a schedule: its job, and the batches that the job has submitted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(inline, extend("required" = ["job", "slot_at", "submitted_at", "state", "jobs", "failed", "reused"])))]
#[non_exhaustive]
pub struct ScheduleRunView {
    /// The job that the schedule submitted, which may have been deleted since.
    pub job: JobId,
    /// The occurrence, in milliseconds since 1970. Null for a manual run.
    pub slot_at: Option<u64>,
    /// In milliseconds since 1970.
    pub submitted_at: u64,
    /// `failed` while the job or a member of its batches has failed, and `succeeded` once all of them have.
    #[cfg_attr(test, schemars(with = "JobState"))]
    pub state: Option<MaybeKnown<JobState>>,
    /// The number of jobs in the run's batches.
    pub jobs: u64,
    /// The number of those jobs that have failed.
    pub failed: u64,
    /// Whether a batch has only jobs that existed before it, apart from callbacks.
    pub reused: bool,
}
