//! The outcome of a group, the jobs that depend on the outcome, and the limit on a group's failures.

use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{FailureRule, FinalStatuses, JobRef, Spec, StartTime, Status},
};

use crate::harness::{
    jobs::in_group,
    log::{after, cancel, success},
    replica::Replica,
};

const ENDINGS: [Status; 3] = [Status::Success, Status::Error, Status::Canceled];

/// Every combination is tested with callbacks that are submitted before, between and after the members' endings.
#[test]
fn finish_group_runs_exactly_the_callbacks_that_accept_its_outcome() {
    for endings in ENDINGS.into_iter().flat_map(|first| ENDINGS.map(|second| [first, second])) {
        let worst = [Status::Error, Status::Canceled].into_iter().find(|status| endings.contains(status));
        let outcome = worst.unwrap_or(Status::Success);
        let mut replica = Replica::new();
        let members = endings.map(|ending| (replica.submit(member(FailureRule::Error)), ending));

        let mut callbacks = Vec::new();
        for (id, ending) in members {
            callbacks.extend(submit_callbacks(&mut replica));
            assert_eq!(group_outcome(&replica), None);
            assert!(callbacks.iter().all(|(id, _)| replica.status(*id) == Status::Blocked), "{endings:?}");
            match ending {
                Status::Success => replica.run_to_success(id),
                Status::Error => replica.run_to_failure(id),
                _ => replica.accept(cancel(id.0, CancelHow::Waiting)),
            }
            replica.reload();
        }

        callbacks.extend(submit_callbacks(&mut replica));
        assert_eq!(group_outcome(&replica), Some(outcome));
        for (id, accepted) in callbacks {
            let expected =
                if accepted.is_none_or(|accepted| accepted == outcome) { Status::Queued } else { Status::Canceled };
            assert_eq!(replica.status(id), expected, "{endings:?}, job {id} accepts {accepted:?}");
        }
    }
}

#[test]
fn fail_member_that_awaits_retry_runs_failure_callback_and_keeps_success_callback() {
    let mut replica = Replica::new();
    let [failing, other] = [(); 2].map(|()| replica.submit(member(FailureRule::Keep)));
    let [on_success, on_error] = [Status::Success, Status::Error].map(|status| replica.submit(callback(Some(status))));

    replica.run_to_failure(failing);
    assert_eq!(replica.status(on_error), Status::Blocked);

    replica.run_to_success(other);
    assert_eq!([on_success, on_error].map(|id| replica.status(id)), [Status::Blocked, Status::Queued]);

    replica.accept(Command::Requeue { ids: vec![failing] });
    replica.run_to_success(failing);
    assert_eq!(replica.status(on_success), Status::Queued);
}

#[test]
fn finish_group_ignores_callback_that_is_itself_a_member() {
    let mut replica = Replica::new();
    let member = replica.submit(member(FailureRule::Keep));
    let callback = replica.submit(Spec { groups: ["batch".into()].into(), ..callback(Some(Status::Success)) });
    replica.run_to_success(member);
    assert_eq!(replica.status(callback), Status::Queued);
}

#[test]
fn fail_max_fails_members_holds_the_waiting_members() {
    for on_failure in [FailureRule::Keep, FailureRule::Error] {
        let mut replica = Replica::new();
        let mut spec = member(on_failure);
        spec.policy.max_fails = Some(2);
        let [first, second, running, ready] = [(); 4].map(|()| replica.submit(spec.clone()));
        let delayed = replica.submit(Spec { when: StartTime::Delay(30_000), ..spec.clone() });
        let outsider = replica.submit(Spec { groups: ["other".into()].into(), ..spec });
        replica.start(running);

        replica.run_to_failure(first);
        assert_eq!(replica.status(ready), Status::Queued);

        replica.reload();
        replica.run_to_failure(second);
        assert!(replica.job(ready).is_on_hold());
        assert!(replica.job(delayed).is_on_hold());
        assert!(replica.job(first).has_failed());
        assert!(replica.job(second).has_failed());
        assert_eq!(replica.take(10), [outsider]);
        replica.call(running, success(None));

        replica.accept(Command::Requeue { ids: vec![ready, delayed] });
        assert_eq!([ready, delayed].map(|id| replica.status(id)), [Status::Queued, Status::Delayed]);
    }
}

#[test]
fn fail_attempt_with_retries_left_does_not_count_toward_max_fails() {
    let mut replica = Replica::new();
    let mut spec = member(FailureRule::Keep);
    spec.policy.max_fails = Some(1);
    spec.policy.retries = 1;
    let [retried, other] = [(); 2].map(|()| replica.submit(spec.clone()));
    replica.run_to_failure(retried);
    assert_eq!([retried, other].map(|id| replica.status(id)), [Status::Delayed, Status::Queued]);
}

/// The forecast of a cancellation skips a group's callbacks if none can end, which spares it a visit for each chunk.
#[test]
fn forecast_cancellation_skips_callbacks_only_while_the_outcome_stays_open() {
    let mut replica = Replica::new();
    let members = [(); 6].map(|()| replica.submit(member(FailureRule::Error)));
    replica.submit_all([Status::Success, Status::Error].map(|status| callback(Some(status))));
    let visits = |replica: &Replica, count| replica.state.can_group_waiters_reject(&replica.rows, members[5], count);

    assert!(visits(&replica, 1), "the first cancellation rules out a success");
    replica.accept(cancel(members[0].0, CancelHow::Waiting));
    assert!(!visits(&replica, 3), "the other members can still fail");
    assert!(visits(&replica, 5), "no member would be left to fail");

    replica.submit(member(FailureRule::Error));
    assert!(visits(&replica, 1), "the callback does not wait for the new member");
}

#[test]
fn fail_member_of_very_large_group_holds_all_other_members() {
    const MEMBERS: usize = 12_000;
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let mut spec = member(FailureRule::Keep);
    spec.policy.max_fails = Some(1);
    for _ in 0..2 {
        replica.submit_all(vec![spec.clone(); MEMBERS / 2]);
    }

    replica.run_to_failure(JobId(1));
    replica.reload();
    replica.advance(0);

    assert_eq!(replica.live_jobs().filter(|job| job.is_on_hold()).count(), MEMBERS - 1);
}

fn member(on_failure: FailureRule) -> Spec {
    let mut spec = in_group("batch");
    spec.policy.on_failure = on_failure;
    spec
}

/// Creates a job that depends on this outcome of the group, or on any outcome.
fn callback(accepted: Option<Status>) -> Spec {
    let mut spec = after(JobRef::Group("batch".into()));
    let [success, error, canceled] = ENDINGS.map(|status| accepted == Some(status));
    spec.ops[0].depends[0].accept = FinalStatuses { success, error, canceled };
    spec
}

fn submit_callbacks(replica: &mut Replica) -> Vec<(JobId, Option<Status>)> {
    let accepted = ENDINGS.into_iter().map(Some).chain([None]);
    accepted.map(|accepted| (replica.submit(callback(accepted)), accepted)).collect()
}

fn group_outcome(replica: &Replica) -> Option<Status> {
    replica.state.group(&replica.rows, "batch", |_| true).expect("the group has jobs").counts.outcome()
}
