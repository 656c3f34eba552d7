//! A job that a unique key finds is a member like any other.

use std::sync::Arc;

use raftq_types::{
    access::Role,
    applied::CommandResponse,
    command::{Command, JobEdit},
    ids::JobId,
    job::{JobRef, OnConflict, Spec, Status},
    limits::INHERITED_BATCHES_MAX,
};

use crate::harness::{
    batches::{GROUP, callback, member},
    clients::{submit, two_users},
    generate::StateView,
    log::after,
    replica::Replica,
};

#[test]
fn fail_job_that_two_users_submitted_fails_both_batches_until_each_resubmits() {
    for anns_groups in [keyed().groups, [].into()] {
        let (mut replica, ann, bob) = two_users(Role::Submit, "*");
        let anns_job = Spec { groups: anns_groups, ..keyed() };
        let shared = submit(&mut replica, &ann, anns_job.clone());
        bob.submit(&mut replica, keyed());
        let own = submit(&mut replica, &bob, member());
        replica.run_to_success(own);
        assert_eq!(outcome(&replica, "bob"), None);
        assert_eq!(results(&replica, GROUP, Some("bob")), [shared, own]);
        assert_eq!(replica.counts().total(), 2, "a view of both batches counts the shared job once");

        replica.run_to_failure(shared);
        replica.reload();
        assert_eq!(outcome(&replica, "bob"), Some(Status::Error));
        assert_eq!(replica.counts().errors, 1);

        let again = submit(&mut replica, &ann, anns_job);
        assert_eq!(outcome(&replica, "bob"), Some(Status::Error));
        bob.submit(&mut replica, keyed());
        replica.run_to_success(again);
        assert_eq!([outcome(&replica, "ann"), outcome(&replica, "bob")], [Some(Status::Success); 2]);
        assert_eq!(results(&replica, GROUP, Some("bob")), [own, again]);
    }
}

#[test]
fn edit_groups_of_shared_job_leaves_only_the_editors_batch() {
    let (mut replica, ann, bob) = two_users(Role::Submit, "*");
    let id = submit(&mut replica, &ann, keyed());
    bob.submit(&mut replica, keyed());
    let on_success = submit(&mut replica, &bob, callback(Status::Success));

    let edited = Spec { groups: [].into(), ..Spec::clone(replica.spec(id).expect("the job exists")) };
    let edit = Box::new(JobEdit { spec: Ok(Some(Arc::new(edited))), read_at: None });
    ann.run(&mut replica, Command::Edit { id, edit });

    assert_eq!(results(&replica, GROUP, Some("ann")), []);
    assert_eq!(results(&replica, GROUP, Some("bob")), vec![id]);
    assert_eq!(replica.status(on_success), Status::Blocked);
}

#[test]
fn resubmit_succeeded_job_under_dated_names_lists_it_in_every_run() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let daily = |day: usize| Spec {
        groups: [format!("day-{day}").into()].into(),
        on_conflict: Some(OnConflict::SkipSucceeded),
        ..keyed()
    };

    let id = replica.submit(daily(0));
    replica.run_to_success(id);
    for day in 1..=INHERITED_BATCHES_MAX {
        replica.submit(daily(day));
        let group = format!("day-{day}");
        let counts = replica.state.group(&replica.rows, &group, |_| true).expect("the group has a batch").counts;
        assert_eq!(counts.succeeded, 1, "{group}");
        assert_eq!(results(&replica, &group, None), vec![id], "{group}");
    }

    let deleted = |group: &str| replica.state.group_members(&replica.rows, &group.into(), None).deleted;
    assert_eq!([deleted("day-0"), deleted("day-1")], [1, 0]);

    replica.accept(Command::Delete { ids: vec![id] });
    assert!(replica.rows.rows.keys().all(|key| !matches!(key, raftq_core::rows::RowKey::Guest(..))));
}

#[test]
fn depend_on_group_without_statuses_waits_for_shared_job() {
    let (mut replica, ann, bob) = two_users(Role::Submit, "*");
    let shared = submit(&mut replica, &ann, Spec { groups: [].into(), ..keyed() });
    bob.submit(&mut replica, keyed());
    let dependent = submit(&mut replica, &bob, after(JobRef::Group(GROUP.into())));
    assert_eq!(replica.status(dependent), Status::Blocked);
    replica.run_to_failure(shared);
    assert_eq!(replica.status(dependent), Status::Queued);
}

#[test]
fn resubmit_live_job_to_too_many_batches_is_rejected() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    let daily = |day: usize| Spec { groups: [format!("day-{day}").into()].into(), ..keyed() };
    replica.submit_all((0..INHERITED_BATCHES_MAX).map(daily));
    let jobs = vec![Ok(Arc::new(daily(INHERITED_BATCHES_MAX)))];
    let response = replica.run(Command::Submit { jobs, atomic: false });
    assert!(matches!(&response, CommandResponse::Submitted(results) if results[0].is_err()), "{response:?}");

    assert_eq!(replica.submit(daily(0)), JobId(1), "the job is already in that batch");
}

fn keyed() -> Spec {
    Spec { unique: Some("key".into()), ..member() }
}

fn outcome(replica: &Replica, user: &str) -> Option<Status> {
    replica.state.group_for(&replica.rows, GROUP, Some(user), |_| true)?.counts.outcome()
}

fn results(replica: &Replica, group: &str, user: Option<&str>) -> Vec<JobId> {
    let members = replica.state.group_members(&replica.rows, &group.into(), user);
    let mut ids = members.candidates_after(&replica.rows, JobId(0), usize::MAX);
    ids.retain(|id| members.contains(&replica.rows, *id, false));
    ids
}
