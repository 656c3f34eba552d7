//! A three-node cluster responds correctly, regardless of which node the client contacts.

use super::*;

const JOB: &str = r#"{"sleep": 1}"#;

/// Asks the node `at` to transfer the leadership to the node with the index `target`.
async fn transfer(cluster: &TestCluster, at: usize, target: usize) -> Value {
    cluster.post(at, "/v1/cluster/transfer", &json!({ "to": target + 1 }).to_string()).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn follower_redirects_or_forwards_writes_and_serves_reads() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();
    let leader_api = cluster.nodes[leader].api.as_str();

    // By default, a write is redirected.
    let redirect = cluster.post(follower, "/v1/jobs", JOB).await;
    redirect.assert_status(307);
    redirect.assert_header("location", &format!("http://{leader_api}/v1/jobs"));
    assert_eq!(redirect.error_details()["leader"]["api"], leader_api);

    // On request, it is forwarded with its idempotency key.
    let key = ("idempotency-key", "k");
    let forwarded = cluster.send(follower, Method::POST, "/v1/jobs", &[("raftq-forward", "1"), key], JOB).await.ok();
    assert_eq!(forwarded["results"][0]["ok"], true);
    let retried_on_leader = cluster.send(leader, Method::POST, "/v1/jobs", &[key], JOB).await.ok();
    assert_eq!(retried_on_leader, forwarded);

    // Every node serves the job.
    let path = format!("/v1/jobs/{}", forwarded["results"][0]["id"]);
    for at in 0..3 {
        assert_eq!(cluster.get(at, &path).await.ok()["status"], "queued");
    }

    // A forwarded request is not forwarded again, which could form a loop.
    let forwarded_by_other = [("raftq-forwarded", "9")];
    cluster.send(follower, Method::POST, "/v1/jobs", &forwarded_by_other, JOB).await.assert_error(503, "no_leader");

    // The follower reports its own status.
    let status = cluster.get(follower, "/v1/cluster").await.ok();
    let newest_level = u64::from(FeatureLevel::NEWEST.0);
    assert_eq!(status["role"], "follower");
    assert_eq!(status["members"].items().len(), 3);
    assert!((1..=newest_level).contains(&status["feature_level"].number()), "{status}");
    assert_eq!(status["feature_level_known"], newest_level);
    cluster.end().await;
}

/// A waiting claim has its own limit. The request's timeout applies to each step only.
#[tokio::test(flavor = "multi_thread")]
async fn long_poll_claim_is_forwarded_for_entire_wait() {
    let cluster = TestCluster::formed(3).await;
    let headers = [("raftq-forward", "1"), ("raftq-timeout-ms", "500")];
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 1000}"#;

    let response = cluster.send(cluster.follower(), Method::POST, "/v1/claim", &headers, claim).await;

    assert_eq!(response.ok()["jobs"], json!([]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_on_follower_observes_leader_changes() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let follower = cluster.follower();
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let version = cluster.get(follower, &format!("/v1/jobs/{id}")).await.ok()["version"].number();
    let wait_path = format!("/v1/jobs/{id}/wait?since={version}&fields=status&timeout_ms=20000");

    let cancel = async {
        cluster.wait_for_metric(follower, "raftq_waiting_for_jobs 1").await;
        cluster.post(leader, &format!("/v1/jobs/{id}/cancel"), "").await.ok();
    };
    let (response, ()) = tokio::join!(cluster.get(follower, &wait_path), cancel);

    assert_eq!(response.ok()["job"]["status"], "canceled");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_to_minority_is_rejected_unless_local_read() {
    let mut cluster = TestCluster::formed(3).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let job_path = format!("/v1/jobs/{id}");
    let survivor = cluster.follower();
    cluster.get(survivor, &job_path).await.ok();

    // The leader stops last. Otherwise the survivor might briefly become the leader, and the outcome of the write would
    // be unknown.
    let leader = cluster.leader();
    for at in (0..3).filter(|at| ![survivor, leader].contains(at)).chain([leader]) {
        cluster.halt(at).await;
    }

    let short_timeout = [("raftq-timeout-ms", "1500")];
    let write = cluster.send(survivor, Method::POST, "/v1/jobs", &short_timeout, JOB).await;
    assert!(["no_leader", "not_leader"].contains(&write.code().as_str()), "{write:?}");

    let read = cluster.send(survivor, Method::GET, &job_path, &short_timeout, "").await;
    read.assert_error(503, "no_leader");

    let local_read = cluster.send(survivor, Method::GET, &job_path, &[("raftq-consistency", "local")], "").await;
    assert_eq!(local_read.ok()["id"], id);
    assert_ne!(local_read.header("raftq-index"), "");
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

    cluster.until("the readiness probe to fail", async || cluster.get(leader, "/readyz").await.status == 503).await;
    let readiness = cluster.get(leader, "/readyz").await.json();
    assert_contains(readiness["problem"].text(), "members");
    cluster.get(leader, "/healthz").await.assert_status(200);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transfer_to_current_leader_interrupts_nothing() {
    let cluster = TestCluster::formed(3).await;
    let old_leader = cluster.leader();
    let new_leader = cluster.follower();

    // A real transfer interrupts the pool's jobs.
    let response = transfer(&cluster, old_leader, new_leader).await;
    assert_eq!(response, json!({ "leader": new_leader + 1, "interrupted": [INTERRUPTED] }));
    cluster.until("the new leader", async || cluster.find_leader() == Some(new_leader)).await;

    // The same request then has nothing to do.
    let response = transfer(&cluster, new_leader, new_leader).await;
    assert_eq!(response, json!({ "leader": new_leader + 1, "interrupted": [] }));
    cluster.end().await;
}

/// These calls bypass the log, so a retry is executed again.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_changes_accept_no_idempotency_key() {
    let cluster = TestCluster::pristine(1).await;

    let specification = cluster.get(0, "/v1/openapi.json").await.ok();

    for (path, operations) in specification["paths"].as_object().unwrap() {
        if path.starts_with("/v1/cluster") {
            assert!(!operations.to_string().contains("#/components/parameters/key"), "{path}");
        }
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_is_redirected_on_leadership_loss() {
    let cluster = TestCluster::formed(3).await;
    let old_leader = cluster.leader();
    let new_leader = cluster.follower();
    let claim = r#"{"worker": {"id": "w"}, "queues": ["default"], "wait_ms": 60000}"#;

    let lose_leadership = async {
        cluster.wait_for_metric(old_leader, "raftq_waiting_claims 1").await;
        transfer(&cluster, old_leader, new_leader).await;
    };
    let (response, ()) = tokio::join!(cluster.post(old_leader, "/v1/claim", claim), lose_leadership);

    assert!([307, 503].contains(&response.status.as_u16()), "{response:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_member_id_is_called_a_node_id() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.delete(0, "/v1/cluster/members/abc").await;

    response.assert_error(400, "invalid");
    response.assert_contains("node ID");
    cluster.end().await;
}
