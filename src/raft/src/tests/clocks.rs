//! Members whose wall clocks are wrong.

use super::*;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;

/// A cluster whose leader's wall clock is off by `off_ms`.
async fn led_by_a_wrong_clock(size: u64, off_ms: i64) -> (TestCluster, Node) {
    let mut cluster = TestCluster::bootstrapped(size, RaftOptions::for_tests()).await;
    let skewed = cluster.follower().await.id();
    cluster.halt(skewed).await;
    cluster.wall_offset_ms = off_ms;
    cluster.restart(skewed).await;
    cluster.wall_offset_ms = 0;
    let leader = cluster.transfer_leadership_to(skewed).await;
    (cluster, leader)
}

/// How far the wall timestamp of a new entry is outside the period in which the entry was proposed.
async fn off_ms(leader: &Node) -> i64 {
    let before = Clock::system().wall_ms() as i64;
    leader.propose(tick(), test_deadline()).await.unwrap();
    let timestamp = leader.inner_clocks().wall.0 as i64;
    let after = Clock::system().wall_ms() as i64;
    timestamp - timestamp.max(before).min(after)
}

/// Checks that the leader's entries have the correct time, even with only a bare majority, and that it suspends timed
/// work only if no majority has the correct time.
async fn check_wrong_leader(size: u64, wrong_ms: i64) {
    let (mut cluster, leader) = led_by_a_wrong_clock(size, wrong_ms).await;
    loop {
        let up = cluster.running().count();
        wait_until("the clocks are compared", async || leader.status().clocks_ahead_ms.len() == up).await;
        assert_eq!(leader.is_wall_clock_untrusted(), size == 2, "{up} of {size} are up");
        let off_ms = off_ms(&leader).await;
        assert!(off_ms.abs() < 5_000, "{up} of {size} are up, and entries are stamped {off_ms} ms off");
        if up as u64 == size / 2 + 1 {
            break;
        }
        let other = cluster.running().map(Node::id).find(|id| *id != leader.id()).expect("a majority is left");
        cluster.halt(other).await;
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fast_leader_clock_yields_agreed_time_with_members_down() {
    for size in [2, 3, 5] {
        check_wrong_leader(size, HOUR_MS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_leader_clock_still_yields_correct_timestamps() {
    for size in [2, 3] {
        check_wrong_leader(size, -3 * DAY_MS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn correct_clock_is_trusted_with_skewed_and_dead_members() {
    let (mut cluster, skewed) = led_by_a_wrong_clock(3, HOUR_MS).await;
    let (skewed, others) =
        (skewed.id(), cluster.running().map(Node::id).filter(|id| *id != skewed.id()).collect::<Vec<_>>());
    let leader = cluster.transfer_leadership_to(others[0]).await;
    wait_until("it trusts its clock", async || !leader.is_wall_clock_untrusted()).await;
    cluster.halt(others[1]).await;

    // Two readings could also be those from before the halt, without the wrong clock.
    let has_both_readings = |clocks: Vec<_>| clocks.len() == 2 && clocks.contains(&skewed);
    wait_until("the clocks are compared", async || {
        has_both_readings(leader.status().clocks_ahead_ms.into_keys().collect())
    })
    .await;
    assert!(!leader.is_wall_clock_untrusted());
    assert!(leader.status().clocks_ahead_ms[&skewed] > HOUR_MS - 5_000);
    cluster.shutdown().await;
}

/// A machine without a clock battery starts in the past. Jobs that finish with that time would soon be deleted as old.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_continue_from_log_when_clocks_start_in_past() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    assert!(off_ms(&cluster.leader().await).await.abs() < 5_000);
    let before_restart = cluster.leader().await.inner_clocks().wall.0;

    cluster.halt(1).await;
    cluster.wall_offset_ms = -3 * DAY_MS;
    cluster.restart(1).await;

    let off_ms = off_ms(&cluster.leader().await).await;
    // Timestamps lag by the duration of the restart, but they neither go back nor run ahead.
    assert!(cluster.leader().await.inner_clocks().wall.0 >= before_restart);
    assert!(off_ms < 5_000, "{off_ms}");

    cluster.shutdown().await;
}

/// Taking a read lock twice deadlocks if a writer arrives in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_does_not_deadlock_with_clock_comparison() {
    let cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;
    let telling = cluster.leader().await;
    let comparing = cluster.leader().await;
    // Use dedicated threads, because the runtime could not shut down if one of its threads hung.
    let reader = std::thread::spawn(move || (0..20_000).for_each(|_| drop(telling.status())));
    let compared =
        std::thread::spawn(move || (0..200_000).for_each(|_| comparing.core().wall_clock.send_modify(|_| {})));
    wait_until("both are done", async || reader.is_finished() && compared.is_finished()).await;
    cluster.shutdown().await;
}
