//! Tests mixed-version clusters. A node's version is simulated by the highest feature level that it supports.

use openraft::{EntryPayload, storage::RaftLogReader};
use raftq_core::rows::{Row, RowKey, RowReader};
use raftq_types::{
    command::{Claim, ClaimTarget, LeaseAction, LeaseItem},
    ids::{LeaseId, WallMs},
    job::{Depends, FinalStatuses, JobRef, Reason},
};

use super::*;
use crate::types::{EntryBody, LogEntry};

/// The leader writes a mark after it queries the members, so a new mark shows that it knows their feature levels.
fn knowing(level: u32) -> RaftOptions {
    RaftOptions {
        feature_level: FeatureLevel(level),
        hash_interval: Duration::from_secs(2),
        ..RaftOptions::for_tests()
    }
}

async fn upgrade(cluster: &mut TestCluster, id: u64, level: u32) {
    cluster.halt(id).await;
    cluster.raft = knowing(level);
    cluster.restart(id).await;
}

/// Retries like a client, because a follower may not have heard of the current leader yet.
async fn propose_through(node: &Node, request: impl Fn() -> CommandRequest) -> CommandResponse {
    let deadline = test_deadline();
    loop {
        match node.propose_or_forward(request(), deadline).await {
            Ok(committed) => return committed.answer,
            Err(error) => assert!(Instant::now() < deadline, "through node {}: {error:?}", node.id()),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_rises_once_all_members_support_it_and_never_falls() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(1)).await;
    for id in [1, 2] {
        upgrade(&mut cluster, id, 3).await;
        cluster.leader().await;
    }

    let marked = cluster.leader().await.status().mark;
    wait_until("the members were asked", async || cluster.leader().await.status().mark > marked).await;
    assert!(
        cluster.running().all(|node| node.status().feature_level == FeatureLevel(1)),
        "one member knows only the first"
    );

    upgrade(&mut cluster, 3, 2).await;
    let at_two = async || cluster.running().all(|node| node.status().feature_level == FeatureLevel(2));
    wait_until("the newest common level is active", at_two).await;
    cluster.wait_for_convergence().await;

    // A node of an old version reads the entry in the log.
    cluster.raft = knowing(1);
    let old = cluster.join(4).await;
    cluster.leader().await.add_member(None, &old.peer_address()).await.unwrap();
    let stopped = || old.watch_fatal_error().borrow().clone();
    wait_until("the node stops", async || stopped().is_some()).await;
    let reason = stopped().expect("checked above");
    assert_eq!(reason, FatalError::NewerLevel { level: FeatureLevel(2), knows: FeatureLevel(1) });
    assert!(reason.to_string().contains("feature level 2"), "{reason}");

    // A node of an old version opens the state that a newer one left.
    cluster.node(3).snapshot_now(test_deadline()).await.unwrap();
    cluster.halt(3).await;
    let error = cluster.open(3).await.err().expect("too old");
    assert!(error.to_string().contains("newer version"), "{error}");
    assert!(error.to_string().contains("feature level 2"), "{error}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_with_unknown_level_stops_receiver() {
    let small = RaftOptions { snapshot_bytes: 64 << 10, log_keep_bytes: 1, ..knowing(2) };
    let mut cluster = TestCluster::bootstrapped(1, small).await;
    let leader = cluster.leader().await;
    wait_until("the level is raised", async || leader.status().feature_level == FeatureLevel(2)).await;

    let raised = leader.status().applied;
    wait_until("the entry is gone from the log", async || {
        leader.propose(submit(20_000), test_deadline()).await.unwrap();
        leader.status().purged.is_some_and(|purged| purged > raised)
    })
    .await;

    cluster.raft = knowing(1);
    let old = cluster.join(2).await;
    leader.add_member(None, &old.peer_address()).await.unwrap();

    wait_until("the node stops", async || {
        matches!(*old.watch_fatal_error().borrow(), Some(FatalError::NewerLevel { .. }))
    })
    .await;

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_level_is_known_immediately_after_crash() {
    let mut cluster = TestCluster::bootstrapped(1, knowing(1)).await;
    crate::storage::lose_unflushed_on_close(&cluster.directory(1));

    upgrade(&mut cluster, 1, 4).await;
    wait_until("the level is raised", async || cluster.node(1).feature_level() == FeatureLevel(4)).await;

    cluster.halt(1).await;
    let node = cluster.open(1).await.expect("opens again");

    assert_eq!(node.feature_level(), FeatureLevel(4));

    node.halt().await;
}

/// All members eventually support level 3, but node 2 pins level 2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_pins_level_until_unpinned() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(1)).await;
    let hold = LevelLimit::default();
    hold.set(Some(FeatureLevel(2)));
    for id in [1, 2, 3] {
        cluster.level_max = if id == 2 { hold.clone() } else { LevelLimit::default() };
        upgrade(&mut cluster, id, 3).await;
        cluster.leader().await;
    }
    let holds =
        |possible| Some(LevelPin { max: FeatureLevel(2), nodes: vec![2], possible: Some(FeatureLevel(possible)) });
    let is_held = async |cluster: &TestCluster, possible| cluster.leader().await.status().level_hold == holds(possible);
    let is_at =
        |cluster: &TestCluster, level| cluster.running().all(|node| node.status().feature_level == FeatureLevel(level));
    wait_until("the leader knows who holds it", async || is_held(&cluster, 3).await && is_at(&cluster, 2)).await;

    // A node can roll back and then upgrade again.
    cluster.level_max = LevelLimit::default();
    upgrade(&mut cluster, 1, 2).await;
    wait_until("one node is old again", async || is_held(&cluster, 2).await).await;
    upgrade(&mut cluster, 1, 3).await;
    wait_until("all are new again", async || is_held(&cluster, 3).await).await;
    assert!(is_at(&cluster, 2), "the level is held");

    hold.set(None);
    wait_until("the level rises", async || is_at(&cluster, 3)).await;
    // Pinning too late does not stop the node, even after a restart.
    hold.set(Some(FeatureLevel(2)));
    cluster.level_max = hold;
    upgrade(&mut cluster, 2, 3).await;
    wait_until("it is a member as before", async || is_held(&cluster, 3).await && is_at(&cluster, 3)).await;
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_unreadable_by_old_member_never_enters_log() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(1)).await;
    for id in [1, 2] {
        upgrade(&mut cluster, id, FeatureLevel::NEWEST.0).await;
        cluster.leader().await;
    }
    cluster.transfer_leadership_to(1).await;

    let depends = vec![Depends { on: JobRef::Group("night".into()), accept: FinalStatuses::default() }];
    let op = OpSpec { depends, ..OpSpec::new("task", Payload::Text("x".into())) };
    let job = || request(Command::Submit { jobs: vec![Ok(Arc::new(Spec::of_ops(vec![op.clone()])))], atomic: false });
    let pause = || request(Command::PauseFor { queue: None, for_ms: 1_000 });

    for node in [cluster.node(1), cluster.node(2), cluster.node(3)] {
        let answer = propose_through(node, job).await;
        assert!(
            matches!(&answer, CommandResponse::Submitted(jobs) if jobs[0].is_err()),
            "through node {}: {answer:?}",
            node.id()
        );
        let answer = propose_through(node, pause).await;
        assert!(matches!(&answer, CommandResponse::Refused(_)), "through node {}: {answer:?}", node.id());
    }

    cluster.wait_for_convergence().await;
    assert!(cluster.running().all(|node| node.watch_fatal_error().borrow().is_none()));
    cluster.shutdown().await;
}

/// Up to level 5, each of these jobs inherits all of its parent's reasons.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn child_jobs_stay_small_while_old_level_is_pinned() {
    const JOBS: usize = 200;
    let mut cluster = TestCluster::bootstrapped(1, knowing(5)).await;
    wait_until("the level is raised", async || cluster.node(1).status().feature_level == FeatureLevel(5)).await;
    cluster.level_max.set(Some(FeatureLevel(5)));
    upgrade(&mut cluster, 1, FeatureLevel::NEWEST.0).await;
    let leader = cluster.leader().await;

    let reason = |_| Reason { source: "ann".into(), text: "r".repeat(4_000).into(), at: WallMs(0) };
    let op = || OpSpec::new("task", Payload::Text("x".into()));
    let parent = Spec { reasons: (0..100).map(reason).collect(), ..Spec::of_ops(vec![op()]) };
    let claim = Claim { start: true, ..Claim::of("w", ClaimTarget::Ids(vec![JobId(1)])) };
    let jobs = vec![Ok(Arc::new(Spec::of_ops(vec![op()]))); JOBS];
    let action = LeaseAction::Success { result: None, jobs, atomic_children: false, report: Box::default() };
    let items = vec![LeaseItem { job: JobId(1), lease: LeaseId(1), action }];

    for command in [
        Command::Submit { jobs: vec![Ok(Arc::new(parent))], atomic: false },
        Command::Claim(claim),
        Command::Leases { items, claim: None },
    ] {
        leader.propose(request(command), test_deadline()).await.unwrap();
    }

    assert_eq!(leader.status().feature_level, FeatureLevel(5));
    let last = leader.with_state(|guard| guard.get(&RowKey::Spec(JobId(1 + JOBS as u64))).and_then(Row::into_spec));
    let (spec, _) = last.expect("the job was submitted");
    let bytes: usize = spec.reasons.iter().map(|reason| reason.text.len()).sum();
    assert!((1..=1_024).contains(&bytes), "{bytes} bytes for each job");
    drop(leader);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_leader_does_not_raise_level() {
    let mut cluster = TestCluster::bootstrapped(1, knowing(1)).await;
    let old = cluster.leader().await;
    cluster.raft = knowing(3);
    let new = cluster.join(2).await;

    assert_eq!(old.replace_member(1, None, &new.peer_address(), test_deadline()).await, Ok((2, None)));

    assert_eq!(old.core().level_to_raise(&[(2, new.core().local_status())].into()), None);
    wait_until("its successor raises it", async || new.feature_level() == FeatureLevel(3)).await;

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_request_of_a_new_cluster_is_applied_at_the_newest_level() {
    for size in [1, 3] {
        let cluster = TestCluster::started(size, RaftOptions::for_tests()).await;
        let mut batches = cluster.node(1).subscribe_batches();
        cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();

        let submitting = async {
            while cluster.node(1).propose_or_forward(submit(10), test_deadline()).await.is_err() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, submitting).await.unwrap();

        let first = loop {
            if let Some(entry) = batches.recv().await.expect("no batch is missed").entries.first() {
                break entry.index;
            }
        };

        let mut log = cluster.node(1).core().log.clone();
        let earlier = log.try_get_log_entries(0..first).await.unwrap();
        let raises_level = |entry: &LogEntry| match &entry.payload {
            EntryPayload::Normal(payload) => {
                payload.take_body().ok() == Some(EntryBody::FeatureLevel(FeatureLevel::NEWEST))
            }
            _ => false,
        };
        assert!(earlier.iter().any(raises_level), "{size} nodes: the first request is entry {first}");
        drop(log);
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_with_unresponsive_member_writes_at_first_level() {
    let mut cluster = TestCluster::started(3, RaftOptions::for_tests()).await;
    // Node 3 is an unknown version for as long as it does not respond. The hold keeps the level until node 3 is gone.
    cluster.level_max.set(Some(FeatureLevel::FIRST));
    cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();
    cluster.halt(3).await;
    cluster.level_max.set(None);
    assert_eq!(cluster.leader().await.feature_level(), FeatureLevel::FIRST);
    cluster.shutdown().await;
}
