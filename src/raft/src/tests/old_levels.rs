//! Tests that old feature levels are replayed, but never served.

use raftq_types::{
    command::{EntryClocks, QueueEntry},
    ids::{ClusterMs, WallMs},
};

use super::{
    features::{knowing, upgrade},
    restores::{AT_ONCE, download, sent_to},
    *,
};
use crate::types::{EntryBody, Payload as EntryPayload};

const OLD: FeatureLevel = FeatureLevel(12);
const SERVED: FeatureLevel = FeatureLevel::OLDEST_SERVED;
const NEWEST: FeatureLevel = FeatureLevel::NEWEST;
/// The job that the old release has acknowledged.
const OLD_JOB: JobId = JobId(1);

/// Waits for a leader, which need not serve requests.
async fn elected(cluster: &TestCluster) -> Node {
    let find = || cluster.running().find(|node| node.leader_term().is_some()).cloned();
    let mut leader = None;
    wait_until("a leader is elected", async || {
        leader = find();
        leader.is_some()
    })
    .await;
    leader.expect("checked above")
}

/// Starts a cluster of an old release that has one job. Its entries bypass the proposer, which rejects that level.
async fn old_cluster(size: u64) -> TestCluster {
    let cluster = TestCluster::started(size, knowing(OLD.0)).await;
    cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();
    let leader = elected(&cluster).await;

    let clocks = EntryClocks { cluster: ClusterMs(1), wall: WallMs(leader.clock().wall_ms()) };
    let entry = QueueEntry { clocks, leader_term: leader.leader_term().unwrap(), requests: vec![submit(10)] };
    for body in [EntryBody::FeatureLevel(OLD), EntryBody::Queue(entry)] {
        // A new leader rejects writes, without appending them, until a majority has confirmed its lease.
        let payload = EntryPayload::new(body);
        let write = async || leader.core().raft.client_write(payload.clone()).await.is_ok();
        wait_until("the leader accepts the entry", write).await;
    }

    wait_until("all members have the job", async || cluster.running().all(has_old_job)).await;
    cluster
}

/// Stops all members, and starts those in `upgraded` with this version.
async fn stop_and_upgrade(cluster: &mut TestCluster, upgraded: &[u64]) {
    for id in cluster.running().map(Node::id).collect::<Vec<_>>() {
        cluster.halt(id).await;
    }
    cluster.raft = knowing(NEWEST.0);
    for &id in upgraded {
        cluster.restart(id).await;
    }
}

fn has_old_job(node: &Node) -> bool {
    node.with_state(|reading| reading.state().job(OLD_JOB).is_some())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_data_with_a_missing_member_is_served_at_the_oldest_served_level() {
    let mut cluster = old_cluster(3).await;
    stop_and_upgrade(&mut cluster, &[1, 2]).await;

    let leader = cluster.leader().await;
    assert_eq!(leader.feature_level(), SERVED);
    assert!(has_old_job(&leader));

    cluster.restart(3).await;
    let are_newest = async || cluster.running().all(|node| node.feature_level() == NEWEST);
    wait_until("the last member allows the newest level", are_newest).await;
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_release_that_returns_stops_and_keeps_its_data() {
    let mut cluster = old_cluster(3).await;
    stop_and_upgrade(&mut cluster, &[1, 2]).await;
    cluster.leader().await;

    cluster.raft = knowing(OLD.0);
    cluster.restart(3).await;
    let stopped = cluster.node(3).watch_fatal_error();
    wait_until("the old release stops", async || stopped.borrow().is_some()).await;
    assert_eq!(*stopped.borrow(), Some(FatalError::NewerLevel { level: SERVED, knows: OLD }));

    upgrade(&mut cluster, 3, NEWEST.0).await;
    wait_until("the member serves", async || cluster.node(3).is_serving()).await;
    assert!(has_old_job(cluster.node(3)));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reachable_old_release_blocks_requests_until_it_stops() {
    let mut cluster = old_cluster(3).await;
    for id in [1, 2] {
        upgrade(&mut cluster, id, NEWEST.0).await;
    }

    for node in [cluster.node(1), cluster.node(2)] {
        let names_old_member = |problem: String| problem.contains("upgrade or stop node 3");
        wait_until("the node names the cause", async || node.status().problem.is_some_and(names_old_member)).await;

        let proposed = node.propose_or_forward(submit(10), test_deadline()).await;
        assert_eq!(proposed, Err(ProposeError::NotLeader { leader: None }));
        assert_eq!(node.view(Consistency::Linearizable, 0, test_deadline()).await.err(), Some(ReadError::NoLeader));
        assert_eq!(node.wait_until_serving(test_deadline()).await, Err(ReadError::NoLeader));
        assert!(!node.has_taken_over(), "the leader's duties must not start");
        assert_eq!(node.feature_level(), OLD);
    }

    cluster.halt(3).await;
    let leader = cluster.leader().await;
    assert_eq!(leader.feature_level(), SERVED);
    assert_eq!(leader.status().problem, None);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn served_level_waits_for_a_missing_member() {
    let mut cluster = TestCluster::bootstrapped(3, knowing(SERVED.0)).await;
    stop_and_upgrade(&mut cluster, &[1, 2]).await;

    // The leader writes a mark after it has queried the members.
    let marked = cluster.leader().await.status().mark;
    wait_until("the members were asked", async || cluster.leader().await.status().mark > marked).await;

    assert_eq!(cluster.leader().await.feature_level(), SERVED);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_with_a_missing_member_starts_at_the_newest_level() {
    // Node 3 keeps the cluster from choosing a level until it is gone.
    let mut cluster = TestCluster::started(3, knowing(NEWEST.0)).await;
    upgrade(&mut cluster, 3, OLD.0).await;
    cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();
    cluster.halt(3).await;

    assert_eq!(cluster.leader().await.feature_level(), NEWEST);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_starts_at_its_pin() {
    let cluster = TestCluster::started(1, RaftOptions::for_tests()).await;
    cluster.level_max.set(Some(SERVED));
    cluster.node(1).bootstrap(InsecurePolicy::Reject).await.unwrap();

    assert_eq!(cluster.leader().await.feature_level(), SERVED);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_of_an_old_backup_returns_at_a_served_level() {
    let old = old_cluster(1).await;
    let backup = download(old.node(1).backup(Consistency::Local, test_deadline()).await.unwrap()).await.unwrap();
    old.shutdown().await;

    let pristine = TestCluster::started(1, RaftOptions::for_tests()).await;
    let unused = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    for cluster in [pristine, unused] {
        let node = cluster.node(1);
        node.restore(sent_to(node, &backup).await, AT_ONCE).await.unwrap();

        assert_eq!(node.feature_level(), NEWEST);
        assert!(has_old_job(node));
        cluster.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recover_of_old_data_returns_at_a_served_level() {
    let mut cluster = old_cluster(3).await;
    stop_and_upgrade(&mut cluster, &[2]).await;
    let survivor = cluster.node(2);
    assert_eq!(survivor.wait_until_serving(test_deadline()).await, Err(ReadError::NoLeader));

    survivor.recover(RecoverOptions { accept_data_loss: true, after_job: None }).await.unwrap();

    assert_eq!(survivor.feature_level(), NEWEST);
    assert!(has_old_job(survivor));
    cluster.shutdown().await;
}

#[tokio::test]
async fn open_with_a_pin_below_the_served_level_fails_before_touching_the_disk() {
    let cluster = TestCluster::started(0, RaftOptions::for_tests()).await;
    cluster.level_max.set(Some(FeatureLevel(14)));

    let error = cluster.open(1).await.err().expect("the pin is too low");

    assert!(error.to_string().contains("feature_level_max is 14"), "{error}");
    assert!(!cluster.directory(1).exists());
}
