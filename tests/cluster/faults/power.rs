//! Tests of the log, the state store, renames and `CURRENT` under power failures of one node, a majority and all nodes
//! (docs/about/guarantees.md, P1).

use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use serde_json::json;

use crate::harness::{Call, Cluster, Node, Oracle, Process, Session, SurvivingWrites, eventually};

const SOON: Duration = Duration::from_secs(20);

/// Stops the load when dropped, even if the test panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Alternates between losing all unsynced data and losing part of it.
fn surviving_writes(round: u64) -> SurvivingWrites {
    if round.is_multiple_of(2) { SurvivingWrites::Nothing } else { SurvivingWrites::Some(round) }
}

#[test]
fn promise_01_acknowledged_writes_survive_a_power_failure() {
    let cluster = Cluster::with_initial_faults(Node::forget_unsynced);
    let oracle = Oracle::new("q");
    let is_over = AtomicBool::new(false);

    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let client = cluster.client();
                while !is_over.load(Ordering::Relaxed) {
                    oracle.submit(&client);
                }
            });
        }

        let _stop_load = StopOnDrop(&is_over);
        for (round, failing) in (0..).zip([1, 2, 3, 1, 2, 3]) {
            let enough = oracle.acknowledged().len() + 20;
            eventually("jobs are submitted", SOON, || (oracle.acknowledged().len() > enough).then_some(()));

            // In the later rounds, the power fails during a state store flush and log truncation.
            if round >= 3 {
                scope.spawn(|| drop(cluster.client().attempt(&Call::post("/v1/cluster/snapshot", &json!({})))));
            }
            cluster.nodes[..failing].iter().for_each(Node::kill);
            cluster.nodes[..failing].iter().for_each(|node| node.lose_power(surviving_writes(round)));
            cluster.heal();
        }
    });

    oracle.check(&cluster.client());
}

#[test]
fn restart_after_power_failure_during_first_start_succeeds() {
    let mut cluster = Cluster::builder().nodes(1).configure();
    cluster.enable_faults();
    let node = &cluster.nodes[0];
    let is_ready =
        || cluster.client().once(&node.api, &Call::get("/readyz")).is_ok_and(|response| response.status == 200);

    for (round, synced) in (0..).zip([1, 2, 4, 7, 11, 16]) {
        node.forget_unsynced();
        node.start();
        eventually("so much is synced", SOON, || (node.synced() >= synced || is_ready()).then_some(()));
        node.lose_power(surviving_writes(round));

        cluster.heal();
        let session = Session::new(&cluster, "q");
        assert_eq!(session.submit(&session.task(1)), 1, "after {synced} syncs");
        node.kill();
        node.wipe();
    }
}

/// A restored cluster starts with a new state store, which the other nodes receive as a snapshot.
#[test]
fn restored_cluster_survives_a_power_failure_of_all_nodes() {
    let old = Cluster::of_one();
    let session = Session::new(&old, "q");
    let job = session.submit(&session.task(1));
    let file = old.directory().join("queue.raftq");
    let file = file.to_str().expect("a path of these tests is UTF-8");
    assert_eq!(Process::output(&old, &["cluster", "backup", "--out", file]).0, Some(0));

    for round in 0..2 {
        let mut new = Cluster::builder().configure();
        new.enable_faults();
        new.nodes.iter().for_each(Node::forget_unsynced);
        new.nodes.iter().for_each(|node| node.start_with(&[]));
        new.nodes.iter().for_each(|node| assert_eq!(new.status(node)["role"], "pristine"));

        assert_eq!(Process::output(&new, &["cluster", "restore", file, "--resume"]).0, Some(0));
        let later = Session::new(&new, "q").submit(&session.task(1));

        new.kill_all();
        new.nodes.iter().for_each(|node| node.lose_power(surviving_writes(round)));
        new.heal();

        let session = Session::new(&new, "q");
        assert_eq!(session.status(job), "queued");
        assert_eq!(session.status(later), "queued");
    }
}
