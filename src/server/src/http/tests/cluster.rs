//! A three-node cluster responds correctly, regardless of which node the client contacts.

use raftq_raft::FeatureLevel;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn follower_redirects_or_forwards_writes_and_serves_reads() {
    let cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let away = cluster.post(follower, "/v1/jobs", r#"{"sleep": 1}"#).await;
    assert_eq!(away.status.as_u16(), 307);
    assert_eq!(away.header("location"), format!("http://{}/v1/jobs", cluster.nodes[leader].api));
    assert_eq!(away.json()["error"]["details"]["leader"]["api"], cluster.nodes[leader].api);
    let key = [("raftq-forward", "1"), ("idempotency-key", "k")];
    let forwarded = cluster.send(follower, Method::POST, "/v1/jobs", &key, r#"{"sleep": 1}"#).await.ok();
    assert_eq!(forwarded["results"][0]["ok"], true);
    let direct = cluster.send(leader, Method::POST, "/v1/jobs", &key[1..], r#"{"sleep": 1}"#).await.ok();
    assert_eq!(direct, forwarded);
    let id = &forwarded["results"][0]["id"];
    for at in 0..3 {
        assert_eq!(cluster.get(at, &format!("/v1/jobs/{id}")).await.ok()["status"], "queued");
    }
    let circle = [("raftq-forwarded", "9")];
    assert_eq!(cluster.send(follower, Method::POST, "/v1/jobs", &circle, r#"{"sleep": 1}"#).await.code(), "no_leader");
    let status = cluster.get(follower, "/v1/cluster").await.ok();
    assert_eq!((&status["role"], status["members"].as_array().map(Vec::len)), (&"follower".into(), Some(3)));
    let (level, known) = (status["feature_level"].as_u64(), u64::from(FeatureLevel::NEWEST.0));
    assert!((1..=known).contains(&level.expect("a number")), "{level:?}");
    assert_eq!(status["feature_level_known"], known);
    cluster.end().await;
}

/// A waiting claim has its own limit. The request's timeout applies to each step only.
#[tokio::test(flavor = "multi_thread")]
async fn long_poll_claim_is_forwarded_for_entire_wait() {
    let cluster = TestCluster::formed(3).await;
    let headers = [("raftq-forward", "1"), ("raftq-timeout-ms", "500")];
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 1000}"#;
    let forwarded = cluster.send(cluster.follower(), Method::POST, "/v1/claim", &headers, claim).await.ok();
    assert_eq!(forwarded["jobs"].as_array().map(Vec::len), Some(0));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_on_follower_observes_leader_changes() {
    let cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let version = cluster.get(follower, &format!("/v1/jobs/{id}")).await.ok()["version"].clone();
    let path = format!("/v1/jobs/{id}/wait?since={version}&fields=status&timeout_ms=20000");
    let (news, _) = tokio::join!(cluster.get(follower, &path), async {
        cluster
            .until("a waiter", async || {
                cluster.get(follower, "/metrics").await.text.contains("raftq_waiting_for_jobs 1\n")
            })
            .await;
        cluster.post(leader, &format!("/v1/jobs/{id}/cancel"), "").await.ok()
    });
    assert_eq!(news.ok()["job"]["status"], "canceled");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_to_minority_is_rejected_unless_local_read() {
    let mut cluster = TestCluster::formed(3).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let last = cluster.follower();
    cluster.get(last, &format!("/v1/jobs/{id}")).await.ok();
    // The leader stops last. Otherwise `last` might briefly become the leader, and the outcome of the write would be
    // unknown.
    let leader = cluster.leader();
    for at in (0..3).filter(|at| ![last, leader].contains(at)).chain([leader]) {
        cluster.halt(at).await;
    }
    let soon = [("raftq-timeout-ms", "1500")];
    let write = cluster.send(last, Method::POST, "/v1/jobs", &soon, r#"{"sleep": 1}"#).await;
    assert!(["no_leader", "not_leader"].contains(&write.code().as_str()), "{write:?}");
    let read = cluster.send(last, Method::GET, &format!("/v1/jobs/{id}"), &soon, "").await;
    assert_eq!((read.status.as_u16(), read.code().as_str()), (503, "no_leader"));
    let local = [("raftq-consistency", "local")];
    let answer = cluster.send(last, Method::GET, &format!("/v1/jobs/{id}"), &local, "").await;
    assert_eq!(answer.ok()["id"], id);
    assert!(!answer.header("raftq-index").is_empty());
    cluster.end().await;
}

/// A load balancer must not send work to a leader that can't do any.
#[tokio::test(flavor = "multi_thread")]
async fn leader_without_majority_is_live_but_not_ready() {
    let mut cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    for at in (0..3).filter(|at| *at != leader) {
        cluster.halt(at).await;
    }
    let not_ready = async || cluster.get(leader, "/readyz").await.status == StatusCode::SERVICE_UNAVAILABLE;
    cluster.until("not ready", not_ready).await;
    let problem = cluster.get(leader, "/readyz").await.json()["problem"].clone();
    assert!(problem.as_str().is_some_and(|why| why.contains("members")), "{problem}");
    assert_eq!(cluster.get(leader, "/healthz").await.status, StatusCode::OK);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_to_current_leader_interrupts_nothing() {
    let cluster = TestCluster::formed(3).await;
    let (leader, heir) = (cluster.leader(), cluster.follower());
    let to = format!(r#"{{"to": {}}}"#, heir + 1);
    let moved = cluster.post(leader, "/v1/cluster/transfer", &to).await.ok();
    assert_eq!(moved, serde_json::json!({ "leader": heir + 1, "interrupted": [INTERRUPTED] }));
    cluster.until("the heir leads", async || cluster.find_leader() == Some(heir)).await;
    let again = cluster.post(heir, "/v1/cluster/transfer", &to).await.ok();
    assert_eq!(again, serde_json::json!({ "leader": heir + 1, "interrupted": [] }));
    cluster.end().await;
}

/// These calls bypass the log, so a retry is executed again.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_changes_accept_no_idempotency_key() {
    let cluster = TestCluster::pristine(1).await;
    let contract = cluster.get(0, "/v1/openapi.json").await.ok();
    for (path, verbs) in contract["paths"].as_object().expect("paths") {
        let offers_key = verbs.to_string().contains("#/components/parameters/key");
        assert!(!(offers_key && path.starts_with("/v1/cluster")), "{path}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_is_redirected_on_leadership_loss() {
    let cluster = TestCluster::formed(3).await;
    let (leader, heir) = (cluster.leader(), cluster.follower());
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 60000}"#;
    let (sent_on, _) = tokio::join!(cluster.post(leader, "/v1/claim", claim), async {
        cluster
            .until("in line", async || cluster.get(leader, "/metrics").await.text.contains("raftq_waiting_claims 1\n"))
            .await;
        let to = format!(r#"{{"to": {}}}"#, heir + 1);
        cluster.post(leader, "/v1/cluster/transfer", &to).await.ok()
    });
    assert!([307, 503].contains(&sent_on.status.as_u16()), "{sent_on:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_member_id_is_called_a_node_id() {
    let cluster = TestCluster::formed(1).await;
    let response = cluster.send(0, Method::DELETE, "/v1/cluster/members/abc", &[], "").await;
    assert_eq!(response.code(), "invalid");
    assert!(response.text.contains("node ID"), "{}", response.text);
    cluster.end().await;
}
