//! A submission is either carried out or rejected, and never absorbed by a job that will not do its work.

use raftq_types::{
    applied::CommandResponse,
    command::Command,
    ids::JobId,
    job::{OnConflict, Origin, Spec},
    refusal::StateCause,
};

use crate::harness::{
    batches::{success_with, try_submit},
    log::{spec, success},
    replica::Replica,
};

fn keyed(kind: &str, policy: OnConflict) -> Spec {
    let mut spec = Spec { unique: Some("sync:17".into()), on_conflict: Some(policy), ..spec() };
    spec.ops[0].kind = kind.into();
    spec
}

fn sent_by(sender: JobId, spec: Spec) -> Spec {
    Spec { origin: Some(Origin::RunningJob(sender)), ..spec }
}

#[test]
fn submit_own_key_creates_one_next_job() {
    let mut replica = Replica::new();
    let page = keyed("page", OnConflict::RetryFailed);
    let first = replica.submit(page.clone());
    replica.start(first);

    assert_eq!(replica.submit(page.clone()), first);
    let second = replica.submit(sent_by(first, page.clone()));
    assert_ne!(second, first);
    assert_eq!(replica.submit(sent_by(first, page.clone())), second);

    replica.call(first, success(None));
    replica.start(second);
    replica.call(second, success_with(vec![page]));
    assert_eq!(replica.take(9), [JobId(3)]);
}

#[test]
fn submit_key_of_failed_job_that_cannot_run_again_is_rejected() {
    let mut replica = Replica::new();
    let at_most_once = |policy| {
        let mut spec = keyed("charge", policy);
        spec.policy.rerun_on_loss = false;
        spec
    };
    let id = replica.submit(at_most_once(OnConflict::RetryFailed));
    replica.run_to_failure(id);

    for policy in [OnConflict::RetryFailed, OnConflict::SkipSucceeded, OnConflict::AddIfFailed] {
        let expected = Err(StateCause::KeyOfFailedJob { id }.into());
        assert_eq!(try_submit(&mut replica, [at_most_once(policy)]), [expected], "{policy:?}");
    }
    assert_eq!(replica.submit(at_most_once(OnConflict::Keep)), id);
}

#[test]
fn submit_key_under_new_kind_runs_beside_the_old_kind() {
    for policy in [OnConflict::RetryFailed, OnConflict::Replace] {
        let mut replica = Replica::new();
        let [old, new] = ["sync", "sync_v2"].map(|kind| replica.submit(keyed(kind, policy)));

        assert_ne!(old, new);
        assert_eq!(["sync", "sync_v2"].map(|kind| replica.submit(keyed(kind, policy))), [old, new], "{policy:?}");
    }
}

#[test]
fn submit_key_under_new_kind_is_rejected_if_the_work_must_not_repeat() {
    let mut replica = Replica::new();
    let id = replica.submit(keyed("invoice", OnConflict::SkipSucceeded));

    let renamed = try_submit(&mut replica, [keyed("invoice_v2", OnConflict::SkipSucceeded)]);
    assert_eq!(renamed, [Err(StateCause::KeyOfOtherKind { id }.into())]);
}

#[test]
fn submit_in_the_name_of_an_ended_job_is_rejected() {
    let mut replica = Replica::new();
    let id = replica.submit(spec());
    replica.run_to_success(id);
    let mut submit_as = |sender| {
        let jobs = vec![Ok(sent_by(sender, spec()).into())];
        replica.run(Command::Submit { jobs, atomic: false })
    };

    let rejection = CommandResponse::Refused(StateCause::SenderEnded { id }.into());
    assert_eq!(submit_as(id), rejection);
    assert!(matches!(submit_as(JobId(5_000)), CommandResponse::Submitted(_)));
}
