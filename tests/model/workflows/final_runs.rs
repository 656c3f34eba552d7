//! The final run, the retries of single steps, and compensation after a cancellation.

use raftq_types::{
    command::{
        CancelHow, Claim, Command,
        LeaseAction::{self, Record, Suspend},
        LeaseActionModifier, ReleaseCause,
    },
    fail_reason,
    ids::JobId,
    job::{LEASE_MS_DEFAULT, Spec, Status},
    workflow::{AnnouncedStep, NewSteps, Receipt, RunReport, StepStatus, StepType},
};

use crate::harness::{
    log::{cancel, claim, spec},
    replica::Replica,
    workflows::{all, child, fail, fail_step, run, sleep, succeed, with_receipt, with_report},
};

fn with_retries(retries: u32) -> Spec {
    let mut spec = spec();
    spec.policy.retries = retries;
    spec
}

fn reaching(reached: u32, new: NewSteps) -> LeaseAction {
    with_report(Record(new), RunReport { reached: Some(reached), running: Some(Vec::new()), ..RunReport::default() })
}

fn announce(name: &str, retries: Option<u32>) -> LeaseAction {
    let running = Some(vec![AnnouncedStep { name: name.into(), retries }]);
    with_report(Record(NewSteps::default()), RunReport { running, reached: Some(0), ..RunReport::default() })
}

fn ask_to_compensate() -> LeaseAction {
    with_report(Record(NewSteps::default()), RunReport { compensates_on_cancel: true, ..RunReport::default() })
}

fn interrupt() -> LeaseAction {
    LeaseAction::ReleaseWithCause { cause: ReleaseCause::Interrupted, delay_ms: 0, reason: None }
}

/// Returns the reason of the final run that is due.
fn final_run(replica: &Replica, id: JobId) -> Option<&str> {
    replica.job(id).final_run().map(|cause| &*cause.reason)
}

#[test]
fn run_out_of_attempts_grants_one_final_run_for_each_progress() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(with_retries(1));
    replica.call(id, reaching(1, run("charge", "1")));

    for (step, reached) in [("ship", 2), ("refund", 3)] {
        replica.call(id, fail());
        assert_eq!(final_run(&replica, id), None, "{step} has a retry");
        replica.resume_with_outcomes(id);
        replica.call(id, fail());
        assert_eq!(final_run(&replica, id), Some("exception"));
        assert_eq!(replica.claim(Claim { steps: true, ..claim(true) }), []);

        replica.reload();
        replica.resume_with_outcomes(id);
        replica.call(id, reaching(reached, fail_step(step, StepType::Run)));
        assert_eq!(final_run(&replica, id), None);
    }

    replica.call(id, succeed("1"));
    assert_eq!(replica.status(id), Status::Success);
}

#[test]
fn lose_final_run_beyond_loss_limit_fails_job_and_retry_earns_another() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(with_retries(0));

    for _ in 0..2 {
        replica.call(id, announce("charge", None));
        replica.call(id, fail());
        for _ in 0..=replica.job(id).policy.lost_limit {
            replica.resume_with_outcomes(id);
            assert_eq!(final_run(&replica, id), Some("exception"));
            replica.advance(LEASE_MS_DEFAULT);
        }
        assert!(replica.job(id).has_failed());
        replica.accept(Command::Requeue { ids: vec![id] });
        assert_eq!(final_run(&replica, id), None);
        replica.resume_with_outcomes(id);
    }
}

#[test]
fn fail_permanently_or_on_older_worker_or_without_steps_grants_no_final_run() {
    let permanent = LeaseAction::Failure {
        fail_reason: "exception".into(),
        retryable: Some(false),
        delay_ms: None,
        report: Box::default(),
    };
    let raised = LeaseAction::With(Box::new(fail()), LeaseActionModifier::RaisedByHandler);

    let mut replica = Replica::new();
    for failure in [permanent, raised] {
        let id = replica.begin_with_outcomes(with_retries(0));
        replica.call(id, reaching(1, run("charge", "1")));
        replica.call(id, failure);
        assert!(replica.job(id).has_failed());
    }

    let older = replica.begin(with_retries(0));
    replica.call(older, Record(run("charge", "1")));
    let plain = replica.begin_with_outcomes(with_retries(0));
    for id in [older, plain] {
        replica.call(id, fail());
        assert!(replica.job(id).has_failed());
    }
}

#[test]
fn record_step_named_after_attempt_resets_nothing() {
    let mut replica = Replica::new();
    let id = replica.submit(with_retries(2));

    let mut runs = 0;
    while !replica.job(id).has_failed() && runs < 10 {
        runs += 1;
        replica.resume_with_outcomes(id);
        let name = format!("step-{runs}");
        let step = if final_run(&replica, id).is_some() { fail_step(&name, StepType::Run) } else { run(&name, "1") };
        replica.call(id, reaching(1, step));
        replica.call(id, fail());
    }

    assert_eq!(runs, 4, "three attempts and the final run");
}

#[test]
fn lose_or_interrupt_step_with_own_limit_uses_its_retries() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(with_retries(9));
    replica.call(id, announce("charge", Some(2)));
    // An earlier call that arrives again must not lift the limit.
    replica.call(id, reaching(0, NewSteps::default()));

    replica.advance(LEASE_MS_DEFAULT);
    replica.resume_with_outcomes(id);
    replica.call(id, interrupt());
    assert_eq!(final_run(&replica, id), None);
    assert_eq!(replica.job(id).current_op().runs().retries_used, 2);

    replica.resume_with_outcomes(id);
    replica.advance(LEASE_MS_DEFAULT);
    assert_eq!(final_run(&replica, id), Some(fail_reason::LOST_CONTACT));

    replica.resume_with_outcomes(id);
    replica.call(id, reaching(1, fail_step("charge", StepType::Run)));
    assert_eq!(replica.job(id).retry_limit(), 9);
}

#[test]
fn lose_workflow_that_must_not_run_twice_grants_final_run() {
    let mut replica = Replica::new();
    let mut once = with_retries(9);
    once.policy.rerun_on_loss = false;
    let id = replica.begin_with_outcomes(once);

    replica.call(id, announce("charge", None));
    replica.advance(LEASE_MS_DEFAULT);

    assert_eq!(replica.status(id), Status::Queued);
    assert_eq!(final_run(&replica, id), Some(fail_reason::LOST_CONTACT));
}

#[test]
fn cancel_suspended_workflow_cancels_children_and_ends_as_its_compensation_does() {
    let unexpected_error = LeaseAction::With(Box::new(fail()), LeaseActionModifier::RaisedByHandler);
    for (ending, status) in [(succeed("1"), Status::Canceled), (unexpected_error, Status::Suspended)] {
        let mut replica = Replica::new();
        let id = replica.begin_with_outcomes(with_retries(0));
        replica.call(id, ask_to_compensate());
        replica.call(id, Suspend(all("ship", vec![child()])));
        replica.accept(Command::Hold { ids: vec![id], reason: None });
        replica.accept(cancel(id.0, CancelHow::Waiting));
        assert_eq!(replica.status(id), Status::Queued);
        assert_eq!(final_run(&replica, id), Some(fail_reason::CANCELED));
        assert_eq!(replica.status(replica.child_ids(id)[0]), Status::Canceled);

        replica.resume_with_outcomes(id);
        replica.accept(cancel(id.0, CancelHow::Kill));
        assert_eq!(replica.status(id), Status::Running, "a repeated cancel changes nothing");
        replica.call(id, reaching(1, fail_step("ship", StepType::Children)));
        replica.call(id, Suspend(sleep("cool-off", 100)));
        replica.advance(100);
        replica.resume_with_outcomes(id);
        replica.call(id, ending);
        assert_eq!(replica.status(id), status);
        assert_eq!(replica.statuses(id), [StepStatus::Error, StepStatus::Success]);
    }
}

#[test]
fn cancel_running_workflow_compensates_after_its_run_unless_forced() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(id, ask_to_compensate());

    replica.accept(cancel(id.0, CancelHow::Kill));
    replica.call(id, interrupt());
    assert_eq!(final_run(&replica, id), Some(fail_reason::CANCELED));

    replica.resume_with_outcomes(id);
    replica.accept(cancel(id.0, CancelHow::Force));
    replica.call(id, ask_to_compensate());
    replica.call(id, interrupt());
    assert_eq!(replica.status(id), Status::Canceled);
}

#[test]
fn suspend_without_having_received_the_cancellation_stops_the_new_children() {
    for (canceled, child_status) in [(true, Status::Queued), (false, Status::Canceled)] {
        let mut replica = Replica::new();
        let id = replica.begin_with_outcomes(spec());
        replica.call(id, ask_to_compensate());
        replica.call(id, Suspend(sleep("nap", 9_000)));
        replica.accept(cancel(id.0, CancelHow::Waiting));
        replica.resume_with_outcomes(id);
        replica.call(id, reaching(1, fail_step("nap", StepType::Sleep)));

        let known_change = replica.job(id).step_state().map(|state| state.changes);
        let report = RunReport { known_change, ..RunReport::default() };
        let suspend = with_report(Suspend(all("ship", vec![child()])), report);
        replica.call(id, with_receipt(suspend, Receipt { canceled, ..Receipt::default() }));

        assert_eq!(final_run(&replica, id).is_none(), canceled);
        assert_eq!(replica.status(replica.child_ids(id)[0]), child_status);
    }
}

#[test]
fn cancel_parent_lets_its_child_compensate() {
    let mut replica = Replica::new();
    let parent = replica.begin(spec());
    replica.call(parent, Suspend(all("part", vec![child()])));
    let id = replica.child_ids(parent)[0];
    replica.resume_with_outcomes(id);
    replica.call(id, ask_to_compensate());
    replica.call(id, Suspend(sleep("nap", 9_000)));

    replica.accept(cancel(parent.0, CancelHow::Waiting));

    assert_eq!(replica.claim(Claim { steps: true, step_outcomes: true, ..claim(true) }).len(), 1);
    assert_eq!(final_run(&replica, id), Some(fail_reason::CANCELED));
}
