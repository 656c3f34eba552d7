//! Tests mixed-version clusters. A node's version is simulated by the highest feature level that it supports.

use openraft::{EntryPayload, storage::RaftLogReader};

use super::*;
use crate::types::{EntryBody, LogEntry};

/// The served level, and two simulated successors. Levels beyond the newest have the newest rules.
const OLD: u32 = FeatureLevel::OLDEST_SERVED.0;
const NEXT: u32 = OLD + 1;
const LAST: u32 = OLD + 2;

/// The leader writes a mark after it queries the members, so a new mark shows that it knows their feature levels.
pub fn knowing(level: u32) -> RaftOptions {
    RaftOptions {
        feature_level: FeatureLevel(level),
        hash_interval: Duration::from_secs(2),
        ..RaftOptions::for_tests()
    }
}

pub async fn upgrade(cluster: &mut TestCluster, id: u64, level: u32) {
    cluster.halt(id).await;
    cluster.raft = knowing(level);
    cluster.restart(id).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_rises_once_all_members_support_it_and_never_falls() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(OLD)).await;
    for id in [1, 2] {
        upgrade(&mut cluster, id, LAST).await;
        cluster.leader().await;
    }

    let marked = cluster.leader().await.status().mark;
    wait_until("the members were asked", async || cluster.leader().await.status().mark > marked).await;
    assert!(
        cluster.running().all(|node| node.status().feature_level == FeatureLevel(OLD)),
        "one member knows only the oldest"
    );

    upgrade(&mut cluster, 3, NEXT).await;
    let at_next = async || cluster.running().all(|node| node.status().feature_level == FeatureLevel(NEXT));
    wait_until("the newest common level is active", at_next).await;
    cluster.wait_for_convergence().await;

    // A node of an old version reads the entry in the log.
    cluster.raft = knowing(OLD);
    let old = cluster.join(4).await;
    cluster.leader().await.add_member(None, &old.peer_address()).await.unwrap();
    let stopped = || old.watch_fatal_error().borrow().clone();
    wait_until("the node stops", async || stopped().is_some()).await;
    let reason = stopped().expect("checked above");
    assert_eq!(reason, FatalError::NewerLevel { level: FeatureLevel(NEXT), knows: FeatureLevel(OLD) });
    assert!(reason.to_string().contains(&format!("feature level {NEXT}")), "{reason}");

    // A node of an old version opens the state that a newer one left.
    cluster.node(3).snapshot_now(test_deadline()).await.unwrap();
    cluster.halt(3).await;
    let error = cluster.open(3).await.err().expect("too old");
    assert!(error.to_string().contains("newer version"), "{error}");
    assert!(error.to_string().contains(&format!("feature level {NEXT}")), "{error}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_with_unknown_level_stops_receiver() {
    let small = RaftOptions { snapshot_bytes: 64 << 10, log_keep_bytes: 1, ..knowing(NEXT) };
    let mut cluster = TestCluster::bootstrapped(1, small).await;
    let leader = cluster.leader().await;
    wait_until("the level is raised", async || leader.status().feature_level == FeatureLevel(NEXT)).await;

    let raised = leader.status().applied;
    wait_until("the entry is gone from the log", async || {
        leader.propose(submit(20_000), test_deadline()).await.unwrap();
        leader.status().purged.is_some_and(|purged| purged > raised)
    })
    .await;

    cluster.raft = knowing(OLD);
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
    let mut cluster = TestCluster::bootstrapped(1, knowing(OLD)).await;
    crate::storage::lose_unflushed_on_close(&cluster.directory(1));

    upgrade(&mut cluster, 1, LAST).await;
    wait_until("the level is raised", async || cluster.node(1).feature_level() == FeatureLevel(LAST)).await;

    cluster.halt(1).await;
    let node = cluster.open(1).await.expect("opens again");

    assert_eq!(node.feature_level(), FeatureLevel(LAST));

    node.halt().await;
}

/// All members eventually support the last level, but node 2 pins the one before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_pins_level_until_unpinned() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(OLD)).await;
    let hold = LevelLimit::default();
    hold.set(Some(FeatureLevel(NEXT)));
    for id in [1, 2, 3] {
        cluster.level_max = if id == 2 { hold.clone() } else { LevelLimit::default() };
        upgrade(&mut cluster, id, LAST).await;
        cluster.leader().await;
    }
    let holds =
        |possible| Some(LevelPin { max: FeatureLevel(NEXT), nodes: vec![2], possible: Some(FeatureLevel(possible)) });
    let is_held = async |cluster: &TestCluster, possible| cluster.leader().await.status().level_hold == holds(possible);
    let is_at =
        |cluster: &TestCluster, level| cluster.running().all(|node| node.status().feature_level == FeatureLevel(level));
    wait_until("the leader knows who holds it", async || is_held(&cluster, LAST).await && is_at(&cluster, NEXT)).await;

    // A node can roll back and then upgrade again.
    cluster.level_max = LevelLimit::default();
    upgrade(&mut cluster, 1, NEXT).await;
    wait_until("one node is old again", async || is_held(&cluster, NEXT).await).await;
    upgrade(&mut cluster, 1, LAST).await;
    wait_until("all are new again", async || is_held(&cluster, LAST).await).await;
    assert!(is_at(&cluster, NEXT), "the level is held");

    hold.set(None);
    wait_until("the level rises", async || is_at(&cluster, LAST)).await;
    // Pinning too late does not stop the node, even after a restart.
    hold.set(Some(FeatureLevel(NEXT)));
    cluster.level_max = hold;
    upgrade(&mut cluster, 2, LAST).await;
    wait_until("it is a member as before", async || is_held(&cluster, LAST).await && is_at(&cluster, LAST)).await;
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_leader_does_not_raise_level() {
    let mut cluster = TestCluster::bootstrapped(1, knowing(OLD)).await;
    let old = cluster.leader().await;
    cluster.raft = knowing(LAST);
    let new = cluster.join(2).await;

    assert_eq!(old.replace_member(1, None, &new.peer_address(), test_deadline()).await, Ok((2, None)));

    assert_eq!(old.core().level_to_raise(&[(2, new.core().local_status())].into()), None);
    wait_until("its successor raises it", async || new.feature_level() == FeatureLevel(LAST)).await;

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
