//! The members and callbacks of one group.

use std::sync::Arc;

use raftq_core::query::groups::GroupCounts;
use raftq_types::{
    command::{Command, LeaseAction, PolicyChange},
    ids::JobId,
    job::{FailureRule, FinalStatuses, JobRef, Spec, Status},
};

use crate::harness::{jobs::in_group, log::after, replica::Replica};

pub const GROUP: &str = "batch";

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

    pub fn counts(&self) -> GroupCounts {
        self.state.group(&self.rows, GROUP, |_| true).expect("the group has a batch").counts
    }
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
