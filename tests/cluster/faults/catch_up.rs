//! Tests of catching up by snapshot on a small disk.

use std::{fs, time::Duration};

use serde_json::json;

use crate::harness::{BINARY, Call, Cluster, Node, Process, SETTLE, Session, SmallDisk, eventually};

/// Their total size is just above the 64 MiB that the log retains.
const JOBS: u64 = 80;
const JOB_BYTES: u64 = 900_000;
const STATE_BYTES: u64 = JOBS * JOB_BYTES;
const ENOUGH: u64 = STATE_BYTES * 13 / 10;
const TOO_LITTLE: u64 = STATE_BYTES / 2;
const CATCH_UP: Duration = Duration::from_secs(120);

/// Returns a cluster whose node 3 is stopped, needs a snapshot, and has a small disk.
fn with_node_3_behind() -> (Cluster, SmallDisk) {
    let cluster = Cluster::builder().configure();
    let disk = SmallDisk::attach(cluster.node(3), BINARY.as_ref());
    cluster.start_all();
    cluster.settle();
    cluster.node(3).kill();
    outgrow_the_log(&cluster);
    (cluster, disk)
}

fn outgrow_the_log(cluster: &Cluster) {
    let session = Session::new(cluster, "q");
    let job = json!({"queue": "q", "kind": "task", "body": "x".repeat(JOB_BYTES as usize)});
    (0..JOBS).for_each(|_| _ = session.submit(&job));
    for node in cluster.nodes.iter().filter(|node| node.is_running()) {
        let client = cluster.client_of(node);
        client.get("/v1/stats").ok();
        client.post("/v1/cluster/snapshot", &json!({})).ok();
        eventually("the log is purged", SETTLE, || {
            let metrics = client.get("/metrics").text;
            let purged = metrics.lines().find_map(|line| line.strip_prefix("raftq_log_purged_index ")?.parse().ok());
            purged.filter(|index: &u64| *index > 0)
        });
    }
}

/// The numbers of the state stores on the disk. Each transfer uses the next number.
fn stores(disk: &SmallDisk) -> Vec<u64> {
    let entries = fs::read_dir(disk.path().join("state")).expect("the node has started").flatten();
    let mut numbers: Vec<u64> = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[track_caller]
fn wait_for_remark(cluster: &Cluster, remark: &str) {
    eventually(remark, CATCH_UP, || Process::stderr(cluster, &["cluster", "status"]).1.contains(remark).then_some(()));
}

#[track_caller]
fn wait_for_all_jobs(cluster: &Cluster, node: &Node) {
    let call = Call::get(&format!("/v1/jobs/{JOBS}")).header("raftq-consistency", "local");
    eventually("the node has caught up", CATCH_UP, || {
        assert_eq!(node.exited(), None);
        cluster.client_of(node).once(&node.api, &call).ok().filter(|response| response.status == 200)
    });
}

/// Call this once the leader has reported the shortage, which it checks before a transfer.
#[track_caller]
fn assert_runs_with_old_state(node: &Node, disk: &SmallDisk) {
    assert_eq!(node.exited(), None);
    assert_eq!(stores(disk), vec![1]);
}

/// Suspends the node in the middle of a transfer.
fn pause_during_transfer(node: &Node, disk: &SmallDisk) {
    eventually("a transfer begins", CATCH_UP, || (stores(disk).len() > 1).then_some(()));
    node.pause();
}

#[test]
fn catch_up_on_small_disk_survives_shortage_and_crash() {
    if !SmallDisk::is_supported() {
        return;
    }
    let (cluster, disk) = with_node_3_behind();
    let node = cluster.node(3);
    disk.set_free(TOO_LITTLE);
    node.start();
    wait_for_remark(&cluster, "node 3 cannot catch up: a snapshot needs");
    assert_runs_with_old_state(node, &disk);

    disk.set_free(ENOUGH);
    pause_during_transfer(node, &disk);
    // Something else takes all of the remaining space.
    disk.set_free(0);
    node.resume();
    eventually("it gives up", CATCH_UP, || node.log().contains("its disk ran out of space").then_some(()));
    assert_eq!(node.exited(), None);
    assert_eq!(stores(&disk), vec![1]);

    disk.set_free(ENOUGH);
    pause_during_transfer(node, &disk);
    node.kill();
    node.start();
    wait_for_all_jobs(&cluster, node);
    eventually("the old store is removed", SETTLE, || (stores(&disk).len() == 1).then_some(()));

    // The new state has used most of the space, so another snapshot would not fit.
    eventually("the health report warns", SETTLE, || {
        let health = cluster.client().get("/v1/health").ok();
        health["problems"].to_string().contains("Node 3 would be unable to catch up after a long outage").then_some(())
    });
    disk.set_free(ENOUGH);
    eventually("the warning is gone", SETTLE, || {
        (!Process::stderr(&cluster, &["cluster", "status"]).1.contains("catch up")).then_some(())
    });
    let (code, stderr) = Process::stderr(&cluster, &["cluster", "verify"]);
    assert_eq!(code, Some(0), "{stderr}");
}

#[test]
fn catch_up_evicts_command_output_for_space() {
    if !SmallDisk::is_supported() {
        return;
    }
    let cluster = Cluster::builder().pool_size(1).configure();
    let node = cluster.node(3);
    let disk = SmallDisk::attach(node, BINARY.as_ref());
    cluster.start_all();
    cluster.settle();
    // The leader's pool stores its output on the leader's disk.
    cluster.client().post("/v1/cluster/transfer", &json!({"to": 3})).ok();
    let output_bytes = (ENOUGH - TOO_LITTLE).to_string();
    let command = ["submit", "--wait", "--", "head", "-c", &output_bytes, "/dev/zero"];
    assert_eq!(Process::output(&cluster, &command).0, Some(0));
    node.terminate(SETTLE);
    outgrow_the_log(&cluster);

    disk.set_free(TOO_LITTLE);
    node.start();
    wait_for_all_jobs(&cluster, node);
    assert!(!node.log().contains("cannot catch up"), "{}", node.log());
}

#[test]
fn add_node_with_small_disk_reports_cause_until_jobs_are_deleted() {
    if !SmallDisk::is_supported() {
        return;
    }
    let mut cluster = Cluster::of_one();
    cluster.configure_new_node(2);
    let node = cluster.node(2);
    let disk = SmallDisk::attach(node, BINARY.as_ref());

    let start = || {
        node.start_with(&[]);
        eventually("node 2 listens", SETTLE, || cluster.client_of(node).once(&node.api, &Call::get("/healthz")).ok());
    };
    let add =
        || Process::stderr(&cluster, &["cluster", "add", "2", "--api", &node.api, "--peer", &node.peer, "--promote"]);
    let add_fails = || {
        let (code, stderr) = add();
        assert_eq!(code, Some(1), "{stderr}");
        assert!(stderr.contains("node 2 cannot catch up: a snapshot needs"), "{stderr}");
        cluster.status(cluster.node(1))["members"].as_array().unwrap().len()
    };

    start();
    disk.set_free(4 << 20);
    assert_eq!(add_fails(), 1, "a member would have received the log");
    node.kill();

    outgrow_the_log(&cluster);
    disk.set_free(STATE_BYTES * 3 / 4);
    start();
    assert_eq!([add_fails(), add_fails()], [2, 2], "it waits as a learner");
    assert_runs_with_old_state(node, &disk);

    // The leader's files still contain the deleted jobs.
    let leader = cluster.client_of(cluster.node(1));
    for id in 1..JOBS * 3 / 4 {
        leader.post(&format!("/v1/jobs/{id}/cancel"), &json!({})).ok();
        leader.delete(&format!("/v1/jobs/{id}")).ok();
    }
    wait_for_all_jobs(&cluster, node);
    let (code, stderr) = add();
    assert_eq!(code, Some(0), "{stderr}");
}
