//! Tests that a restored cluster stops its original if it is the successor, and never if it is a rehearsal.

use std::{fs, time::Duration};

use crate::harness::{CliOutput, SETTLE, docs::operations::read_page, eventually, joined::JoinedCluster, stays};

/// A leader greets the members every second.
const WATCH: Duration = Duration::from_secs(3);
const KEYS: &str = "--keys keyring.json";

/// Returns a cluster of three nodes, whose backup has one queued job.
fn backed_up_cluster() -> JoinedCluster {
    let cluster = JoinedCluster::init("90d");
    for machine in [2, 3] {
        cluster.run(&format!("$(raftq cluster join-command) {}", cluster.node_flags(machine)));
    }
    cluster.await_voters(3);
    cluster.run("raftq submit --queue later -- true && raftq cluster backup --out queue.raftq");
    cluster.run("cp m1/data/pki/keyring.json .");
    cluster
}

/// Restores the backup into a new directory, at the addresses of `machine`.
fn restore(cluster: &JoinedCluster, directory: &str, machine: u64, keys: &str) -> CliOutput {
    let node = cluster.layout.node(machine);
    let place = format!("--dir {directory} --api {} --peer {}", node.api, node.peer);
    cluster
        .shell(&format!("raftq cluster init --host 127.0.0.1 --restore queue.raftq --keep-tokens {keys} {place}"))
        .run()
}

fn is_fenced(cluster: &JoinedCluster, machine: &str) -> bool {
    cluster.path(machine).join("data/superseded").exists()
}

#[test]
fn old_nodes_that_find_restored_successor_stop_for_good() {
    let cluster = backed_up_cluster();
    ["m1", "m2", "m3"].iter().for_each(|machine| cluster.kill(machine));
    let restored = restore(&cluster, "new", 1, KEYS);
    assert_eq!(restored.code, 0, "{restored:?}");

    // The old majority is already serving when it meets the successor, which has restarted since the restore.
    cluster.kill("new");
    ["m2", "m3"].iter().for_each(|machine| cluster.start_node(machine, ""));
    cluster.run("raftq --timeout 60s submit --queue later -- true");
    cluster.start_node("new", "");
    for machine in ["m2", "m3"] {
        let log = || fs::read_to_string(cluster.path(machine).join("node.log")).expect("the node has started");
        eventually("the old node stops", SETTLE, || log().contains("cluster was restored at").then_some(()));
    }
    assert_eq!(cluster.run("raftq --timeout 60s list -o id | wc -l"), "1", "the login follows the successor");

    cluster.kill("new");
    cluster.kill("m2");
    let restarted = cluster.shell("raftq node --config m2/node.toml").run();
    assert_eq!(restarted.code, 2, "{restarted:?}");
    assert!(restarted.stderr.contains("superseded"), "{restarted:?}");
}

#[test]
fn rehearsal_anywhere_leaves_production_running() {
    let cluster = backed_up_cluster();

    // As in the manual, but on ports that are free.
    let page = read_page("docs/operations/backup.md");
    let (_, section) = page.split_once("## Rehearse a restore\n").expect("the page has the section");
    let script = section.split("```").nth(1).and_then(|block| block.strip_prefix("sh\n")).expect("it has a script");
    let spare = cluster.layout.node(4);
    let script = script.replace("127.0.0.1:7411", &spare.api).replace("127.0.0.1:7511", &spare.peer);
    let printed = cluster.run(&format!("set -e\n{script}"));
    assert!(printed.contains("later"), "{printed}");
    assert!(!cluster.path("rehearsal").exists());

    // These are the mistakes: the keys, a member's address, and both.
    cluster.kill("m3");
    let with_both = restore(&cluster, "both", 3, KEYS);
    assert_eq!(with_both.code, 1, "{with_both:?}");
    cluster.kill("both");
    for (directory, machine, keys) in [("keys", 5, KEYS), ("address", 3, "")] {
        let restored = restore(&cluster, directory, machine, keys);
        assert_eq!(restored.code, 0, "{restored:?}");
    }

    stays("production is not fenced", WATCH, || !is_fenced(&cluster, "m1") && !is_fenced(&cluster, "m2"));
    cluster.run("raftq --timeout 60s submit --queue later -- true");
    assert_eq!(cluster.run("raftq --timeout 60s list -o id | wc -l"), "2");
}
