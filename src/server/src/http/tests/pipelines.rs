//! Cancels with dependents, retries and holds by selection, and failures that block other jobs.

use raftq_types::feature_level::FeatureLevel;
use serde_json::json;

use super::*;

/// Starts a single node and waits until it has the newest feature level.
pub async fn newest_cluster() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    let is_newest = async || cluster.get(0, "/v1/cluster").await.ok()["feature_level"] == FeatureLevel::NEWEST.0;
    cluster.until("the newest level", is_newest).await;
    cluster
}

/// Claims the job and finishes it with this report.
pub async fn run_job(cluster: &TestCluster, id: u64, mut report: Value) {
    let claim = json!({ "worker": { "id": "w" }, "ids": [id], "start": true });
    report["lease"] = cluster.post(0, "/v1/claim", &claim.to_string()).await.ok()["jobs"][0]["lease"].clone();
    (report["job"], report["do"]) = (id.into(), "finish".into());
    let response = cluster.post(0, "/v1/leases", &json!({ "items": [report] }).to_string()).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

async fn submit_failed(cluster: &TestCluster, stderr: &str) -> u64 {
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let report = json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 1, "stderr": stderr });
    run_job(cluster, id, report).await;
    id
}

async fn submit_held(cluster: &TestCluster) -> u64 {
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.post(0, &format!("/v1/jobs/{id}/bury"), "").await.ok();
    id
}

async fn submit_after(cluster: &TestCluster, id: u64) -> u64 {
    cluster.submit(&json!({ "kind": "x", "depends": [[id, ["success"]]] }).to_string()).await
}

async fn bulk(cluster: &TestCluster, request: Value) -> Value {
    cluster.post(0, "/v1/jobs/bulk", &request.to_string()).await.ok()
}

/// Sends a request twice with one idempotency key, and checks that the responses are equal.
async fn post_twice(cluster: &TestCluster, path: &str, key: &str, body: &str) -> Value {
    let headers = [("idempotency-key", key)];
    let first = cluster.send(0, Method::POST, path, &headers, body).await.ok();
    assert_eq!(cluster.send(0, Method::POST, path, &headers, body).await.ok(), first);
    first
}

async fn field(cluster: &TestCluster, id: u64, name: &str) -> Value {
    cluster.get(0, &format!("/v1/jobs/{id}?fields={name}")).await.ok()[name].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_with_dependents_lists_them_for_retry_and_undo() {
    let cluster = newest_cluster().await;
    let first = cluster.submit(r#"{"kind": "x"}"#).await;
    let second = submit_after(&cluster, first).await;
    let third = submit_after(&cluster, second).await;
    let request = json!({ "do": "cancel", "select": { "ids": [first] } });
    let dry_run = bulk(&cluster, json!({ "do": "cancel", "select": { "ids": [first] }, "dry_run": true })).await;
    assert_eq!((&dry_run["matched"], &dry_run["dependents"]), (&json!(1), &json!([second, third])));
    for (path, key, body) in [
        (format!("/v1/jobs/{first}/cancel"), "test/1", String::new()),
        ("/v1/jobs/bulk".to_owned(), "test/2", request.to_string()),
    ] {
        assert_eq!(post_twice(&cluster, &path, key, &body).await["dependents"], json!([second, third]), "{path}");
        assert_eq!(field(&cluster, third, "status").await, "canceled");
        let undo = bulk(&cluster, json!({ "do": "kick", "select": { "ids": [first, second, third] } })).await;
        assert_eq!(undo["changed"], 3, "{undo}");
        assert_eq!(field(&cluster, third, "status").await, "blocked");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_by_selection_never_lifts_hold() {
    let cluster = newest_cluster().await;
    let (held, failed) = (submit_held(&cluster).await, submit_failed(&cluster, "no").await);
    assert_eq!(field(&cluster, failed, "suspended").await, "failed");
    for changed in [1, 0] {
        let response = bulk(&cluster, json!({ "do": "retry", "select": { "status": "buried" } })).await;
        assert_eq!((&response["changed"], &response["skipped_on_hold"]), (&json!(changed), &json!(1)));
    }
    assert_eq!(field(&cluster, held, "wait_reasons").await[0]["code"], "on_hold");
    assert_eq!(cluster.post(0, &format!("/v1/jobs/{held}/retry"), "").await.ok()["job"]["status"], "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unhold_with_failed_job_lifts_only_holds() {
    let cluster = newest_cluster().await;
    let (failed, held) = (submit_failed(&cluster, "no").await, submit_held(&cluster).await);
    let request = json!({ "do": "unhold", "select": { "ids": [failed, held] } }).to_string();
    let response = post_twice(&cluster, "/v1/jobs/bulk", "test/1", &request).await;
    assert_eq!([&response["results"][0]["changed"], &response["results"][1]["changed"]], [false, true]);
    submit_held(&cluster).await;
    assert_eq!(bulk(&cluster, json!({ "do": "unhold", "select": {} })).await["matched"], 1);
    assert_eq!(field(&cluster, failed, "suspended").await, "failed");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kick_of_only_holds_continues_after_retried_request() {
    let cluster = newest_cluster().await;
    submit_held(&cluster).await;
    let last = submit_held(&cluster).await;
    let first = post_twice(&cluster, "/v1/jobs/bulk", "test/1", r#"{"do": "kick", "select": {}, "limit": 1}"#).await;
    assert_eq!(first["changed"], 1, "{first}");
    bulk(&cluster, json!({ "do": "kick", "select": {}, "after": first["next"] })).await;
    assert_eq!(field(&cluster, last, "status").await, "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_sort_by_blocked_jobs_and_exclude_holds() {
    let cluster = newest_cluster().await;
    let blocking = submit_failed(&cluster, "no table").await;
    let dependent = submit_after(&cluster, blocking).await;
    submit_after(&cluster, dependent).await;
    submit_failed(&cluster, "refused 1").await;
    submit_failed(&cluster, "\u{1b}[31mre\u{1b}[0mfused 2\n::raftq progress 1\n").await;
    let held = submit_failed(&cluster, "refused 3").await;
    cluster.post(0, &format!("/v1/jobs/{held}/bury"), "").await.ok();

    let response = cluster.get(0, "/v1/failures").await.ok();
    let groups = response["groups"].as_array().expect("a list");
    let summary = groups.iter().map(|group| json!([group["error_line"], group["count"], group["blocks"]]));
    assert_eq!(summary.collect::<Value>(), json!([["no table", 1, 2], ["refused 2", 2, 0]]));
    let selected = bulk(&cluster, json!({ "do": "cancel", "select": groups[1]["select"], "dry_run": true })).await;
    assert_eq!(selected["matched"], 2);
    let found = cluster.get(0, "/v1/jobs?words=refused").await.ok();
    assert_eq!(found["jobs"].as_array().map(Vec::len), Some(3), "{found}");
    cluster.end().await;
}
