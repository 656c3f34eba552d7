//! Each failure gets one handler, which never starts after the failed job runs again.

use std::sync::Arc;

use raftq_types::{
    command::{Command, Notification},
    ids::JobId,
    job::{FailureRule, Spec, Status},
};

use crate::harness::{log::spec, replica::Replica};

fn with_handler(on_failure: FailureRule) -> Spec {
    let mut job = Spec { failure_job: Some(Arc::new(spec())), ..spec() };
    job.policy.on_failure = on_failure;
    job
}

fn retry(replica: &mut Replica, id: JobId) {
    replica.run(Command::Requeue { ids: vec![id] });
}

#[test]
fn retry_cancels_the_handler_unless_it_has_started() {
    for on_failure in [FailureRule::Keep, FailureRule::Error] {
        let mut replica = Replica::new();
        let id = replica.submit(with_handler(on_failure));
        let [first, second] = [JobId(2), JobId(3)];

        replica.run_to_failure(id);
        assert_eq!(replica.status(first), Status::Queued);
        retry(&mut replica, id);
        assert_eq!(replica.status(first), Status::Canceled);

        replica.run_to_failure(id);
        replica.start(second);
        retry(&mut replica, id);
        assert_eq!(replica.status(second), Status::Running);
    }
}

#[test]
fn failure_during_a_drain_gets_its_handler_afterward_unless_it_was_retried() {
    let mut replica = Replica::new();
    let [failed, retried] = [(); 2].map(|()| replica.submit(with_handler(FailureRule::Keep)));
    replica.run(Command::Drain { drained: true, reason: None });
    for id in [failed, retried] {
        replica.run_to_failure(id);
    }
    replica.run(Command::Drain { drained: false, reason: None });
    retry(&mut replica, retried);
    assert_eq!(replica.all_jobs().count(), 2);

    let notices = replica.state.notices().keys().map(|notice| Notification { notice: *notice, job: None });
    let notify = Command::Tell(notices.collect());
    replica.accept(notify.clone());
    replica.accept(notify);
    assert_eq!(replica.all_jobs().count(), 3);
}

#[test]
fn rejected_handler_leaves_a_reason_in_the_failed_job() {
    for on_failure in [FailureRule::Keep, FailureRule::Error] {
        let mut replica = Replica::new();
        replica.accept(Command::Limit { name: "payments".into(), max: Some(2) });
        let failure_job = Some(Arc::new(Spec { limits: vec![("payments".into(), None)], ..spec() }));
        let id = replica.submit(Spec { failure_job, ..with_handler(on_failure) });
        replica.accept(Command::Limit { name: "payments".into(), max: None });

        replica.run_to_failure(id);
        assert_eq!((replica.all_jobs().count(), replica.job(id).extras().reasons), (1, 1));
    }
}
