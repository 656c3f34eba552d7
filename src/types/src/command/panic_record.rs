//! Records of entries that made the state machine panic.

use std::{collections::BTreeSet, fmt, sync::Arc};

use serde::{Deserialize, Serialize};

use crate::{
    ids::{ClusterMs, Index, JobId},
    job::Job,
    refusal::{FieldCause, Refusal},
};

/// See [`ApplyUnits::panics`].
pub const PANIC_TEST_QUEUE: &str = "panics";

/// Background work that recurs until it completes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BackgroundTask {
    /// Grants this job to a worker, or expires its delay or lease.
    Job(JobId),
    DropNames,
    DropWorkers,
    EndPauses,
    HoldImpossible,
    ArchiveAndDelete,
    SubmitDeferredChildren,
    Schedule(Arc<str>),
    EndRests,
    ReopenLimits,
    HoldFailedGroups,
    CountOldGroupMembers,
    IndexOldJobs,
}

/// Describes the work that is skipped while the task is suspended.
impl fmt::Display for BackgroundTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let description = match self {
            Self::Job(id) => return write!(f, "job {id}"),
            Self::Schedule(name) => return write!(f, "schedule {name}"),
            Self::DropNames => "the removal of unused idempotency keys",
            Self::DropWorkers => "the removal of workers that are gone",
            Self::EndPauses => "pauses that end by themselves",
            Self::HoldImpossible => "the policy that buries impossible jobs",
            Self::ArchiveAndDelete => "the rules that archive and delete jobs",
            Self::SubmitDeferredChildren => "jobs that were kept for later",
            Self::ReopenLimits => "the expiration of rate limits",
            Self::HoldFailedGroups => "the holds of groups that reached their failure limit",
            Self::CountOldGroupMembers => "the counting of jobs that finished before the upgrade",
            Self::IndexOldJobs => "the indexing of jobs that were submitted before the upgrade",
            Self::EndRests => "the rests of workers that could not start jobs",
        };
        f.write_str(description)
    }
}

/// The replicated record of panics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PanicRecord {
    /// The version that all members run. `None` if the versions differ, because a panic on one member might then not
    /// occur on the rest.
    pub version: Option<Box<str>>,
    /// The last entry in which a unit was skipped.
    pub last: Index,
    /// The suspended tasks, each with the time of its next attempt.
    pub held: Vec<(BackgroundTask, ClusterMs)>,
}

/// Tracks the units of the entry that is being applied. Units are numbered in the order in which they start.
#[derive(Clone, Debug, Default)]
pub struct ApplyUnits {
    /// For tests: debug builds panic whenever a job of the queue [`PANIC_TEST_QUEUE`] changes.
    pub panics: bool,
    /// The number of requests that have started.
    pub requests: usize,
    /// The job that changed last.
    pub job: Option<JobId>,
    pub begun: u32,
    /// The units in progress, innermost last. A panic is attributed to these units.
    pub under_way: Vec<u32>,
    pub left_out: BTreeSet<u32>,
}

impl PanicRecord {
    /// Returns the currently suspended tasks.
    pub fn suspended(&self) -> &[(BackgroundTask, ClusterMs)] {
        &self.held
    }

    pub fn is_suspended(&self, chore: &BackgroundTask) -> bool {
        self.held.iter().any(|(held, _)| held == chore)
    }

    /// Returns whether claims and ticks must skip this job.
    pub fn is_job_suspended(&self, id: JobId) -> bool {
        self.is_suspended(&BackgroundTask::Job(id))
    }
}

impl ApplyUnits {
    /// Creates a tracker that skips the given units.
    pub fn skipping(left_out: BTreeSet<u32>, panics: bool) -> Self {
        Self { panics, left_out, ..Self::default() }
    }

    pub fn next_request(&mut self) {
        self.requests += 1;
    }

    /// Records that `job` is being modified. Call this in the middle of the change.
    pub fn record_job_change(&mut self, job: &Job) {
        self.job = Some(job.id);
        let fails = cfg!(debug_assertions) && self.panics && &*job.shape.queue == PANIC_TEST_QUEUE;
        assert!(!fails, "job {} is in the queue on which tests let the core fail", job.id);
    }
}

/// Returns the rejection for a skipped unit.
pub fn panic_rejection() -> Refusal {
    FieldCause::Panicked.at("request")
}
