//! The reads that the HTTP API offers. The properties see the state only through these.

use std::sync::Arc;

use raftq_core::{
    query::groups::GroupCounts,
    rows::workflow::{StepId, scan_children, scan_steps, scan_stored_signals},
};
use raftq_types::{
    ids::JobId,
    job::{Job, Spec, Status},
    workflow::{Step, StepStatus},
};

use crate::harness::{generate::StateView, replica::Replica};

#[derive(Clone, Copy)]
pub struct Api<'a>(&'a Replica);

pub struct GroupResults {
    pub jobs: Vec<JobId>,
    pub deleted: u64,
}

/// A child of a workflow step.
#[derive(Clone, Copy, Debug)]
pub struct StepChild {
    pub id: JobId,
    /// Whether the step created the job.
    pub is_owned: bool,
    pub step_status: StepStatus,
    /// The outcome that the step has received.
    pub outcome: Option<Status>,
}

impl<'a> Api<'a> {
    pub fn new(replica: &'a Replica) -> Self {
        Self(replica)
    }

    pub fn live_jobs(self) -> impl Iterator<Item = &'a Job> {
        self.0.live_jobs()
    }

    pub fn job(self, id: JobId) -> Option<&'a Job> {
        self.0.find_job(id)
    }

    pub fn spec(self, id: JobId) -> Option<&'a Arc<Spec>> {
        self.0.spec(id)
    }

    /// Returns what `raftq wait --group` reads.
    pub fn group(self, name: &str, user: &str) -> GroupCounts {
        self.0.state.group_for(&self.0.rows, name, Some(user), |_| true).unwrap_or_default().counts
    }

    pub fn results(self, name: &Arc<str>, user: &str) -> GroupResults {
        let rows = &self.0.rows;
        let members = self.0.state.group_members(rows, name, Some(user));
        let mut jobs = members.candidates_after(rows, JobId(0), usize::MAX);
        jobs.retain(|id| members.contains(rows, *id, self.0.state.job(*id).is_some()));
        GroupResults { jobs, deleted: members.deleted }
    }

    pub fn holds_impossible_jobs(self) -> bool {
        self.0.state.settings().hold_impossible
    }

    pub fn steps(self, job: JobId) -> Vec<Step> {
        self.0.steps(job)
    }

    /// Counts the signals that no step has consumed.
    pub fn stored_signals(self, job: JobId) -> u32 {
        let mut total = self.0.job(job).mailbox().map_or(0, |mailbox| mailbox.queued);
        scan_stored_signals(&self.0.rows, job, |_, count| {
            total += count;
            true
        });
        total
    }

    /// Returns the children of all steps of a job.
    pub fn children(self, job: JobId) -> Vec<StepChild> {
        let first = StepId { job, position: 0 };
        let mut statuses = Vec::new();
        scan_steps(&self.0.rows, first, |_, step| {
            statuses.push(step.status);
            true
        });
        let mut children = Vec::new();
        scan_children(&self.0.rows, (first, 0), |(position, _), child, outcome| {
            let step_status = statuses[position as usize];
            let outcome = outcome.map(|outcome| outcome.status);
            children.push(StepChild { id: child.id, is_owned: child.is_owned, step_status, outcome });
            true
        });
        children
    }
}

impl StepChild {
    pub fn is_awaited(&self) -> bool {
        self.step_status == StepStatus::Waiting && self.outcome.is_none()
    }
}
