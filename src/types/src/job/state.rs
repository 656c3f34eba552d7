//! The state of a job, which is what users see, count and select (docs/concepts.md).

use std::ops::{Index, IndexMut};

use serde::{Deserialize, Serialize};

use crate::job::{Job, LeaseEnd, NotBefore, Status};

/// What is happening to a job. Unlike the status, the state distinguishes a retry from a later start, and a failure
/// from a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
pub enum JobState {
    Waiting,
    Scheduled,
    Retrying,
    Running,
    Succeeded,
    Failed,
    OnHold,
    Canceled,
}

/// A number of jobs for each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateCounts([u64; JobState::ALL.len()]);

impl JobState {
    /// All states, in the order of a job's life.
    pub const ALL: [Self; 8] = [
        Self::Waiting,
        Self::Scheduled,
        Self::Retrying,
        Self::Running,
        Self::Succeeded,
        Self::Failed,
        Self::OnHold,
        Self::Canceled,
    ];

    /// Returns the name in the API, such as `on_hold`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Scheduled => "scheduled",
            Self::Retrying => "retrying",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::OnHold => "on_hold",
            Self::Canceled => "canceled",
        }
    }

    /// Returns the name for people, such as `on hold`.
    pub fn label(self) -> &'static str {
        if self == Self::OnHold { "on hold" } else { self.name() }
    }

    /// Accepts a state's name or label, and `on-hold`.
    pub fn parse(text: &str) -> Option<Self> {
        let name = text.replace(['-', ' '], "_");
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Returns the statuses that a job in this state can have.
    #[doc(hidden)]
    pub fn statuses(self) -> &'static [Status] {
        match self {
            Self::Waiting => &[Status::Queued, Status::Blocked],
            Self::Scheduled | Self::Retrying => &[Status::Delayed],
            Self::Running => &[Status::Reserved, Status::Running, Status::Canceling],
            Self::Succeeded => &[Status::Success],
            Self::Failed => &[Status::Suspended, Status::Error],
            Self::OnHold => &[Status::Suspended],
            Self::Canceled => &[Status::Canceled],
        }
    }
}

impl Status {
    /// Returns the name of the state in which a job has finished. Any other status returns its own name.
    pub fn outcome_name(self) -> &'static str {
        match self {
            Self::Success => JobState::Succeeded.name(),
            Self::Error => JobState::Failed.name(),
            other => other.name(),
        }
    }

    /// Parses the outcome of a finished job, which can be named by its state or by its status.
    pub fn parse_outcome(word: &str) -> Option<Self> {
        let mut outcomes = Self::ALL.into_iter().filter(|status| status.is_final());
        outcomes.find(|status| word == status.outcome_name() || word == status.name())
    }
}

impl Job {
    /// Returns whether the job is on hold, or will be once its worker has returned it.
    pub fn has_hold(&self) -> bool {
        self.is_on_hold() || self.is_unschedulable() || self.lease().is_some_and(|lease| lease.hold_after)
    }

    pub fn state(&self) -> JobState {
        self.state_with(self.status())
    }

    /// Like [`Self::state`], for a caller that has already computed the job's status.
    pub fn state_with(&self, status: Status) -> JobState {
        match status {
            Status::Queued | Status::Blocked => JobState::Waiting,
            Status::Delayed if self.is_backing_off() => JobState::Retrying,
            Status::Delayed => JobState::Scheduled,
            Status::Reserved | Status::Running | Status::Canceling => JobState::Running,
            Status::Success => JobState::Succeeded,
            Status::Suspended if !self.awaits_retry() => JobState::OnHold,
            Status::Suspended | Status::Error => JobState::Failed,
            Status::Canceled => JobState::Canceled,
        }
    }

    /// Returns whether the job's delay follows a failed attempt or a divergence. A snooze is not a failure.
    fn is_backing_off(&self) -> bool {
        let last = self.current_op().runs().last.as_ref();
        let has_failed =
            last.is_some_and(|last| matches!(last.ended_by, LeaseEnd::FinishedFailure | LeaseEnd::Expired));
        let Some(NotBefore::Cluster(until)) = self.wait.not_before else { return false };
        has_failed || self.divergence().is_some() || self.step_backoffs().iter().any(|backoff| backoff.until == until)
    }
}

impl StateCounts {
    pub fn iter(&self) -> impl Iterator<Item = (JobState, u64)> + use<> {
        JobState::ALL.into_iter().zip(self.0)
    }

    pub fn add(&mut self, other: &Self) {
        other.iter().for_each(|(state, count)| self[state] += count);
    }
}

impl Index<JobState> for StateCounts {
    type Output = u64;

    fn index(&self, state: JobState) -> &u64 {
        &self.0[state as usize]
    }
}

impl IndexMut<JobState> for StateCounts {
    fn index_mut(&mut self, state: JobState) -> &mut u64 {
        &mut self.0[state as usize]
    }
}
