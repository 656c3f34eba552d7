//! Drives a [`TestReplica`] as a leader does: it continues postponed requests and proposes the ticks that are due.

use std::sync::Arc;

use raftq_types::{
    applied::{ClaimGrant, CommandResponse},
    command::{BatchItem, CancelHow, Claim, Command, LeaseAction, LeaseItem},
    ids::{ClusterMs, JobId},
    job::{Json, Status},
    workflow::{ChildOutcome, NewStep, NewSteps, StepAction},
};

use crate::{
    rows::{
        Cost, Row, RowKey, RowReader,
        workflow::{StepId, scan_children},
    },
    testing::{TestReplica, apply_completely, script_args},
};

#[derive(Default)]
pub struct TestLeader {
    pub replica: TestReplica,
    /// The highest number of rows and of bytes that any entry was charged.
    pub highest_cost: Cost,
}

impl TestLeader {
    /// Applies one entry, which may leave work for later entries.
    pub fn apply_once(&mut self, command: Command) -> CommandResponse {
        let response = self.replica.apply("tester", None, command).answers.remove(0);
        let cost = self.replica.state.last_entry_cost();
        self.highest_cost.rows = self.highest_cost.rows.max(cost.rows);
        self.highest_cost.bytes = self.highest_cost.bytes.max(cost.bytes);
        response
    }

    /// Applies the command and all of its consequences.
    pub fn run(&mut self, command: Command) -> CommandResponse {
        let response = apply_completely(command, |part| self.apply_once(part));
        while self.is_tick_due() {
            self.tick();
        }
        response
    }

    pub fn is_tick_due(&self) -> bool {
        self.replica.state.next_deadline().cluster == Some(ClusterMs(0))
    }

    pub fn tick(&mut self) {
        self.apply_once(Command::Tick { hold_wall: false });
    }

    /// Submits one job for each description, in the syntax of the golden scripts.
    pub fn submit(&mut self, specs: &[&str]) -> Vec<JobId> {
        match self.run(Command::Submit { jobs: jobs(specs), atomic: true }) {
            CommandResponse::Submitted(results) => results.into_iter().map(|job| job.expect("is valid").id).collect(),
            other => panic!("expected submitted jobs: {other:?}"),
        }
    }

    pub fn claim(&mut self, description: &str) -> Vec<JobId> {
        match self.run(Command::Claim(claim(description))) {
            CommandResponse::Claimed(claimed) => granted_ids(&claimed),
            other => panic!("expected grants: {other:?}"),
        }
    }

    /// Returns a request with the same call for each of these leased jobs.
    pub fn calls(&self, ids: &[JobId], action: &LeaseAction, claim: Option<Claim>) -> Command {
        let item = |job: &JobId| {
            let lease = self.replica.state.job(*job).and_then(|job| job.lease()).expect("the job has a lease").id;
            LeaseItem { job: *job, lease, action: action.clone() }
        };
        Command::Leases { items: ids.iter().map(item).collect(), claim }
    }

    pub fn call(&mut self, ids: &[JobId], action: &LeaseAction) {
        match self.run(self.calls(ids, action, None)) {
            CommandResponse::Leases { results, .. } => assert_eq!(results.iter().find(|result| result.is_err()), None),
            other => panic!("expected the results of lease calls: {other:?}"),
        }
    }

    pub fn status(&self, id: JobId) -> Status {
        let finished = || self.replica.rows.get(&RowKey::Ended(id)).and_then(Row::into_finished);
        let live = self.replica.state.job(id).map(|job| job.status());
        live.or_else(|| finished().map(|ended| ended.job.status())).expect("the job exists")
    }

    pub fn count(&self, status: Status) -> usize {
        self.replica.state.status_counts()[status as usize]
    }

    /// Returns the children of a job's steps, each with the outcome that the job has received.
    pub fn children(&self, job: JobId) -> Vec<(JobId, Option<Box<ChildOutcome>>)> {
        let mut children = Vec::new();
        scan_children(&self.replica.rows, (StepId { job, position: 0 }, 0), |_, child, outcome| {
            children.push((child.id, outcome));
            true
        });
        children
    }
}

fn words(description: &str) -> Vec<String> {
    description.split_whitespace().map(str::to_owned).collect()
}

pub fn jobs(specs: &[&str]) -> Vec<BatchItem> {
    specs.iter().map(|spec| Ok(Arc::new(script_args::spec(&words(spec)).expect("a spec of the test")))).collect()
}

/// Returns the claim of a worker that supports steps and starts its jobs.
pub fn claim(description: &str) -> Claim {
    Claim { steps: true, start: true, ..script_args::claim(&words(description)).expect("a claim of the test") }
}

pub fn granted_ids<E: std::fmt::Debug>(claimed: &[Result<ClaimGrant, E>]) -> Vec<JobId> {
    claimed.iter().map(|grant| grant.as_ref().expect("is granted").job).collect()
}

pub fn cancel(ids: &[JobId]) -> Command {
    Command::Cancel { ids: ids.to_vec(), how: CancelHow::AfterOp, reason: None }
}

pub fn children_step(specs: &[&str]) -> NewSteps {
    let step = NewStep { name: "children".into(), action: StepAction::Children { count: specs.len() as u32 } };
    NewSteps { steps: vec![step], jobs: jobs(specs) }
}

pub fn await_children(specs: &[&str]) -> LeaseAction {
    LeaseAction::Suspend(children_step(specs))
}

pub fn succeed(result: Option<Json>) -> LeaseAction {
    LeaseAction::Success { result, jobs: Vec::new(), atomic_children: false, report: Box::default() }
}

pub fn fail() -> LeaseAction {
    LeaseAction::Failure { fail_reason: "exception".into(), retryable: None, delay_ms: Some(0), report: Box::default() }
}
