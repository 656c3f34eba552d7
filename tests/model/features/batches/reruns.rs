//! A batch has one current job per row.

use std::sync::Arc;

use raftq_types::{
    command::{Command, LeaseAction, MemberReplacement},
    ids::JobId,
    job::{JobRef, OnConflict, Spec, Status},
    workflow::{NewStep, NewSteps, StepAction},
};

use crate::harness::{
    batches::{GROUP, callback, member},
    jobs::in_group,
    log::{after, spec},
    replica::Replica,
};

#[test]
fn rerun_member_of_any_status_repeatedly_leaves_one_current_job() {
    type Progress = fn(&mut Replica, JobId);
    let stages: [Progress; 4] = [|_, _| (), Replica::start, Replica::run_to_success, Replica::run_to_failure];
    for progress in stages {
        let mut replica = Replica::new();
        let [original, other] = [(); 2].map(|()| replica.submit(in_group(GROUP)));
        let callbacks = [callback(Status::Success), after(JobRef::Group(GROUP.into()))]
            .map(|callback_spec| replica.submit(callback_spec));
        progress(&mut replica, original);

        let first = replica.rerun(original, in_group(GROUP));
        replica.run_to_success(first);
        let second = replica.rerun(original, in_group(GROUP));
        replica.run_to_success(other);
        replica.reload();
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Blocked; 2]);

        replica.run_to_success(second);
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Queued; 2]);
        assert_eq!(replica.results(Some(callbacks[0])), [other, second]);
        assert_eq!(replica.counts().total(), 2);
        assert_eq!(replica.counts().succeeded, 2);
    }
}

#[test]
fn retry_replaced_job_leaves_its_successor_current() {
    let mut replica = Replica::new();
    let original = replica.submit(member());
    replica.run_to_failure(original);
    let copy = replica.rerun(original, member());

    replica.accept(Command::Requeue { ids: vec![original] });
    replica.run_to_success(original);

    assert_eq!(replica.results(None), vec![copy]);
    assert_eq!(replica.counts().outcome(), None);
}

#[test]
fn resubmit_key_after_rerun_finds_the_rerun_unless_it_failed() {
    let keyed = || Spec { unique: Some("key".into()), ..member() };
    let once = || Spec { on_conflict: Some(OnConflict::SkipSucceeded), ..keyed() };
    let mut replica = Replica::new();
    let original = replica.submit(once());
    replica.run_to_success(original);
    let copy = replica.rerun(original, keyed());
    replica.run_to_failure(copy);

    let repair = replica.submit(once());
    replica.run_to_success(repair);

    assert_eq!(replica.submit(once()), repair);
    assert_eq!(replica.results(None), vec![repair]);
}

#[test]
fn resubmit_key_of_corrected_row_makes_it_a_member_again() {
    let once = || Spec { unique: Some("key".into()), on_conflict: Some(OnConflict::SkipSucceeded), ..member() };
    let mut replica = Replica::new();
    let old = replica.submit(once());
    let new = replica.submit(member());
    replica.run_to_success(old);
    let replacements = vec![MemberReplacement { old, new: Some(new) }];
    replica.accept(Command::ReplaceMembers { group: GROUP.into(), replacements });

    replica.submit(once());
    assert_eq!(replica.results(None), [old, new]);

    let copy = replica.rerun(old, member());
    assert_eq!(replica.results(None), [new, copy]);
}

#[test]
fn restore_row_whose_index_was_taken_runs_it_again_once() {
    let row = |key: &str, index| Spec {
        unique: Some(key.into()),
        index: Some(index),
        on_conflict: Some(OnConflict::SkipSucceeded),
        ..member()
    };
    let mut replica = Replica::new();
    let old = replica.submit(row("old", 1));
    replica.run_to_success(old);
    let new = replica.submit(row("new", 1));
    let replacements = vec![MemberReplacement { old, new: Some(new) }];
    replica.accept(Command::ReplaceMembers { group: GROUP.into(), replacements });

    let restored = replica.submit(row("old", 2));
    assert_eq!(replica.results(None), [new, restored]);

    replica.run_to_success(restored);
    assert_eq!(replica.submit(row("old", 2)), restored);
}

#[test]
fn rerun_awaited_child_makes_step_wait_for_the_copy() {
    let mut replica = Replica::new();
    let parent = replica.submit(spec());
    replica.start(parent);
    let steps = vec![NewStep { name: "part".into(), action: StepAction::Children { count: 1 } }];
    replica.call(parent, LeaseAction::Suspend(NewSteps { steps, jobs: vec![Ok(Arc::new(spec()))] }));
    let child = JobId(parent.0 + 1);

    let copy = replica.rerun(child, spec());
    replica.run_to_success(child);
    replica.reload();
    assert_eq!(replica.status(parent), Status::Blocked);

    replica.run_to_success(copy);
    assert_eq!(replica.status(parent), Status::Queued);
}

#[test]
fn replace_failed_row_makes_callback_wait_for_all_new_rows() {
    let mut row = in_group(GROUP);
    row.policy.max_fails = Some(1);
    let mut replica = Replica::new();
    let failed = replica.submit(row.clone());
    let on_success = replica.submit(callback(Status::Success));
    replica.run_to_failure(failed);

    let corrected = replica.submit(row);
    let added = replica.submit(in_group(GROUP));
    let replacements = [corrected, added].map(|new| MemberReplacement { old: failed, new: Some(new) }).into();
    replica.accept(Command::ReplaceMembers { group: GROUP.into(), replacements });
    replica.reload();
    assert_eq!([failed, corrected].map(|id| replica.status(id)), [Status::Canceled, Status::Queued]);

    replica.run_to_success(corrected);
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(added);
    assert_eq!(replica.status(on_success), Status::Queued);
    assert_eq!(replica.results(Some(on_success)), vec![corrected, added]);
}
