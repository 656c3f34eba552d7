//! Slow entries, stalled disks and brief outages cause no election and interrupt no command.

use std::{fs, thread, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Call, Client, Cluster, Fault, Node, SETTLE, Session, eventually, stays};

/// A command in the pool that runs until the test releases it. An interruption would suspend its job.
struct LongCommand<'a> {
    cluster: &'a Cluster,
    id: u64,
    pid: String,
    term: Value,
}

impl<'a> LongCommand<'a> {
    fn start(cluster: &'a Cluster) -> Self {
        let directory = cluster.directory();
        let script = format!("cd {}; echo $$ > pid; until test -f release; do sleep 0.1; done", directory.display());
        let id = Session::new(cluster, "q").submit(&json!({ "shell": script, "rerun_on_loss": false }));
        let written = || fs::read_to_string(directory.join("pid")).ok()?.strip_suffix('\n').map(str::to_owned);
        let pid = eventually("the command runs", SETTLE, written);
        Self { cluster, id, pid, term: cluster.status(cluster.leader())["term"].clone() }
    }

    fn is_running(&self) -> bool {
        fs::read_to_string(format!("/proc/{}/status", self.pid)).is_ok_and(|status| !status.contains("State:\tZ"))
    }

    fn assert_undisturbed(self) {
        fs::write(self.cluster.directory().join("release"), "").expect("the file is writable");
        let job = Session::new(self.cluster, "q").wait_status(self.id, "success");
        assert_eq!(job["attempts"], 1, "{job}");
        assert_eq!(self.cluster.status(self.cluster.leader())["term"], self.term, "there was an election");
    }
}

/// The status of a probe, or `None` if there is no response within two seconds.
fn probe(node: &Node, path: &str) -> Option<u16> {
    let response = Client::new(vec![]).once(&node.api, &Call::get(path).within(Duration::from_secs(2)));
    response.ok().map(|response| response.status)
}

#[test]
fn apply_slow_entry_delays_neither_heartbeats_nor_liveness_probe() {
    for threads in [1, 4] {
        let cluster = Cluster::builder().runtime_threads(threads).configure();
        cluster.nodes.iter().for_each(|node| node.set_shell_prelude("export RAFTQ_TEST_VERSION=1+slow"));
        cluster.start_all();
        cluster.settle();
        let command = LongCommand::start(&cluster);

        let client = cluster.client_of(cluster.leader());
        let mut was_slow = false;
        thread::scope(|scope| {
            let slow = Call::post("/v1/jobs", &json!({ "kind": "x" })).replacing("raftq-user", "slow").within(SETTLE);
            let write = scope.spawn(|| client.call(slow).ok());
            while !write.is_finished() {
                scope.spawn(|| client.call(Call::get("/v1/queues").header("raftq-consistency", "local")).ok());
                for node in &cluster.nodes {
                    assert_eq!(probe(node, "/healthz"), Some(200), "node {} with {threads} threads", node.id);
                }
                was_slow = was_slow || probe(&cluster.nodes[0], "/readyz") == Some(503);
            }
        });

        assert!(was_slow, "the entry must have kept reads waiting");
        command.assert_undisturbed();
    }
}

/// The stall outlasts the pool timeout, and the time after which a leader with the only slow disk would step down.
#[test]
fn disk_stall_on_majority_delays_only_writes() {
    let cluster = Cluster::with_faults();
    let command = LongCommand::start(&cluster);
    let client = cluster.client_of(cluster.leader());
    let submit = || client.call(Call::post("/v1/jobs", &json!({ "kind": "x" })).within(SETTLE));

    thread::scope(|scope| {
        let mut writes = Vec::new();
        // The leader stalls last, because it would rightly step down if the followers committed an entry without it.
        for (stalled, seconds) in [(cluster.followers(), 3), (vec![cluster.leader()], 8)] {
            stalled.iter().for_each(|node| node.fail(Fault::HungDisk));
            writes.push(scope.spawn(submit));
            let is_waiting = || command.is_running() && !writes.iter().any(thread::ScopedJoinHandle::is_finished);
            stays("the command runs while the writes wait", Duration::from_secs(seconds), is_waiting);
        }

        cluster.nodes.iter().for_each(|node| node.clear_fault(Fault::HungDisk));
        for write in writes {
            write.join().expect("no panic").ok();
        }
    });

    command.assert_undisturbed();
}

#[test]
fn leader_lease_expiry_stops_commands_only_after_pool_timeout() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let followers = cluster.followers();
    cluster.client().put("/v1/policy", &json!({ "pool_timeout_ms": 12_000 })).ok();
    let command = LongCommand::start(&cluster);

    followers.iter().for_each(|node| node.pause());
    let has_lease = || !cluster.status(leader)["leader"].is_null();
    eventually("the leader lease expires", SETTLE, || (!has_lease()).then_some(()));

    stays("the command keeps running", Duration::from_secs(2), || command.is_running());
    eventually("the command is stopped without a majority", SETTLE, || (!command.is_running()).then_some(()));
}

#[test]
fn follower_that_cannot_reach_the_leader_is_not_ready() {
    let cluster = Cluster::builder().wired().start();
    let leader = cluster.leader();
    let follower = cluster.followers()[0];

    cluster.wires.block_connections(follower.id, leader.id);
    eventually("the follower is not ready", SETTLE, || (probe(follower, "/readyz") == Some(503)).then_some(()));
    assert_eq!(cluster.status(follower)["leader"]["id"], leader.id, "the follower still receives heartbeats");

    cluster.wires.heal();
    cluster.wait_ready(follower);
}
