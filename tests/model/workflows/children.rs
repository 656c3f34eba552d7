//! Steps that wait for jobs.

use raftq_core::rows::RowKey;
use raftq_types::{
    command::{
        CancelHow, Command,
        LeaseAction::{self, Record, Suspend},
        LeaseActionModifier, PolicyChange,
    },
    ids::JobId,
    job::{Depends, FailureRule, FinalStatuses, JobRef, Spec, Status},
    refusal::{Constraint, Refusal},
    workflow::StepStatus,
};

use crate::harness::{
    batches::delete_after,
    log::{cancel, spec},
    replica::Replica,
    workflows::{all, child, fail, fail_at, json, run, succeed},
};

fn keyed(key: &str) -> Spec {
    Spec { unique: Some(key.into()), ..child() }
}

/// Starts a job, and suspends it until these children have ended.
fn parent_of(replica: &mut Replica, jobs: Vec<Spec>) -> (JobId, Vec<JobId>) {
    let parent = replica.begin(spec());
    replica.call(parent, Suspend(all("parts", jobs)));
    (parent, replica.child_ids(parent))
}

fn outcomes(replica: &Replica, parent: JobId) -> Vec<Option<Status>> {
    replica.children(parent).into_iter().map(|(_, outcome)| Some(outcome?.status)).collect()
}

#[test]
fn end_children_in_every_way_copies_outcomes_and_wakes_parent_last() {
    let mut replica = Replica::new();
    let (parent, ids) = parent_of(&mut replica, vec![child(), child(), spec(), child(), child()]);

    replica.end(ids[0], LeaseAction::With(Box::new(succeed("7")), LeaseActionModifier::Remove));
    replica.end(ids[1], fail());
    replica.end(ids[2], fail());
    replica.accept(Command::Delete { ids: vec![ids[3]] });
    replica.accept(Command::Hold { ids: vec![ids[4]], reason: None });
    replica.reload();
    assert_eq!(replica.status(parent), Status::Blocked);

    replica.accept(Command::Requeue { ids: vec![ids[2]] });
    replica.end(ids[2], succeed("8"));
    replica.accept(cancel(ids[4].0, CancelHow::Waiting));

    assert_eq!(replica.status(parent), Status::Queued);
    assert_eq!(replica.statuses(parent), vec![StepStatus::Error]);
    let expected = [Status::Success, Status::Error, Status::Error, Status::Canceled, Status::Canceled];
    assert_eq!(outcomes(&replica, parent), expected.map(Some));
    assert_eq!(replica.children(parent)[0].1.as_ref().and_then(|outcome| outcome.result.clone()), Some(json("7")));
}

#[test]
fn retry_parent_retries_failed_children_even_after_their_deletion() {
    let mut replica = Replica::new();
    let (parent, ids) = parent_of(&mut replica, vec![child(); 3]);
    replica.end(ids[0], succeed("1"));
    replica.end(ids[1], fail());
    replica.end(ids[2], fail());
    replica.accept(Command::Delete { ids: vec![ids[0], ids[2]] });
    replica.end(parent, fail_at("parts"));

    replica.accept(Command::Requeue { ids: vec![parent] });
    replica.end(parent, Suspend(all("parts", vec![child(); 3])));
    let again = replica.child_ids(parent);
    assert_eq!(&again[..2], &ids[..2]);
    assert_eq!(replica.live_jobs().count(), 3);

    again[1..].iter().for_each(|id| replica.end(*id, succeed("2")));
    assert_eq!(replica.statuses(parent), [StepStatus::Success]);
}

#[test]
fn cancel_parent_cancels_only_jobs_that_its_steps_created() {
    for (how, running) in [(CancelHow::Waiting, Status::Running), (CancelHow::Kill, Status::Canceling)] {
        let mut replica = Replica::new();
        let shared = replica.submit(keyed("shared"));
        let (parent, ids) = parent_of(&mut replica, vec![keyed("shared"), child(), child()]);
        replica.end(ids[1], Suspend(all("nested", vec![child()])));
        let grandchild = replica.child_ids(ids[1])[0];
        replica.resume(ids[2]);

        replica.accept(cancel(parent.0, how));
        let statuses = [shared, ids[1], grandchild, ids[2]].map(|id| replica.status(id));
        assert_eq!(statuses, [Status::Queued, Status::Canceled, Status::Canceled, running]);

        assert_eq!(replica.try_call(ids[2], Record(all("more", vec![child()]))), Err(Refusal::Canceling));
        replica.call(ids[2], Suspend(all("more", vec![child()])));
        assert_eq!(replica.live_jobs().map(|job| job.id).collect::<Vec<_>>(), [shared]);
    }
}

#[test]
fn delete_parents_of_more_children_than_one_entry_cancels_leaves_no_rows() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let parents = [6_000, 6_000].map(|count| parent_of(&mut replica, vec![child(); count]).0);

    replica.accept(Command::Delete { ids: parents.into() });
    assert!(replica.live_jobs().count() > 0, "one entry cancels only some children");

    replica.reload();
    while replica.live_jobs().next().is_some() {
        assert!(replica.state.next_deadline().cluster.is_some_and(|at| at.0 == 0), "the next tick is due");
        replica.advance(0);
    }

    let is_workflow = |key: &RowKey| {
        matches!(key, RowKey::Workflow(..) | RowKey::OpenWait(..) | RowKey::AwaitedChild(..) | RowKey::Orphan(_))
    };
    assert_eq!(replica.live_jobs().count(), 0);
    assert_eq!(replica.rows.rows.keys().find(|key| is_workflow(key)), None);
}

#[test]
fn submit_children_during_drain_succeeds_unless_cluster_is_full() {
    let mut replica = Replica::new();
    let parent = replica.begin(spec());
    replica.accept(Command::Drain { drained: true, reason: None });
    replica.accept(Command::Policy(PolicyChange { live_jobs_max: Some(3), ..PolicyChange::default() }));

    assert_eq!(replica.try_call(parent, Suspend(all("parts", vec![child(); 3]))), Err(Refusal::QueueFull { limit: 3 }));
    assert_eq!(replica.live_jobs().count(), 1);
    assert_eq!(replica.steps(parent).len(), 0);

    replica.call(parent, Suspend(all("parts", vec![child(); 2])));
    assert_eq!(replica.live_jobs().count(), 3);
}

#[test]
fn submit_child_that_waits_for_ancestor_is_rejected() {
    let mut replica = Replica::new();
    let root = replica.begin(Spec { groups: ["nightly".into()].into(), ..keyed("root") });
    replica.call(root, Suspend(all("parts", vec![child()])));
    let parent = replica.child_ids(root)[0];
    replica.resume(parent);

    let after = |on| {
        let mut spec = child();
        spec.ops[0].depends = vec![Depends { on, accept: FinalStatuses::default() }];
        spec
    };
    let callback = replica.submit(after(JobRef::Group("nightly".into())));
    let cases = [
        (keyed("root"), "unique"),
        (after(JobRef::Id(parent)), "depends"),
        (after(JobRef::Id(callback)), "depends"),
        (after(JobRef::Group("nightly".into())), "depends"),
    ];

    for (spec, field) in cases {
        let rejection = Constraint::WaitCycle.at(format!("steps[0].jobs[1].{field}"));
        assert_eq!(replica.try_call(parent, Suspend(all("parts", vec![child(), spec]))), Err(rejection));
    }
}

/// Returns a failed parent and its finished child, which has failed after its first step.
fn parent_of_failed_workflow(replica: &mut Replica) -> (JobId, JobId) {
    let mut parent_spec = spec();
    parent_spec.policy.retries = 0;
    parent_spec.policy.on_failure = FailureRule::Keep;
    let mut child_spec = child();
    child_spec.policy.retries = 0;

    let parent = replica.begin(parent_spec);
    replica.call(parent, Suspend(all("parts", vec![child_spec])));
    let child = replica.child_ids(parent)[0];
    replica.resume(child);
    replica.call(child, Record(run("charge", "1")));
    replica.call(child, fail());

    replica.end(parent, fail_at("parts"));
    (parent, child)
}

#[test]
fn retry_parent_after_the_deletion_age_continues_the_same_child() {
    for is_repaired in [false, true] {
        let mut replica = Replica::new();
        let (parent, id) = parent_of_failed_workflow(&mut replica);
        if is_repaired {
            replica.accept(Command::Requeue { ids: vec![id] });
            replica.end(id, succeed("1"));
        }
        replica.accept(delete_after(1_000));
        replica.advance(600_000);
        replica.reload();

        replica.accept(Command::Requeue { ids: vec![parent] });
        replica.end(parent, Suspend(all("parts", vec![child()])));

        assert_eq!(replica.child_ids(parent), [id]);
    }
}

#[test]
fn delete_or_complete_failed_parent_returns_its_child_to_retention() {
    for is_deleted in [false, true] {
        let mut replica = Replica::new();
        let (parent, id) = parent_of_failed_workflow(&mut replica);
        replica.accept(delete_after(1_000));
        replica.advance(600_000);
        assert!(replica.find_job(id).is_some());

        if is_deleted {
            replica.accept(Command::Delete { ids: vec![parent] });
        } else {
            replica.accept(Command::Requeue { ids: vec![parent] });
            replica.end(parent, succeed("1"));
        }
        replica.advance(600_000);

        assert!(replica.find_job(id).is_none());
    }
}
