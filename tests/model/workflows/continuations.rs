//! Whatever waits for a job receives the outcome of its last continuation.

use raftq_types::{
    command::{
        CancelHow, Command,
        LeaseAction::{Record, Suspend},
    },
    ids::JobId,
    job::{JobRef, Spec, Status},
    workflow::StepStatus,
};

use crate::harness::{
    batches::member,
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
    assert_eq!((id, outcome.and_then(|outcome| outcome.result)), (last, Some(json("7"))));
}

#[test]
fn fail_continued_child_belongs_to_the_parent_until_a_retry() {
    let mut replica = Replica::new();
    let (parent, first) = parent_and_child(&mut replica);
    let last = continue_thrice(&mut replica, first);
    replica.end(last, fail());
    assert_eq!(replica.job(last).failure_owner(), Some(parent));

    replica.accept(Command::Kick { ids: vec![last] });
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
    }
}
