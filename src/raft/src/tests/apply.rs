//! Raft waits neither for readers of the state nor for the state store.

use futures::{TryStreamExt, future::join_all};
use openraft::RaftLogReader;

use super::*;
use crate::types::entry_bytes;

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
                submitted_id(&committed.unwrap());
            }
        }
        hindered.await.unwrap();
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

/// openraft keeps whatever these two reads return until it is applied, so their size bounds a lagging node's memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backlog_of_large_entries_stays_on_disk_until_it_is_applied() {
    const ENTRY_BYTES: usize = 1 << 20;
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let behind = cluster.follower().await;

    let (release, release_signal) = std::sync::mpsc::channel::<()>();
    let stuck = behind.clone();
    let reader = std::thread::spawn(move || {
        let current = stuck.core().replica.current();
        release_signal.recv().expect_err("the test drops the sender");
        drop(current);
    });

    // These entries exceed the log's cache.
    for _ in 0..24 {
        wait_until("an entry commits", async || {
            let leader = cluster.running().find(|node| node.core().own_leadership().is_some());
            let Some(leader) = leader else { return false };
            leader.propose(submit(ENTRY_BYTES), test_deadline()).await.is_ok()
        })
        .await;
    }
    wait_until("the follower has the entries", async || behind.log_bytes() > 22 * ENTRY_BYTES as u64).await;

    let mut log = behind.core().log.clone();
    let prefetched: Vec<_> = log.entries_stream(0..).await.try_collect().await.unwrap();
    let replayed = log.try_get_log_entries(0..).await.unwrap();
    for entries in [prefetched, replayed] {
        assert!(entries.len() > 22);
        assert!(entries.iter().map(entry_bytes).sum::<usize>() < 5 * ENTRY_BYTES);
    }

    drop(release);
    reader.join().unwrap();
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}
