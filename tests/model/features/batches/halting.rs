//! `max_fails` is a state of the batch.

use raftq_types::{
    command::{Command, LeaseAction},
    job::{FailureRule, Spec, Status},
};

use crate::harness::{batches::member, replica::Replica};

#[test]
fn reach_limit_by_giving_up_holds_waiting_late_and_requeued_members() {
    let mut replica = Replica::new();
    let [suspended, running, waiting] = [(); 3].map(|()| replica.submit(limited(1)));
    [suspended, running].into_iter().for_each(|id| replica.start(id));

    replica.call(suspended, LeaseAction::GiveUp { reason: None });
    replica.reload();
    replica.call(running, LeaseAction::Release { delay_ms: 0, reason: None });
    let late = replica.submit(limited(1));
    assert!([waiting, running, late].iter().all(|id| replica.job(*id).is_on_hold()));

    let spared = [member(), limited(2)].map(|spec| replica.submit(spec));
    assert_eq!(spared.map(|id| replica.status(id)), [Status::Queued; 2]);
}

#[test]
fn retry_failures_runs_them_only_if_batch_falls_below_limit() {
    let mut replica = Replica::new();
    let ids = [(); 3].map(|()| replica.submit(limited(1)));
    ids.into_iter().for_each(|id| replica.start(id));
    ids.into_iter().for_each(|id| replica.call(id, crate::harness::jobs::failure()));

    replica.accept(Command::Requeue { ids: ids[..1].into() });
    assert!(replica.job(ids[0]).is_on_hold());

    replica.accept(Command::Requeue { ids: ids[1..].into() });
    assert_eq!(ids.map(|id| replica.status(id)), [Status::Suspended, Status::Queued, Status::Queued]);
}

fn limited(max_fails: u32) -> Spec {
    let mut spec = member();
    spec.policy.max_fails = Some(max_fails);
    spec.policy.on_failure = FailureRule::Keep;
    spec
}
