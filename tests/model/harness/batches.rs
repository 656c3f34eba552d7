//! The members and callbacks of one group.

use std::sync::Arc;

use raftq_core::query::groups::GroupCounts;
use raftq_types::{
    applied::CommandResponse,
    command::{Command, LeaseAction, PolicyChange},
    ids::JobId,
    job::{FailureRule, FinalStatuses, JobRef, Origin, Spec, Status},
    refusal::Refusal,
};

use crate::harness::{jobs::in_group, log::after, replica::Replica};

pub const GROUP: &str = "batch";

/// The idle time that ended a batch before feature level 16.
pub const GROUP_IDLE_MS: u64 = 6 * 3_600_000;

impl Replica {
    /// Submits a success callback and an error callback.
    pub fn submit_callbacks(&mut self) -> [JobId; 2] {
        [Status::Success, Status::Error].map(|status| self.submit(callback(status)))
    }

    /// Returns the status of a new success callback.
    pub fn outcome_for_new_callback(&mut self) -> Status {
        let id = self.submit(callback(Status::Success));
        self.status(id)
    }

    /// Submits a copy of a job with this spec.
    pub fn rerun(&mut self, original: JobId, spec: Spec) -> JobId {
        self.submit(Spec { origin: Some(Origin::Rerun(original)), ..spec })
    }

    /// Returns the jobs whose results the group lists, or that a callback has as inputs.
    pub fn results(&self, callback: Option<JobId>) -> Vec<JobId> {
        let members = match callback {
            Some(id) => self.state.awaited_members(&self.rows, &GROUP.into(), id, None),
            None => self.state.group_members(&self.rows, &GROUP.into(), None),
        };
        let mut ids = members.candidates_after(&self.rows, JobId(0), usize::MAX);
        ids.retain(|id| members.contains(&self.rows, *id, false));
        ids
    }

    pub fn counts(&self) -> GroupCounts {
        self.state.group(&self.rows, GROUP, |_| true).expect("the group has a batch").counts
    }
}

/// Submits a list with `once`, and returns the job of each line.
pub fn resubmit<const N: usize>(replica: &mut Replica, specs: [Spec; N]) -> [JobId; N] {
    let jobs = specs.map(|spec| Ok(Arc::new(spec))).into();
    let response = replica.run(Command::SubmitAgain { jobs, atomic: true, earlier: JobId(0) });
    let CommandResponse::Submitted(results) = response else { panic!("expected submitted jobs: {response:?}") };
    std::array::from_fn(|position| results[position].as_ref().expect("is accepted").id)
}

/// Submits a list whose lines can be rejected separately.
pub fn try_submit<const N: usize>(replica: &mut Replica, specs: [Spec; N]) -> [Result<JobId, Refusal>; N] {
    let jobs = specs.map(|spec| Ok(Arc::new(spec))).into();
    let response = replica.run(Command::Submit { jobs, atomic: false });
    let CommandResponse::Submitted(results) = response else { panic!("expected submitted jobs: {response:?}") };
    std::array::from_fn(|position| results[position].clone().map(|job| job.id))
}

/// A member that finishes when it fails.
pub fn member() -> Spec {
    let mut spec = in_group(GROUP);
    spec.policy.on_failure = FailureRule::Error;
    spec
}

pub fn callback(status: Status) -> Spec {
    let mut spec = after(JobRef::Group(GROUP.into()));
    spec.ops[0].depends[0].accept =
        FinalStatuses { success: status == Status::Success, error: status == Status::Error, canceled: false };
    spec
}

pub fn success_with(children: Vec<Spec>) -> LeaseAction {
    let jobs = children.into_iter().map(|spec| Ok(Arc::new(spec))).collect();
    LeaseAction::SuccessKeepingJobs { result: None, jobs, report: Box::default() }
}

pub fn delete_after(ms: u64) -> Command {
    let age = Some(Some(ms));
    Command::Policy(PolicyChange { archive_after_ms: age, delete_after_ms: age, ..PolicyChange::default() })
}
