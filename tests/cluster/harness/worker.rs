//! A scripted worker, which lets a test send each claim and lease call explicitly.

use std::time::Duration;

use serde_json::{Value, json};

use super::{
    client::{ATTEMPT, Call},
    session::{Session, merged},
};

/// A claimed job and its lease.
#[derive(Clone, Debug)]
pub struct Grant {
    pub job: u64,
    pub op: u64,
    pub lease: u64,
    pub lease_ms: u64,
    /// The job's entry in the claim response.
    pub raw: Value,
}

impl Grant {
    #[track_caller]
    pub fn read(claimed: &Value) -> Self {
        let number = |value: &Value| value.as_u64().unwrap_or_else(|| panic!("malformed grant: {claimed}"));
        Self {
            job: number(&claimed["job"]["id"]),
            op: number(&claimed["op"]["index"]),
            lease: number(&claimed["lease"]),
            lease_ms: number(&claimed["lease_ms"]),
            raw: claimed.clone(),
        }
    }

    /// Builds an item for `POST /v1/leases`.
    pub fn item(&self, verb: &str, more: Value) -> Value {
        merged(json!({"job": self.job, "lease": self.lease, "do": verb}), more)
    }
}

impl Session<'_> {
    /// Builds a claim for this pass's queue, with the additional fields in `more`.
    pub fn claim_body(&self, more: Value) -> Value {
        let worker = json!({"id": "tester", "host": "localhost", "pid": 1});
        merged(json!({"worker": worker, "queues": [self.queue], "max": 1}), more)
    }

    #[track_caller]
    pub fn claim_with(&self, more: Value) -> Vec<Grant> {
        let body = self.claim_body(more);
        let wait = Duration::from_millis(body["wait_ms"].as_u64().unwrap_or(0));
        let response = self.call(Call::post("/v1/claim", &body).within(ATTEMPT + wait)).ok();
        response["jobs"].as_array().expect("a claim returns a list").iter().map(Grant::read).collect()
    }

    /// Claims one job, if available.
    #[track_caller]
    pub fn claim(&self) -> Option<Grant> {
        self.claim_with(json!({})).pop()
    }

    /// Claims and starts one job. Panics if no job is available.
    #[track_caller]
    pub fn take(&self) -> Grant {
        self.claim_with(json!({"start": true})).pop().expect("there is something to claim")
    }

    /// Sends one lease call and returns its result.
    #[track_caller]
    pub fn lease(&self, item: Value) -> Value {
        let response = self.post("/v1/leases", &json!({"items": [item]})).ok();
        response["results"][0].clone()
    }

    /// Sends a lease call and asserts that the call succeeds.
    #[track_caller]
    pub fn lease_ok(&self, item: Value) -> Value {
        let result = self.lease(item.clone());
        assert_eq!(result["ok"], true, "{item} was refused: {result}");
        result
    }

    #[track_caller]
    pub fn start(&self, grant: &Grant) {
        self.lease_ok(grant.item("start", json!({"host": "localhost", "pid": 1})));
    }

    #[track_caller]
    pub fn touch(&self, grant: &Grant) -> Value {
        self.lease_ok(grant.item("touch", json!({})))
    }

    #[track_caller]
    pub fn succeed(&self, grant: &Grant, result: Value) {
        self.lease_ok(grant.item("finish", json!({"outcome": "success", "result": result})));
    }

    #[track_caller]
    pub fn fail(&self, grant: &Grant, reason: &str) {
        let finish =
            json!({"outcome": "failure", "fail_reason": reason, "exit_code": 1, "error": "as the test wants it"});
        self.lease_ok(grant.item("finish", finish));
    }

    #[track_caller]
    pub fn release(&self, grant: &Grant) {
        self.lease_ok(grant.item("release", json!({"delay_ms": 0})));
    }

    /// Asserts that a lease call is rejected with `code`, and returns the error.
    #[track_caller]
    pub fn assert_lease_error(&self, item: Value, code: &str) -> Value {
        let result = self.lease(item.clone());
        assert_eq!(result["ok"], false, "{item} gave {result}");
        assert_eq!(result["error"]["code"], json!(code), "{item} gave {result}");
        result["error"].clone()
    }
}
