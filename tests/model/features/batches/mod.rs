//! Batches as stored objects (docs/reference/batches.md).

mod boundaries;
mod descendants;
mod guarantee;
mod halting;
mod inputs;
mod keyed_work;
mod members;
mod nested_work;
mod reruns;
mod runs;
mod splitting;
mod successors;
mod upgrade;
mod users;

use raftq_core::query::groups::GroupCounts;
use raftq_types::{
    command::{Command, LeaseAction, LeaseActionModifier},
    job::{JobRef, Origin, Spec, Status},
    limits::EMPTY_BATCH_KEPT_MS,
};

use crate::harness::{
    batches::{GROUP, callback, delete_after, member},
    generate::StateView,
    jobs::in_group,
    log::{after, success},
    replica::Replica,
};

#[test]
fn delete_failed_members_by_retention_keeps_outcome() {
    let mut replica = Replica::new();
    replica.accept(delete_after(1_000));
    let [first, second, third] = [(); 3].map(|()| replica.submit(member()));
    [first, second].into_iter().for_each(|id| replica.run_to_failure(id));

    replica.advance(120_000);
    assert!(replica.spec(first).is_none());
    assert!(replica.spec(second).is_none());

    let callbacks = replica.submit_callbacks();
    replica.reload();
    replica.run_to_success(third);

    assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Canceled, Status::Queued]);
    assert_eq!(replica.counts(), GroupCounts { succeeded: 1, errors: 2, ..GroupCounts::default() });
}

#[test]
fn delete_members_that_never_ran_cancels_success_callback() {
    let mut replica = Replica::new();
    let ids = vec![replica.submit(member()), replica.submit(member())];
    let [on_success, _] = replica.submit_callbacks();
    replica.accept(Command::Delete { ids });
    assert_eq!(replica.status(on_success), Status::Canceled);
    assert_eq!(replica.counts().canceled, 2);
}

#[test]
fn finish_with_remove_keeps_progress_until_batch_expires() {
    let mut replica = Replica::new();
    let ids = [(); 10].map(|()| replica.submit(member()));

    for (done, id) in (1..).zip(ids) {
        replica.start(id);
        replica.call(id, LeaseAction::With(Box::new(success(None)), LeaseActionModifier::Remove));
        assert_eq!(replica.counts().total(), 10);
        assert_eq!(replica.counts().succeeded, done);
    }
    assert_eq!(replica.state.group_members(&replica.rows, &GROUP.into(), None).deleted, 10);

    replica.advance(EMPTY_BATCH_KEPT_MS);
    replica.run(Command::Tick { hold_wall: false });
    let is_batch_row = |key: &&_| format!("{key:?}").contains("Batch(") || format!("{key:?}").contains("Expiry");
    assert_eq!(replica.rows.rows.keys().find(is_batch_row), None);
}

#[test]
fn resubmit_key_supersedes_only_that_failure_even_after_its_deletion() {
    for is_deleted in [false, true] {
        let mut replica = Replica::new();
        let keyed = |key: &str| Spec { unique: Some(key.into()), ..member() };
        let failed = ["a", "b"].map(|key| replica.submit(keyed(key)));
        failed.into_iter().for_each(|id| replica.run_to_failure(id));
        replica.submit_callbacks();
        if is_deleted {
            replica.accept(Command::Delete { ids: failed.into() });
        }

        for (key, errors) in [("a", 1), ("b", 0)] {
            let again = replica.submit(keyed(key));
            replica.run_to_success(again);
            assert_eq!(replica.counts(), GroupCounts { succeeded: 2 - errors, errors, ..GroupCounts::default() });
        }

        let members = replica.state.group_members(&replica.rows, &GROUP.into(), None);
        assert_eq!(members.deleted, 0);
        assert!(!members.contains(&replica.rows, failed[0], false));
        assert_eq!(replica.outcome_for_new_callback(), Status::Queued);
    }
}

#[test]
fn rerun_failed_member_takes_its_place_before_waiting_callback() {
    let mut replica = Replica::new();
    let original = replica.submit(in_group(GROUP));
    let [on_success, _] = replica.submit_callbacks();
    replica.run_to_failure(original);

    let copy = replica.submit(Spec { origin: Some(Origin::Rerun(original)), ..in_group(GROUP) });
    replica.reload();
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(copy);
    assert_eq!(replica.status(on_success), Status::Queued);
    assert_eq!(replica.counts(), GroupCounts { succeeded: 1, ..GroupCounts::default() });
}

#[test]
fn cancel_unneeded_error_callback_in_group_still_runs_success_callback() {
    let mut replica = Replica::new();
    let work = replica.submit(member());
    let on_error = replica.submit(Spec { groups: member().groups, ..callback(Status::Error) });
    let report = replica.submit(Spec { groups: member().groups, ..after(JobRef::Id(on_error)) });
    let on_success = replica.submit(Spec { groups: member().groups, ..callback(Status::Success) });

    replica.run_to_success(work);
    let statuses = [on_error, report, on_success].map(|id| replica.status(id));
    assert_eq!(statuses, [Status::Canceled, Status::Canceled, Status::Queued]);

    replica.run_to_success(on_success);
    assert_eq!(replica.counts().outcome(), Some(Status::Success));
}

#[test]
fn fail_later_member_does_not_affect_earlier_callback() {
    let mut replica = Replica::new();
    let earlier = replica.submit(member());
    let callbacks = replica.submit_callbacks();
    let later = replica.submit(member());

    replica.run_to_failure(later);
    replica.run_to_success(earlier);

    assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Queued, Status::Canceled]);
    let inputs = replica.state.awaited_members(&replica.rows, &GROUP.into(), callbacks[0], None);
    assert_eq!([earlier, later].map(|id| inputs.contains(&replica.rows, id, false)), [true, false]);
}
