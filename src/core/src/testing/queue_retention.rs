//! Tests the retention of single queues.

use raftq_types::{
    command::{Command, PolicyChange},
    ids::JobId,
    job::Status,
    limits,
    retention::{Deletion, RetentionChange},
};

use crate::{
    rows::RowKey,
    testing::leader::{TestLeader, await_children, cancel, fail, succeed},
};

const MINUTE_MS: u64 = 60_000;

fn configure(leader: &mut TestLeader, queue: &str, change: RetentionChange) {
    leader.run(Command::Retention { queue: queue.into(), change });
}

fn deletion(deletion: Option<Deletion>) -> RetentionChange {
    RetentionChange { deletion: Some(deletion), ..RetentionChange::default() }
}

fn failed_jobs_max(max: u64) -> RetentionChange {
    RetentionChange { failed_jobs_max: Some(Some(max)), ..RetentionChange::default() }
}

/// Advances the clock, and proposes the ticks that the state asks for.
fn pass(leader: &mut TestLeader, ms: u64) {
    leader.replica.advance(ms);
    for _ in 0..100 {
        let is_due = leader.replica.state.next_deadline().wall.is_some_and(|due| due <= leader.replica.clocks.wall);
        if !is_due && !leader.is_tick_due() {
            return;
        }
        leader.tick();
    }
    panic!("the state keeps asking for ticks");
}

fn finished_job(leader: &mut TestLeader, queue: &str) -> JobId {
    let ids = leader.submit(&[&format!("queue={queue}")]);
    leader.run(cancel(&ids));
    ids[0]
}

fn failed_job(leader: &mut TestLeader, spec: &str) -> JobId {
    let id = leader.submit(&[spec])[0];
    leader.claim(&format!("ids={id}"));
    leader.call(&[id], &fail());
    id
}

fn exists(leader: &TestLeader, id: JobId) -> bool {
    leader.replica.rows.rows.contains_key(&RowKey::Spec(id))
}

fn has_retention_rows(leader: &TestLeader) -> bool {
    leader.replica.rows.rows.keys().any(|key| matches!(key, RowKey::QueueRetention(_) | RowKey::QueueEndedAt(..)))
}

#[test]
fn deletion_age_of_queue_overrides_the_policy_in_both_directions() {
    let mut leader = TestLeader::default();
    let policy = PolicyChange {
        archive_after_ms: Some(Some(MINUTE_MS)),
        delete_after_ms: Some(Some(10 * MINUTE_MS)),
        ..PolicyChange::default()
    };
    leader.run(Command::Policy(policy));

    let queues = ["short", "default", "long", "audit"];
    let earlier = queues.map(|queue| finished_job(&mut leader, queue));
    configure(&mut leader, "short", deletion(Some(Deletion::AfterMs(3 * MINUTE_MS))));
    configure(&mut leader, "long", deletion(Some(Deletion::AfterMs(30 * MINUTE_MS))));
    configure(&mut leader, "audit", deletion(Some(Deletion::Never)));
    let later = queues.map(|queue| finished_job(&mut leader, queue));

    for (minutes, deleted) in [(2, 0), (2, 1), (7, 2), (10, 2), (10, 3), (1_000, 3)] {
        pass(&mut leader, minutes * MINUTE_MS);
        let expected = [0, 1, 2, 3].map(|position| position >= deleted);
        assert_eq!(earlier.map(|id| exists(&leader, id)), expected, "after {minutes} more minutes");
        assert_eq!(later.map(|id| exists(&leader, id)), expected, "after {minutes} more minutes");
    }

    queues.iter().for_each(|queue| configure(&mut leader, queue, deletion(None)));
    pass(&mut leader, 1_000);
    assert!(!exists(&leader, earlier[3]), "the policy applies again");
    assert!(!exists(&leader, later[3]), "the policy applies again");
    assert!(!has_retention_rows(&leader));
}

#[test]
fn pause_all_queues_keeps_old_jobs_until_they_are_resumed() {
    let mut leader = TestLeader::default();
    let age = Some(Some(MINUTE_MS));
    leader.run(Command::Policy(PolicyChange {
        archive_after_ms: age,
        delete_after_ms: age,
        ..PolicyChange::default()
    }));
    configure(&mut leader, "own", deletion(Some(Deletion::AfterMs(MINUTE_MS))));
    let jobs = ["default", "own"].map(|queue| finished_job(&mut leader, queue));

    leader.run(Command::Pause { queue: None, paused: true });
    pass(&mut leader, 10 * MINUTE_MS);
    leader.tick();
    assert_eq!(jobs.map(|id| exists(&leader, id)), [true; 2]);

    leader.run(Command::Pause { queue: None, paused: false });
    pass(&mut leader, 1_000);
    assert_eq!(jobs.map(|id| exists(&leader, id)), [false; 2]);
}

#[test]
fn retry_and_deletion_by_user_remove_jobs_from_the_index() {
    let mut leader = TestLeader::default();
    configure(&mut leader, "q", deletion(Some(Deletion::AfterMs(MINUTE_MS))));
    let [retried, deleted] = [(); 2].map(|()| finished_job(&mut leader, "q"));

    leader.run(Command::Requeue { ids: vec![retried] });
    leader.run(Command::Delete { ids: vec![deleted] });
    pass(&mut leader, 2 * MINUTE_MS);
    assert_eq!(leader.status(retried), Status::Queued);

    leader.run(cancel(&[retried]));
    pass(&mut leader, MINUTE_MS / 2);
    assert!(exists(&leader, retried), "the age counts from the second end");

    pass(&mut leader, MINUTE_MS);
    assert!(!exists(&leader, retried));
}

#[test]
fn failed_jobs_finish_by_count_and_age_with_one_hook_each() {
    let mut leader = TestLeader::default();
    leader.run(Command::PolicyAndFailureCommand(PolicyChange::default(), Some("mail ops".into())));
    let change = RetentionChange { finish_failed_after_ms: Some(Some(10 * MINUTE_MS)), ..failed_jobs_max(2) };
    configure(&mut leader, "q", change);

    let other = failed_job(&mut leader, "retries=0");
    let on_hold = leader.submit(&["queue=q"])[0];
    leader.run(Command::Hold { ids: vec![on_hold], reason: None });
    let ids = [(); 3].map(|()| {
        let id = failed_job(&mut leader, "queue=q retries=0");
        pass(&mut leader, MINUTE_MS);
        id
    });
    assert_eq!(ids.map(|id| leader.status(id)), [Status::Error, Status::Suspended, Status::Suspended]);

    leader.replica.restart();
    pass(&mut leader, 8 * MINUTE_MS + 1_000);
    assert_eq!(ids.map(|id| leader.status(id)), [Status::Error, Status::Error, Status::Suspended]);
    assert_eq!([other, on_hold].map(|id| leader.status(id)), [Status::Suspended; 2]);
    assert_eq!(leader.replica.state.notices().len(), 4);

    leader.run(Command::Requeue { ids: vec![ids[0]] });
    assert_eq!(leader.status(ids[0]), Status::Queued, "a finished failure can still be retried");
}

#[test]
fn finishing_a_failed_job_resolves_its_callbacks_and_dependents() {
    let mut leader = TestLeader::default();
    let member = failed_job(&mut leader, "queue=q retries=0 groups=g");
    let waiting = leader.submit(&[
        "depends=0:group:g:success",
        "depends=0:group:g:error",
        &format!("depends=0:{member}:success"),
    ]);

    configure(&mut leader, "q", failed_jobs_max(0));
    pass(&mut leader, 1_000);

    assert_eq!(leader.status(member), Status::Error);
    assert_eq!(leader.status(waiting[1]), Status::Queued);
    for id in [waiting[0], waiting[2]] {
        assert!(matches!(leader.status(id), Status::Canceled | Status::Error), "job {id} is {:?}", leader.status(id));
    }
}

#[test]
fn deletion_spares_the_inputs_of_a_live_callback_until_it_has_ended() {
    let mut leader = TestLeader::default();
    configure(&mut leader, "q", deletion(Some(Deletion::AfterMs(0))));
    let ids = leader.submit(&["queue=q groups=g", "depends=0:group:g:success"]);

    for id in &ids {
        assert!(exists(&leader, ids[0]));
        leader.claim(&format!("ids={id}"));
        leader.call(&[*id], &succeed(None));
        pass(&mut leader, MINUTE_MS);
    }

    pass(&mut leader, MINUTE_MS);
    assert!(!exists(&leader, ids[0]));
}

#[test]
fn parent_keeps_the_outcome_of_a_child_that_retention_finishes_and_deletes() {
    let mut leader = TestLeader::default();
    configure(&mut leader, "q", RetentionChange { deletion: Some(Some(Deletion::AfterMs(0))), ..failed_jobs_max(0) });
    let parent = leader.submit(&["ops=x"])[0];
    leader.claim(&format!("ids={parent}"));
    leader.call(&[parent], &await_children(&["ops=x queue=q retries=0", "ops=x queue=q"]));
    let children = leader.claim("queues=q max=2");

    leader.call(&children[..1], &fail());
    pass(&mut leader, 1_000);
    leader.call(&children[1..], &succeed(None));
    pass(&mut leader, 1_000);

    assert!(children.iter().all(|id| !exists(&leader, *id)));
    let outcomes = leader.children(parent).into_iter().map(|(_, outcome)| outcome.map(|outcome| outcome.status));
    assert_eq!(outcomes.collect::<Vec<_>>(), [Some(Status::Error), Some(Status::Success)]);
}

/// Returns a workflow and its running children, whose queue deletes finished jobs at once.
fn parent_with_running_children(leader: &mut TestLeader, count: usize) -> (JobId, Vec<JobId>) {
    configure(leader, "q", deletion(Some(Deletion::AfterMs(0))));
    let parent = leader.submit(&["ops=x"])[0];
    leader.claim(&format!("ids={parent}"));
    leader.call(&[parent], &await_children(&vec!["ops=x queue=q"; count]));

    let children = (0..count.div_ceil(1_000)).flat_map(|_| leader.claim("queues=q max=1000")).collect();
    (parent, children)
}

#[test]
fn retry_of_parent_uses_a_child_that_succeeded_after_the_cancellation() {
    let mut leader = TestLeader::default();
    let (parent, children) = parent_with_running_children(&mut leader, 1);
    leader.run(cancel(&[parent]));
    leader.call(&children, &succeed(None));
    pass(&mut leader, MINUTE_MS);

    leader.run(Command::Requeue { ids: vec![parent] });
    leader.claim(&format!("ids={parent}"));
    leader.call(&[parent], &await_children(&["ops=x queue=q"]));
    let outcomes = leader.children(parent).into_iter().map(|(id, outcome)| (id, outcome.map(|outcome| outcome.status)));
    assert_eq!(outcomes.collect::<Vec<_>>(), [(children[0], Some(Status::Success))]);

    leader.claim(&format!("ids={parent}"));
    leader.call(&[parent], &succeed(None));
    pass(&mut leader, MINUTE_MS);
    assert!(!exists(&leader, children[0]));
}

#[test]
fn child_that_succeeds_before_its_postponed_cancellation_is_kept() {
    let mut leader = TestLeader::default();
    let (parent, children) = parent_with_running_children(&mut leader, 10_000);
    let last = *children.last().expect("the parent has children");
    leader.apply_once(cancel(&[parent]));
    assert!(leader.replica.state.waits.orphan(last).is_some(), "one entry must not cancel all children");

    leader.call(&[last], &succeed(None));
    pass(&mut leader, MINUTE_MS);

    assert!(exists(&leader, last));
}

#[test]
fn backlog_of_failed_jobs_is_finished_and_deleted_within_the_budget() {
    let mut leader = TestLeader::default();
    let ids = leader.submit(&["queue=q retries=0"; 3_000]);
    for chunk in ids.chunks(1_000) {
        leader.claim("queues=q max=1000");
        leader.call(chunk, &fail());
    }
    leader.highest_cost.rows = 0;

    configure(&mut leader, "q", RetentionChange { deletion: Some(Some(Deletion::AfterMs(0))), ..failed_jobs_max(10) });
    pass(&mut leader, 1_000);
    pass(&mut leader, 1_000);

    assert_eq!(ids.iter().copied().filter(|id| exists(&leader, *id)).collect::<Vec<_>>(), ids[2_990..]);
    assert!(leader.highest_cost.rows < limits::ENTRY_ROWS + 1_000, "{:?}", leader.highest_cost);
}
