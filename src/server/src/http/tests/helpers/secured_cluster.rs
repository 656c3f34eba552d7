//! A cluster that requires tokens, and requests that carry one.

use std::ops::{Deref, DerefMut};

use axum::http::Method;
use raftq_api::TokenRequest;
use raftq_common::token::Secret;
use raftq_types::command::Command;
use serde_json::{Value, json};

use super::ExpectJson;
use crate::http::tests::{TestCluster, TestResponse};

/// Builds the request body that creates a token with this secret.
pub fn token_request(secret: &Secret, name: &str, roles: &[&str], queues: &[&str]) -> Value {
    let sha256: String = secret.digest().iter().map(|byte| format!("{byte:02x}")).collect();
    json!({ "id": secret.id(), "name": name, "roles": roles, "queues": queues, "sha256": sha256 })
}

/// The value of the `authorization` header for this token.
pub fn bearer(secret: &Secret) -> String {
    format!("Bearer {}", secret.reveal())
}

/// A cluster that requires tokens. The methods of [`TestCluster`] send anonymous requests.
pub struct SecuredCluster {
    cluster: TestCluster,
    /// The token of the administrator `root`.
    pub admin: Secret,
}

impl Deref for SecuredCluster {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.cluster
    }
}

impl DerefMut for SecuredCluster {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.cluster
    }
}

impl SecuredCluster {
    pub async fn start(size: u64) -> Self {
        let cluster = TestCluster::formed(size).await;

        // The API lets no anonymous client create the first token.
        let secured = Self { cluster, admin: Secret::draw() };
        secured.propose_token(token_request(&secured.admin, "root", &["admin"], &[])).await;

        secured.set_auth_mode("require").await;
        for at in 0..secured.nodes.len() {
            let requires_token = async || secured.get(at, "/v1/jobs").await.status == 401;
            secured.until("every node to require tokens", requires_token).await;
        }
        secured
    }

    /// Creates a token. Without queues, the token is valid for all queues.
    pub async fn token(&self, name: &str, roles: &[&str], queues: &[&str]) -> Secret {
        let secret = Secret::draw();
        self.create_token(&token_request(&secret, name, roles, queues)).await;
        secret
    }

    pub async fn create_token(&self, request: &Value) {
        self.post_json_as(&self.admin, "/v1/tokens", request).await.ok();
    }

    /// Creates a token directly in the log, without the API.
    pub async fn propose_token(&self, request: Value) {
        let request: TokenRequest = serde_json::from_str(&request.to_string()).expect("the request is well-formed");
        self.propose(Command::Token(request.try_into().expect("the request is valid"))).await;
    }

    /// Returns the new secret. The old one stays valid for an hour.
    pub async fn renew(&self, old: &Secret) -> Secret {
        let new = Secret::draw();
        self.try_renew(old, &new).await.ok();
        new
    }

    pub async fn try_renew(&self, old: &Secret, new: &Secret) -> TestResponse {
        let request = json!({ "id": new.id(), "sha256": new.hexadecimal_digest(), "overlap_ms": 3_600_000 });
        self.post_json_as(&self.admin, &format!("/v1/tokens/{}/renew", old.id()), &request).await
    }

    pub async fn revoke(&self, secret: &Secret) {
        self.post_as(&self.admin, &format!("/v1/tokens/{}/revoke", secret.id()), "").await.ok();
    }

    pub async fn revoke_at(&self, secret: &Secret, at_ms: u64) {
        let path = format!("/v1/tokens/{}/revoke", secret.id());
        self.post_json_as(&self.admin, &path, &json!({ "at": at_ms })).await.ok();
    }

    pub async fn set_auth_mode(&self, mode: &str) {
        self.put_as(&self.admin, "/v1/auth", &json!({ "mode": mode }).to_string()).await.ok();
    }

    /// Returns the denials that this node has recorded.
    pub async fn denials(&self, at: usize) -> Vec<Value> {
        self.request_at(at, &self.admin, Method::GET, "/v1/auth", "").await.ok()["refused"].items().to_vec()
    }

    /// Waits until the leader exports this sample, such as `raftq_waiting_claims 1`.
    pub async fn wait_for_metric_as_admin(&self, sample: &str) {
        let line = format!("{sample}\n");
        self.until(sample, async || self.get_as(&self.admin, "/metrics").await.text.contains(&line)).await;
    }

    /// Submits one job and returns its ID.
    pub async fn submit_as(&self, secret: &Secret, spec: &str) -> u64 {
        self.post_as(secret, "/v1/jobs", spec).await.ok()["results"].ids()[0]
    }

    pub async fn get_as(&self, secret: &Secret, path: &str) -> TestResponse {
        self.request(secret, Method::GET, path, "").await
    }

    pub async fn post_as(&self, secret: &Secret, path: &str, body: &str) -> TestResponse {
        self.request(secret, Method::POST, path, body).await
    }

    pub async fn post_json_as(&self, secret: &Secret, path: &str, body: &Value) -> TestResponse {
        self.post_as(secret, path, &body.to_string()).await
    }

    pub async fn put_as(&self, secret: &Secret, path: &str, body: &str) -> TestResponse {
        self.request(secret, Method::PUT, path, body).await
    }

    /// Sends a request to the leader.
    pub async fn request(&self, secret: &Secret, method: Method, path: &str, body: &str) -> TestResponse {
        self.request_at(self.leader(), secret, method, path, body).await
    }

    pub async fn request_at(&self, at: usize, secret: &Secret, method: Method, path: &str, body: &str) -> TestResponse {
        let authorization = bearer(secret);
        self.send(at, method, path, &[("authorization", authorization.as_str())], body).await
    }

    pub async fn end(self) {
        self.cluster.end().await;
    }
}
