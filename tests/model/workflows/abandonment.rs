//! Abandoned steps, the order of outcomes, and when a run that follows its waits suspends.

use raftq_core::rows::workflow::scan_changes;
use raftq_types::{
    applied::CommandResponse,
    command::{
        Claim, Command,
        LeaseAction::{self, Record, Suspend},
    },
    feature_level::FeatureLevel,
    ids::JobId,
    job::{Spec, Status, TimeLimit},
    refusal::StateCause,
    workflow::{NewSteps, RunReport, Signal, StepStatus, StepType},
};

use crate::harness::{
    log::{claim, spec},
    replica::Replica,
    workflows::{abandon, all, child, json, run, signal, sleep, wait_for, with_report},
};

fn changes(replica: &Replica, id: JobId) -> u32 {
    replica.job(id).step_state().map_or(0, |state| state.changes)
}

fn suspend_at(change: u32, new: NewSteps) -> LeaseAction {
    with_report(Suspend(new), RunReport { known_change: Some(change), ..RunReport::default() })
}

/// Returns the positions of the steps that have changed after a change.
fn changed_after(replica: &Replica, id: JobId, change: u32) -> Vec<u32> {
    let mut positions = Vec::new();
    scan_changes(&replica.rows, id, change + 1, |_, position| {
        positions.push(position);
        true
    });
    positions
}

#[test]
fn abandon_waits_returns_their_signals_in_order_and_consumes_no_more() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    for name in ["a", "b", "open"] {
        replica.call(id, Record(wait_for(name, "go", None)));
    }
    replica.accept(signal(id, "go", "1", None));
    replica.accept(signal(id, "go", "2", None));

    let steps = ["a", "b", "open"].into_iter().flat_map(|name| abandon(name, StepType::Signal).steps).collect();
    let abandon_all = Record(NewSteps { steps, jobs: Vec::new() });
    replica.call(id, abandon_all.clone());
    replica.call(id, abandon_all);
    replica.accept(signal(id, "go", "3", None));
    replica.reload();

    for name in ["a", "c", "d", "e", "f"] {
        replica.call(id, Record(wait_for(name, "go", None)));
    }
    let results: Vec<_> = replica.steps(id).into_iter().map(|step| step.result).collect();
    assert_eq!(results, [None, None, None, Some(json("1")), Some(json("2")), Some(json("3")), None]);
    assert_eq!(replica.statuses(id)[..3], [StepStatus::Abandoned; 3]);
}

#[test]
fn abandon_wait_passes_its_signal_to_another_open_wait() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(id, Record(wait_for("a", "go", None)));
    replica.call(id, Record(wait_for("b", "go", None)));
    replica.accept(signal(id, "go", "1", None));
    replica.call(id, Record(abandon("a", StepType::Signal)));
    assert_eq!(replica.statuses(id), [StepStatus::Abandoned, StepStatus::Success]);
}

#[test]
fn abandon_steps_cancels_children_ignores_late_result_and_excludes_older_workers() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(id, Record(all("parts", vec![child(), child()])));
    let children = replica.child_ids(id);
    replica.resume(children[0]);

    replica.call(id, Record(abandon("parts", StepType::Children)));
    assert_eq!([replica.status(children[0]), replica.status(children[1])], [Status::Canceling, Status::Canceled]);

    replica.call(id, Record(abandon("card", StepType::Run)));
    replica.call(id, Record(run("card", "1")));
    assert_eq!(replica.statuses(id), [StepStatus::Abandoned; 2]);

    replica.call(id, Suspend(NewSteps::default()));
    assert_eq!(replica.claim(Claim { steps: true, ..claim(true) }), []);
    assert_eq!(replica.claim(Claim { steps: true, step_outcomes: true, ..claim(true) }).len(), 1);
}

#[test]
fn end_wait_during_run_takes_its_place_in_the_order_and_restarts_time_limit() {
    let mut replica = Replica::new();
    let mut limited = spec();
    limited.policy.time_limits_ms = [(0, 1_000)].into();
    let id = replica.begin_with_outcomes(limited);

    replica.call(id, Record(sleep("nap", 700)));
    replica.advance(700);
    replica.call(id, Record(run("late", "1")));

    let steps = replica.steps(id);
    assert!(steps[0].order.is_some(), "{steps:?}");
    assert!(steps[0].order < steps[1].order, "{steps:?}");
    let time_limit = replica.job(id).lease().and_then(|lease| lease.time_limit);
    assert_eq!(time_limit, Some(TimeLimit::At(replica.clocks.cluster.after(1_000))));
}

#[test]
fn record_wait_of_no_length_ends_it_without_a_tick() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.accept(signal(id, "go", "1", None));
    for wait in [sleep("nap", 0), wait_for("stored", "go", Some(0)), wait_for("none", "go", Some(0))] {
        replica.call(id, Record(wait));
    }
    assert_eq!(replica.statuses(id), [StepStatus::Success, StepStatus::Success, StepStatus::Timeout]);
}

#[test]
fn suspend_blocks_only_if_the_worker_knows_the_whole_history() {
    let mut replica = Replica::new();
    let id = replica.begin_with_outcomes(spec());
    replica.call(id, Record(wait_for("first", "go", None)));
    let known = changes(&replica, id);
    replica.accept(signal(id, "go", "1", None));
    replica.call(id, suspend_at(known, sleep("nap", 9_000)));
    assert_eq!(replica.status(id), Status::Queued, "the worker has missed the signal");

    replica.resume_with_outcomes(id);
    replica.accept(signal(id, "go", "2", None));
    replica.call(id, suspend_at(changes(&replica, id), wait_for("second", "go", None)));
    assert_eq!(replica.status(id), Status::Queued, "the new wait has ended at once");

    replica.resume_with_outcomes(id);
    let stopping = RunReport { known_change: Some(changes(&replica, id)), resumes: true, ..RunReport::default() };
    replica.call(id, with_report(Suspend(NewSteps::default()), stopping));
    assert_eq!(replica.status(id), Status::Queued, "the worker is stopping");

    replica.resume_with_outcomes(id);
    replica.accept(signal(id, "go", "3", None));
    replica.call(id, Record(wait_for("third", "go", None)));
    replica.call(id, suspend_at(changes(&replica, id), wait_for("fourth", "go", None)));
    assert_eq!(replica.status(id), Status::Blocked);
}

#[test]
fn change_steps_from_previous_level_lists_only_the_changes_and_keeps_the_order() {
    let mut replica = Replica::at(FeatureLevel(12));
    let id = replica.begin(spec());
    replica.call(id, Record(run("a", "1")));
    replica.call(id, Record(wait_for("early", "early", None)));
    replica.accept(signal(id, "early", "1", None));
    replica.call(id, Suspend(wait_for("late", "late", None)));

    replica.state.set_level(FeatureLevel::NEWEST);
    replica.resume_with_outcomes(id);
    assert!(changed_after(&replica, id, 0).is_empty());

    replica.call(id, Record(wait_for("new", "new", None)));
    replica.accept(signal(id, "late", "1", None));
    replica.accept(signal(id, "new", "1", None));
    assert_eq!(changed_after(&replica, id, 0), [2, 3]);
    assert_eq!(changed_after(&replica, id, 2), [3]);

    let orders: Vec<_> = replica.steps(id).into_iter().map(|step| step.order.unwrap()).collect();
    assert!(orders.is_sorted_by(|a, b| a < b), "{orders:?}");
}

#[test]
fn signal_by_key_submits_a_job_only_if_no_live_job_has_the_key() {
    let mut replica = Replica::new();
    let mut send = |key: &str, job: Option<Spec>| {
        let signal = Signal { name: "go".into(), value: Some(json(key)), key: Some(key.into()) };
        replica.run(Command::SignalByKey { unique: "chat".into(), signal, job: job.map(Into::into) })
    };
    let job = || Some(Spec { unique: Some("chat".into()), ..spec() });
    let id = JobId(1);

    assert_eq!(send("1", None), CommandResponse::Refused(StateCause::NoUniqueJob { name: "chat".into() }.into()));
    for (key, job, created, changed) in [("1", job(), true, true), ("1", job(), false, false), ("2", None, false, true)]
    {
        let CommandResponse::Delivered(delivery) = send(key, job) else { panic!("signal {key} was rejected") };
        assert_eq!(delivery.job.id, id);
        assert_eq!(delivery.created, created);
        assert_eq!(delivery.job.changed, changed);
    }

    replica.resume_with_outcomes(id);
    replica.call(id, Record(wait_for("a", "go", None)));
    replica.call(id, Record(wait_for("b", "go", None)));
    let results: Vec<_> = replica.steps(id).into_iter().map(|step| step.result).collect();
    assert_eq!(results, [Some(json("1")), Some(json("2"))]);
}
