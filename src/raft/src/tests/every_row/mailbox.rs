//! The rows of a workflow that has continued as a new job, with signals and a step in backoff.

use raftq_types::workflow::{EmittedValues, Receipt};

use super::*;

pub async fn continued_entity(leader: &Node) {
    let first = send(leader, "1").await;
    send(leader, "2").await;
    let lease = claim_workflow(leader, first).await;
    let log = vec![("info".into(), "turn 1".into())];
    call(leader, first, lease, LeaseAction::Touch { log, log_seq: None, progress: None, checkpoint: None }).await;
    let jobs = vec![Ok(spec(|spec| spec.policy.retries = 1))];
    let success = LeaseAction::Success { result: None, jobs, atomic_children: false, report: report() };
    call(leader, first, lease, LeaseAction::With(Box::new(success), LeaseActionModifier::Continue)).await;

    let second = send(leader, "3").await;
    let lease = claim_workflow(leader, second).await;
    let wait = StepAction::Signal { name: "add".into(), timeout_ms: None };
    let steps = ["a", "b"].map(|name| NewStep { name: name.into(), action: wait.clone() }).into();
    let failure = LeaseAction::Failure {
        fail_reason: "exception".into(),
        retryable: None,
        delay_ms: Some(9_000_000),
        report: report(),
    };

    let receipt = Receipt {
        received: u64::MAX,
        emitted: EmittedValues { count: 2, checksum: 7 },
        compensating: true,
        retrying: vec!["pay".into()],
        ..Receipt::default()
    };
    for action in [LeaseAction::Record(NewSteps { steps, jobs: Vec::new() }), failure] {
        let modifier = LeaseActionModifier::Receipt(Box::new(receipt.clone()));
        call(leader, second, lease, LeaseAction::With(Box::new(action), modifier)).await;
    }
}

/// Returns the recipient.
async fn send(leader: &Node, key: &str) -> JobId {
    let signal = Signal { name: "add".into(), value: Some(json()), key: Some(key.into()) };
    let job = Some(spec(|spec| spec.unique = Some("cart".into())));
    match propose_ok(leader, Command::SignalByKey { unique: "cart".into(), signal, job }).await {
        CommandResponse::Delivered(delivery) => delivery.job.id,
        other => panic!("{other:?}"),
    }
}

async fn claim_workflow(leader: &Node, id: JobId) -> LeaseId {
    let claim = Claim { start: true, steps: true, step_outcomes: true, ..Claim::of("w", ClaimTarget::Ids(vec![id])) };
    match propose_ok(leader, Command::Claim(claim)).await {
        CommandResponse::Claimed(grants) => grants[0].as_ref().unwrap().lease,
        other => panic!("{other:?}"),
    }
}
