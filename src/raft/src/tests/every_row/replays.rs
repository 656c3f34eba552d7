//! The rows of workflows whose code has changed.

use raftq_types::workflow::{Divergence, HistoryReport};

use super::*;

/// Leaves a workflow that has diverged again after its code was accepted, and whose code is accepted during its next run.
pub async fn diverged(leader: &Node) {
    let id = submit_workflow(leader).await;
    let lease = claim_workflow(leader, id).await;
    for name in ["charge", "changed(tax)"] {
        let action = StepAction::Run { outcome: Ok(Some(json())), wall_ms: 1 };
        call(leader, id, lease, LeaseAction::Record(one_step(name, action))).await;
    }

    diverge(leader, id, lease).await;
    propose_ok(leader, Command::AcceptCode { ids: vec![id] }).await;
    diverge(leader, id, claim_workflow(leader, id).await).await;

    propose_ok(leader, Command::Requeue { ids: vec![id] }).await;
    claim_workflow(leader, id).await;
    propose_ok(leader, Command::AcceptCode { ids: vec![id] }).await;
}

/// Leaves a workflow that a signal has woken, although no wait matches it.
pub async fn woken(leader: &Node) {
    let id = submit_workflow(leader).await;
    let lease = claim_workflow(leader, id).await;
    let wait = StepAction::Signal { name: "approve".into(), timeout_ms: None };
    call(leader, id, lease, LeaseAction::Suspend(one_step("approval", wait))).await;

    let signal = Signal { name: "reject".into(), value: None, key: None };
    propose_ok(leader, Command::Signal { id, signal }).await;
}

fn one_step(name: &str, action: StepAction) -> NewSteps {
    NewSteps { steps: vec![NewStep { name: name.into(), action }], jobs: Vec::new() }
}

async fn diverge(leader: &Node, id: JobId, lease: LeaseId) {
    let diverged = Some(Divergence { steps: vec!["charge".into()], message: "skipped".into() });
    let history = LeaseActionModifier::History(Box::new(HistoryReport { diverged, ..HistoryReport::default() }));
    call(leader, id, lease, LeaseAction::With(Box::new(LeaseAction::Suspend(NewSteps::default())), history)).await;
}

async fn submit_workflow(leader: &Node) -> JobId {
    match propose_ok(leader, Command::Submit { jobs: vec![Ok(spec(|_| {}))], atomic: true }).await {
        CommandResponse::Submitted(submitted) => submitted[0].as_ref().expect("the job is accepted").id,
        other => panic!("{other:?}"),
    }
}

async fn claim_workflow(leader: &Node, id: JobId) -> LeaseId {
    let claim = Claim::of("w", ClaimTarget::Ids(vec![id]));
    let claim = Claim { start: true, steps: true, step_outcomes: true, undo: true, ..claim };
    match propose_ok(leader, Command::Claim(claim)).await {
        CommandResponse::Claimed(grants) => grants[0].as_ref().unwrap().lease,
        other => panic!("{other:?}"),
    }
}
