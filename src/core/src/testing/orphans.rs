//! Tests what happens to the children of a workflow when it ends or is retried.

use raftq_types::{
    applied::CommandResponse,
    command::{Command, LeaseAction, LeaseActionModifier},
    ids::JobId,
    job::Status,
};

use crate::testing::leader::{TestLeader, await_children, cancel, children_step, claim, fail, granted_ids, succeed};

/// Starts a workflow that is suspended until these children have ended.
fn start_parent(leader: &mut TestLeader, children: &[&str]) -> JobId {
    leader.submit(&["queue=parents"]);
    let parent = leader.claim("queues=parents");
    leader.call(&parent, &await_children(children));
    parent[0]
}

/// Retries a canceled workflow, which sends its step again.
fn retry_parent(leader: &mut TestLeader, parent: JobId, children: &[&str]) {
    leader.run(Command::Requeue { ids: vec![parent] });
    assert_eq!(leader.claim("queues=parents"), [parent]);
    leader.call(&[parent], &await_children(children));
}

fn suspend_briefly(leader: &mut TestLeader, child: JobId) {
    leader.call(&[child], &await_children(&["queue=grandchildren"]));
}

#[test]
fn claim_with_the_parents_finish_receives_no_child() {
    let mut leader = TestLeader::default();
    leader.submit(&["queue=parents"]);
    let parent = leader.claim("queues=parents");
    leader.call(&parent, &LeaseAction::Record(children_step(&["name=child"; 5])));
    let unrelated = leader.submit(&["name=unrelated"]);

    let response = leader.apply_once(leader.calls(&parent, &succeed(None), Some(claim("max=3"))));
    let CommandResponse::Leases { claimed, .. } = response else { panic!("expected results") };
    assert_eq!(granted_ids(&claimed), unrelated);
}

#[test]
fn claim_during_a_large_cancellation_receives_only_unrelated_jobs() {
    let mut leader = TestLeader::default();
    let mut children = vec!["queue=bulk"; 9_999];
    children.push("queue=nested");
    let parent = start_parent(&mut leader, &children);
    let nested = leader.claim("queues=nested");
    leader.call(&nested, &await_children(&["name=grandchild"]));
    let unrelated = leader.submit(&["name=unrelated"]);

    leader.apply_once(cancel(&[parent]));
    let CommandResponse::Claimed(claimed) = leader.apply_once(Command::Claim(claim("max=2"))) else { panic!("grants") };
    assert_eq!(leader.status(nested[0]), Status::Blocked, "the cancellation has not reached the grandchild's parent");
    assert_eq!(granted_ids(&claimed), unrelated);
    assert_eq!(leader.claim("queues=bulk max=10"), []);
    assert_eq!(leader.replica.state.live_count(), 1);
}

#[test]
fn shared_child_is_canceled_with_the_last_workflow_that_waits_for_it() {
    let mut leader = TestLeader::default();
    let creator = start_parent(&mut leader, &["unique=catalog"]);
    let other = start_parent(&mut leader, &["unique=catalog"]);
    let (child, _) = leader.children(creator).remove(0);

    leader.run(cancel(&[creator]));
    assert_eq!([leader.status(child), leader.status(other)], [Status::Queued, Status::Blocked]);
    leader.run(cancel(&[other]));
    assert_eq!(leader.status(child), Status::Canceled);
}

#[test]
fn job_that_no_step_created_outlives_the_workflows_that_wait_for_it() {
    let mut leader = TestLeader::default();
    let job = leader.submit(&["unique=catalog"]);
    let parent = start_parent(&mut leader, &["unique=catalog"]);
    leader.run(cancel(&[parent]));
    assert_eq!(leader.status(job[0]), Status::Queued);
}

#[test]
fn retry_of_the_parent_lets_a_running_child_continue() {
    let mut leader = TestLeader::default();
    let parent = start_parent(&mut leader, &["name=child"]);
    let child = leader.claim("max=1")[0];
    leader.run(cancel(&[parent]));
    retry_parent(&mut leader, parent, &["name=child"]);

    suspend_briefly(&mut leader, child);
    assert_eq!([leader.status(child), leader.status(parent)], [Status::Blocked; 2]);
}

#[test]
fn retry_of_the_parent_does_not_undo_a_users_cancellation_of_the_child() {
    for is_child_first in [true, false] {
        let mut leader = TestLeader::default();
        let parent = start_parent(&mut leader, &["name=child"]);
        let child = leader.claim("max=1")[0];
        for id in if is_child_first { [child, parent] } else { [parent, child] } {
            leader.run(cancel(&[id]));
        }
        retry_parent(&mut leader, parent, &["name=child"]);

        suspend_briefly(&mut leader, child);
        assert_eq!(leader.status(child), Status::Canceled);
    }
}

#[test]
fn running_orphan_continues_only_while_another_workflow_waits_for_it() {
    let mut leader = TestLeader::default();
    let creator = start_parent(&mut leader, &["unique=catalog"]);
    let child = leader.claim("max=1")[0];
    leader.run(cancel(&[creator]));
    let other = start_parent(&mut leader, &["unique=catalog"]);

    suspend_briefly(&mut leader, child);
    assert_eq!(leader.status(child), Status::Blocked);
    leader.run(cancel(&[other]));
    assert_eq!(leader.replica.state.live_count(), 0);
}

#[test]
fn retry_uses_a_shared_child_that_was_repaired_meanwhile() {
    let mut leader = TestLeader::default();
    let shared = leader.submit(&["unique=catalog"]);
    let parent = start_parent(&mut leader, &["unique=catalog"]);
    leader.claim("max=1");
    leader.call(&shared, &fail());
    leader.claim("queues=parents");
    let failed_steps = LeaseActionModifier::FailedSteps(vec!["children".into()]);
    leader.call(&[parent], &LeaseAction::With(Box::new(fail()), failed_steps));
    leader.run(Command::Requeue { ids: shared.clone() });
    leader.claim("max=1");
    leader.call(&shared, &succeed(None));

    retry_parent(&mut leader, parent, &["unique=catalog"]);
    let (child, outcome) = leader.children(parent).remove(0);
    assert_eq!(child, shared[0]);
    assert_eq!(outcome.map(|outcome| outcome.status), Some(Status::Success));
}
