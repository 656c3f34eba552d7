//! Raft waits neither for readers of the state nor for the state store.

use futures::future::join_all;

use super::*;

/// Longer than any follower's election timeout.
const HELD: Duration = Duration::from_secs(2);

/// Blocks applying on the leader and then on a follower, while clients submit jobs.
async fn deposes_no_leader(hinder: fn(&Node)) {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let term = leader.status().term;
    for node in [leader.clone(), cluster.follower().await] {
        let hindered = tokio::task::spawn_blocking(move || hinder(&node));
        while !hindered.is_finished() {
            for committed in join_all((0..8).map(|_| leader.propose(submit(300), test_deadline()))).await {
                submitted_id(&committed.expect("commits"));
            }
        }
        hindered.await.expect("ends");
    }
    assert_eq!(leader.status().term, term);
    cluster.wait_for_convergence().await;
    drop(leader);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn long_reader_does_not_depose_leader() {
    deposes_no_leader(|node| {
        let current = node.core().replica.current();
        std::thread::sleep(HELD);
        drop(current);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stalled_store_does_not_depose_leader() {
    deposes_no_leader(|node| {
        let store = node.core().replica.store();
        store.stall_writes(true);
        std::thread::sleep(HELD);
        store.stall_writes(false);
    })
    .await;
}
