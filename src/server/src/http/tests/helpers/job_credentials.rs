//! Claims commands as `raftq worker` does, to obtain their credentials.

use axum::http::Method;
use raftq_common::token::{Secret, SigningKey, format_public_key};
use serde_json::{Value, json};

use super::{ExpectJson, SecuredCluster, bearer, success};

pub struct RunningCommand {
    pub job: u64,
    pub lease: u64,
    pub credential: Secret,
}

impl SecuredCluster {
    /// Submits a command to the queue `q`, and starts it as the administrator.
    pub async fn start_command(&self, submitter: &Secret) -> RunningCommand {
        let job = self.submit_as(submitter, r#"{"shell":"true","queue":"q"}"#).await;
        self.claim_command(&self.admin, job).await
    }

    pub async fn claim_command(&self, worker: &Secret, job: u64) -> RunningCommand {
        let (grant, credential) = self.claim_with_key(worker, job).await;
        assert_eq!(grant["needs_credential"], true, "{grant}");
        RunningCommand { job, lease: grant["lease"].number(), credential }
    }

    /// Returns the grant, and a credential that is signed whether or not the grant asks for one.
    pub async fn claim_with_key(&self, worker: &Secret, job: u64) -> (Value, Secret) {
        let key = SigningKey::draw();
        let authorization = bearer(worker);
        let public_key = format_public_key(&key.public_key());
        let headers = [("authorization", authorization.as_str()), ("raftq-credential-key", public_key.as_str())];
        let claim = json!({ "worker": { "id": "w" }, "ids": [job], "start": true, "lease_ms": 3_600_000 });

        let response = self.send(self.leader(), Method::POST, "/v1/claim", &headers, &claim.to_string()).await.ok();
        let grant = &response["jobs"][0];
        (grant.clone(), key.sign(&format!("job-{job}-{}", grant["lease"])))
    }

    /// Reports the success of a command that the administrator holds. Returns `[true, ID]` or `[false, ERROR]` for each child.
    pub async fn finish_command(&self, command: &RunningCommand, children: &[Value]) -> Value {
        let mut report = success();
        report["jobs"] = children.into();
        self.report(command, report).await;
        self.get_as(&self.admin, &format!("/v1/jobs/{}", command.job)).await.ok()["ops"][0]["result"]["jobs"].take()
    }

    pub async fn release_command(&self, command: &RunningCommand) {
        self.report(command, json!({ "do": "release" })).await;
    }

    /// Makes a lease call as the administrator, by default a finish.
    pub async fn report(&self, command: &RunningCommand, mut item: Value) {
        item["do"] = item["do"].as_str().unwrap_or("finish").to_owned().into();
        item["job"] = command.job.into();
        item["lease"] = command.lease.into();

        let response = self.post_json_as(&self.admin, "/v1/leases", &json!({ "items": [item] })).await.ok();
        assert_eq!(response["results"][0]["ok"], true, "{response}");
    }

    /// Lets the token expire, and waits until the leader rejects it.
    pub async fn expire(&self, secret: &Secret) {
        self.revoke_at(secret, self.node(self.leader()).clock().wall_ms() + 1).await;
        self.until("the token to expire", async || self.get_as(secret, "/v1/auth").await.status == 401).await;
    }
}
