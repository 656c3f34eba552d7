//! Tests of how the replicated settings interact with the nodes' configuration.

use std::fs;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::json;

use crate::harness::{Call, Cluster, Process, SETTLE, eventually};

#[test]
fn policy_set_during_bootstrap_is_combined_with_initial_settings() {
    let cluster = Cluster::builder().nodes(1).pool_size(3).configure();
    let node = cluster.node(1);
    let client = cluster.client();

    node.start();
    let change = Call::put("/v1/policy", &json!({"archive_after_ms": 1234, "pool_timeout_ms": 9000}));
    // Polling with pauses would miss the moment between the election and the initial settings.
    let deadline = std::time::Instant::now() + SETTLE;
    while !client.once(&node.api, &change).is_ok_and(|response| response.status == 200) {
        assert!(std::time::Instant::now() < deadline, "{}", node.log());
    }

    assert_eq!(client.get("/v1/pool").ok()["size"], 3);
    assert_eq!(Process::output(&cluster, &["submit", "--wait", "--", "true"]).0, Some(0));
    let policy = client.get("/v1/policy").ok();
    assert_eq!(policy["archive_after_ms"], 1234);
    assert_eq!(policy["pool_timeout_ms"], 9000);
}

#[test]
fn longer_election_timeout_raises_pool_timeout() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    node.terminate(SETTLE);
    node.start_with(&["--election-max-ms", "2200"]);
    eventually("the leader raises the timeout", SETTLE, || {
        (cluster.client().get("/v1/policy").ok()["pool_timeout_ms"] == 3200).then_some(())
    });
}

#[test]
fn pin_below_served_levels_is_rejected_on_reload_and_at_startup() {
    let cluster = Cluster::of_one();
    let node = cluster.node(1);
    let file = node.config_path();
    let settings = fs::read_to_string(&file).expect("the node has a file");
    fs::write(&file, format!("feature_level_max = 15\n{settings}")).unwrap();
    let message = format!("cannot pin the feature level at 15 (feature_level_max in {})", file.display());

    kill(Pid::from_raw(node.pid().expect("it runs") as i32), Signal::SIGHUP).expect("it runs");
    eventually("the reload fails", SETTLE, || node.log().contains(&message).then_some(()));
    assert_eq!(cluster.status(node)["feature_level_hold"], json!(null));

    node.terminate(SETTLE);
    node.start();
    assert_eq!(node.wait_exit(SETTLE).code(), Some(2));
    assert!(node.log().lines().next_back().is_some_and(|line| line.contains(&message)), "{}", node.log());
}
