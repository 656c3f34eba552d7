//! GET /v1/health: the overall health of the cluster.

use super::*;

async fn health(cluster: &TestCluster, at: usize) -> Value {
    cluster.get(at, "/v1/health").await.ok()
}

fn problem_codes(health: &Value) -> Vec<&str> {
    health["problems"].items().iter().map(|problem| problem["code"].text()).collect()
}

async fn wait_for_only_problem(cluster: &TestCluster, at: usize, code: &str) {
    cluster.until(code, async || problem_codes(&health(cluster, at).await) == [code]).await;
}

/// Only the leader knows which members are reachable, so followers forward the request.
#[tokio::test(flavor = "multi_thread")]
async fn health_matches_across_nodes_and_is_unknown_without_leader() {
    let mut cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();
    let other_follower = (0..3).find(|at| ![leader, follower].contains(at)).expect("there are three nodes");

    // All members are running.
    cluster.until("a healthy cluster", async || health(&cluster, follower).await["level"] == "ok").await;
    assert_eq!(health(&cluster, leader).await["level"], "ok");

    // A local read does not ask the leader.
    let local = cluster.send(follower, Method::GET, "/v1/health", &[("raftq-consistency", "local")], "").await.ok();
    assert_eq!(problem_codes(&local), ["unknown"]);
    assert_eq!(local["level"], "warning");

    // One member is down.
    cluster.halt(other_follower).await;
    wait_for_only_problem(&cluster, follower, "member_silent").await;
    let degraded = health(&cluster, follower).await;
    assert_eq!(degraded["level"], "critical");
    assert_eq!(degraded["problems"][0]["node"], other_follower + 1);

    // The leader is down too.
    cluster.halt(leader).await;
    wait_for_only_problem(&cluster, follower, "no_leader").await;
    cluster.end().await;
}
