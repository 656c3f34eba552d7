//! Uploads of command output by remote workers.

use raftq_common::token::Secret;
use raftq_output::AttemptId;

use super::*;

const CLAIM: &str = r#"{"worker": {"id": "w"}, "queues": ["default"], "start": true}"#;
const BINARY: (&str, &str) = ("content-type", "application/octet-stream");

/// Submits a job, and starts it as the worker `w` with this token.
async fn start_attempt(cluster: &SecuredCluster, token: &Secret) -> AttemptId {
    let job = JobId(cluster.submit_as(&cluster.admin, r#"{"kind":"x","args":{}}"#).await);
    let response = cluster.post_as(token, "/v1/claim", CLAIM).await.ok();
    AttemptId { job, lease: LeaseId(response["jobs"][0]["lease"].number()) }
}

async fn finish(cluster: &SecuredCluster, token: &Secret, attempt: AttemptId) {
    let item = json!({ "job": attempt.job, "lease": attempt.lease, "do": "finish", "outcome": "success" });
    let response = cluster.post_json_as(token, "/v1/leases", &json!({ "items": [item] })).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

async fn register_worker(cluster: &SecuredCluster, token: &Secret) {
    cluster.put_as(token, "/v1/workers/w", r#"{"ttl_ms":60000}"#).await.ok();
}

async fn upload(cluster: &SecuredCluster, at: usize, token: &Secret, attempt: AttemptId, text: &str) -> TestResponse {
    let path = format!("/v1/jobs/{}/output/stdout?lease={}", attempt.job, attempt.lease);
    let authorization = bearer(token);
    cluster.send(at, Method::PUT, &path, &[("authorization", authorization.as_str()), BINARY], text).await
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_to_node_without_storage_fails_over() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let id = cluster.submit(r#"{"kind": "x", "retries": 1}"#).await;
    let lease = cluster.post(leader, "/v1/claim", CLAIM).await.ok()["jobs"][0]["lease"].number();
    let path = format!("/v1/jobs/{id}/output/stdout?lease={lease}");

    // A file in place of the output directory makes the node reject uploads.
    let broken = cluster.follower();
    let root = cluster.node(broken).outputs().local_store().root().to_owned();
    std::fs::write(root, "in the way").expect("the file is writable");
    cluster.send(broken, Method::PUT, &path, &[BINARY], "text").await.assert_error(429, "busy");

    // The client then tries the next node.
    let servers = [broken, leader].map(|at| cluster.nodes[at].api.clone());
    let client = raftq_client::Client::new(raftq_client::Options::new(servers.into())).expect("valid addresses");
    let call = raftq_client::Call::put_bytes(path, "text".into(), Instant::now() + TEST_TIMEOUT);
    let response: Value = client.call(call).await.expect("the other node has room").json().unwrap();
    assert_eq!(response, json!({ "next": 4 }));

    // The broken node serves the other node's copy.
    assert_eq!(cluster.get(broken, &format!("/v1/jobs/{id}/output/stdout")).await.text, "text");
    cluster.end().await;
}

/// Lease IDs are guessable, and the names of departed workers can be reused.
#[tokio::test]
async fn worker_cannot_upload_output_for_other_users_jobs() {
    let cluster = SecuredCluster::start(3).await;
    let holder = cluster.token("holder", &["work"], &[]).await;
    let other = cluster.token("other", &["work"], &[]).await;
    let attempt = start_attempt(&cluster, &holder).await;

    // The job is running.
    upload(&cluster, 0, &other, attempt, "forged").await.assert_error(409, "stale_lease");
    assert_eq!(upload(&cluster, 0, &holder, attempt, "te").await.ok(), json!({ "next": 2 }));

    // The last bytes can arrive after the job has finished, and at any node. The holder has never registered.
    finish(&cluster, &holder, attempt).await;
    upload(&cluster, 0, &other, attempt, "forged").await.assert_error(409, "stale_lease");

    // Registering under the holder's name doesn't help.
    register_worker(&cluster, &other).await;
    for at in 0..3 {
        upload(&cluster, at, &other, attempt, "forged").await.assert_error(409, "stale_lease");
        assert_eq!(upload(&cluster, at, &holder, attempt, "text").await.ok(), json!({ "next": 4 }));
    }

    // The observe mode allows the upload and records it.
    cluster.set_auth_mode("observe").await;
    cluster.until("the observe mode", async || upload(&cluster, 0, &other, attempt, "text").await.status == 200).await;
    let denials = cluster.denials(0).await;
    assert!(denials.iter().any(|denial| denial["request"]["reason"] == "holder"), "{denials:?}");
    cluster.end().await;
}

/// Sets the mode, and waits until an anonymous read has this status.
async fn switch_auth_mode(cluster: &SecuredCluster, mode: &str, anonymous_status: u16) {
    cluster.set_auth_mode(mode).await;
    cluster.until(mode, async || cluster.get(0, "/v1/jobs").await.status == anonymous_status).await;
}

/// The queue does not know which token claimed the job, so the worker's name determines the owner for a limited time
/// after the job finishes.
#[tokio::test]
async fn late_output_of_pre_token_job_requires_worker_owner() {
    let cluster = SecuredCluster::start(1).await;
    let holder = cluster.token("holder", &["work"], &[]).await;
    let other = cluster.token("other", &["work"], &[]).await;
    switch_auth_mode(&cluster, "off", 200).await;
    let attempt = start_attempt(&cluster, &holder).await;
    finish(&cluster, &holder, attempt).await;
    switch_auth_mode(&cluster, "require", 401).await;

    // Nobody owns the worker's name yet.
    upload(&cluster, 0, &holder, attempt, "forged").await.assert_error(409, "stale_lease");
    upload(&cluster, 0, &other, attempt, "forged").await.assert_error(409, "stale_lease");

    register_worker(&cluster, &holder).await;
    upload(&cluster, 0, &other, attempt, "forged").await.assert_error(409, "stale_lease");
    assert_eq!(upload(&cluster, 0, &holder, attempt, "text").await.ok(), json!({ "next": 4 }));
    cluster.end().await;
}
