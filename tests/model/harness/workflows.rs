//! Short forms for the steps of workflows.

use std::sync::Arc;

use raftq_core::rows::workflow::{StepId, scan_children, scan_steps};
use raftq_types::{
    applied::CommandResponse,
    command::{Claim, ClaimTarget, Command, LeaseAction, LeaseActionModifier, LeaseItem},
    ids::JobId,
    job::{FailureRule, Json, Spec},
    refusal::Refusal,
    workflow::{
        ChildOutcome, ClosedStep, NewStep, NewSteps, Receipt, RunReport, Signal, Step, StepAction, StepStatus, StepType,
    },
};

use crate::harness::{
    log::{claim, spec},
    replica::Replica,
};

impl Replica {
    /// Claims a job as a worker that supports steps.
    #[track_caller]
    pub fn resume(&mut self, id: JobId) {
        self.claim(Claim { wanted: ClaimTarget::Ids(vec![id]), steps: true, ..claim(true) });
    }

    /// Claims a job as a worker that supports step outcomes.
    #[track_caller]
    pub fn resume_with_outcomes(&mut self, id: JobId) {
        self.claim(Claim { wanted: ClaimTarget::Ids(vec![id]), steps: true, step_outcomes: true, ..claim(true) });
    }

    #[track_caller]
    pub fn begin_with_outcomes(&mut self, spec: Spec) -> JobId {
        let id = self.submit(spec);
        self.resume_with_outcomes(id);
        id
    }

    /// Submits and starts a job.
    #[track_caller]
    pub fn begin(&mut self, spec: Spec) -> JobId {
        let id = self.submit(spec);
        self.resume(id);
        id
    }

    /// Like `call`, but returns a rejection.
    #[track_caller]
    pub fn try_call(&mut self, job: JobId, action: LeaseAction) -> Result<(), Refusal> {
        let lease = self.job(job).lease().expect("the job has a lease").id;
        match self.run(Command::Leases { items: vec![LeaseItem { job, lease, action }], claim: None }) {
            CommandResponse::Leases { mut results, .. } => results.remove(0).map(drop),
            other => panic!("expected the results of lease calls: {other:?}"),
        }
    }

    pub fn steps(&self, job: JobId) -> Vec<Step> {
        let mut steps = Vec::new();
        scan_steps(&self.rows, StepId { job, position: 0 }, |_, step| {
            steps.push(step);
            true
        });
        steps
    }

    pub fn statuses(&self, job: JobId) -> Vec<StepStatus> {
        self.steps(job).iter().map(|step| step.status).collect()
    }

    /// Returns the children of all steps, with the parent's copies of their outcomes.
    pub fn children(&self, job: JobId) -> Vec<(JobId, Option<ChildOutcome>)> {
        let mut children = Vec::new();
        scan_children(&self.rows, (StepId { job, position: 0 }, 0), |_, child, outcome| {
            children.push((child.id, outcome.map(|outcome| *outcome)));
            true
        });
        children
    }

    pub fn child_ids(&self, job: JobId) -> Vec<JobId> {
        self.children(job).into_iter().map(|(id, _)| id).collect()
    }

    #[track_caller]
    pub fn end(&mut self, id: JobId, action: LeaseAction) {
        self.resume(id);
        self.call(id, action);
    }
}

pub fn json(text: &str) -> Json {
    Json(text.into())
}

fn one(name: &str, action: StepAction) -> NewSteps {
    NewSteps { steps: vec![NewStep { name: name.into(), action }], jobs: Vec::new() }
}

pub fn run(name: &str, result: &str) -> NewSteps {
    one(name, StepAction::Run { outcome: Ok(Some(json(result))), wall_ms: 0 })
}

pub fn failed_run(name: &str) -> NewSteps {
    one(name, StepAction::Run { outcome: Err("declined".into()), wall_ms: 0 })
}

pub fn sleep(name: &str, ms: u64) -> NewSteps {
    one(name, StepAction::Sleep { ms })
}

pub fn wait_for(name: &str, signal: &str, timeout_ms: Option<u64>) -> NewSteps {
    one(name, StepAction::Signal { name: signal.into(), timeout_ms })
}

pub fn all(name: &str, jobs: Vec<Spec>) -> NewSteps {
    let new = one(name, StepAction::Children { count: jobs.len() as u32 });
    NewSteps { jobs: jobs.into_iter().map(|spec| Ok(Arc::new(spec))).collect(), ..new }
}

pub fn abandon(name: &str, step_type: StepType) -> NewSteps {
    one(name, StepAction::Close(Box::new(ClosedStep { step_type, ..ClosedStep::default() })))
}

/// Fails a step of any type, as in a final run.
pub fn fail_step(name: &str, step_type: StepType) -> NewSteps {
    let closed = ClosedStep { step_type, error: Some("out of attempts".into()), ..ClosedStep::default() };
    one(name, StepAction::Close(Box::new(closed)))
}

pub fn with_report(action: LeaseAction, report: RunReport) -> LeaseAction {
    LeaseAction::With(Box::new(action), LeaseActionModifier::Run(Box::new(report)))
}

pub fn with_receipt(action: LeaseAction, receipt: Receipt) -> LeaseAction {
    LeaseAction::With(Box::new(action), LeaseActionModifier::Receipt(Box::new(receipt)))
}

/// Combines steps without children into one call.
pub fn together(steps: impl IntoIterator<Item = NewSteps>) -> NewSteps {
    NewSteps { steps: steps.into_iter().flat_map(|new| new.steps).collect(), jobs: Vec::new() }
}

pub fn continue_as(spec: Spec) -> LeaseAction {
    let jobs = vec![Ok(Arc::new(spec))];
    let success = LeaseAction::Success { result: None, jobs, atomic_children: false, report: Box::default() };
    LeaseAction::With(Box::new(success), LeaseActionModifier::Continue)
}

/// A child with the default that the API sets.
pub fn child() -> Spec {
    let mut spec = spec();
    spec.policy.on_failure = FailureRule::Error;
    spec
}

pub fn signal(id: JobId, name: &str, value: &str, key: Option<&str>) -> Command {
    Command::Signal { id, signal: Signal { name: name.into(), value: Some(json(value)), key: key.map(Into::into) } }
}

pub fn succeed(result: &str) -> LeaseAction {
    LeaseAction::Success {
        result: Some(json(result)),
        jobs: Vec::new(),
        atomic_children: false,
        report: Box::default(),
    }
}

pub fn fail() -> LeaseAction {
    LeaseAction::Failure { fail_reason: "exception".into(), retryable: None, delay_ms: Some(0), report: Box::default() }
}

pub fn fail_at(step: &str) -> LeaseAction {
    LeaseAction::With(Box::new(fail()), LeaseActionModifier::FailedSteps(vec![step.into()]))
}
