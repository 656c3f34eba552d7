//! Reads the states that the cluster reports.

use std::collections::BTreeMap;

use raftq_api::{GroupCountsView, GroupView, JobRecord, JobState, JobStatus, MaybeKnown, QueueView, StatsResponse};

/// The order of counts in a summary. Failures come first, so that truncation cannot hide them.
pub const FAILURES_FIRST: [JobState; 8] = [
    JobState::Failed,
    JobState::Retrying,
    JobState::Waiting,
    JobState::Scheduled,
    JobState::Running,
    JobState::Succeeded,
    JobState::OnHold,
    JobState::Canceled,
];

/// The number of jobs in each state, in the order of [`JobState::ALL`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts([u64; JobState::ALL.len()]);

impl Counts {
    pub fn from_fn(count: impl Fn(JobState) -> u64) -> Self {
        Self(JobState::ALL.map(count))
    }

    pub fn of_queue(queue: &QueueView) -> Self {
        Self::reported(&queue.states)
    }

    pub fn of_cluster(stats: &StatsResponse) -> Self {
        Self::reported(&stats.states)
    }

    pub fn of_group(group: &GroupView) -> Self {
        Self::reported(&group.states)
    }

    /// These counts include scheduled and retrying members in `waiting`.
    pub fn of_members(counts: &GroupCountsView) -> Self {
        Self::from_fn(|state| match state {
            JobState::Waiting => counts.waiting,
            JobState::Scheduled | JobState::Retrying => 0,
            JobState::Running => counts.running,
            JobState::Succeeded => counts.succeeded,
            JobState::Failed => counts.failed,
            JobState::OnHold => counts.on_hold,
            JobState::Canceled => counts.canceled,
        })
    }

    fn reported(counts: &BTreeMap<String, u64>) -> Self {
        Self::from_fn(|state| counts.get(state.name()).copied().unwrap_or(0))
    }

    pub fn get(&self, state: JobState) -> u64 {
        JobState::ALL.into_iter().zip(self.0).find(|(counted, _)| *counted == state).map_or(0, |(_, count)| count)
    }

    /// Lists the nonzero counts of `states`, such as `3 failed, 1 on hold`.
    pub fn describe(&self, states: &[JobState]) -> String {
        let nonzero = states.iter().filter(|state| self.get(**state) > 0);
        nonzero.map(|state| format!("{} {}", self.get(*state), state.label())).collect::<Vec<_>>().join(", ")
    }
}

/// Returns the job's state, or `None` if only a later release knows it. Requires the field `state`.
pub fn of_job(job: &JobRecord) -> Option<JobState> {
    job.state.as_ref().and_then(MaybeKnown::known)
}

/// Returns the most common state with this status, for something that has no state, such as a group's outcome.
pub fn of_status(status: &JobStatus) -> Option<JobState> {
    JobState::ALL.into_iter().find(|state| state.statuses().iter().any(|permitted| permitted.name() == status.name()))
}

/// Returns the state of one of the job's ops. The current op has the state of its job.
pub fn of_op(job: &JobRecord, index: usize) -> Option<JobState> {
    let current = job.ops.iter().position(|op| !op.status.is_final());
    if current == Some(index) { of_job(job) } else { of_status(&job.ops[index].status) }
}
