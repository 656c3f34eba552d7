//! A final run or an undo begins only after the job's children have ended, and spares the waits that compensate.

use raftq_types::{
    command::{
        CancelHow, Claim, ClaimTarget,
        LeaseAction::{self, Record, Suspend},
        LeaseActionModifier,
    },
    feature_level::FeatureLevel,
    ids::JobId,
    job::{LEASE_MS_DEFAULT, Spec, Status},
    workflow::{HistoryReport, NewSteps, Receipt, RunReport, StepStatus, StepType},
};

use crate::harness::{
    log::{cancel, claim, spec},
    replica::Replica,
    workflows::{abandon, all, child, fail, sleep, succeed, with_receipt, with_report},
};

fn suspend_to_compensate(steps: NewSteps) -> LeaseAction {
    with_report(Suspend(steps), RunReport { compensates_on_cancel: true, ..RunReport::default() })
}

/// Returns a suspended parent that compensates, and its running child.
fn order_with_running_child(replica: &mut Replica, child: Spec) -> (JobId, JobId) {
    let parent = replica.begin_with_outcomes(spec());
    replica.call(parent, suspend_to_compensate(all("pay", vec![child])));

    let child = replica.child_ids(parent)[0];
    if replica.status(child) == Status::Queued {
        replica.resume(child);
    }
    (parent, child)
}

fn as_compensation(steps: NewSteps) -> LeaseAction {
    let compensations = steps.steps.iter().map(|step| step.name.clone()).collect();
    with_receipt(suspend_to_compensate(steps), Receipt { compensations, ..Receipt::default() })
}

#[test]
fn cancel_parent_waits_for_its_running_child() {
    for (ending, step_status) in [(succeed("1"), StepStatus::Success), (fail(), StepStatus::Canceled)] {
        let mut replica = Replica::new();
        let (parent, child) = order_with_running_child(&mut replica, child());

        replica.accept(cancel(parent.0, CancelHow::Waiting));
        replica.reload();
        assert_eq!(replica.status(parent), Status::Blocked);

        replica.call(child, ending);
        assert_eq!(replica.status(parent), Status::Queued);
        assert_eq!(replica.statuses(parent), [step_status]);
        assert_eq!(replica.job(child).failure_owner(), None);
    }
}

/// Returns a canceled parent with a pending undo, and the two children of its abandoned step, which are still stopping.
fn canceled_order_with_race_losers(replica: &mut Replica) -> (JobId, Vec<JobId>) {
    let parent = replica.submit(spec());
    let wanted = ClaimTarget::Ids(vec![parent]);
    replica.claim(Claim { wanted, steps: true, step_outcomes: true, undo: true, ..claim(true) });
    let history = HistoryReport { undos: vec!["pay".into()], ..HistoryReport::default() };
    let pay = Record(all("pay", vec![child(); 3]));
    replica.call(parent, LeaseAction::With(Box::new(pay), LeaseActionModifier::History(Box::new(history))));

    let running = replica.child_ids(parent)[..2].to_vec();
    running.iter().for_each(|child| replica.resume(*child));
    replica.call(parent, Record(abandon("pay", StepType::Children)));
    replica.call(parent, Suspend(NewSteps::default()));
    replica.accept(cancel(parent.0, CancelHow::Waiting));
    (parent, running)
}

#[test]
fn cancel_parent_undoes_only_after_the_children_of_its_abandoned_step() {
    let mut replica = Replica::new();
    let (parent, children) = canceled_order_with_race_losers(&mut replica);
    let history = (replica.steps(parent), replica.children(parent));

    for (child, ending) in children.into_iter().zip([succeed("1"), fail()]) {
        replica.reload();
        assert_eq!(replica.status(parent), Status::Blocked);
        replica.call(child, ending);
    }

    assert_eq!(replica.status(parent), Status::Queued);
    assert_eq!((replica.steps(parent), replica.children(parent)), history);
}

#[test]
fn force_cancellation_during_the_wait_for_race_losers_leaves_their_step_abandoned() {
    let mut replica = Replica::new();
    let (parent, _) = canceled_order_with_race_losers(&mut replica);

    replica.accept(cancel(parent.0, CancelHow::Force));

    assert_eq!(replica.status(parent), Status::Canceled);
    assert_eq!(replica.statuses(parent), [StepStatus::Abandoned]);
}

#[test]
fn cancel_parent_at_level_14_compensates_at_once() {
    let mut replica = Replica::at(FeatureLevel(14));
    let (parent, _) = order_with_running_child(&mut replica, child());

    replica.accept(cancel(parent.0, CancelHow::Waiting));

    assert_eq!(replica.status(parent), Status::Queued);
}

#[test]
fn force_cancellation_of_waiting_parent_ends_it_and_kills_the_child() {
    let mut replica = Replica::new();
    let (parent, child) = order_with_running_child(&mut replica, child());
    replica.accept(cancel(parent.0, CancelHow::Waiting));

    replica.accept(cancel(parent.0, CancelHow::Force));

    assert_eq!([replica.status(parent), replica.status(child)], [Status::Canceled, Status::Canceling]);
}

#[test]
fn cancel_both_parents_of_a_shared_child_stops_it() {
    let mut replica = Replica::new();
    let shared = Spec { unique: Some("pay".into()), ..child() };
    let (first, child) = order_with_running_child(&mut replica, shared.clone());
    let (second, _) = order_with_running_child(&mut replica, shared);

    replica.accept(cancel(first.0, CancelHow::Kill));
    assert_eq!(replica.status(child), Status::Running, "the second parent still needs the child");

    replica.accept(cancel(second.0, CancelHow::Kill));
    replica.reload();
    assert_eq!(replica.status(child), Status::Canceling);
}

#[test]
fn lose_last_attempt_waits_for_the_children_before_the_final_run() {
    let mut replica = Replica::new();
    let mut fragile = spec();
    fragile.policy.lost_limit = 0;
    let mut slow = child();
    slow.policy.lease_ms = 10 * LEASE_MS_DEFAULT;
    let parent = replica.begin_with_outcomes(fragile);
    replica.call(parent, Record(all("pay", vec![slow])));
    let child = replica.child_ids(parent)[0];
    replica.resume(child);

    replica.advance(2 * LEASE_MS_DEFAULT);
    assert_eq!(replica.status(parent), Status::Blocked);

    replica.call(child, succeed("1"));
    assert_eq!(replica.status(parent), Status::Queued);
    let interrupted = replica.job(parent).step_state().and_then(|state| state.interrupted.clone());
    assert_eq!(interrupted, Some(vec!["pay".into()]));
}

#[test]
fn cancel_during_compensating_child_stops_it_only_if_forced() {
    for (how, child_status) in [(CancelHow::Kill, Status::Queued), (CancelHow::Force, Status::Canceled)] {
        let mut replica = Replica::new();
        let parent = replica.begin_with_outcomes(spec());
        replica.call(parent, as_compensation(all("refund", vec![child()])));

        replica.accept(cancel(parent.0, how));

        assert_eq!(replica.status(replica.child_ids(parent)[0]), child_status);
    }
}

#[test]
fn suspend_final_run_for_compensating_wait_blocks_until_it_ends() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(id, suspend_to_compensate(NewSteps::default()));
    replica.accept(cancel(id.0, CancelHow::Waiting));
    replica.resume_with_outcomes(id);

    replica.call(id, as_compensation(sleep("cool-off", 1_000)));
    assert_eq!(replica.status(id), Status::Blocked);

    replica.advance(1_000);
    assert_eq!(replica.status(id), Status::Queued);
    assert!(replica.job(id).final_run().is_some());
}
