//! Tests of how the replicated settings interact with the nodes' configuration.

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
fn feature_above_pinned_level_is_rejected_with_the_pin() {
    let cluster = Cluster::builder().nodes(1).configure();
    cluster.node(1).start_with(&["--init-if-new", "--feature-level-max", "10"]);
    cluster.wait_ready(cluster.node(1));
    eventually("the level is reached", SETTLE, || {
        (cluster.status(cluster.node(1))["feature_level"] == 10).then_some(())
    });

    let socket = format!("unix:{}", cluster.node(1).data_dir().join("admin.sock").display());
    for command in [&["submit", "--gpus", "1", "--", "true"][..], &["token", "create", "vault", "--role", "backup"]] {
        let (_, stderr) = Process::stderr(&cluster, &[&["--server", &socket, "--timeout", "3s"], command].concat());
        assert!(stderr.contains("pinned at 10; remove feature_level_max from node 1"), "{stderr}");
        assert!(!stderr.contains("run this version"), "{stderr}");
    }
}
