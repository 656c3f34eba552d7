//! What docs/security.md says of the packaged services. `tests/system/package/check` starts them.

use std::{collections::BTreeMap, fs};

use crate::lint::root;

fn read(path: &str) -> String {
    fs::read_to_string(root().join("packaging").join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The settings of a unit. Of one that is repeated, the last.
fn settings(unit: &str) -> BTreeMap<String, String> {
    let unit = read(unit);
    let settings = unit.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[test]
fn packaged_worker_can_be_started_as_root_and_the_node_keeps_its_sandbox() {
    let (worker, node) = (settings("raftq-worker.service"), settings("raftq.service"));
    assert_eq!([&worker["User"], &node["User"]], ["raftq-worker", "raftq"]);

    assert_eq!(worker["EnvironmentFile"], "-/etc/default/raftq");
    assert!(worker["ExecStart"].ends_with(" $RAFTQ_WORKER_FLAGS") && read("default").contains("\nRAFTQ_WORKER_FLAGS="));
    // With any of these, root could not become another user, or the commands would see another machine.
    let walls = ["NoNewPrivileges", "CapabilityBoundingSet", "SystemCallFilter", "ProtectSystem", "PrivateTmp"];
    assert!(walls.iter().all(|wall| !worker.contains_key(*wall)), "{worker:?}");
    assert!(walls.iter().all(|wall| node.contains_key(*wall)), "{node:?}");
    assert_eq!([&node["CapabilityBoundingSet"], &node["NoNewPrivileges"]], ["", "yes"]);
}
