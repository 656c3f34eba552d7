//! A workflow that compensates ends paid and delivered, refunded, or visibly failed, whenever it is canceled or lost.

use raftq_types::{
    command::{
        CancelHow, Command,
        LeaseAction::{self, Record, Suspend},
        LeaseActionModifier, ReleaseCause,
    },
    fail_reason,
    feature_level::FeatureLevel,
    ids::JobId,
    job::{LEASE_MS_DEFAULT, Status, StopRequest},
    limits,
    retention::RetentionChange,
    workflow::{NewSteps, Receipt, RunReport, Step, StepAction, StepStatus, StepType},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    log::{cancel, spec},
    random::{for_each_seed, pick},
    replica::Replica,
    workflows::{all, child, fail_step, failed_run, run, succeed, with_receipt, with_report},
};

/// A child workflow that has charged a card, and that refunds if packing or shipping fails.
struct Order {
    replica: Replica,
    random: StdRng,
    id: JobId,
}

#[test]
fn cancel_order_at_any_moment_delivers_or_refunds() {
    for_each_seed(200, |seed| {
        let order = Order::simulate(FeatureLevel::NEWEST, seed);
        assert!(order.is_settled(), "{:?}: {:?}", order.replica.status(order.id), order.replica.steps(order.id));
    });
}

#[test]
fn cancel_order_at_level_13_can_keep_the_charge() {
    assert!((0..200).any(|seed| !Order::simulate(FeatureLevel(13), seed).is_settled()));
}

#[test]
fn kill_during_compensation_step_waits_unless_forced() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(
        id,
        with_receipt(Record(failed_run("ship")), Receipt { received: 1, compensating: true, ..Receipt::default() }),
    );
    // An earlier call arrives for the second time.
    replica.call(id, with_receipt(Record(NewSteps::default()), Receipt::default()));

    replica.accept(cancel(id.0, CancelHow::Kill));
    assert_eq!(replica.job(id).stop_request(), Some(StopRequest::Recall));
    replica.accept(cancel(id.0, CancelHow::Force));
    assert_eq!(replica.status(id), Status::Canceling);
}

#[test]
fn fill_history_grants_a_final_run_with_room_to_compensate() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let id = replica.begin_with_outcomes(spec());
    let large = "1".repeat(limits::STEP_VALUE_BYTES_MAX);
    let mut names = (0..40).map(|number| format!("book-{number}"));
    let rejected = names.find(|name| replica.try_call(id, Record(run(name, &large))).is_err()).expect("a full history");

    replica.call(id, permanent_failure());
    assert!(replica.job(id).final_run().is_some());
    replica.resume_with_outcomes(id);
    replica.call(id, Record(fail_step(&rejected, StepType::Run)));
    assert_eq!(replica.try_call(id, Record(run("undo", &large))), Ok(()));
}

#[test]
fn cancel_with_nearly_full_history_has_room_to_compensate() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let id = replica.begin_with_outcomes(spec());
    let large = "1".repeat(limits::STEP_VALUE_BYTES_MAX);
    for number in 1..limits::WORKFLOW_BYTES_MAX / large.len() as u64 {
        replica.call(id, Record(run(&format!("book-{number}"), &large)));
    }
    let report = RunReport { compensates_on_cancel: true, ..RunReport::default() };
    replica.call(id, with_report(Suspend(NewSteps::default()), report));

    replica.accept(cancel(id.0, CancelHow::Waiting));
    replica.resume_with_outcomes(id);
    assert_eq!(replica.try_call(id, Record(run("undo", &large))), Ok(()));
}

#[test]
fn fail_compensation_survives_retention_and_a_plain_cancel() {
    let mut replica = Replica::new();
    let change = RetentionChange { deletion: None, finish_failed_after_ms: Some(Some(0)), failed_jobs_max: None };
    replica.accept(Command::Retention { queue: "default".into(), change });
    let id = replica.begin_with_outcomes(spec());
    let report = RunReport { compensates_on_cancel: true, ..RunReport::default() };
    replica.call(id, with_report(Suspend(run("charge", "1")), report));
    replica.accept(cancel(id.0, CancelHow::Waiting));
    replica.resume_with_outcomes(id);
    replica.call(id, permanent_failure());

    replica.advance(60_000);
    replica.accept(cancel(id.0, CancelHow::Waiting));
    assert_eq!(replica.status(id), Status::Suspended);
    replica.accept(cancel(id.0, CancelHow::Force));
    assert_eq!(replica.status(id), Status::Canceled);
}

#[test]
fn give_up_on_compensation_is_a_visible_failure_since_level_14() {
    for (level, status) in [(FeatureLevel(13), Status::Canceled), (FeatureLevel::NEWEST, Status::Suspended)] {
        let mut replica = Replica::at(level);
        let id = replica.begin_with_outcomes(spec());
        let report = RunReport { compensates_on_cancel: true, ..RunReport::default() };
        replica.call(id, with_report(Suspend(run("charge", "1")), report));
        replica.accept(cancel(id.0, CancelHow::Waiting));
        replica.resume_with_outcomes(id);

        replica.call(id, LeaseAction::GiveUp { reason: None });

        assert_eq!(replica.status(id), status);
    }
}

#[test]
fn fail_child_belongs_to_the_parent_unless_its_compensation_has_failed() {
    for is_released in [true, false] {
        let mut replica = Replica::new();
        let parent = replica.begin(spec());
        replica.call(parent, Suspend(all("seat", vec![child()])));
        let id = replica.child_ids(parent)[0];
        replica.resume_with_outcomes(id);
        let compensating = Receipt { received: 1, compensating: true, ..Receipt::default() };
        replica.call(id, with_receipt(Record(failed_run("print")), compensating));

        let release = if is_released { run("release", "1") } else { failed_run("release") };
        replica.call(id, with_receipt(Record(release), Receipt { received: 1, ..Receipt::default() }));
        replica.call(id, if is_released { raise(&[]) } else { raise(&["release"]) });

        assert_eq!(replica.job(id).failure_owner(), is_released.then_some(parent));
    }
}

fn permanent_failure() -> LeaseAction {
    LeaseAction::Failure {
        fail_reason: "exception".into(),
        retryable: Some(false),
        delay_ms: None,
        report: Box::default(),
    }
}

fn raise(failed_steps: &[&str]) -> LeaseAction {
    let raised = LeaseAction::With(Box::new(permanent_failure()), LeaseActionModifier::RaisedByHandler);
    let names = failed_steps.iter().map(|name| (*name).into()).collect();
    LeaseAction::With(Box::new(raised), LeaseActionModifier::FailedSteps(names))
}

fn fail_with(name: &str, reason: &str) -> NewSteps {
    let mut new = fail_step(name, StepType::Run);
    if let StepAction::Close(closed) = &mut new.steps[0].action {
        closed.cause.reason = Some(reason.into());
    }
    new
}

impl Order {
    fn simulate(level: FeatureLevel, seed: u64) -> Self {
        let mut replica = Replica::at(level);
        let parent = replica.begin(spec());
        replica.call(parent, Suspend(all("order", vec![child()])));
        let id = replica.child_ids(parent)[0];
        replica.resume_with_outcomes(id);

        let mut order = Self { replica, random: StdRng::seed_from_u64(seed), id };
        let report = RunReport { compensates_on_cancel: true, ..RunReport::default() };
        order.call(with_report(Record(run("charge", "1")), report));

        for _ in 0..20 {
            match order.random.random_range(0..10) {
                // Canceling a failed job would discard it on purpose.
                0 | 1 if !order.replica.job(id).has_failed() => {
                    let how = pick(&mut order.random, &[CancelHow::Waiting, CancelHow::AfterOp, CancelHow::Kill]);
                    order.replica.run(cancel(pick(&mut order.random, &[id, parent]).0, how));
                }
                2 | 3 => order.replica.advance(LEASE_MS_DEFAULT),
                4 => order.replica.reload(),
                _ => order.work(0.2),
            }
        }

        // An operator repairs only what has visibly failed.
        for _ in 0..20 {
            if order.replica.job(id).has_failed() && !order.has_succeeded("refund") {
                order.replica.accept(Command::Requeue { ids: vec![id] });
            }
            order.work(0.0);
        }
        order
    }

    fn is_settled(&self) -> bool {
        match self.replica.status(self.id) {
            Status::Success => self.has_succeeded("ship") && !self.has_succeeded("refund"),
            _ => self.has_succeeded("refund"),
        }
    }

    fn step(&self, name: &str) -> Option<Step> {
        self.replica.steps(self.id).into_iter().find(|step| *step.name == *name && !step.status.is_void())
    }

    fn has_succeeded(&self, name: &str) -> bool {
        self.step(name).is_some_and(|step| step.status == StepStatus::Success)
    }

    fn work(&mut self, failure_rate: f64) {
        let fails = self.random.random_bool(failure_rate);
        match self.replica.status(self.id) {
            Status::Queued => self.replica.resume_with_outcomes(self.id),
            Status::Canceling if self.random.random_bool(0.5) => {
                let release =
                    LeaseAction::ReleaseWithCause { cause: ReleaseCause::Interrupted, delay_ms: 0, reason: None };
                self.replica.call(self.id, release);
            }
            Status::Running | Status::Canceling => self.call(self.next_call(fails)),
            _ => {}
        }
    }

    fn next_call(&self, fails: bool) -> LeaseAction {
        let Some(name) = ["pack", "ship"].into_iter().find(|name| !self.has_succeeded(name)) else {
            return succeed("1");
        };
        match (self.step(name), self.step("refund")) {
            (None, _) => self.begin_step(name, fails),
            (Some(_), None) => self.begin_step("refund", fails),
            (Some(_), Some(refund)) if refund.status.is_failure() => raise(&["refund"]),
            (Some(_), Some(_)) => raise(&[]),
        }
    }

    fn begin_step(&self, name: &str, fails: bool) -> LeaseAction {
        let job = self.replica.job(self.id);
        if job.stop_request() == Some(StopRequest::Recall) {
            return with_report(Suspend(NewSteps::default()), RunReport { resumes: true, ..RunReport::default() });
        }

        // The refund is a compensation step, which a cancellation does not fail.
        match job.final_run().filter(|cause| name != "refund" || &*cause.reason != fail_reason::CANCELED) {
            Some(cause) => Record(fail_with(name, &cause.reason)),
            None if fails => Record(failed_run(name)),
            None => Record(run(name, "1")),
        }
    }

    fn call(&mut self, action: LeaseAction) {
        let steps = self.replica.steps(self.id);
        let canceled = steps.iter().any(|step| step.cause.reason.as_deref() == Some(fail_reason::CANCELED));
        let action = if self.replica.state.rules().receipts {
            with_receipt(action, Receipt { canceled, ..Receipt::default() })
        } else {
            action
        };
        self.replica.call(self.id, action);
    }
}
