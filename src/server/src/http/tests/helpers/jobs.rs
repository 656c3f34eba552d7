//! Shortcuts for a cluster of one node that requires no tokens.

use axum::http::Method;
use serde_json::{Value, json};

use super::ExpectJson;
use crate::http::tests::{TestCluster, TestResponse};

/// The report of a successful attempt.
pub fn success() -> Value {
    json!({ "outcome": "success" })
}

/// The report of a failure that must not be retried.
pub fn final_failure() -> Value {
    json!({ "outcome": "failure", "exit_code": 1, "retryable": false })
}

impl TestCluster {
    pub async fn post_json(&self, path: &str, body: &Value) -> TestResponse {
        self.post(0, path, &body.to_string()).await
    }

    pub async fn put_json(&self, path: &str, body: &Value) -> TestResponse {
        self.put(0, path, &body.to_string()).await
    }

    /// Sends a request with an idempotency key.
    pub async fn post_with_key(&self, path: &str, key: &str, body: &str) -> TestResponse {
        self.send(0, Method::POST, path, &[("idempotency-key", key)], body).await
    }

    /// Sends a request twice with one idempotency key, asserts that both succeed with the same body, and returns it.
    pub async fn post_twice(&self, path: &str, key: &str, body: &str) -> Value {
        let first = self.post_with_key(path, key, body).await.ok();
        let retried = self.post_with_key(path, key, body).await.ok();
        assert_eq!(retried, first, "{path} with the key {key}");
        first
    }

    /// Sends a submission and returns its results.
    pub async fn submit_json(&self, body: &Value) -> Value {
        self.post_json("/v1/jobs", body).await.ok()["results"].take()
    }

    /// Submits the jobs in one request, asserts that all are accepted, and returns their IDs.
    pub async fn submit_all(&self, specs: impl IntoIterator<Item = Value>) -> Vec<u64> {
        let specs: Vec<Value> = specs.into_iter().collect();
        self.submit_json(&json!({ "jobs": specs })).await.ids()
    }

    pub async fn job(&self, id: u64) -> Value {
        self.get(0, &format!("/v1/jobs/{id}")).await.ok()
    }

    /// Sends an action without a body, such as `cancel`, for one job.
    pub async fn job_action(&self, id: u64, action: &str) -> TestResponse {
        self.post(0, &format!("/v1/jobs/{id}/{action}"), "").await
    }

    pub async fn bulk(&self, request: &Value) -> Value {
        self.post_json("/v1/jobs/bulk", request).await.ok()
    }

    /// Sends a claim and returns its grants.
    pub async fn claim(&self, request: &str) -> Vec<Value> {
        self.post(0, "/v1/claim", request).await.ok()["jobs"].items().to_vec()
    }

    /// Claims and starts a job as the worker `w`, and returns the lease.
    pub async fn claim_and_start(&self, id: u64) -> u64 {
        let claim = json!({ "worker": { "id": "w" }, "ids": [id], "start": true });
        let response = self.post_json("/v1/claim", &claim).await.ok();
        response["jobs"][0]["lease"].as_u64().unwrap_or_else(|| panic!("cannot claim job {id}: {response}"))
    }

    /// Sends one item to `/v1/leases`, asserts that it succeeds, and returns its result.
    pub async fn call_lease(&self, id: u64, lease: u64, mut item: Value) -> Value {
        item["job"] = id.into();
        item["lease"] = lease.into();

        let mut response = self.post_json("/v1/leases", &json!({ "items": [item] })).await.ok();
        assert_eq!(response["results"][0]["ok"], true, "{response}");
        response["results"][0].take()
    }

    pub async fn finish(&self, id: u64, lease: u64, mut report: Value) {
        report["do"] = "finish".into();
        self.call_lease(id, lease, report).await;
    }

    /// Claims a job and finishes it with this report.
    pub async fn run(&self, id: u64, report: Value) {
        let lease = self.claim_and_start(id).await;
        self.finish(id, lease, report).await;
    }
}
