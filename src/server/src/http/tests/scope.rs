//! Checks against a running node, for every route, that access to jobs matches docs/operations/tokens.md.

use std::collections::BTreeMap;

use hyper::Method;
use raftq_common::token::Secret;
use serde_json::{Value, json};

use super::{SecuredCluster, TEST_TIMEOUT, TestResponse, token_request};

/// The routes that read a job.
const READ_ROUTES: [&str; 8] =
    ["", "?fields=id", "/log", "/output", "/output/stdout", "/output/stderr", "/why", "/wait?timeout_ms=1"];
/// The routes that modify a job.
const CHANGES: [(Method, &str, &str); 7] = [
    (Method::POST, "/cancel", r#"{"kill":true}"#),
    (Method::POST, "/kick", ""),
    (Method::POST, "/bury", ""),
    (Method::POST, "/priority", r#"{"priority":7}"#),
    (Method::POST, "/archive", ""),
    (Method::PATCH, "", r#"{"comment":"x"}"#),
    (Method::DELETE, "", ""),
];
const STATES: [&str; 5] = ["queued", "running", "buried", "canceled", "archived"];
/// The roles of ann's tokens, which are scoped to the queue `build`.
const ROLES: [&[&str]; 5] = [&["read"], &["submit"], &["submit", "read"], &["work"], &["operate"]];
const MISSING: u64 = 4_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JobOwner {
    Own,
    Colleagues,
    /// Ann's job, in a queue outside her token's scope.
    OutOfScope,
}

const WHOSE: [JobOwner; 3] = [JobOwner::Own, JobOwner::Colleagues, JobOwner::OutOfScope];

/// Returns whether, according to the documentation, these roles can read or modify a job of this owner.
fn may(roles: &[&str], changes: bool, whose: JobOwner) -> bool {
    let has = |role: &str| roles.contains(&role);
    let for_all = if changes { has("operate") } else { has("operate") || has("read") };
    match whose {
        JobOwner::Own => for_all || has("submit"),
        JobOwner::Colleagues => for_all,
        JobOwner::OutOfScope => false,
    }
}

struct ScopeFixture {
    cluster: SecuredCluster,
    /// Ann's tokens, by role.
    tokens: Vec<(&'static [&'static str], Secret)>,
    owners: BTreeMap<JobOwner, (Secret, &'static str)>,
}

impl ScopeFixture {
    async fn of() -> Self {
        let cluster = SecuredCluster::start(1).await;
        let mut tokens = Vec::new();
        for roles in ROLES {
            tokens.push((roles, token_of(&cluster, "ann", roles, &["build"]).await));
        }
        let ann = token_of(&cluster, "ann", &["submit"], &[]).await;
        let owners = BTreeMap::from([
            (JobOwner::Own, (ann.clone(), "build")),
            (JobOwner::Colleagues, (token_of(&cluster, "bob", &["submit"], &[]).await, "build")),
            (JobOwner::OutOfScope, (ann, "prod")),
        ]);
        Self { cluster, tokens, owners }
    }

    /// Jobs of this owner in this state.
    async fn jobs(&self, whose: JobOwner, state: &str, count: usize) -> Vec<u64> {
        let (cluster, (owner, queue)) = (&self.cluster, &self.owners[&whose]);
        let specs = vec![json!({ "kind": "x", "queue": queue }); count];
        let batch = json!({ "jobs": specs }).to_string();
        let submitted = cluster.request(owner, Method::POST, "/v1/jobs", &batch).await.ok();
        let results = submitted["results"].as_array().expect("results").iter();
        let ids: Vec<u64> = results.map(|result| result["id"].as_u64().expect("accepted")).collect();
        let verbs: &[&str] = match state {
            "buried" => &["bury"],
            "canceled" => &["cancel"],
            "archived" => &["cancel", "archive"],
            _ => &[],
        };
        for verb in verbs {
            let all = json!({ "do": verb, "select": { "ids": ids } }).to_string();
            let done = cluster.request(&cluster.admin, Method::POST, "/v1/jobs/bulk", &all).await.ok();
            assert_eq!(done["changed"], ids.len(), "{verb}: {done}");
        }
        if state == "running" {
            let claim = json!({ "worker": { "id": "w" }, "ids": ids, "start": true }).to_string();
            let granted = cluster.request(&cluster.admin, Method::POST, "/v1/claim", &claim).await.ok();
            assert!(granted["jobs"].as_array().is_some_and(|jobs| jobs.iter().all(|job| job["lease"].is_u64())));
        }
        ids
    }

    /// Sends every request with every token, using a different job for each modification.
    async fn request_all(&self, mut each: impl AsyncFnMut(&RouteCase<'_>, &Secret, TestResponse)) {
        for (whose, state) in WHOSE.into_iter().flat_map(|whose| STATES.map(|state| (whose, state))) {
            let mut jobs = self.jobs(whose, state, self.tokens.len() * (CHANGES.len() + 1)).await;
            for (roles, secret) in &self.tokens {
                let seen = jobs.pop().expect("enough jobs");
                for path in READ_ROUTES {
                    let case = RouteCase { roles, whose, state, id: seen, method: Method::GET, path, body: "" };
                    each(&case, secret, case.of(&self.cluster, secret, seen).await).await;
                }
                for (method, path, body) in CHANGES {
                    let id = jobs.pop().expect("enough jobs");
                    let case = RouteCase { roles, whose, state, id, method, path, body };
                    each(&case, secret, case.of(&self.cluster, secret, id).await).await;
                }
            }
        }
    }
}

async fn token_of(cluster: &SecuredCluster, user: &str, roles: &[&str], queues: &[&str]) -> Secret {
    let secret = Secret::draw();
    let mut request: Value =
        serde_json::from_str(&token_request(&secret, user, roles, queues).to_string()).expect("JSON");
    request["user"] = user.into();
    cluster.request(&cluster.admin, Method::POST, "/v1/tokens", &request.to_string()).await.ok();
    secret
}

#[derive(Debug)]
struct RouteCase<'a> {
    roles: &'a [&'a str],
    whose: JobOwner,
    state: &'a str,
    id: u64,
    method: Method,
    path: &'a str,
    body: &'a str,
}

impl RouteCase<'_> {
    async fn of(&self, cluster: &SecuredCluster, secret: &Secret, id: u64) -> TestResponse {
        cluster.request(secret, self.method.clone(), &format!("/v1/jobs/{id}{}", self.path), self.body).await
    }

    fn is_allowed(&self) -> bool {
        may(self.roles, self.method != Method::GET, self.whose)
    }
}

#[tokio::test]
async fn job_access_matches_docs_and_denied_jobs_appear_missing() {
    let fixture = ScopeFixture::of().await;
    fixture
        .request_all(async |case, secret, answer| {
            let status = answer.status.as_u16();
            if case.is_allowed() {
                assert!(!matches!(status, 401 | 403 | 404), "{case:?}: {}", answer.text);
                return;
            }
            // A submitter who can see the job gets an ownership error. For all other clients, the job is indistinguishable
            // from a missing job.
            let is_seen = may(case.roles, false, case.whose);
            if is_seen && case.roles.contains(&"submit") {
                assert!(status == 403 && answer.text.contains("belongs to another user"), "{case:?}: {}", answer.text);
                return;
            }
            let missing = case.of(&fixture.cluster, secret, MISSING).await;
            let same = missing.text.replace(&MISSING.to_string(), &case.id.to_string());
            assert_eq!((status, &answer.text), (missing.status.as_u16(), &same), "{}: {case:?}", case.state);
        })
        .await;
    fixture.cluster.end().await;
}

#[tokio::test]
async fn observe_mode_records_exactly_the_enforced_denials() {
    let fixture = ScopeFixture::of().await;
    let cluster = &fixture.cluster;
    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    let observes = async || cluster.get(0, "/v1/stats").await.status == 200;
    cluster.until("it observes", observes).await;
    let mut expected: BTreeMap<(String, String, String), u64> = BTreeMap::new();
    fixture
        .request_all(async |case, secret, answer| {
            assert!(!matches!(answer.status.as_u16(), 401 | 403 | 404), "{case:?}: {}", answer.text);
            if !case.is_allowed() {
                let path = format!("/v1/jobs/*{}", case.path.split('?').next().expect("a path"));
                *expected.entry((secret.id().to_owned(), case.method.to_string(), path)).or_default() += 1;
            }
        })
        .await;
    // List requests are not recorded in the report.
    cluster.request(&fixture.tokens[0].1, Method::GET, "/v1/jobs?fields=id", "").await.ok();
    let denial_counts = async || {
        let report = cluster.request(&cluster.admin, Method::GET, "/v1/auth", "").await.ok();
        let mut counts: BTreeMap<(String, String, String), u64> = BTreeMap::new();
        for entry in report["refused"].as_array().expect("an administrator asks") {
            let text = |name: &str| entry["request"][name].as_str().unwrap_or_default().to_owned();
            let count = entry["times"]["count"].as_u64().expect("a count");
            *counts.entry((text("token"), text("method"), text("path"))).or_default() += count;
        }
        counts.retain(|(token, ..), _| !token.is_empty());
        counts
    };
    let mut last = BTreeMap::new();
    let deadline = tokio::time::Instant::now() + TEST_TIMEOUT;
    while last != expected && tokio::time::Instant::now() < deadline {
        // A write appears in the report shortly after the response.
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        last = denial_counts().await;
    }
    assert_eq!(last, expected);
    fixture.cluster.end().await;
}

/// The copy would reveal the job's variables.
#[tokio::test]
async fn only_operators_rerun_other_users_jobs_as_themselves() {
    let fixture = ScopeFixture::of().await;
    let cluster = &fixture.cluster;
    let ann = token_of(cluster, "ann", &["submit", "read"], &["build"]).await;
    let rerun = async |whose: JobOwner| {
        let id = fixture.jobs(whose, "canceled", 1).await[0];
        cluster.request(&ann, Method::POST, &format!("/v1/jobs/{id}/rerun"), "").await
    };
    rerun(JobOwner::Own).await.ok();
    assert_eq!(rerun(JobOwner::OutOfScope).await.status, 404);
    let refused = rerun(JobOwner::Colleagues).await;
    assert!(refused.status == 403 && refused.text.contains("belongs to another user"), "{}", refused.text);

    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    cluster.until("it observes", async || rerun(JobOwner::Colleagues).await.status == 200).await;
    let report = cluster.request(&cluster.admin, Method::GET, "/v1/auth", "").await.ok();
    let path = "/v1/jobs/*/rerun";
    let request = json!({ "user": "ann", "token": ann.id(), "method": "POST", "path": path, "reason": "submitter" });
    let denials = report["refused"].as_array().expect("an administrator asks");
    assert!(denials.iter().any(|entry| entry["request"] == request), "{report}");
    fixture.cluster.end().await;
}

/// Once tokens are required, the selection changes fewer jobs but produces no errors.
#[tokio::test]
async fn observe_mode_records_selection_beyond_scope() {
    let fixture = ScopeFixture::of().await;
    let cluster = &fixture.cluster;
    let ann = token_of(cluster, "ann", &["submit"], &["build"]).await;
    fixture.jobs(JobOwner::Colleagues, "queued", 1).await;
    let cancel = async || {
        let all = r#"{"do":"cancel","select":{"queue":"build"}}"#;
        cluster.request(&ann, Method::POST, "/v1/jobs/bulk", all).await.ok()
    };
    assert_eq!(cancel().await["changed"], 0);
    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    assert_eq!(cancel().await["changed"], 1);
    let is_noted = async || {
        let report = cluster.request(&cluster.admin, Method::GET, "/v1/auth", "").await.ok();
        let denials = report["refused"].as_array().expect("an administrator asks");
        let mut requests = denials.iter().map(|entry| &entry["request"]);
        requests.any(|request| request["token"] == ann.id() && request["path"] == "/v1/jobs/*/cancel")
    };
    cluster.until("it is noted", is_noted).await;
    fixture.cluster.end().await;
}

#[tokio::test]
async fn visible_job_reveals_nothing_about_hidden_jobs() {
    let fixture = ScopeFixture::of().await;
    let cluster = &fixture.cluster;
    let hidden = fixture.jobs(JobOwner::OutOfScope, "queued", 1).await[0];
    let job = format!(r#"{{"kind":"x","queue":"build","depends":[[{hidden}]]}}"#);
    let submitted = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", &job).await.ok();
    let id = submitted["results"][0]["id"].as_u64().expect("accepted");
    let reader = token_of(cluster, "reader", &["read"], &["build"]).await;
    for path in [format!("{id}/why"), format!("{id}"), format!("{id}/wait")] {
        let path = format!("/v1/jobs/{path}");
        let response = cluster.request(&reader, Method::GET, &path, "").await.ok().to_string();
        assert!(
            response.contains("out of this token's reach") && response.contains(r#""blocked_by":[]"#),
            "{path}: {response}"
        );
        let whole = cluster.request(&cluster.admin, Method::GET, &path, "").await.ok().to_string();
        assert!(whole.contains(&format!("waits for job {hidden}")), "{path}: {whole}");
    }
    // The submitter supplied this ID, which reveals nothing about the other job.
    let spec = cluster.request(&reader, Method::GET, &format!("/v1/jobs/{id}?fields=ops"), "").await.ok();
    assert_eq!(spec["ops"][0]["depends"][0][0], hidden);
    // The same applies to the IDs of child jobs in a result.
    let parent = fixture.jobs(JobOwner::Colleagues, "queued", 1).await[0];
    let claim = json!({ "worker": { "id": "w" }, "ids": [parent], "start": true }).to_string();
    let lease =
        cluster.request(&cluster.admin, Method::POST, "/v1/claim", &claim).await.ok()["jobs"][0]["lease"].clone();
    let jobs = json!([{ "kind": "x", "queue": "prod" }]);
    let finish = json!({ "job": parent, "lease": lease, "do": "finish", "outcome": "success", "jobs": jobs });
    let finish = json!({ "items": [finish] }).to_string();
    cluster.request(&cluster.admin, Method::POST, "/v1/leases", &finish).await.ok();
    let shown = cluster.request(&reader, Method::GET, &format!("/v1/jobs/{parent}?fields=ops"), "").await.ok();
    let child = &shown["ops"][0]["result"]["jobs"][0][1];
    assert_eq!(cluster.request(&reader, Method::GET, &format!("/v1/jobs/{child}"), "").await.status, 404, "{shown}");

    let listed = format!("/v1/jobs?fields=id&ids={hidden},{MISSING}");
    let listed = cluster.request(&reader, Method::GET, &listed, "").await.ok();
    assert_eq!(listed["jobs"], json!([{ "id": hidden, "missing": true }, { "id": MISSING, "missing": true }]));

    // A dependency reveals a job's outcome, so ann's token cannot depend on bob's job.
    let colleagues = fixture.jobs(JobOwner::Colleagues, "queued", 1).await[0];
    let submitter = token_of(cluster, "ann", &["submit"], &["build"]).await;
    let mut refusals = Vec::new();
    for on in [colleagues, hidden, MISSING] {
        let job = format!(r#"{{"kind":"x","queue":"build","depends":[[{on}]]}}"#);
        let answer = cluster.request(&submitter, Method::POST, "/v1/jobs", &job).await.json();
        refusals.push(answer["results"][0]["error"]["message"].to_string().replace(&on.to_string(), "N"));
    }
    assert!(
        refusals[0].contains("there is no job N") && refusals.iter().all(|message| *message == refusals[0]),
        "{refusals:?}"
    );

    // A bulk action also treats hidden and missing jobs identically.
    let mut answers = Vec::new();
    for id in [colleagues, hidden, MISSING] {
        let cancel = json!({ "do": "cancel", "select": { "ids": [id] } }).to_string();
        let mut response = cluster.request(&submitter, Method::POST, "/v1/jobs/bulk", &cancel).await.ok();
        assert_eq!((&response["refused"], &response["results"][0]["id"]), (&json!(1), &json!(id)), "{response}");
        response["refusals"][0]["id"].take();
        response["results"][0]["id"].take();
        response["results"][0]["error"]["details"]["id"].take();
        answers.push(response.to_string().replace(&format!("job {id}"), "job N"));
    }
    assert!(answers.iter().all(|response| *response == answers[0]), "{answers:?}");
    fixture.cluster.end().await;
}

/// Otherwise a user could guess the values of a colleague's variables by submitting a job with the same unique key.
#[tokio::test]
async fn duplicate_submission_reveals_only_what_token_can_read() {
    let cluster = SecuredCluster::start(1).await;
    let submit = async |secret: &Secret, value: &str, retries: u32| {
        let env = json!({ "KEY": value });
        let job = json!({ "shell": "true", "queue": "q", "unique": "nightly", "env": env, "retries": retries });
        cluster.request(secret, Method::POST, "/v1/jobs", &job.to_string()).await.ok()["results"][0].clone()
    };
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let id = submit(&ann, "canary", 0).await["id"].clone();
    for (name, roles, differs) in [
        ("bob", &["submit"][..], json!(null)),
        ("reader", &["submit", "read"], json!(["retries"])),
        ("operator", &["operate"], json!(["env", "retries"])),
    ] {
        let response = submit(&cluster.token(name, roles, &[]).await, "guess", 1).await;
        assert_eq!((&response["id"], &response["differs"]), (&id, &differs), "{name}");
    }
    assert_eq!(submit(&ann, "other", 0).await["differs"], json!(["env"]));
    cluster.end().await;
}

/// More jobs than one call examines.
#[tokio::test]
async fn out_of_scope_queue_lists_as_empty() {
    let cluster = SecuredCluster::start(1).await;
    cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","queue":"build"}"#).await.ok();
    let specs = vec![json!({ "kind": "x", "queue": "prod" }); 5_000];
    cluster.request(&cluster.admin, Method::POST, "/v1/jobs", &json!({ "jobs": specs }).to_string()).await.ok();
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    for order in ["id", "newest", "priority"] {
        let path = format!("/v1/jobs?queue=prod&order={order}");
        let listed = cluster.request(&reader, Method::GET, &path, "").await.ok();
        assert_eq!(listed, json!({ "jobs": [], "next": null }), "{order}");
        let listed = cluster.request(&cluster.admin, Method::GET, &path, "").await.ok();
        assert!(listed["next"].is_string(), "{order}");
    }
    let listed = cluster.request(&reader, Method::GET, "/v1/jobs?fields=id&limit=1", "").await.ok();
    assert!(listed["jobs"][0]["id"] == 1 && listed["next"].is_string(), "as the page says, others follow: {listed}");
    cluster.end().await;
}

#[tokio::test]
async fn gateway_has_permissions_of_its_user() {
    let cluster = SecuredCluster::start(1).await;
    let secret = Secret::draw();
    let mut made: Value =
        serde_json::from_str(&token_request(&secret, "web", &["submit"], &[]).to_string()).expect("JSON");
    made["speaks_for_others"] = true.into();
    cluster.request(&cluster.admin, Method::POST, "/v1/tokens", &made.to_string()).await.ok();
    let token = format!("Bearer {}", secret.reveal());
    let send_as = async |user: &str, method: Method, path: &str, body: &str| {
        let headers = [("authorization", &*token), ("raftq-user", user)];
        cluster.send(0, method, path, &headers, body).await
    };
    let id = send_as("alice", Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await.ok()["results"][0]["id"].clone();
    let (job, cancel) = (format!("/v1/jobs/{id}"), format!("/v1/jobs/{id}/cancel"));
    assert_eq!(send_as("bob", Method::GET, &job, "").await.status, 404);
    assert_eq!(send_as("bob", Method::POST, &cancel, "").await.status, 404);
    assert_eq!(send_as("alice", Method::GET, &job, "").await.ok()["submitted_by"], "alice");
    send_as("alice", Method::POST, &cancel, "").await.ok();

    let own = cluster.token("alice", &["submit"], &[]).await;
    cluster.request(&cluster.admin, Method::POST, &format!("/v1/tokens/{}/revoke", own.id()), "").await.ok();
    send_as("alice", Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await.ok();

    // Other tokens cannot act on behalf of another user, but observe mode does not reject the request.
    let token = format!("Bearer {}", cluster.token("ci", &["read"], &[]).await.reveal());
    let headers = [("authorization", &*token), ("raftq-user", "alice")];
    let status = async || cluster.send(0, Method::GET, "/v1/stats", &headers, "").await.status;
    assert_eq!(status().await, 403);
    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    assert_eq!(status().await, 200);
    cluster.end().await;
}
