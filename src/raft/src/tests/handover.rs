//! The end of a stuck leader's term, and the start of its successor's.

use super::*;
use crate::storage::{DiskFault, set_disk_fault};

/// No timeout that derives from these timers ends before a test's deadline.
fn slow_timers() -> RaftOptions {
    let timers = Timers { heartbeat_ms: 100, election_min_ms: 60_000, election_max_ms: 120_000 };
    RaftOptions { timers, stall_ms: 1_000, ..RaftOptions::for_tests() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_leader_with_entry_in_flight_hands_over_and_keeps_running() {
    let cluster = TestCluster::bootstrapped(3, slow_timers()).await;
    let stuck = cluster.leader().await;
    let fatal_error = stuck.watch_fatal_error();
    let log = cluster.directory(stuck.id()).join("log");

    let in_flight = stuck.core().in_flight.reserve_one().await;
    set_disk_fault(&log, Some(DiskFault::Hung));
    drop(stuck.propose(tick(), Instant::now() + Duration::from_secs(1)).await);
    wait_until("the term ends", async || stuck.core().own_leadership().is_none() || fatal_error.borrow().is_some())
        .await;
    set_disk_fault(&log, None);

    assert_eq!(*fatal_error.borrow(), None);
    assert_ne!(cluster.leader().await.id(), stuck.id());
    drop((in_flight, stuck));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_leader_reports_only_members_that_failed_to_respond() {
    let mut cluster = TestCluster::bootstrapped(3, slow_timers()).await;
    let unhealthy = |status: &RaftStatus| -> Vec<u64> {
        let is_down = |member: &&MemberStatus| member.reachable == Some(false) || member.healthy == Some(false);
        status.members.iter().filter(is_down).map(|member| member.id).collect()
    };

    for _ in 0..3 {
        let successor = cluster.follower().await;
        let first_status = async {
            let wait = successor.core().raft.wait(Some(TEST_TIMEOUT));
            wait.metrics(|metrics| metrics.state.is_leader(), "leadership").await.unwrap();
            successor.status()
        };
        let (status, _) = tokio::join!(first_status, cluster.transfer_leadership_to(successor.id()));
        assert_eq!(unhealthy(&status), [0; 0], "{status:?}");
        assert_eq!(status.problem, None);
    }

    let halted = cluster.follower().await.id();
    cluster.halt(halted).await;
    let leader = cluster.transfer_leadership_to(cluster.follower().await.id()).await;
    wait_until("the halted member is reported", async || unhealthy(&leader.status()) == [halted]).await;
    drop(leader);
    cluster.shutdown().await;
}
