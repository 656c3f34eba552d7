//! Commits, reads and failovers.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn propose_three_nodes_commits_and_every_node_reads_it() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for _ in 0..20 {
        let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
        for node in cluster.running() {
            let view = node.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
            assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn propose_after_failover_commits_and_old_leader_catches_up() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let old = cluster.leader().await.id();

    cluster.halt(old).await;
    let new = cluster.leader().await;
    assert_ne!(new.id(), old);
    let committed = new.propose(tick(), test_deadline()).await.unwrap();

    cluster.restart(old).await;
    let view = cluster.node(old).view(Consistency::Local, committed.index, test_deadline()).await.expect("catches up");
    assert!(view.with_state(|guard| guard.index()) >= committed.index);

    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn propose_on_follower_returns_leader() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let follower = cluster.follower().await;

    let error = follower.propose(tick(), test_deadline()).await.expect_err("does not lead");

    let ProposeError::NotLeader { leader: Some(named) } = error else { panic!("{error}") };
    assert_eq!(named.id, leader.id());
    assert_eq!(named.member.api, format!("api{}", leader.id()));

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_hint_clears_after_majority_is_lost() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await.id();
    let alone = cluster.follower().await;

    // The leader is stopped last, because the other two nodes would elect a successor.
    let other = (1..=3).find(|id| ![leader, alone.id()].contains(id)).expect("there are three");
    for id in [other, leader] {
        cluster.halt(id).await;
    }

    wait_until("nobody is named", async || {
        let refused = alone.propose(tick(), test_deadline()).await.expect_err("does not lead");
        assert!(matches!(&refused, ProposeError::NotLeader { leader: named } if named.as_ref().is_none_or(|l| l.id == leader)));
        matches!(refused, ProposeError::NotLeader { leader: None }) && alone.leadership().borrow().leader.is_none()
    })
    .await;

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_rejects_writes_and_linearizable_reads_within_the_deadline() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let applied = leader.propose(submit(1), test_deadline()).await.unwrap().index;
    for id in (1..=3).filter(|&id| id != leader.id()) {
        cluster.halt(id).await;
    }

    let deadline = Instant::now() + Duration::from_secs(2);
    let writing = tokio::time::timeout(TEST_TIMEOUT, leader.propose(submit(1), deadline));
    let written = writing.await.expect("the deadline ends the write").expect_err("no majority");
    assert!(matches!(written, ProposeError::OutcomeUnknown | ProposeError::Deadline | ProposeError::NotLeader { .. }));

    let deadline = deadline.max(Instant::now()) + Duration::from_secs(2);
    let reading = tokio::time::timeout(TEST_TIMEOUT, leader.view(Consistency::Linearizable, 0, deadline));
    let read = reading.await.expect("the deadline ends the read").err();
    assert_eq!(read, Some(ReadError::NoLeader));

    let local = leader.view(Consistency::Local, 0, test_deadline()).await.expect("reads what it has");
    assert!(local.with_state(|guard| guard.index()) >= applied);

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_with_expired_deadline_does_not_report_no_leader() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for _ in 0..100 {
        let read = leader.view(Consistency::Linearizable, 0, Instant::now()).await.err();
        // Timers have a resolution of a millisecond, so the read can get as far as any of its stages.
        assert!(matches!(read, None | Some(ReadError::NoResponse | ReadError::Behind { .. })), "{read:?}");
    }
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn propose_during_failovers_loses_and_duplicates_nothing() {
    let cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let stop = tokio_util::sync::CancellationToken::new();
    let clients: Vec<_> = (0..4).map(|_| tokio::spawn(client(cluster.nodes.clone(), stop.clone()))).collect();

    for _ in 0..5 {
        let leader = cluster.leader().await;
        // Under load, the leadership transfer may need a retry.
        drop(leader.transfer_leadership(None, Instant::now() + Duration::from_secs(2)).await);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }

    stop.cancel();
    let mut acknowledged = Vec::new();
    let mut unknown = 0;
    for client in clients {
        let (jobs, lost) = client.await.expect("the client finishes");
        assert!(jobs.is_sorted(), "IDs increase for each client");
        acknowledged.extend(jobs);
        unknown += lost;
    }

    let distinct: BTreeSet<_> = acknowledged.iter().copied().collect();
    assert_eq!(distinct.len(), acknowledged.len(), "no ID is assigned twice");
    let view = cluster.leader().await.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    let jobs = view.with_state(|guard| live_jobs(guard.rows()));
    assert!(jobs.is_superset(&distinct), "every acknowledged job exists");
    assert!(
        jobs.len() <= distinct.len() + unknown,
        "{} jobs, {} acknowledged, {unknown} unknown",
        jobs.len(),
        distinct.len()
    );
    assert!(!distinct.is_empty());
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

/// Submits jobs to the leader sequentially. Returns the acknowledged IDs and the number of unknown outcomes.
async fn client(nodes: Vec<Option<Node>>, stop: tokio_util::sync::CancellationToken) -> (Vec<JobId>, usize) {
    let mut jobs = Vec::new();
    let mut unknown = 0;
    while !stop.is_cancelled() {
        let Some(leader) = nodes.iter().flatten().find(|node| node.status().role == RaftRole::Leader) else {
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        match leader.propose(submit(20), Instant::now() + Duration::from_secs(5)).await {
            Ok(committed) => jobs.push(submitted_id(&committed)),
            Err(ProposeError::OutcomeUnknown) => unknown += 1,
            Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
        }
    }
    (jobs, unknown)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_request_is_not_proposed() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|&id| id != leader.id()) {
        cluster.halt(id).await;
    }

    // Nothing can commit now. These requests fill the entry in flight and the next entry.
    let short = Instant::now() + Duration::from_millis(300);
    let mut stuck = Vec::new();
    for _ in 0..8 {
        let leader = leader.clone();
        stuck.push(tokio::spawn(async move { leader.propose(submit(1), short).await }));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    let mut outcomes = Vec::new();
    for stuck in stuck {
        outcomes.push(stuck.await.unwrap().expect_err("no majority"));
    }
    let unknown = outcomes.iter().filter(|error| **error == ProposeError::OutcomeUnknown).count();

    for id in (1..=3).filter(|&id| id != leader.id()) {
        cluster.restart(id).await;
    }
    let view = cluster.leader().await.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    let jobs = view.with_state(|guard| live_jobs(guard.rows())).len();
    assert!(jobs <= unknown, "{jobs} jobs from {unknown} unknown outcomes: {outcomes:?}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_restart_preserves_state_and_clocks() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    let leader = cluster.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    let clocks = |node: &Node| node.inner_clocks();
    let before = clocks(&leader);

    drop(leader);
    for id in 1..=3 {
        cluster.halt(id).await;
    }
    for id in 1..=3 {
        cluster.restart(id).await;
    }

    let leader = cluster.leader().await;
    let view = leader.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job));
    let after = clocks(&leader);
    assert!(after.cluster >= before.cluster, "the cluster clock never decreases");

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hashes_are_compared_through_the_log() {
    let raft = RaftOptions { hash_interval: Duration::from_millis(200), ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(3, raft).await;
    let leader = cluster.leader().await;

    let before = leader.propose(submit(10), test_deadline()).await.unwrap().index;
    // One entry for a hash mark, one for the verdict.
    wait_until("a verdict", async || leader.status().applied >= before + 2).await;

    assert!(cluster.running().all(|node| node.watch_fatal_error().borrow().is_none()));

    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn diverged_node_stops_and_others_continue() {
    let raft = RaftOptions { hash_interval: Duration::from_millis(200), ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(3, raft).await;
    let leader = cluster.leader().await;
    let diverged = cluster.follower().await;

    diverged.core().replica.current_mut().applied.hash ^= 1;

    wait_until("the diverged node stops", async || {
        leader.propose(submit(10), test_deadline()).await.unwrap();
        matches!(*diverged.watch_fatal_error().borrow(), Some(FatalError::Diverged { .. }))
    })
    .await;
    let right = cluster.running().filter(|node| node.id() != diverged.id());
    assert!(right.into_iter().all(|node| node.watch_fatal_error().borrow().is_none()));
    assert!(cluster.directory(diverged.id()).join("log").exists(), "its data is kept");

    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_stuck_apply_transfers_leadership() {
    let raft = RaftOptions { stall_ms: 400, ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(3, raft).await;
    let leader = cluster.leader().await;

    let (release, release_signal) = std::sync::mpsc::channel::<()>();
    let stuck = leader.clone();
    // A reader that never drops the read lock keeps entries from being applied.
    let reader = std::thread::spawn(move || {
        let current = stuck.core().replica.current();
        release_signal.recv().expect_err("the test drops the sender");
        drop(current);
    });

    let pending = leader.clone();
    let pending = tokio::spawn(async move { pending.propose(tick(), test_deadline()).await });
    let others = || cluster.running().filter(|node| node.id() != leader.id());
    wait_until("another node becomes the leader", async || others().any(|node| node.status().role == RaftRole::Leader))
        .await;

    drop(release);
    reader.join().unwrap();
    // The request was committed, and only its response was delayed.
    pending.await.unwrap().expect("the request is eventually applied");
    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

/// A new leader would face the same work, and so would a single node after a restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_remains_while_entry_is_slow_on_all_members() {
    const STALL_MS: u64 = 300;
    for size in [1, 3] {
        let cluster =
            TestCluster::bootstrapped(size, RaftOptions { stall_ms: STALL_MS, ..RaftOptions::for_tests() }).await;
        let leader = cluster.leader().await;
        cluster.wait_for_convergence().await;

        // Each node gets a reader that keeps holding the read lock.
        let hold = |node: &Node| {
            let (release, release_signal) = std::sync::mpsc::channel::<()>();
            let (begin, begun) = std::sync::mpsc::channel();
            let stuck = node.clone();
            let reader = std::thread::spawn(move || {
                let current = stuck.core().replica.current();
                begin.send(current.applied.index()).expect("the test is waiting");
                release_signal.recv().expect_err("the test drops the sender");
                drop(current);
            });
            (begun.recv().expect("the reader holds the lock"), release, reader)
        };

        let term = leader.status().term;
        // The leader also appends entries of its own. A follower that applied one more would be a valid successor.
        let mut blocked_nodes: Vec<_> = cluster.running().filter(|node| node.id() != leader.id()).map(hold).collect();
        let furthest = blocked_nodes.iter().map(|(applied, ..)| *applied).max().unwrap_or(0);
        wait_until("no follower is ahead", async || leader.core().replica.summary().index >= furthest).await;
        blocked_nodes.push(hold(&leader));

        let pending = leader.clone();
        let pending = tokio::spawn(async move { pending.propose(tick(), test_deadline()).await });
        wait_until("the entry stalls", async || leader.core().applier.stall_meter().stalled_ms() > STALL_MS * 12).await;
        assert_eq!(leader.core().metrics().current_term, term);
        assert_eq!(leader.watch_fatal_error().borrow().clone(), None);

        for (_, release, reader) in blocked_nodes {
            drop(release);
            reader.join().unwrap();
        }
        pending.await.unwrap().expect("the request is eventually applied");
        drop(leader);
        cluster.shutdown().await;
    }
}

/// Starts three nodes whose timers cannot expire during a test, so that only crash detection causes an election and only
/// the test writes to the log.
async fn cluster_without_election_timeouts() -> TestCluster {
    let timers = Timers { heartbeat_ms: 1_000, election_min_ms: 60_000, election_max_ms: 90_000 };
    let options = RaftOptions { timers, hash_interval: Duration::from_secs(3_600), ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(3, options).await;
    let leader = cluster.leader().await.id();
    wait_until("the leader has recorded the version", async || {
        cluster.node(leader).core().replica.common_version().is_some()
    })
    .await;
    wait_until("every follower watches the leader's process", async || {
        let mut followers = cluster.running().filter(|node| node.id() != leader);
        followers.all(|node| *node.core().watched_leader.borrow() == Some(leader))
    })
    .await;
    cluster
}

/// By default, openraft queues 1,024 apply commands, and its core blocks when the queue is full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_follower_votes_for_next_leader() {
    let mut cluster = cluster_without_election_timeouts().await;
    let leader = cluster.leader().await;
    let behind = cluster.running().find(|node| node.id() != leader.id()).unwrap().clone();

    let (release, release_signal) = std::sync::mpsc::channel::<()>();
    let stuck = behind.clone();
    let reader = std::thread::spawn(move || {
        let current = stuck.core().replica.current();
        release_signal.recv().expect_err("the test drops the sender");
        drop(current);
    });

    for _ in 0..1_200 {
        leader.propose(tick(), test_deadline()).await.unwrap();
    }
    // Either follower completes a majority, and a follower with a shorter log could not win the election.
    wait_until("every node has the whole log", async || {
        cluster.running().all(|node| node.core().metrics().last_log_index == leader.core().metrics().last_log_index)
    })
    .await;

    cluster.halt(leader.id()).await;
    let next = cluster.leader().await;
    assert_ne!(next.id(), behind.id(), "the lagging node must apply 1,200 entries first");

    drop(release);
    reader.join().unwrap();
    next.propose(tick(), test_deadline()).await.unwrap();
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_crash_triggers_election_before_timeout() {
    let mut cluster = cluster_without_election_timeouts().await;
    let leader = cluster.leader().await.id();
    cluster.halt(leader).await;
    assert_ne!(cluster.leader().await.id(), leader);
    cluster.shutdown().await;
}

/// The state hash covers entries and responses, and no response depends on this row.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_diverged_row_stops_and_others_continue() {
    let raft = RaftOptions { hash_interval: Duration::from_millis(200), ..RaftOptions::for_tests() };
    let cluster = TestCluster::bootstrapped(3, raft).await;
    let leader = cluster.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    cluster.wait_for_convergence().await;
    wait_until("rows were compared", async || cluster.running().all(|node| node.status().rows.is_some())).await;
    assert!(cluster.running().all(|node| node.watch_fatal_error().borrow().is_none()));

    let diverged = cluster.follower().await;
    let store = diverged.core().replica.store();
    let (family, key) = rows::encode_key(&raftq_core::rows::RowKey::Spec(job));
    let mut row = store.get(family, &key).unwrap().expect("each job has a spec");
    *row.iter_mut().rfind(|byte| **byte == b'c').expect("the spec has a comment") = b'd';
    let mut batch = crate::storage::Batch::new();
    batch.put(family, &key, &row);
    store.write(batch).unwrap();

    wait_until("the diverged node stops", async || {
        leader.propose(tick(), test_deadline()).await.unwrap();
        matches!(*diverged.watch_fatal_error().borrow(), Some(FatalError::Diverged { .. }))
    })
    .await;
    let right = cluster.running().filter(|node| node.id() != diverged.id());
    assert!(right.into_iter().all(|node| node.watch_fatal_error().borrow().is_none()));
    drop((store, diverged));
    cluster.shutdown().await;
}
