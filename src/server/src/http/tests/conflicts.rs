//! Submissions whose unique key belongs to another job.

use raftq_types::feature_level::FeatureLevel;
use serde_json::json;

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Shortcuts for tests on a cluster of one node.
impl TestCluster {
    pub(super) async fn single_at_newest_level() -> Self {
        let cluster = Self::formed(1).await;
        let node = cluster.nodes[0].node.as_ref().expect("the node runs");
        cluster.until("the newest level", async || node.feature_level() == FeatureLevel::NEWEST).await;
        cluster
    }

    pub(super) async fn job_json(&self, id: &Value) -> Value {
        self.get(0, &format!("/v1/jobs/{id}")).await.ok()
    }

    /// Claims and starts a job, and returns its lease.
    pub(super) async fn start_job(&self, id: &Value) -> Value {
        let claim = json!({ "worker": { "id": "w" }, "ids": [id], "start": true });
        let mut response = self.post(0, "/v1/claim", &claim.to_string()).await.ok();
        assert!(response["jobs"][0]["lease"].is_u64(), "{response}");
        response["jobs"][0]["lease"].take()
    }

    /// Finishes a job. `fields` is the JSON text of the outcome and the report, without braces.
    pub(super) async fn finish_job(&self, id: &Value, lease: &Value, fields: &str) {
        let body = format!(r#"{{"items": [{{"job": {id}, "lease": {lease}, "do": "finish", {fields}}}]}}"#);
        let response = self.post(0, "/v1/leases", &body).await.ok();
        assert_eq!(response["results"][0]["ok"], true, "{response}");
    }

    pub(super) async fn run_job(&self, id: &Value, fields: &str) {
        self.finish_job(id, &self.start_job(id).await, fields).await;
    }
}

pub(super) const SUCCESS: &str = r#""outcome": "success""#;
pub(super) const FAILURE: &str = r#""outcome": "failure", "exit_code": 1, "retryable": false"#;

#[tokio::test]
async fn resubmit_failed_job_with_delay_waits_for_the_new_time() {
    let cluster = TestCluster::single_at_newest_level().await;
    let first = &cluster.submit_json(&json!({ "body": "a", "unique": "nightly" })).await[0];
    cluster.run_job(&first["id"], FAILURE).await;

    let spec = json!({ "body": "a", "unique": "nightly", "delay_ms": 8 * HOUR_MS, "on_conflict": "retry_failed" });
    let again = &cluster.submit_json(&spec).await[0];
    assert_eq!(*again, json!({ "ok": true, "id": first["id"], "existed": true, "outcome": "retried" }));
    assert_eq!(cluster.job_json(&first["id"]).await["status"], "delayed");
    cluster.end().await;
}

#[tokio::test]
async fn resubmit_without_policy_keeps_failed_job_and_reports_only_real_differences() {
    let cluster = TestCluster::single_at_newest_level().await;
    let first = &cluster.submit_json(&json!({ "body": "a", "unique": "key" })).await[0];
    cluster.run_job(&first["id"], FAILURE).await;

    let again = &cluster.submit_json(&json!({ "body": "b", "unique": "key" })).await[0];
    assert_eq!((&again["outcome"], &again["differs"]), (&json!("existing"), &json!(["body"])));
    assert_eq!(cluster.job_json(&first["id"]).await["suspended"], "failed");
    cluster.end().await;
}

#[tokio::test]
async fn submit_batch_with_skip_succeeded_runs_each_key_once() {
    let cluster = TestCluster::single_at_newest_level().await;
    let batch = json!({ "on_conflict": "skip_succeeded", "jobs": [{ "body": "a", "unique": "a" }, { "body": "b" }] });
    let first = cluster.submit_json(&batch).await;
    assert_eq!(first[1]["error"]["details"]["field"], "on_conflict");
    cluster.run_job(&first[0]["id"], SUCCESS).await;

    let again = cluster.submit_json(&batch).await;
    assert_eq!((&again[0]["id"], &again[0]["outcome"]), (&first[0]["id"], &json!("existing")));
    cluster.end().await;
}

#[tokio::test]
async fn debounce_replaces_waiting_job_but_not_started_job() {
    let cluster = TestCluster::single_at_newest_level().await;
    let spec =
        |body, delay_ms| json!({ "body": body, "unique": "page", "delay_ms": delay_ms, "on_conflict": "replace" });
    let first = &cluster.submit_json(&spec("old", HOUR_MS)).await[0];

    let second = &cluster.submit_json(&spec("new", 0)).await[0];
    assert_eq!(*second, json!({ "ok": true, "id": first["id"], "existed": true, "outcome": "replaced" }));
    let job = cluster.job_json(&first["id"]).await;
    assert_eq!((&job["ops"][0]["body"], &job["status"]), (&json!("new"), &json!("queued")));

    cluster.start_job(&first["id"]).await;
    assert_eq!(cluster.submit_json(&spec("newest", 0)).await[0]["outcome"], "created");
    cluster.end().await;
}

#[tokio::test]
async fn debounce_job_of_other_user_leaves_it_unchanged() {
    let cluster = SecuredCluster::start(1).await;
    let (ann, bob) = (cluster.token("ann", &["submit"], &[]).await, cluster.token("bob", &["submit"], &[]).await);
    let spec = |body| json!({ "body": body, "unique": "page", "on_conflict": "replace" }).to_string();
    let first = cluster.request(&ann, Method::POST, "/v1/jobs", &spec("ann")).await.ok();

    let second = cluster.request(&bob, Method::POST, "/v1/jobs", &spec("bob")).await.json();
    assert_ne!(second["results"][0]["outcome"], "replaced");
    let path = format!("/v1/jobs/{}", first["results"][0]["id"]);
    assert_eq!(cluster.request(&ann, Method::GET, &path, "").await.ok()["ops"][0]["body"], "ann");
    cluster.end().await;
}

fn until_start() -> Value {
    json!({ "body": "", "unique": "index", "unique_until": "start" })
}

#[tokio::test]
async fn submit_until_start_with_dependent_makes_it_wait_for_the_new_job() {
    let cluster = TestCluster::single_at_newest_level().await;
    let running = &cluster.submit_json(&until_start()).await[0];
    cluster.start_job(&running["id"]).await;

    let dependent = json!({ "body": "", "depends": [[-1, ["success"]]] });
    let results = cluster.submit_json(&json!({ "jobs": [until_start(), dependent] })).await;
    assert_eq!(results[0]["outcome"], "created");
    assert_eq!(cluster.job_json(&results[1]["id"]).await["blocked_by"][0]["id"], results[0]["id"]);
    cluster.end().await;
}

#[tokio::test]
async fn submit_until_start_beside_many_running_jobs_creates_a_job() {
    let cluster = TestCluster::single_at_newest_level().await;
    for _ in 0..11 {
        let result = &cluster.submit_json(&until_start()).await[0];
        assert_eq!(result["outcome"], "created");
        cluster.start_job(&result["id"]).await;
    }
    cluster.end().await;
}

#[tokio::test]
async fn submit_until_start_after_first_job_finished_returns_the_waiting_job() {
    let cluster = TestCluster::single_at_newest_level().await;
    let first = &cluster.submit_json(&until_start()).await[0];
    let lease = cluster.start_job(&first["id"]).await;
    let second = &cluster.submit_json(&until_start()).await[0];
    cluster.finish_job(&first["id"], &lease, SUCCESS).await;

    let third = &cluster.submit_json(&until_start()).await[0];
    assert_eq!(*third, json!({ "ok": true, "id": second["id"], "existed": true, "outcome": "existing" }));
    cluster.end().await;
}
