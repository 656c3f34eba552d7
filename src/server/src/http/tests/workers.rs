//! Worker controls, named resources, and the cost of idle workers.

use futures::future::join_all;

use super::*;

const JOB: &str = r#"{"sleep": 0}"#;

/// Claims from the default queue with the additional fields in `claim`, and returns the grants.
async fn claim(cluster: &TestCluster, worker: &str, mut claim: Value) -> Vec<Value> {
    claim["worker"] = json!({ "id": worker });
    claim["queues"] = json!(["default"]);
    claim["start"] = true.into();
    cluster.claim(&claim.to_string()).await
}

async fn finish(cluster: &TestCluster, grant: &Value, report: Value) {
    cluster.finish(grant["job"]["id"].number(), grant["lease"].number(), report).await;
}

fn proposed_requests(cluster: &TestCluster) -> u64 {
    cluster.node(0).status().proposed_requests
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_with_idle_workers_and_blocked_jobs_costs_at_most_five_log_requests() {
    const WORKERS: usize = 50;
    const JOBS: u64 = 10;
    let cluster = TestCluster::formed(1).await;

    // One job waits for a full limit group, and one is too large for every worker.
    let limited = r#"{"sleep": 0, "limits": ["database:1"]}"#;
    cluster.submit(limited).await;
    assert_eq!(claim(&cluster, "holder", json!({})).await.len(), 1);
    cluster.submit(limited).await;
    cluster.submit(r#"{"sleep": 0, "needs": {"ram_mb": 5000}}"#).await;

    let work_forever = async |number: usize| loop {
        let waiting = json!({ "free": { "ram_mb": 1_000 }, "wait_ms": 25_000 });
        for grant in claim(&cluster, &format!("idle-{number}"), waiting).await {
            finish(&cluster, &grant, success()).await;
        }
    };

    let measure = async {
        cluster.wait_for_metric(0, &format!("raftq_waiting_claims {WORKERS}")).await;
        let before = proposed_requests(&cluster);
        for _ in 0..JOBS {
            let id = cluster.submit(JOB).await;
            cluster.until("the job's success", async || cluster.job(id).await["status"] == "success").await;
        }
        proposed_requests(&cluster) - before
    };

    let requests = tokio::select! {
        requests = measure => requests,
        _ = join_all((0..WORKERS).map(work_forever)) => unreachable!("the workers never stop"),
    };

    assert!(requests <= 5 * JOBS, "{requests} log requests for {JOBS} jobs");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_worker_keeps_its_claim_waiting_until_resume() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/workers/w1", "{}").await.ok();
    assert_eq!(cluster.post(0, "/v1/workers/w1/pause", "").await.ok()["paused"], true);
    let id = cluster.submit(JOB).await;

    let resume = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;
        assert_eq!(cluster.job(id).await["status"], "queued");
        assert_eq!(cluster.post(0, "/v1/workers/w1/resume", "").await.ok()["paused"], false);
    };
    let (grants, ()) = tokio::join!(claim(&cluster, "w1", json!({ "wait_ms": 25_000 })), resume);

    assert_eq!(grants[0]["job"]["id"], id);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn evict_live_worker_requires_force_and_lists_lost_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/workers/w1", "{}").await.ok();
    let id = cluster.submit(JOB).await;
    assert_eq!(claim(&cluster, "w1", json!({})).await.len(), 1);

    let unforced = cluster.post(0, "/v1/workers/w1/evict", "").await;
    let forced = cluster.post(0, "/v1/workers/w1/evict", r#"{"force": true}"#).await;

    unforced.assert_error(409, "conflict");
    assert_eq!(forced.ok(), json!({ "id": "w1", "removed": true, "lost": [id] }));
    assert_eq!(cluster.get(0, "/v1/workers").await.ok()["workers"], json!([]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_with_named_resources_describes_the_job_and_its_failures() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 0, "resources": {"gpu": 0.5}, "tenant": "acme", "retries": 3}"#).await;
    let with_gpu = json!({ "named_resources": { "gpu": [0.5] } });

    // Only a worker with the resource gets the job.
    assert!(claim(&cluster, "cpu", json!({})).await.is_empty());
    let grant = claim(&cluster, "gpu", with_gpu.clone()).await.remove(0);
    assert_eq!(grant["job"]["resources"], json!({ "gpu": 0.5 }));
    assert_eq!(grant["job"]["tenant"], "acme");
    assert_eq!(grant["job"]["failures"], 0);
    assert_eq!(grant["job"]["retries"], 3);
    assert_eq!(grant["job"]["scheduled_at"], cluster.job(id).await["received_at"]);

    // The next grant counts the failure.
    finish(&cluster, &grant, json!({ "outcome": "failure", "fail_reason": "odd", "delay_ms": 0 })).await;
    assert_eq!(claim(&cluster, "gpu", with_gpu).await[0]["job"]["failures"], 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn release_with_delay_limit_blocks_the_group() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 0, "limits": ["smtp:5"]}"#).await;
    let lease = claim(&cluster, "w1", json!({})).await[0]["lease"].number();

    let release = json!({ "do": "release", "delay_limit": { "name": "smtp", "delay_ms": 600_000 } });
    cluster.call_lease(id, lease, release).await;

    assert!(claim(&cluster, "w1", json!({})).await.is_empty());
    assert!(cluster.get(0, "/v1/limits/smtp").await.ok()["blocked_until"].is_u64());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_settled_jobs_ignores_their_start_and_returns_those_that_settle() {
    let cluster = TestCluster::formed(1).await;
    let first = cluster.submit(JOB).await;
    let second = cluster.submit(JOB).await;
    let path = format!("/v1/jobs?ids={first},{second}&status=success,buried&fields=id&wait_ms=25000");

    let start_both_and_finish_second = async {
        cluster.wait_for_metric(0, "raftq_waiting_for_jobs 1").await;
        let grants = claim(&cluster, "w1", json!({ "max": 2 })).await;
        finish(&cluster, &grants[1], success()).await;
    };
    let (response, ()) = tokio::join!(cluster.get(0, &path), start_both_and_finish_second);

    assert_eq!(response.ok()["jobs"], json!([{ "id": second }]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_heartbeats_are_committed_before_their_responses() {
    let cluster = TestCluster::formed(1).await;
    let heartbeat = async |number: usize| cluster.put(0, &format!("/v1/workers/w{number}"), "{}").await.ok();
    join_all((0..20).map(heartbeat)).await;
    let before = proposed_requests(&cluster);

    join_all((0..20).map(heartbeat)).await;

    assert!(proposed_requests(&cluster) >= before + 20);
    cluster.end().await;
}
