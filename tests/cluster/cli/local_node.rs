//! `raftq node` without a configuration file.

use std::fs;

use nix::sys::signal::Signal;

use crate::harness::{Cluster, Process, SETTLE, Session, eventually, raftq_ok};

/// Starts a node at the addresses that `cluster` reserved for it. Its output goes to `NAME.log`.
fn start(cluster: &Cluster, id: u64, name: &str) -> Process {
    let node = cluster.node(id);
    let id = id.to_string();
    let data_dir = node.data_dir().display().to_string();
    let arguments =
        ["node", "--id", &id, "--data-dir", &data_dir, "--api", &node.api, "--peer", &node.peer, "--profile", "test"];
    Process::start(cluster, name, &arguments)
}

/// Waits until the node has printed `text`, and returns all of its output.
fn printed(cluster: &Cluster, name: &str, text: &str) -> String {
    eventually(&format!("{name} prints `{text}`"), SETTLE, || {
        fs::read_to_string(cluster.directory().join(format!("{name}.log"))).ok().filter(|log| log.contains(text))
    })
}

#[test]
fn restore_into_new_local_node_succeeds() {
    let old = Cluster::of_one();
    let session = Session::new(&old, "q");
    let job = session.submit(&session.task(1));
    let file = old.directory().join("queue.raftq").display().to_string();
    raftq_ok(&old, &["cluster", "backup", "--out", &file]);

    let new = Cluster::builder().nodes(1).configure();
    let node = start(&new, 1, "first");
    printed(&new, "first", "The queue is ready");
    raftq_ok(&new, &["cluster", "restore", &file]);
    assert_eq!(node.end_with(Signal::SIGTERM, SETTLE), Some(0));
    let _node = start(&new, 1, "second");
    printed(&new, "second", "All queues are paused");
    assert_eq!(Session::new(&new, "q").status(job), "queued");
}

#[test]
fn greeting_after_each_start_matches_the_state() {
    let cluster = Cluster::builder().nodes(2).configure();
    let first = start(&cluster, 1, "founder");
    let second = start(&cluster, 2, "joiner");
    printed(&cluster, "founder", "The queue is ready");
    printed(&cluster, "joiner", "Node 2 is waiting to be added");
    let node = cluster.node(2);
    raftq_ok(&cluster, &["cluster", "add", "2", "--api", &node.api, "--peer", &node.peer, "--promote"]);
    printed(&cluster, "joiner", "Node 2 is one of 2 members");

    drop((first, second));
    let _second = start(&cluster, 2, "member");
    let log = printed(&cluster, "member", "the cluster has no leader");
    assert!(!log.contains("waiting to be added"), "{log}");

    fs::rename(cluster.node(1).data_dir(), cluster.directory().join("lost")).unwrap();
    assert_eq!(start(&cluster, 1, "wiped").ended(SETTLE), Some(1));
    let log = printed(&cluster, "wiped", "raftq cluster replace");
    assert!(!log.contains("The queue is ready"), "{log}");
}
