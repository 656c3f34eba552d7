//! The successor of a debounced job takes its place in batches and in waiting steps.

use std::sync::Arc;

use raftq_types::{
    command::{Command, LeaseAction},
    ids::JobId,
    job::{FailureRule, OnConflict, Spec, Status},
    workflow::{NewStep, NewSteps, StepAction},
};

use crate::harness::{batches::member, jobs::failure, log::spec, replica::Replica};

#[test]
fn end_attempt_of_debounced_member_keeps_callback_waiting_for_successor() {
    let snooze = LeaseAction::Release { delay_ms: 0, reason: None };
    let endings = [
        (3, FailureRule::Keep, failure()),
        (3, FailureRule::Keep, snooze),
        (0, FailureRule::Keep, failure()),
        (0, FailureRule::Error, failure()),
    ];
    for (retries, on_failure, action) in endings {
        let mut first = debounced();
        first.policy.retries = retries;
        first.policy.on_failure = on_failure;
        let (mut replica, old, callbacks) = with_running_member(first);

        let new = replica.submit(debounced());
        replica.call(old, action);
        replica.reload();
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Blocked; 2]);

        replica.run_to_success(new);
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Queued, Status::Canceled]);
        assert_eq!(replica.counts().total(), 1);
        assert_eq!(replica.counts().succeeded, 1);
    }
}

#[test]
fn end_attempt_of_debounced_member_after_its_successor_ended_delivers_that_outcome() {
    type Ending = fn(&mut Replica, JobId);
    let endings: [(Ending, [Status; 2]); 3] = [
        (Replica::run_to_success, [Status::Queued, Status::Canceled]),
        (Replica::run_to_failure, [Status::Canceled, Status::Queued]),
        (|replica, id| replica.accept(Command::Delete { ids: vec![id] }), [Status::Canceled; 2]),
    ];
    for (end, expected) in endings {
        let (mut replica, old, callbacks) = with_running_member(retried());
        let new = replica.submit(debounced());
        end(&mut replica, new);
        replica.call(old, failure());
        assert_eq!(callbacks.map(|id| replica.status(id)), expected);
    }
}

#[test]
fn end_attempt_of_debounced_child_makes_step_wait_for_successor() {
    let mut replica = Replica::new();
    let old = replica.submit(retried());
    replica.start(old);
    let parent = replica.submit(spec());
    replica.start(parent);
    let steps = vec![NewStep { name: "index".into(), action: StepAction::Children { count: 1 } }];
    let jobs = vec![Ok(Arc::new(Spec { on_conflict: None, ..retried() }))];
    replica.call(parent, LeaseAction::Suspend(NewSteps { steps, jobs }));

    let new = replica.submit(debounced());
    replica.call(old, failure());
    replica.reload();
    assert_eq!(replica.status(parent), Status::Blocked);

    replica.run_to_success(new);
    assert_eq!(replica.status(parent), Status::Queued);
}

fn debounced() -> Spec {
    Spec { unique: Some("key".into()), on_conflict: Some(OnConflict::Replace), ..member() }
}

fn retried() -> Spec {
    let mut spec = debounced();
    spec.policy.retries = 3;
    spec
}

fn with_running_member(spec: Spec) -> (Replica, JobId, [JobId; 2]) {
    let mut replica = Replica::new();
    let id = replica.submit(spec);
    let callbacks = replica.submit_callbacks();
    replica.start(id);
    (replica, id, callbacks)
}
