//! Recording steps, sleeping, signals and retries.

use raftq_types::{
    applied::CommandResponse,
    command::{
        CancelHow, Claim, Command,
        LeaseAction::{Record, Suspend},
        LeaseItem,
    },
    job::{LEASE_MS_DEFAULT, OnConflict, Payload, Spec, Status},
    limits,
    refusal::{Refusal, StateCause},
    workflow::{NewSteps, StepStatus},
};

use crate::harness::{
    generate::StateView,
    log::{cancel, claim, spec},
    replica::Replica,
    workflows::{fail, fail_at, failed_run, json, run, signal, sleep, succeed, wait_for},
};

const DAY_MS: u64 = 86_400_000;

#[test]
fn suspend_for_days_frees_limit_and_spares_job_that_must_not_run_twice() {
    let mut replica = Replica::new();
    let mut once = Spec { limits: vec![("db".into(), Some(1))], ..spec() };
    once.policy.rerun_on_loss = false;
    let id = replica.begin(once);

    replica.call(id, Suspend(sleep("nap", 3 * DAY_MS)));
    assert_eq!(replica.status(id), Status::Blocked);
    assert_eq!(replica.state.limit("db").running, 0);

    replica.reload();
    replica.advance(3 * DAY_MS - 1);
    replica.accept(Command::Requeue { ids: vec![id] });
    assert_eq!(replica.status(id), Status::Blocked);

    replica.advance(1);
    assert_eq!(replica.status(id), Status::Queued);
    assert_eq!(replica.statuses(id), vec![StepStatus::Success]);
    assert_eq!(replica.job(id).current_op().runs().recorded, 0);
}

#[test]
fn claim_without_steps_skips_job_until_its_next_op() {
    let mut replica = Replica::new();
    let id = replica.begin(Spec::of_ops(vec![spec().ops[0].clone(); 2]));
    replica.call(id, Record(sleep("loser", DAY_MS)));
    replica.call(id, Suspend(sleep("nap", 0)));
    replica.advance(0);

    assert_eq!(replica.claim(claim(true)), []);
    assert_eq!(replica.claim(Claim { steps: true, ..claim(true) }).len(), 1);

    replica.call(id, succeed("1"));
    assert_eq!(replica.claim(claim(true)).len(), 1);

    replica.call(id, Record(run("nap", "2")));
    assert_eq!(replica.statuses(id), [StepStatus::Canceled, StepStatus::Success, StepStatus::Success]);
}

#[test]
fn record_step_again_keeps_first_result_and_rejects_another_type() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Record(run("a", "1")));
    replica.call(id, Record(run("a", "2")));
    assert_eq!(replica.try_call(id, Suspend(sleep("a", 1))), Err(StateCause::StepChanged { name: "a".into() }.into()));
    assert_eq!(replica.steps(id).into_iter().map(|step| step.result).collect::<Vec<_>>(), [Some(json("1"))]);
}

#[test]
fn suspend_again_under_same_lease_changes_nothing() {
    let mut replica = Replica::new();
    let job = replica.begin(spec());
    let lease = replica.job(job).lease().expect("the job is running").id;
    let items = vec![LeaseItem { job, lease, action: Suspend(sleep("nap", 10)) }; 2];
    let response = replica.run(Command::Leases { items, claim: None });
    assert!(matches!(response, CommandResponse::Leases { results, .. } if results.iter().all(Result::is_ok)));
    assert_eq!(replica.statuses(job), [StepStatus::Waiting]);
}

#[test]
fn record_step_resets_retries_and_losses() {
    let mut replica = Replica::new();
    let mut fragile = spec();
    fragile.policy.retries = 1;
    fragile.policy.lost_limit = 1;
    let id = replica.begin(fragile);

    for number in 0..5 {
        replica.call(id, fail());
        replica.resume(id);
        replica.advance(LEASE_MS_DEFAULT);
        replica.resume(id);
        replica.call(id, Record(run(&number.to_string(), "null")));
    }

    assert_eq!(replica.job(id).retries_left(0), 1);
}

#[test]
fn end_wait_during_run_follows_steps_of_that_run() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Record(sleep("deadline", 10)));
    replica.advance(10);
    replica.call(id, Record(run("work", "1")));

    let orders: Vec<u64> = replica.steps(id).iter().filter_map(|step| step.order).collect();
    let visible = |replica: &Replica| {
        orders
            .iter()
            .map(|order| replica.job(id).workflow().is_some_and(|workflow| workflow.is_visible(*order)))
            .collect::<Vec<_>>()
    };
    assert!(orders[0] > orders[1]);
    assert_eq!(visible(&replica), [false, true]);

    replica.call(id, Suspend(wait_for("never", "never", None)));
    replica.resume(id);
    assert_eq!(visible(&replica), [true, true]);
}

#[test]
fn send_signals_early_and_twice_delivers_each_once_in_order() {
    let mut replica = Replica::new();
    let id = replica.submit(spec());
    for (value, key) in [("1", "a"), ("1", "a"), ("2", "b")] {
        replica.accept(signal(id, "go", value, Some(key)));
    }

    replica.reload();
    for name in ["first", "second", "third"] {
        replica.end(id, Suspend(wait_for(name, "go", Some(DAY_MS))));
    }
    assert_eq!(replica.status(id), Status::Blocked);

    replica.advance(DAY_MS);
    let outcomes: Vec<_> = replica.steps(id).into_iter().map(|step| (step.status, step.result)).collect();
    let received = |value| (StepStatus::Success, Some(json(value)));
    assert_eq!(outcomes, [received("1"), received("2"), (StepStatus::Timeout, None)]);

    replica.end(id, succeed("0"));
    replica.accept(signal(id, "go", "2", Some("b")));
    let late = replica.run(signal(id, "go", "3", Some("c")));
    assert_eq!(late, CommandResponse::Jobs(vec![Err(Refusal::Finished { status: Status::Success })]));
}

#[test]
fn hold_suspended_job_keeps_its_waits() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Suspend(wait_for("go", "go", None)));
    let hold = Command::Hold { ids: vec![id], reason: None };
    let unhold = Command::Requeue { ids: vec![id] };

    replica.accept(hold.clone());
    replica.accept(unhold.clone());
    assert_eq!(replica.status(id), Status::Blocked);

    replica.accept(hold);
    replica.accept(signal(id, "go", "1", None));
    assert!(replica.job(id).is_on_hold());

    replica.accept(unhold);
    assert_eq!(replica.status(id), Status::Queued);
}

#[test]
fn retry_reopens_only_steps_that_worker_named() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Record(failed_run("ship")));
    replica.call(id, Record(failed_run("refund")));
    replica.call(id, fail_at("refund"));

    replica.accept(Command::Requeue { ids: vec![id] });
    assert_eq!(replica.statuses(id), [StepStatus::Error, StepStatus::Reopened]);

    replica.end(id, Record(run("refund", "1")));
    replica.call(id, fail());
    replica.accept(Command::Requeue { ids: vec![id] });
    assert_eq!(replica.statuses(id), [StepStatus::Error, StepStatus::Success]);
}

#[test]
fn retry_canceled_job_keeps_deadline_of_its_sleep() {
    let mut replica = Replica::new();
    let id = replica.begin(spec());
    replica.call(id, Suspend(sleep("nap", 1_000)));
    replica.advance(600);

    replica.accept(cancel(id.0, CancelHow::Waiting));
    replica.accept(Command::Requeue { ids: vec![id] });
    replica.end(id, Suspend(sleep("nap", 1_000)));
    replica.advance(400);

    assert_eq!(replica.statuses(id), [StepStatus::Success]);
}

#[test]
fn resubmit_failed_job_with_steps_keeps_its_payload() {
    for policy in [OnConflict::RetryFailed, OnConflict::SkipSucceeded] {
        let mut replica = Replica::new();
        let keyed = Spec { unique: Some("order".into()), on_conflict: Some(policy), ..spec() };
        let id = replica.begin(keyed.clone());
        replica.call(id, Record(run("a", "1")));
        replica.call(id, fail());

        let mut changed = keyed.clone();
        changed.ops[0].payload = Payload::Text("another order".into());
        for (spec, status) in [(changed, Status::Suspended), (keyed.clone(), Status::Queued)] {
            replica.accept(Command::SubmitAgain { jobs: vec![Ok(spec.into())], atomic: true, earlier: id });
            assert_eq!(replica.status(id), status);
        }

        assert_eq!(replica.live_jobs().count(), 1);
        assert_eq!(replica.spec(id).expect("the job exists").ops, keyed.ops);
    }
}

#[test]
fn record_beyond_limits_is_rejected() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let long = replica.begin(spec());
    let large = replica.begin(spec());

    let steps = (0..limits::STEPS_MAX).flat_map(|number| run(&number.to_string(), "1").steps).collect();
    replica.call(long, Record(NewSteps { steps, jobs: Vec::new() }));
    assert_eq!(replica.try_call(long, Record(run("more", "1"))), Err(StateCause::TooManySteps { max: 10_000 }.into()));

    let value = "1".repeat(limits::STEP_VALUE_BYTES_MAX);
    let results: Vec<_> =
        (0..32).map(|number| replica.try_call(large, Record(run(&number.to_string(), &value)))).collect();
    assert!(results[..31].iter().all(Result::is_ok));
    assert_eq!(results[31], Err(StateCause::WorkflowTooLarge { max: 64 << 20 }.into()));
}
