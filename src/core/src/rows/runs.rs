//! The stored form of a schedule's runs. A run is its slot, its job and its batches. Requires feature level 14.
//!
//! A run's outcome is derived from its job and its batches, so a repair changes it without any bookkeeping. The record
//! takes over their outcomes when they are deleted.

use raftq_types::{
    ids::{JobId, WallMs},
    job::JobState,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHistory {
    /// The number of stored runs.
    pub count: u64,
    /// No run has a job with a lower ID.
    pub first_job: JobId,
    /// The newest run of each of the latest slots, oldest first. A manual run has the time of its submission.
    pub recent: Vec<(WallMs, JobId)>,
    /// Slots up to this time may have had a run that is not stored.
    pub unknown_through: Option<WallMs>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunRecord {
    /// `None` for a manual run.
    pub slot: Option<WallMs>,
    pub submitted_at: WallMs,
    /// How the run's job had ended when it was deleted.
    pub deleted_as: Option<JobState>,
    pub expired_batches: BatchTotals,
    /// Whether the schedule's failure hook was told of a failure in the batches.
    pub is_reported: bool,
    /// Whether an earlier run of the same slot has submitted jobs of its own, which this run is expected to reuse.
    pub slot_has_jobs: bool,
}

/// What the batches of a run add up to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchTotals {
    pub jobs: u64,
    pub failed: u64,
    pub canceled: u64,
    /// The number of batches whose members, apart from callbacks, all existed before the batch.
    pub reused_batches: u64,
}
