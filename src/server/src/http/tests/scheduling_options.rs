//! Rates, fairness, named resources and the facts of an attempt, as requests set them and responses show them.

use super::*;

#[tokio::test]
async fn submit_with_other_limits_applies_the_stricter_and_reports_differences() {
    let cluster = TestCluster::formed(1).await;

    let first = cluster.submit_json(&json!({ "body": "", "limits": ["smtp:100/s", "smtp:2"] })).await;
    let second = cluster.submit_json(&json!({ "body": "", "limits": ["smtp:3", "smtp:5/s"] })).await;

    assert_eq!(first[0].get("limit_differences"), None);
    assert_eq!(second[0]["limit_differences"], json!([{ "name": "smtp", "requested": "3", "actual": "2" }]));
    assert_eq!(cluster.get(0, "/v1/limits/smtp").await.ok()["rate"], "5/s");
    cluster.end().await;
}

#[tokio::test]
async fn set_limit_changes_only_the_given_fields() {
    let cluster = TestCluster::formed(1).await;
    let set_limit = async |body: &str| cluster.put(0, "/v1/limits/smtp", body).await;
    set_limit(r#"{"max": 3}"#).await.ok();

    let with_rate = set_limit(r#"{"rate": "5/s"}"#).await.ok();
    assert_eq!(with_rate, json!({ "name": "smtp", "max": 3, "running": 0, "rate": "5/s" }));

    let without_max = set_limit(r#"{"max": null}"#).await.ok();
    assert_eq!(without_max["rate"], "5/s");

    let delayed = set_limit(r#"{"delay_ms": 3600000}"#).await.ok();
    assert!(delayed["blocked_until"].is_u64(), "{delayed}");

    let cleared = set_limit(r#"{"rate": null, "delay_ms": 0}"#).await.ok();
    assert_eq!(cleared, json!({ "name": "smtp", "max": null, "running": 0 }));

    set_limit("{}").await.assert_invalid("max");
    set_limit(r#"{"rate": "fast"}"#).await.assert_invalid("rate");
    cluster.end().await;
}

#[tokio::test]
async fn set_queue_fair_keeps_the_pause() {
    let cluster = TestCluster::formed(1).await;
    cluster.put(0, "/v1/queues/mail", r#"{"paused": true, "fair": false}"#).await.ok();

    let response = cluster.put(0, "/v1/queues/mail", r#"{"fair": true}"#).await;

    assert_eq!(response.ok(), json!({ "name": "mail", "paused": true, "fair": true }));
    // Unlike the pause, this setting needs a specific queue.
    cluster.put(0, "/v1/queues/*", r#"{"fair": true}"#).await.assert_error(400, "invalid");
    cluster.end().await;
}

#[tokio::test]
async fn edit_resources_merges_amounts_and_keeps_the_tenant() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": "", "tenant": "acme", "resources": {"gpu": 1, "license": 2}}"#).await;

    cluster.patch(0, &format!("/v1/jobs/{id}"), r#"{"resources": {"gpu": 0.5, "license": null}}"#).await.ok();

    let job = cluster.job(id).await;
    assert_eq!(job["resources"], json!({ "gpu": 0.5 }));
    assert_eq!(job["tenant"], "acme");
    cluster.end().await;
}

#[tokio::test]
async fn submit_with_gpus_in_needs_names_the_right_field() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.post(0, "/v1/jobs", r#"{"body": "", "needs": {"gpus": 1}}"#).await;

    response.assert_contains("resources.gpu");
    cluster.end().await;
}

#[tokio::test]
async fn finish_with_long_malformed_error_records_the_failure() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": ""}"#).await;
    let lease = cluster.claim_and_start(id).await;
    // The request is built as text, because a Rust string cannot hold the lone surrogate.
    let error = format!(r#""\ud83d{}""#, "x".repeat(5_000));
    let request = format!(
        r#"{{"items": [{{"job": {id}, "lease": {lease}, "do": "finish", "outcome": "failure", "exit_code": 1,
                        "retryable": false, "error": {error}}}]}}"#
    );

    let response = cluster.post(0, "/v1/leases", &request).await.ok();

    assert_eq!(response["results"][0]["ok"], true, "{response}");
    let job = cluster.job(id).await;
    assert_eq!(job["ops"][0]["history"][0]["error"], format!("\u{fffd}{}...", "x".repeat(4_090)));

    // The job has not ended, but a filter on `ended_at` uses the time of the failure.
    assert_eq!(job["ended_at"], Value::Null);
    assert_eq!(cluster.get(0, "/v1/jobs?filter=ended_at%3E0").await.ok()["jobs"][0]["id"], id);
    cluster.end().await;
}

#[tokio::test]
async fn finish_from_released_worker_shows_the_signal_as_a_number() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": ""}"#).await;

    cluster.run(id, json!({ "outcome": "failure", "fail_reason": "signal", "error": "ended by signal 11" })).await;

    let job = cluster.job(id).await;
    assert_eq!(job["signal"], 11);
    assert_eq!(job["ops"][0]["signal"], 11);
    assert_eq!(job["ops"][0]["history"][0]["signal"], 11);
    cluster.end().await;
}
