//! Whatever waits for a job receives the outcome of its last continuation.

use std::collections::BTreeSet;

use raftq_core::rows::{TypedRows, keys};
use raftq_types::{
    applied::CommandResponse,
    command::{
        CancelHow, Command, Definition, DueSlot,
        LeaseAction::{Record, Suspend},
        PolicyChange, ScheduleAdvance, ScheduleChange,
    },
    ids::{JobId, Priority},
    job::{JobRef, Spec, Status},
    schedule::{Missed, NextSlot, Overlap, Timing},
    workflow::StepStatus,
};

use crate::harness::{
    batches::{delete_after, member},
    log::{after, cancel, spec},
    replica::Replica,
    workflows::{all, child, continue_as, fail, json, run, signal, succeed},
};

/// Lets a job continue several times, and returns the last job.
fn continue_thrice(replica: &mut Replica, mut id: JobId) -> JobId {
    let mut next = child();
    next.policy.retries = 0;
    for _ in 0..3 {
        replica.end(id, continue_as(next.clone()));
        replica.reload();
        id = replica.job(id).continued_as().expect("the job has continued");
    }
    id
}

fn parent_and_child(replica: &mut Replica) -> (JobId, JobId) {
    let parent = replica.begin(spec());
    replica.call(parent, Suspend(all("part", vec![child()])));
    (parent, replica.child_ids(parent)[0])
}

#[test]
fn continue_child_gives_the_parent_the_last_result() {
    let mut replica = Replica::new();
    let (parent, first) = parent_and_child(&mut replica);
    let last = continue_thrice(&mut replica, first);
    assert_eq!(replica.statuses(parent), [StepStatus::Waiting]);

    replica.end(last, succeed("7"));
    let (id, outcome) = replica.children(parent).remove(0);
    assert_eq!(id, last);
    assert_eq!(outcome.and_then(|outcome| outcome.result), Some(json("7")));
}

#[test]
fn fail_continued_child_belongs_to_the_parent_until_a_retry() {
    let mut replica = Replica::new();
    let (parent, first) = parent_and_child(&mut replica);
    let last = continue_thrice(&mut replica, first);
    replica.end(last, fail());
    assert_eq!(replica.job(last).failure_owner(), Some(parent));

    replica.accept(Command::Requeue { ids: vec![last] });
    assert_eq!(replica.job(last).failure_owner(), None);
}

#[test]
fn continue_job_keeps_dependents_and_callbacks_waiting() {
    for succeeds in [true, false] {
        let mut replica = Replica::new();
        let first = replica.submit(member());
        let [on_success, _] = replica.submit_callbacks();
        let early = replica.submit(after(JobRef::Id(first)));
        let last = continue_thrice(&mut replica, first);
        let late = replica.submit(after(JobRef::Id(first)));

        let waiters = [on_success, early, late];
        assert_eq!(waiters.map(|id| replica.status(id)), [Status::Blocked; 3]);

        replica.end(last, if succeeds { succeed("7") } else { fail() });
        assert_eq!(replica.status(on_success) == Status::Queued, succeeds);
        assert_eq!(replica.status(early), replica.status(late));
        assert_ne!(replica.status(early), Status::Blocked);
        assert_eq!(replica.results(None), [last]);
    }
}

#[test]
fn address_first_job_reaches_the_last() {
    let mut replica = Replica::new();
    let first = replica.submit(Spec { unique: Some("counter".into()), ..spec() });
    let last = continue_thrice(&mut replica, first);
    assert_eq!(replica.job(last).extras().unique.as_deref(), Some("counter"));

    replica.accept(signal(first, "add", "1", None));
    assert!(replica.job(last).has_unread_signals());

    replica.accept(cancel(first.0, CancelHow::Waiting));
    assert_eq!(replica.status(last), Status::Canceled);
}

#[test]
fn change_any_job_of_a_chain_changes_the_last() {
    for deletes_first in [false, true] {
        let mut replica = Replica::new();
        let first = replica.submit(spec());
        let last = continue_thrice(&mut replica, first);
        let middle = replica.job(first).continued_as().expect("the job has continued");
        if deletes_first {
            replica.accept(Command::Delete { ids: vec![first] });
        }

        for id in [first, middle] {
            let priority = Priority(id.0 as i64);
            replica.accept(Command::Priority { ids: vec![id], priority });
            assert_eq!(replica.job(last).priority(), priority);

            replica.accept(Command::Hold { ids: vec![id], reason: None });
            assert!(replica.job(last).is_on_hold());

            replica.accept(Command::Requeue { ids: vec![id] });
            assert_eq!(replica.status(last), Status::Queued);
        }
    }
}

#[test]
fn cancel_continuation_before_its_first_step_reaches_the_next() {
    let mut replica = Replica::new();
    let first = replica.submit(spec());
    let last = continue_thrice(&mut replica, first);
    replica.resume(last);

    replica.accept(cancel(first.0, CancelHow::Waiting));
    replica.call(last, continue_as(spec()));

    let next = replica.job(last).continued_as().expect("the job has continued");
    assert_eq!(replica.status(next), Status::Canceled);
}

#[test]
fn retention_keeps_the_first_job_of_a_chain_as_long_as_the_last() {
    let mut replica = Replica::new();
    replica.accept(delete_after(1_000));
    let first = replica.submit(spec());
    let last = continue_thrice(&mut replica, first);

    replica.advance(10_000);
    replica.reload();
    assert_eq!(replica.all_jobs().map(|job| job.id).collect::<BTreeSet<_>>(), BTreeSet::from([first, last]));

    replica.end(last, succeed("7"));
    replica.advance(500);
    assert!(replica.find_job(first).is_some(), "a reader or a rerun may still use this ID");

    replica.advance(10_000);
    assert_eq!(replica.all_jobs().count(), 0);
}

#[test]
fn depend_on_middle_of_a_chain_stores_its_first_job() {
    let mut replica = Replica::new();
    let first = replica.submit(spec());
    continue_thrice(&mut replica, first);
    let middle = replica.job(first).continued_as().expect("the job has continued");

    let dependent = replica.submit(after(JobRef::Id(middle)));

    let stored = replica.rows.read(keys::Spec(dependent)).expect("each job has a spec");
    assert_eq!(stored.spec.awaited().collect::<Vec<_>>(), [&JobRef::Id(first)]);
}

#[test]
fn depend_on_job_with_too_many_successors_is_rejected() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let first = replica.submit(spec());
    let mut current = first;
    let submit_dependent = Command::Submit { jobs: vec![Ok(after(JobRef::Id(first)).into())], atomic: false };

    for _ in 0..65 {
        replica.run_to_success(current);
        current = replica.rerun(current, spec());
    }

    let CommandResponse::Submitted(results) = replica.run(submit_dependent) else { panic!("expected results") };
    assert!(results[0].as_ref().is_err_and(|refusal| refusal.to_string().contains("replaced too")), "{results:?}");
}

#[test]
fn cancel_during_last_step_reaches_the_continuation() {
    for cancels_parent in [true, false] {
        let mut replica = Replica::new();
        let (parent, first) = parent_and_child(&mut replica);
        replica.resume_with_outcomes(first);
        replica.call(first, Record(run("count", "1")));
        replica.accept(cancel(if cancels_parent { parent.0 } else { first.0 }, CancelHow::Waiting));

        replica.call(first, continue_as(spec()));
        let next = replica.job(first).continued_as().expect("the job has continued");
        assert_eq!(replica.status(next), Status::Canceled);

        if cancels_parent {
            replica.accept(Command::Requeue { ids: vec![parent] });
            replica.end(parent, Suspend(all("part", vec![child()])));
            assert_eq!(replica.status(next), Status::Queued, "the parent's retry reaches the continuation");
        }
    }
}

#[test]
fn submit_child_that_depends_on_the_predecessor_is_rejected() {
    let mut replica = Replica::new();
    let first = replica.submit(spec());
    let last = continue_thrice(&mut replica, first);
    replica.resume(last);
    assert!(replica.try_call(last, Suspend(all("part", vec![after(JobRef::Id(first))]))).is_err());
}

#[test]
fn rerun_first_job_takes_the_place_of_the_last() {
    let mut replica = Replica::new();
    let first = replica.submit(member());
    let last = continue_thrice(&mut replica, first);
    replica.end(last, fail());

    let copy = replica.rerun(first, member());
    replica.run_to_success(copy);
    assert_eq!(replica.results(None), [copy]);
}

#[test]
fn continue_with_key_in_full_cluster_succeeds() {
    let mut replica = Replica::new();
    let first = replica.submit(Spec { unique: Some("counter".into()), ..spec() });
    replica.accept(Command::Policy(PolicyChange { live_jobs_max: Some(1), ..PolicyChange::default() }));
    let last = continue_thrice(&mut replica, first);
    assert_eq!(replica.status(last), Status::Queued);
}

#[test]
fn advance_schedule_while_its_run_continues_skips_the_slot() {
    let mut replica = Replica::new();
    let timing = Timing::Every { ms: 1_000 };
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Skip,
        whole_run: false,
        paused: None,
        spec: spec().into(),
    };
    let put = ScheduleChange::Put { name: "poll".into(), definition: Box::new(definition), if_absent: true };
    replica.accept(Command::Schedule(put));
    replica.accept(Command::Schedule(ScheduleChange::Run { name: "poll".into() }));
    continue_thrice(&mut replica, JobId(1));
    replica.accept(Command::Delete { ids: vec![JobId(1)] });

    let at = replica.clocks.wall;
    let due = DueSlot { at, text: "now".into(), missed: false };
    for (to, slot) in [(NextSlot::Slot(at), None), (NextSlot::Never, Some(due))] {
        let schedule = replica.state.schedules().all().get("poll").expect("the schedule exists");
        let advance = ScheduleAdvance {
            name: "poll".into(),
            version: schedule.version,
            from: schedule.next,
            to,
            slot,
            missed: None,
        };
        replica.accept(Command::Schedule(ScheduleChange::Advance(advance)));
    }
    assert_eq!(replica.state.schedules().all().get("poll").map(|schedule| schedule.skipped), Some(1));
}
