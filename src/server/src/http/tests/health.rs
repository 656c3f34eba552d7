//! GET /v1/health: the overall health of the cluster.

use serde_json::json;

use super::*;

async fn health(cluster: &TestCluster, at: usize) -> Value {
    cluster.get(at, "/v1/health").await.ok()
}

fn codes(health: &Value) -> Vec<&str> {
    let problems = health["problems"].as_array().expect("a list");
    problems.iter().map(|problem| problem["code"].as_str().expect("a code")).collect()
}

/// Only the leader knows which members are reachable, so followers forward the request.
#[tokio::test(flavor = "multi_thread")]
async fn health_matches_across_nodes_and_is_unknown_without_leader() {
    let mut cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.until("all is well", async || health(&cluster, follower).await["level"] == "ok").await;
    assert_eq!(health(&cluster, leader).await["level"], "ok");
    let unasked = cluster.send(follower, Method::GET, "/v1/health", &[("raftq-consistency", "local")], "").await.ok();
    assert_eq!((codes(&unasked), &unasked["level"]), (vec!["unknown"], &"warning".into()));
    let other = (0..3).find(|at| *at != leader && *at != follower).expect("three nodes");
    cluster.halt(other).await;
    cluster.until("it is missed", async || codes(&health(&cluster, follower).await) == ["member_silent"]).await;
    let ill = health(&cluster, follower).await;
    assert_eq!((&ill["level"], &ill["problems"][0]["node"]), (&"critical".into(), &json!(other + 1)));
    cluster.halt(leader).await;
    cluster.until("nobody leads", async || codes(&health(&cluster, follower).await) == ["no_leader"]).await;
    cluster.end().await;
}
