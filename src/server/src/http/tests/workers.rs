//! Worker controls, named resources, and the cost of idle workers.

use futures::future::join_all;
use raftq_types::feature_level::FeatureLevel;
use serde_json::json;

use super::{leases::in_line, *};

async fn start_cluster() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    cluster.until("the newest feature level", async || node(&cluster).feature_level() == FeatureLevel::NEWEST).await;
    cluster
}

fn node(cluster: &TestCluster) -> &Node {
    cluster.nodes[0].node.as_ref().expect("the node is running")
}

/// Claims from the default queue with the additional fields in `claim`, and returns the granted jobs.
async fn claim(cluster: &TestCluster, worker: &str, mut claim: Value) -> Vec<Value> {
    (claim["worker"], claim["queues"], claim["start"]) = (json!({ "id": worker }), json!(["default"]), true.into());
    cluster.post(0, "/v1/claim", &claim.to_string()).await.ok()["jobs"].as_array().expect("a list").clone()
}

/// Sends one lease call for a granted job, and asserts that the call succeeds.
async fn call_lease(cluster: &TestCluster, granted: &Value, mut item: Value) {
    (item["job"], item["lease"]) = (granted["job"]["id"].clone(), granted["lease"].clone());
    let response = cluster.post(0, "/v1/leases", &json!({ "items": [item] }).to_string()).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

async fn show(cluster: &TestCluster, id: u64) -> Value {
    cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_with_idle_workers_and_blocked_jobs_costs_at_most_five_log_requests() {
    const WORKERS: usize = 50;
    const JOBS: u64 = 10;
    let cluster = start_cluster().await;
    let limited = r#"{"sleep": 0, "limits": ["database:1"]}"#;
    cluster.submit(limited).await;
    assert_eq!(claim(&cluster, "holder", json!({})).await.len(), 1);
    cluster.submit(limited).await;
    cluster.submit(r#"{"sleep": 0, "needs": {"ram_mb": 5000}}"#).await;
    let requests = || node(&cluster).status().proposed_requests;
    let serve = async |number: usize| loop {
        let waiting = json!({ "free": { "ram_mb": 1_000 }, "wait_ms": 25_000 });
        for granted in claim(&cluster, &format!("idle-{number}"), waiting).await {
            call_lease(&cluster, &granted, json!({ "do": "finish", "outcome": "success" })).await;
        }
    };
    let measure = async {
        in_line(&cluster, WORKERS).await;
        let before_jobs = requests();
        for _ in 0..JOBS {
            let id = cluster.submit(r#"{"sleep": 0}"#).await;
            cluster.until("the job's success", async || show(&cluster, id).await["status"] == "success").await;
        }
        requests() - before_jobs
    };
    let used = tokio::select! {
        used = measure => used,
        _ = join_all((0..WORKERS).map(serve)) => unreachable!("the workers never stop"),
    };
    assert!(used <= 5 * JOBS, "{used} log requests for {JOBS} jobs");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_worker_keeps_its_claim_waiting_until_resume() {
    let cluster = start_cluster().await;
    cluster.put(0, "/v1/workers/w1", "{}").await.ok();
    assert_eq!(cluster.post(0, "/v1/workers/w1/pause", "").await.ok()["paused"], true);
    let id = cluster.submit(r#"{"sleep": 0}"#).await;
    let resume = async {
        in_line(&cluster, 1).await;
        assert_eq!(show(&cluster, id).await["status"], "queued");
        assert_eq!(cluster.post(0, "/v1/workers/w1/resume", "").await.ok()["paused"], false);
    };
    let (granted, ()) = tokio::join!(claim(&cluster, "w1", json!({ "wait_ms": 25_000 })), resume);
    assert_eq!(granted[0]["job"]["id"], id);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn evict_live_worker_requires_force_and_lists_lost_jobs() {
    let cluster = start_cluster().await;
    cluster.put(0, "/v1/workers/w1", "{}").await.ok();
    let id = cluster.submit(r#"{"sleep": 0}"#).await;
    assert_eq!(claim(&cluster, "w1", json!({})).await.len(), 1);
    assert_eq!(cluster.post(0, "/v1/workers/w1/evict", "").await.code(), "conflict");
    let evicted = cluster.post(0, "/v1/workers/w1/evict", r#"{"force": true}"#).await.ok();
    assert_eq!(evicted, json!({ "id": "w1", "removed": true, "lost": [id] }));
    assert_eq!(cluster.get(0, "/v1/workers").await.ok()["workers"], json!([]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_with_named_resources_describes_the_job_and_its_failures() {
    let cluster = start_cluster().await;
    let id = cluster.submit(r#"{"sleep": 0, "resources": {"gpu": 0.5}, "tenant": "acme", "retries": 3}"#).await;
    assert!(claim(&cluster, "cpu", json!({})).await.is_empty());
    let with_gpu = json!({ "named_resources": { "gpu": [0.5] } });
    let first = claim(&cluster, "gpu", with_gpu.clone()).await.remove(0);
    let job = &first["job"];
    assert_eq!((&job["resources"], &job["tenant"]), (&json!({ "gpu": 0.5 }), &json!("acme")));
    assert_eq!((&job["failures"], &job["retries"]), (&json!(0), &json!(3)));
    assert_eq!(job["scheduled_at"], show(&cluster, id).await["received_at"]);

    let failure = json!({ "do": "finish", "outcome": "failure", "fail_reason": "odd", "delay_ms": 0 });
    call_lease(&cluster, &first, failure).await;
    assert_eq!(claim(&cluster, "gpu", with_gpu).await[0]["job"]["failures"], 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_with_delay_limit_blocks_the_group() {
    let cluster = start_cluster().await;
    cluster.submit(r#"{"sleep": 0, "limits": ["smtp:5"]}"#).await;
    let granted = claim(&cluster, "w1", json!({})).await.remove(0);
    let release = json!({ "do": "release", "delay_limit": { "name": "smtp", "delay_ms": 600_000 } });
    call_lease(&cluster, &granted, release).await;
    assert!(claim(&cluster, "w1", json!({})).await.is_empty());
    assert!(cluster.get(0, "/v1/limits/smtp").await.ok()["blocked_until"].is_u64());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_settled_jobs_ignores_their_start_and_returns_those_that_settle() {
    let cluster = start_cluster().await;
    let ids = [cluster.submit(r#"{"sleep": 0}"#).await, cluster.submit(r#"{"sleep": 0}"#).await];
    let path = format!("/v1/jobs?ids={},{}&status=success,buried&fields=id&wait_ms=25000", ids[0], ids[1]);
    let finish = async {
        let is_waiting = async || cluster.get(0, "/metrics").await.text.contains("raftq_waiting_for_jobs 1\n");
        cluster.until("a waiter", is_waiting).await;
        let granted = claim(&cluster, "w1", json!({ "max": 2 })).await;
        call_lease(&cluster, &granted[1], json!({ "do": "finish", "outcome": "success" })).await;
    };
    let (settled, ()) = tokio::join!(cluster.get(0, &path), finish);
    assert_eq!(settled.ok()["jobs"], json!([{ "id": ids[1] }]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_heartbeats_are_committed_before_their_responses() {
    let cluster = start_cluster().await;
    let heartbeat = async |number: usize| cluster.put(0, &format!("/v1/workers/w{number}"), "{}").await.ok();
    join_all((0..20).map(heartbeat)).await;
    let requests_before = node(&cluster).status().proposed_requests;
    join_all((0..20).map(heartbeat)).await;
    assert!(node(&cluster).status().proposed_requests >= requests_before + 20);
    cluster.end().await;
}
