//! The feature level at which a cluster begins to serve requests.

use raftq_types::feature_level::FeatureLevel;
use serde_json::json;

use crate::harness::{Call, Cluster, SETTLE, eventually};

#[test]
fn start_with_pin_below_served_levels_fails_and_names_the_pin() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let pin = (FeatureLevel::OLDEST_SERVED.0 - 1).to_string();

    node.start_with(&["--init-if-new", "--feature-level-max", &pin]);

    assert_eq!(node.wait_exit(SETTLE).code(), Some(2), "{}", node.log());
    assert!(node.log().contains(&format!("pin the feature level at {pin} (--feature-level-max")), "{}", node.log());
}

#[test]
fn submit_to_new_cluster_is_first_answered_at_the_newest_level() {
    let cluster = Cluster::builder().configure();
    let client = cluster.client();
    let node = cluster.node(1);
    let submission = client.keyed(Call::post("/v1/jobs", &json!({"jobs": [{"kind": "task", "index": 7}]})));
    let submission = submission.header("raftq-forward", "1");
    cluster.start_all();

    // The test does not wait for readiness, because a client does not either.
    let response = eventually("a node answers the submission", SETTLE, || {
        client.once(&node.api, &submission).ok().filter(|response| response.is_definite())
    });

    assert_eq!(cluster.status(cluster.leader())["feature_level"], FeatureLevel::NEWEST.0);
    assert_eq!(response.ok()["results"][0]["id"], 1);
    assert_eq!(client.get("/v1/jobs/1").ok()["index"], 7);
}
