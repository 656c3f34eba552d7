//! Submissions whose unique key belongs to another job.

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Submits one job and returns its result.
async fn submit(cluster: &TestCluster, spec: &Value) -> Value {
    cluster.submit_json(spec).await[0].take()
}

#[tokio::test]
async fn resubmit_failed_job_with_delay_waits_for_the_new_time() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": "a", "unique": "nightly"}"#).await;
    cluster.run(id, final_failure()).await;

    let spec = json!({ "body": "a", "unique": "nightly", "delay_ms": 8 * HOUR_MS, "on_conflict": "retry_failed" });
    let result = submit(&cluster, &spec).await;

    assert_eq!(result, json!({ "ok": true, "id": id, "existed": true, "outcome": "retried" }));
    assert_eq!(cluster.job(id).await["status"], "delayed");
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_with_keep_leaves_failed_job_and_reports_only_real_differences() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": "a", "unique": "key"}"#).await;
    cluster.run(id, final_failure()).await;

    let result = submit(&cluster, &json!({ "body": "b", "unique": "key", "on_conflict": "keep" })).await;

    assert_eq!(result["outcome"], "existing");
    assert_eq!(result["differs"], json!(["body"]));
    assert_eq!(cluster.job(id).await["suspended"], "failed");
    cluster.end().await;
}

#[tokio::test]
async fn submit_batch_with_skip_succeeded_runs_each_key_once() {
    let cluster = TestCluster::formed(1).await;
    let batch = json!({ "on_conflict": "skip_succeeded", "jobs": [{ "body": "a", "unique": "a" }, { "body": "b" }] });

    // The policy is invalid for a job without a key.
    let first = cluster.submit_json(&batch).await;
    assert_eq!(first[1]["error"]["details"]["field"], "on_conflict");
    cluster.run(first[0]["id"].number(), success()).await;

    let second = cluster.submit_json(&batch).await;
    assert_eq!(second[0]["id"], first[0]["id"]);
    assert_eq!(second[0]["outcome"], "existing");
    cluster.end().await;
}

fn debounced(body: &str, delay_ms: u64) -> Value {
    json!({ "body": body, "unique": "page", "delay_ms": delay_ms, "on_conflict": "replace" })
}

#[tokio::test]
async fn debounce_replaces_waiting_job_but_not_started_job() {
    let cluster = TestCluster::formed(1).await;
    let id = submit(&cluster, &debounced("old", HOUR_MS)).await["id"].number();

    let while_waiting = submit(&cluster, &debounced("new", 0)).await;
    assert_eq!(while_waiting, json!({ "ok": true, "id": id, "existed": true, "outcome": "replaced" }));
    let job = cluster.job(id).await;
    assert_eq!(job["ops"][0]["body"], "new");
    assert_eq!(job["status"], "queued");

    cluster.claim_and_start(id).await;
    let while_running = submit(&cluster, &debounced("newest", 0)).await;
    assert_eq!(while_running["outcome"], "created");
    cluster.end().await;
}

#[tokio::test]
async fn debounce_job_of_other_user_leaves_it_unchanged() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let bob = cluster.token("bob", &["submit"], &[]).await;
    let spec = |body: &str| json!({ "body": body, "unique": "page", "on_conflict": "replace" }).to_string();
    let id = cluster.submit_as(&ann, &spec("ann")).await;

    let response = cluster.post_as(&bob, "/v1/jobs", &spec("bob")).await;

    assert_ne!(response.json()["results"][0]["outcome"], "replaced");
    assert_eq!(cluster.get_as(&ann, &format!("/v1/jobs/{id}")).await.ok()["ops"][0]["body"], "ann");
    cluster.end().await;
}

/// A job that holds its key only until it starts.
fn until_start() -> Value {
    json!({ "body": "", "unique": "index", "unique_until": "start" })
}

#[tokio::test]
async fn submit_until_start_with_dependent_makes_it_wait_for_the_new_job() {
    let cluster = TestCluster::formed(1).await;
    let running = submit(&cluster, &until_start()).await["id"].number();
    cluster.claim_and_start(running).await;
    let dependent = json!({ "body": "", "depends": [[-1, ["success"]]] });

    let results = cluster.submit_json(&json!({ "jobs": [until_start(), dependent] })).await;

    assert_eq!(results[0]["outcome"], "created");
    assert_eq!(cluster.job(results[1]["id"].number()).await["blocked_by"][0]["id"], results[0]["id"]);
    cluster.end().await;
}

#[tokio::test]
async fn submit_until_start_beside_many_running_jobs_creates_a_job() {
    let cluster = TestCluster::formed(1).await;

    for running in 0..11 {
        let result = submit(&cluster, &until_start()).await;

        assert_eq!(result["outcome"], "created", "beside {running} running jobs");
        cluster.claim_and_start(result["id"].number()).await;
    }
    cluster.end().await;
}

#[tokio::test]
async fn submit_until_start_after_first_job_finished_returns_the_waiting_job() {
    let cluster = TestCluster::formed(1).await;
    let first = submit(&cluster, &until_start()).await["id"].number();
    let lease = cluster.claim_and_start(first).await;
    let waiting = submit(&cluster, &until_start()).await["id"].number();
    cluster.finish(first, lease, success()).await;

    let result = submit(&cluster, &until_start()).await;

    assert_eq!(result, json!({ "ok": true, "id": waiting, "existed": true, "outcome": "existing" }));
    cluster.end().await;
}
