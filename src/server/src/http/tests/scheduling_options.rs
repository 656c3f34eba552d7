//! Rates, fairness, named resources and the facts of an attempt, as requests set them and responses show them.

use serde_json::json;

use super::*;

#[tokio::test]
async fn submit_with_other_limits_reports_differences_and_keeps_the_group() {
    let cluster = TestCluster::single_at_newest_level().await;
    let first = cluster.submit_json(&json!({ "body": "", "limits": ["smtp:100/m"] })).await;
    assert_eq!(first[0].get("limit_differences"), None);

    let second = cluster.submit_json(&json!({ "body": "", "limits": ["smtp:3", "smtp:5/s"] })).await;
    let expected = json!([
        { "name": "smtp", "requested": "3", "actual": null },
        { "name": "smtp", "requested": "5/s", "actual": "100/m" },
    ]);
    assert_eq!(second[0]["limit_differences"], expected);
    assert_eq!(cluster.get(0, "/v1/limits/smtp").await.ok()["rate"], "100/m");
    cluster.end().await;
}

#[tokio::test]
async fn set_limit_changes_only_the_given_fields() {
    let cluster = TestCluster::single_at_newest_level().await;
    let put = async |body| cluster.put(0, "/v1/limits/smtp", body).await;
    put(r#"{"max": 3}"#).await.ok();
    assert_eq!(put(r#"{"rate": "5/s"}"#).await.ok(), json!({ "name": "smtp", "max": 3, "running": 0, "rate": "5/s" }));
    assert_eq!(put(r#"{"max": null}"#).await.ok()["rate"], "5/s");
    assert!(put(r#"{"delay_ms": 3600000}"#).await.ok()["blocked_until"].is_u64());
    assert_eq!(
        put(r#"{"rate": null, "delay_ms": 0}"#).await.ok(),
        json!({ "name": "smtp", "max": null, "running": 0 })
    );
    for (body, field) in [("{}", "max"), (r#"{"rate": "fast"}"#, "rate")] {
        assert_eq!(put(body).await.json()["error"]["details"]["field"], field, "{body}");
    }
    cluster.end().await;
}

#[tokio::test]
async fn set_queue_fair_keeps_the_pause() {
    let cluster = TestCluster::single_at_newest_level().await;
    cluster.put(0, "/v1/queues/mail", r#"{"paused": true, "fair": false}"#).await.ok();
    let response = cluster.put(0, "/v1/queues/mail", r#"{"fair": true}"#).await.ok();
    assert_eq!(response, json!({ "name": "mail", "paused": true, "fair": true }));
    assert_eq!(cluster.put(0, "/v1/queues/*", r#"{"fair": true}"#).await.code(), "invalid");
    cluster.end().await;
}

#[tokio::test]
async fn edit_resources_merges_amounts_and_keeps_the_tenant() {
    let cluster = TestCluster::single_at_newest_level().await;
    let spec = json!({ "body": "", "tenant": "acme", "resources": { "gpu": 1, "license": 2 } });
    let id = &cluster.submit_json(&spec).await[0]["id"];
    let patch = r#"{"resources": {"gpu": 0.5, "license": null}}"#;
    cluster.send(0, Method::PATCH, &format!("/v1/jobs/{id}"), &[], patch).await.ok();

    let job = cluster.job_json(id).await;
    assert_eq!((&job["resources"], &job["tenant"]), (&json!({ "gpu": 0.5 }), &json!("acme")));
    let misplaced = cluster.post(0, "/v1/jobs", r#"{"body": "", "needs": {"gpus": 1}}"#).await;
    assert!(misplaced.text.contains("resources.gpu"), "{}", misplaced.text);
    cluster.end().await;
}

#[tokio::test]
async fn finish_with_long_malformed_error_records_the_failure() {
    let cluster = TestCluster::single_at_newest_level().await;
    let id = &cluster.submit_json(&json!({ "body": "" })).await[0]["id"];
    let error = format!(r#""\ud83d{}""#, "x".repeat(5_000));
    cluster.run_job(id, &format!(r#"{}, "error": {error}"#, conflicts::FAILURE)).await;

    let job = cluster.job_json(id).await;
    assert_eq!(job["ops"][0]["history"][0]["error"], format!("\u{fffd}{}...", "x".repeat(4_090)));
    let failed = cluster.get(0, "/v1/jobs?filter=ended_at%3E0").await.ok();
    assert_eq!((&failed["jobs"][0]["id"], &job["ended_at"]), (id, &Value::Null));
    cluster.end().await;
}

#[tokio::test]
async fn finish_from_released_worker_shows_the_signal_as_a_number() {
    let cluster = TestCluster::single_at_newest_level().await;
    let id = &cluster.submit_json(&json!({ "body": "" })).await[0]["id"];
    cluster.run_job(id, r#""outcome": "failure", "fail_reason": "signal", "error": "ended by signal 11""#).await;

    let job = cluster.job_json(id).await;
    assert_eq!([&job["signal"], &job["ops"][0]["signal"], &job["ops"][0]["history"][0]["signal"]], [&json!(11); 3]);
    cluster.end().await;
}
