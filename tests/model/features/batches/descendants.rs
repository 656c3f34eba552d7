//! Callbacks wait for the descendants of earlier members.

use std::sync::Arc;

use raftq_core::query::waiters::Waiters;
use raftq_types::{
    applied::CommandResponse,
    command::{CancelHow, Claim, Command, LeaseAction},
    ids::JobId,
    job::{JobRef, Origin, Spec, StartTime, Status},
    refusal::Refusal,
    workflow::{NewStep, NewSteps, StepAction},
};

use crate::harness::{
    batches::{GROUP, callback, member, success_with},
    generate::StateView,
    jobs::failure,
    log::{after, cancel, claim, spec, success},
    replica::Replica,
};

#[test]
fn fail_grandchild_runs_error_callback_and_dependency_without_status() {
    for child in [member(), Spec { groups: [].into(), ..member() }] {
        let (mut replica, mut job, callbacks) = running_member();
        let plain = replica.submit(after(JobRef::Group(GROUP.into())));
        for _ in 0..2 {
            replica.call(job, success_with(vec![child.clone()]));
            job = replica.last_job();
            replica.start(job);
            replica.reload();
            assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Blocked; 2]);
            assert_eq!(replica.status(plain), Status::Blocked);
        }
        replica.call(job, failure());
        assert_eq!(replica.status(plain), Status::Queued);
        assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Canceled, Status::Queued]);
    }
}

#[test]
fn waiters_of_descendant_omit_the_ancestor_whose_next_op_awaits_the_group() {
    let mut replica = Replica::new();
    // Without an earlier member, the second op would have nothing to wait for.
    replica.submit(member());
    let mut two_ops = member();
    two_ops.ops.extend(callback(Status::Success).ops);
    let parent = replica.submit(two_ops);
    let on_success = replica.submit(callback(Status::Success));
    replica.start(parent);
    let child = replica.submit(Spec { origin: Some(Origin::RunningJob(parent)), ..member() });

    let waiters: Vec<JobId> = Waiters::default().visit_groups_of(&replica.state, child).collect();

    assert_eq!(waiters, [on_success]);
}

#[test]
fn submit_from_running_member_adds_only_members_to_callback() {
    let (mut replica, parent, [on_success, _]) = running_member();
    let origin = Some(Origin::RunningJob(parent));

    let added = replica.submit(Spec { origin, ..member() });
    replica.submit(Spec { origin, ..spec() });
    replica.call(parent, success(None));
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(added);
    assert_eq!(replica.status(on_success), Status::Queued);
}

#[test]
fn submit_during_drain_succeeds_only_while_sender_runs() {
    let (mut replica, parent, _) = running_member();
    let child = Spec { origin: Some(Origin::RunningJob(parent)), ..spec() };
    let start_batch = || Command::StartBatch { group: "other".into(), sender: Some(parent), only_for_run: false };
    replica.accept(Command::Drain { drained: true, reason: None });

    let accepted = replica.submit(child);
    assert_eq!(replica.status(accepted), Status::Queued);
    replica.accept(start_batch());

    replica.call(parent, success(None));
    let response = replica.run(start_batch());
    assert!(matches!(response, CommandResponse::Refused(Refusal::Drained { .. })), "{response:?}");
}

#[test]
fn defer_children_during_drain_keeps_callback_waiting() {
    let (mut replica, parent, [on_success, _]) = running_member();

    replica.accept(Command::Drain { drained: true, reason: None });
    replica.call(parent, success_with(vec![member()]));
    replica.accept(Command::Delete { ids: vec![parent] });
    replica.reload();

    replica.accept(Command::Drain { drained: false, reason: None });
    replica.advance(0);
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(replica.last_job());
    assert_eq!(replica.status(on_success), Status::Queued);
}

#[test]
fn finish_with_children_that_wait_for_callback_runs_callback() {
    let (mut replica, parent, [on_success, _]) = running_member();
    let outsider = replica.submit(after(JobRef::Id(on_success)));
    let direct = Spec { when: StartTime::Delay(60_000), ..after(JobRef::Id(on_success)) };
    let children = vec![direct.clone(), direct, after(JobRef::Id(outsider)), after(JobRef::Back(1)), member()];

    replica.call(parent, success_with(children));
    replica.accept(cancel(outsider.0 + 1, CancelHow::Waiting));
    assert_eq!(replica.status(on_success), Status::Blocked);

    replica.run_to_success(replica.last_job());
    assert_eq!(replica.status(on_success), Status::Queued);
}

#[test]
fn finish_with_children_that_are_callbacks_runs_them_before_outer_callback() {
    let (mut replica, parent, [outer, _]) = running_member();
    replica.call(parent, success_with(vec![member(), callback(Status::Error), callback(Status::Success)]));
    let [child, on_error, on_success] = [2, 1, 0].map(|back| JobId(replica.last_job().0 - back));

    replica.run_to_success(child);
    let statuses = [on_error, on_success, outer].map(|id| replica.status(id));
    assert_eq!(statuses, [Status::Canceled, Status::Queued, Status::Blocked]);

    replica.run_to_success(on_success);
    assert_eq!(replica.status(outer), Status::Queued);
}

#[test]
fn fail_child_of_step_affects_batch_only_through_parent() {
    let (mut replica, parent, callbacks) = running_member();
    let steps = vec![NewStep { name: "all".into(), action: StepAction::Children { count: 1 } }];
    replica.call(parent, LeaseAction::Suspend(NewSteps { steps, jobs: vec![Ok(Arc::new(member()))] }));

    replica.run_to_failure(replica.last_job());
    replica.claim(Claim { steps: true, ..claim(true) });
    replica.call(parent, success(None));

    assert_eq!(callbacks.map(|id| replica.status(id)), [Status::Queued, Status::Canceled]);
    assert_eq!(replica.counts().total(), 1);
}

fn running_member() -> (Replica, JobId, [JobId; 2]) {
    let mut replica = Replica::new();
    let parent = replica.submit(member());
    let callbacks = replica.submit_callbacks();
    replica.start(parent);
    (replica, parent, callbacks)
}
