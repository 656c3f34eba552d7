//! The rows of a workflow with step outcomes and a stream.

use raftq_types::{
    command::NewLogEntry,
    workflow::{AnnouncedStep, ClosedStep, RunReport, StepCause, StepType},
};

use super::*;

/// Leaves a workflow that was retried once, and whose final run is due.
pub async fn final_run(leader: &Node) {
    let job = spec(|spec| spec.policy.retries = 0);
    let submitted = propose_ok(leader, Command::Submit { jobs: vec![Ok(job)], atomic: true }).await;
    let CommandResponse::Submitted(submitted) = submitted else { panic!("{submitted:?}") };
    let id = submitted[0].as_ref().expect("the job is accepted").id;
    attempt(leader, id, Some(false)).await;
    propose_ok(leader, Command::Requeue { ids: vec![id] }).await;
    attempt(leader, id, None).await;
}

async fn attempt(leader: &Node, id: JobId, retryable: Option<bool>) {
    let claim = Claim { start: true, steps: true, step_outcomes: true, ..Claim::of("w", ClaimTarget::Ids(vec![id])) };
    let claimed = propose_ok(leader, Command::Claim(claim)).await;
    let CommandResponse::Claimed(claimed) = claimed else { panic!("{claimed:?}") };
    let lease = claimed[0].as_ref().unwrap().lease;

    let cause = StepCause { error_type: Some("Declined".into()), reason: Some("time".into()), data: Some(json()) };
    let closed = ClosedStep { step_type: StepType::Sleep, error: Some("error".into()), cause, ..ClosedStep::default() };
    let steps = vec![NewStep { name: "nap".into(), action: StepAction::Close(Box::new(closed)) }];
    let running =
        [("ship", 0), ("label", 1)].map(|(name, retries)| AnnouncedStep { name: name.into(), retries: Some(retries) });
    let run = RunReport {
        running: Some(running.into()),
        reached: Some(1),
        compensates_on_cancel: true,
        ..RunReport::default()
    };
    let record = LeaseAction::Record(NewSteps { steps, jobs: Vec::new() });
    call(leader, id, lease, LeaseAction::With(Box::new(record), LeaseActionModifier::Run(Box::new(run)))).await;

    let entries = vec![NewLogEntry::Value { value: json(), step: Some("ship".into()) }];
    let failure = LeaseAction::Failure { fail_reason: "exception".into(), retryable, delay_ms: None, report: report() };
    let log = LeaseActionModifier::Log { entries, log_seq: None };
    call(leader, id, lease, LeaseAction::With(Box::new(failure), log)).await;
}
