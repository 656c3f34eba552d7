//! Stored tokens, jobs and schedules keep the rights that they had in their release.
//!
//! `scripts/dev/release_recording/rights.py` has changed the token of each case after its jobs were submitted.

use std::{collections::BTreeMap, fs};

use serde_json::{Value, json};

use crate::harness::{Call, Client, Grant, HttpResponse, fixtures::Archive};

/// The first level whose jobs store their submitting token.
const TOKENS_LEVEL: u32 = 16;
const INVALID_SECRETS: [&str; 6] = ["deleted", "expired", "lapsed", "outlived", "revoked", "superseded"];

/// Whether the workflow of each case can create a child: in its own queue, in the second queue of its token, and in a
/// queue that the token could never access.
const CHILDREN: [(&str, [bool; 3]); 13] = [
    ("unchanged", [true, true, false]),
    ("renewed", [true, true, false]),
    ("lapsed", [true, true, false]),
    ("superseded", [true, true, false]),
    ("expired", [true, true, false]),
    ("revoked", [false, false, false]),
    // A user without tokens has the queues of the gateway's token.
    ("deleted", [false, true, false]),
    ("narrowed", [true, false, false]),
    ("outlived", [true, false, false]),
    ("redefined", [true, true, false]),
    ("confined", [true, true, false]),
    ("gateway", [true, true, false]),
    ("tokenless", [true, true, false]),
];

/// Sends requests with the stored secrets.
struct Users {
    client: Client,
    secrets: BTreeMap<String, String>,
}

#[test]
fn continue_work_of_changed_tokens_of_each_release_keeps_its_rights() {
    let _lock = Archive::Stored.lock();
    Archive::Stored.for_each_release(TOKENS_LEVEL, |release| {
        let cluster = release.start_cluster();
        let secrets = fs::read(release.path("secrets.json")).expect("the archive has secrets");
        let users = Users { client: cluster.client(), secrets: serde_json::from_slice(&secrets).expect("a map") };
        users.call("admin", Call::put("/v1/drain", &json!({"drained": false}))).ok();
        users.call("admin", Call::put("/v1/auth", &json!({"mode": "require", "same_user": true}))).ok();

        let is_rejected = |name: &&String| users.call(name, Call::get("/v1/jobs?limit=1")).status == 401;
        assert_eq!(users.secrets.keys().filter(is_rejected).collect::<Vec<_>>(), INVALID_SECRETS);
        let submit = |queue: &str| users.post("credential", "/v1/jobs", &json!({"queue": queue, "sleep": 0}));
        assert_eq!(
            ["rights-second", "other"].map(|queue| submit(queue).body["results"][0]["ok"] == true),
            [true, false]
        );

        for (case, expected) in CHILDREN {
            let workflow = release.job_named(&format!("rights-{case}-workflow"));
            assert_eq!(users.create_children(case, workflow), expected, "{case}");

            let run = users.run_schedule(case);
            let command = &release.answers["jobs"][release.job_named(&format!("rights-{case}-command")).to_string()];
            for field in ["submitted_by", "tenant"] {
                assert_eq!(run[field], command[field], "{case}: {field}");
            }
        }
        users.call("admin", Call::put("/v1/auth", &json!({"mode": "off"}))).ok();
    });
}

impl Users {
    fn call(&self, secret: &str, call: Call) -> HttpResponse {
        self.client.call(call.header("authorization", format!("Bearer {}", self.secrets[secret])))
    }

    fn post(&self, secret: &str, path: &str, body: &Value) -> HttpResponse {
        self.call(secret, Call::post(path, body))
    }

    /// Resumes a workflow, and returns for each queue whether the workflow has got a child there.
    fn create_children(&self, case: &str, id: u64) -> [bool; 3] {
        self.post("admin", &format!("/v1/jobs/{id}/signals"), &json!({"name": "approval"})).ok();
        let claim = json!({"worker": {"id": "new"}, "ids": [id], "start": true, "step_outcomes": true, "undo": true});
        let grant = Grant::read(&self.post("worker", "/v1/claim", &claim).ok()["jobs"][0]);

        [format!("rights-{case}"), "rights-second".to_owned(), "other".to_owned()].map(|queue| {
            let name = format!("{case}-in-{queue}");
            let step =
                json!({"name": queue, "type": "children", "jobs": [{"queue": queue, "name": name, "kind": "task"}]});
            self.post("worker", "/v1/leases", &json!({"items": [grant.item("record", json!({"steps": [step]}))]})).ok();
            self.call("admin", Call::get(&format!("/v1/jobs?name={name}"))).ok()["jobs"] != json!([])
        })
    }

    /// Returns the job of a new run.
    fn run_schedule(&self, case: &str) -> Value {
        let path = format!("/v1/schedules/rights-{case}");
        self.post("admin", &format!("{path}/run"), &json!({})).ok();
        let job = self.call("admin", Call::get(&path)).ok()["runs"][0]["job"].take();
        self.call("admin", Call::get(&format!("/v1/jobs/{job}"))).ok()
    }
}
