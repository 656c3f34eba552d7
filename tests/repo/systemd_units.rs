//! Checks the claims of docs/operations/command-isolation.md about the systemd units. `tests/system/package/check` runs
//! the units.

use std::{collections::BTreeMap, fs};

use crate::source::root;

fn read(path: &str) -> String {
    fs::read_to_string(root().join("packaging").join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns a unit's settings. If a setting is repeated, the last value wins.
fn settings(unit: &str) -> BTreeMap<String, String> {
    let unit = read(unit);
    let settings = unit.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    settings.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

#[test]
fn systemd_units_sandbox_the_node_but_not_the_worker() {
    let worker = settings("raftq-worker.service");
    let node = settings("raftq.service");
    assert_eq!([&worker["User"], &node["User"]], ["raftq-worker", "raftq"]);

    // The file that `raftq join` writes comes last, so that it overrides the packaged server address.
    let unit = read("raftq-worker.service");
    let files: Vec<&str> = unit.lines().filter_map(|line| line.strip_prefix("EnvironmentFile=")).collect();
    assert_eq!(files, ["-/etc/default/raftq", "-/etc/raftq/worker.env"]);
    assert!(worker["ExecStart"].ends_with(" $RAFTQ_WORKER_FLAGS"));
    assert!(read("default").contains("\nRAFTQ_WORKER_FLAGS="));
    // Each of these settings would prevent switching users or change the file system that commands see.
    let sandboxing = ["NoNewPrivileges", "CapabilityBoundingSet", "SystemCallFilter", "ProtectSystem", "PrivateTmp"];
    assert!(sandboxing.iter().all(|setting| !worker.contains_key(*setting)), "{worker:?}");
    assert!(sandboxing.iter().all(|setting| node.contains_key(*setting)), "{node:?}");
    assert_eq!([&node["CapabilityBoundingSet"], &node["NoNewPrivileges"]], ["", "yes"]);
}
