//! What a submission does if its unique key is taken, and the independence of a job's wait facts.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, SubmitOutcome, Submitted},
    command::{CancelHow, Command, LeaseAction},
    ids::JobId,
    job::{JobRef, OnConflict, Payload, Spec, StartTime, Status},
};

use crate::harness::{
    generate::StateView,
    jobs::failure,
    log::{after, cancel, spec, success},
    replica::Replica,
};

const DELAY_MS: u64 = 30_000;

/// The state of the job that has the key.
#[derive(Clone, Copy, Debug)]
enum Holder {
    Waiting,
    Running,
    Failed,
    Succeeded,
    Canceled,
}

#[test]
fn submit_taken_key_follows_each_policy() {
    use SubmitOutcome::{Created, Existing, Replaced, Retried};
    let holders = [Holder::Waiting, Holder::Running, Holder::Failed, Holder::Succeeded, Holder::Canceled];
    let table = [
        (OnConflict::Keep, [Existing, Existing, Existing, Created, Created]),
        (OnConflict::RetryFailed, [Existing, Existing, Retried, Created, Created]),
        (OnConflict::SkipSucceeded, [Existing, Existing, Retried, Existing, Created]),
        (OnConflict::AddIfFailed, [Existing, Existing, Created, Created, Created]),
        (OnConflict::Replace, [Replaced, Created, Created, Created, Created]),
    ];

    for (policy, outcomes) in table {
        for (holder, expected) in holders.into_iter().zip(outcomes) {
            let (mut replica, old) = with_holder(holder);
            let status = replica.status(old);

            let Submitted { id, outcome } = replica.submit_all([resubmission(policy)]).remove(0);

            assert_eq!(outcome, expected, "{policy:?}, {holder:?}");
            assert_eq!(id == old, expected != Created, "{policy:?}, {holder:?}");
            if matches!(outcome, Created | Existing) {
                assert_eq!(replica.status(old), status);
                assert_eq!(payload(&replica, old), &spec().ops[0].payload);
            }
            if outcome != Existing {
                assert_eq!(payload(&replica, id), &resubmission(policy).ops[0].payload);
                assert_starts_after(&mut replica, id, DELAY_MS);
            }
        }
    }
}

#[test]
fn replace_started_job_never_runs_the_old_payload_last() {
    let snooze = LeaseAction::Release { delay_ms: 0, reason: None };
    for (action, replaces_first) in [(failure(), false), (failure(), true), (snooze, true)] {
        let mut replica = Replica::new();
        let mut first = Spec { groups: ["index".into()].into(), ..keyed() };
        first.policy.retries = 3;
        let old = replica.submit(first);
        replica.start(old);

        if !replaces_first {
            replica.call(old, action.clone());
        }
        let new = replica.submit(Spec { groups: ["index".into()].into(), ..resubmission(OnConflict::Replace) });
        if replaces_first {
            assert_eq!(replica.status(old), Status::Running);
            replica.reload();
            replica.call(old, action);
        }

        assert_eq!(replica.status(old), Status::Canceled);
        assert_eq!(replica.job(old).extras().replaced_by, Some(new));

        replica.advance(DELAY_MS + 1);
        replica.run_to_success(new);
        let group = replica.state.group(&replica.rows, "index", |_| true).expect("the group has a job");
        assert_eq!(group.counts.outcome(), Some(Status::Success));
    }
}

#[test]
fn retry_failed_job_after_its_replacement_succeeded_is_rejected() {
    let (mut replica, old) = with_holder(Holder::Failed);
    let new = replica.submit(Spec { when: StartTime::Now, ..resubmission(OnConflict::Replace) });
    replica.run_to_success(new);
    let response = replica.run(Command::Requeue { ids: vec![old] });
    assert!(matches!(&response, CommandResponse::Jobs(results) if results[0].is_err()), "{response:?}");
    assert!(replica.job(old).has_failed());
}

#[test]
fn atomic_submission_with_impossible_replacement_creates_nothing() {
    let mut replica = Replica::new();
    let mut longer = resubmission(OnConflict::Replace);
    longer.ops.push(longer.ops[0].clone());
    let jobs = [resubmission(OnConflict::Replace), longer, spec()].map(|spec| Ok(Arc::new(spec))).into();
    let CommandResponse::Submitted(results) = replica.run(Command::Submit { jobs, atomic: true }) else {
        panic!("expected one result per job")
    };
    assert!(results.iter().all(Result::is_err), "{results:?}");
    assert_eq!(replica.all_jobs().count(), 0);
}

#[test]
fn resubmit_job_on_hold_never_lifts_the_hold() {
    for policy in [OnConflict::Keep, OnConflict::RetryFailed, OnConflict::SkipSucceeded, OnConflict::Replace] {
        let (mut replica, id) = with_holder(Holder::Waiting);
        replica.accept(Command::Hold { ids: vec![id], reason: None });
        assert_eq!(replica.submit(resubmission(policy)), id);
        assert!(replica.job(id).is_on_hold(), "{policy:?}");
    }
}

#[test]
fn replace_repeatedly_postpones_one_job() {
    let mut replica = Replica::new();
    let id = replica.submit(resubmission(OnConflict::Replace));
    for _ in 0..3 {
        replica.advance(DELAY_MS - 1);
        assert_eq!(replica.submit(resubmission(OnConflict::Replace)), id);
    }
    assert_starts_after(&mut replica, id, DELAY_MS);
}

#[test]
fn resubmit_list_with_delay_applies_delay_to_failed_job() {
    let (mut replica, id) = with_holder(Holder::Failed);
    let jobs = vec![Ok(Arc::new(Spec { when: StartTime::Delay(DELAY_MS), ..keyed() }))];
    replica.accept(Command::SubmitAgain { jobs, atomic: false, earlier: JobId(0) });
    assert_starts_after(&mut replica, id, DELAY_MS);
}

#[test]
fn hold_and_unhold_delayed_job_preserves_start_time() {
    let mut replica = Replica::new();
    let id = replica.submit(Spec { when: StartTime::Delay(DELAY_MS), ..spec() });
    replica.accept(Command::Hold { ids: vec![id], reason: None });
    replica.advance(1_000);
    replica.reload();
    replica.accept(Command::Requeue { ids: vec![id] });
    assert_starts_after(&mut replica, id, DELAY_MS - 1_000);
}

#[test]
fn submit_until_start_beside_many_running_jobs_creates_one_waiting_job() {
    let mut replica = Replica::new();
    let mut running = Vec::new();
    for _ in 0..12 {
        let results = replica.submit_all([until_start(), until_start()]);
        let id = results[0].id;
        assert_eq!(results, [SubmitOutcome::Created, SubmitOutcome::Existing].map(|outcome| Submitted { id, outcome }));
        replica.start(id);
        running.push(id);
    }

    let waiting = replica.submit(until_start());
    for id in running {
        replica.call(id, success(None));
        replica.reload();
        assert_eq!(replica.submit(until_start()), waiting);
    }
}

#[test]
fn submit_until_start_with_dependent_waits_for_the_new_job() {
    let (mut replica, old) = with_holder(Holder::Running);
    let results = replica.submit_all([until_start(), after(JobRef::Back(1))]);
    assert_ne!(results[0].id, old);
    assert_eq!(replica.state.blocked_by(results[1].id), [results[0].id]);
}

#[test]
fn requeue_job_canceled_with_the_wording_of_a_replacement_succeeds() {
    let (mut replica, id) = with_holder(Holder::Waiting);
    let reason = Some("its list was given again, and job 7 is newer".into());
    replica.accept(Command::Cancel { ids: vec![id], how: CancelHow::Waiting, reason });
    replica.accept(Command::Requeue { ids: vec![id] });
    assert_eq!(replica.status(id), Status::Queued);
}

#[test]
fn resubmit_list_with_changed_dependency_stores_replacement() {
    let mut replica = Replica::new();
    let mut submit_list = |first_key: &str| {
        let first = Spec { unique: Some(first_key.into()), ..spec() };
        let second = Spec { unique: Some("second".into()), ..after(JobRef::Back(1)) };
        let jobs = [first, second].map(|spec| Ok(Arc::new(spec))).into();
        let response = replica.run(Command::SubmitAgain { jobs, atomic: true, earlier: JobId(0) });
        let CommandResponse::Submitted(results) = response else { panic!("{response:?}") };
        results[1].as_ref().expect("the list is valid").id
    };
    let old = submit_list("first");

    let new = submit_list("corrected");
    assert_eq!(replica.job(old).extras().replaced_by, Some(new));

    replica.run(Command::Requeue { ids: vec![old] });
    assert_eq!(replica.status(old), Status::Canceled);
}

fn keyed() -> Spec {
    Spec { unique: Some("key".into()), ..spec() }
}

fn until_start() -> Spec {
    Spec { unique_until_start: true, ..keyed() }
}

fn resubmission(policy: OnConflict) -> Spec {
    let mut spec = Spec { on_conflict: Some(policy), when: StartTime::Delay(DELAY_MS), ..keyed() };
    spec.ops[0].payload = Payload::Text("new".into());
    spec
}

fn with_holder(holder: Holder) -> (Replica, JobId) {
    let mut replica = Replica::new();
    let id = replica.submit(keyed());
    match holder {
        Holder::Waiting => {}
        Holder::Running => replica.start(id),
        Holder::Failed => replica.run_to_failure(id),
        Holder::Succeeded => replica.run_to_success(id),
        Holder::Canceled => replica.accept(cancel(id.0, CancelHow::Waiting)),
    }
    replica.advance(5_000);
    (replica, id)
}

fn payload(replica: &Replica, id: JobId) -> &Payload {
    &replica.spec(id).expect("the job exists").ops[0].payload
}

#[track_caller]
fn assert_starts_after(replica: &mut Replica, id: JobId, ms: u64) {
    replica.reload();
    replica.advance(ms - 1);
    assert_eq!(replica.status(id), Status::Delayed);
    replica.advance(1);
    assert_eq!(replica.status(id), Status::Queued);
}
