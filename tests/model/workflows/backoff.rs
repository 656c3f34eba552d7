//! A step's backoff delays only that step.

use raftq_types::{
    command::LeaseAction::{self, Record, Suspend},
    ids::JobId,
    job::{JobState, Status},
    workflow::{EmittedValues, NewSteps, Receipt, RunReport},
};

use crate::harness::{
    log::spec,
    replica::Replica,
    workflows::{run, signal, wait_for, with_receipt, with_report},
};

const BACKOFF_MS: u64 = 60_000;

fn fail_payment() -> LeaseAction {
    fail_payment_with(Receipt::default())
}

fn fail_payment_with(receipt: Receipt) -> LeaseAction {
    let delay_ms = Some(BACKOFF_MS);
    let failure =
        LeaseAction::Failure { fail_reason: "exception".into(), retryable: None, delay_ms, report: Box::default() };
    with_receipt(failure, Receipt { retrying: vec!["pay".into()], ..receipt })
}

fn begin_race(replica: &mut Replica) -> JobId {
    let mut spec = spec();
    spec.policy.retries = 1;
    let id = replica.begin_with_outcomes(spec);
    replica.call(id, with_receipt(Record(wait_for("stop", "stop", Some(3_000))), Receipt::default()));
    id
}

#[test]
fn fail_step_after_unreceived_signal_resumes_at_once() {
    let mut replica = Replica::new();
    let id = begin_race(&mut replica);
    replica.accept(signal(id, "stop", "1", None));
    replica.call(id, fail_payment());
    assert_eq!(replica.status(id), Status::Queued);
}

#[test]
fn fail_first_step_beside_another_branch_keeps_the_receipt() {
    let mut replica = Replica::new();
    let mut spec = spec();
    spec.policy.retries = 1;
    let id = replica.begin_with_outcomes(spec);
    let emitted = EmittedValues { count: 2, checksum: 0 };

    replica.call(id, fail_payment_with(Receipt { resume: true, emitted, ..Receipt::default() }));

    let stored = replica.job(id).step_state().map(|state| (state.received, state.emitted));
    assert_eq!(stored, Some((Some(0), Some(emitted))));
}

#[test]
fn end_wait_during_backoff_keeps_the_steps_delay_and_count() {
    let mut replica = Replica::new();
    let id = begin_race(&mut replica);
    replica.call(id, fail_payment());
    assert_eq!(replica.job(id).state(), JobState::Retrying);
    replica.advance(3_000);
    assert_eq!(replica.status(id), Status::Queued);

    // Another branch makes progress, and the run then waits for the rest of the backoff.
    replica.resume_with_outcomes(id);
    replica.call(id, with_receipt(Record(run("remind", "1")), Receipt::default()));
    let known_change = replica.job(id).step_state().map(|state| state.changes);
    let suspend = with_report(Suspend(NewSteps::default()), RunReport { known_change, ..RunReport::default() });
    replica.call(id, with_receipt(suspend, Receipt { backoff: vec!["pay".into()], ..Receipt::default() }));
    replica.advance(BACKOFF_MS - 3_001);
    assert_eq!(replica.job(id).state(), JobState::Retrying);

    replica.advance(1);
    replica.resume_with_outcomes(id);
    replica.call(id, fail_payment());
    assert!(replica.job(id).final_run().is_some(), "the step had only one retry");
}
