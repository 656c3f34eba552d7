//! Checks against a running node, for every route, that access to jobs matches docs/operations/tokens.md.

use std::collections::BTreeMap;

use raftq_common::token::Secret;

use super::*;

/// The routes that read a job.
const READ_ROUTES: [&str; 8] =
    ["", "?fields=id", "/log", "/output", "/output/stdout", "/output/stderr", "/why", "/wait?timeout_ms=1"];
/// The routes that modify a job.
const WRITE_ROUTES: [(Method, &str, &str); 7] = [
    (Method::POST, "/cancel", r#"{"kill":true}"#),
    (Method::POST, "/retry", ""),
    (Method::POST, "/hold", ""),
    (Method::POST, "/priority", r#"{"priority":7}"#),
    (Method::POST, "/archive", ""),
    (Method::PATCH, "", r#"{"comment":"x"}"#),
    (Method::DELETE, "", ""),
];
const STATES: [&str; 5] = ["queued", "running", "on_hold", "canceled", "archived"];
/// The roles of ann's tokens, which are scoped to the queue `build`.
const ROLES: [&[&str]; 5] = [&["read"], &["submit"], &["submit", "read"], &["work"], &["operate"]];
const OWNERS: [JobOwner; 3] = [JobOwner::Ann, JobOwner::Colleague, JobOwner::OutOfScope];
/// The ID of a job that does not exist.
const MISSING: u64 = 4_000_000;

/// The number of denials by token ID, method and path.
type DenialCounts = BTreeMap<(String, String, String), u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum JobOwner {
    Ann,
    /// Bob, in the same queue.
    Colleague,
    /// Ann, in a queue outside her token's scope.
    OutOfScope,
}

/// A cluster with ann's scoped tokens, and with tokens that submit the jobs of each owner.
struct ScopeFixture {
    cluster: SecuredCluster,
    /// Ann's tokens, by role.
    tokens: Vec<(&'static [&'static str], Secret)>,
    /// Each owner's token and queue.
    owners: BTreeMap<JobOwner, (Secret, &'static str)>,
}

impl ScopeFixture {
    async fn start() -> Self {
        let cluster = SecuredCluster::start(1).await;
        let mut tokens = Vec::new();
        for roles in ROLES {
            tokens.push((roles, user_token(&cluster, "ann", roles, &["build"]).await));
        }

        let ann = user_token(&cluster, "ann", &["submit"], &[]).await;
        let bob = user_token(&cluster, "bob", &["submit"], &[]).await;
        let owners = BTreeMap::from([
            (JobOwner::Ann, (ann.clone(), "build")),
            (JobOwner::Colleague, (bob, "build")),
            (JobOwner::OutOfScope, (ann, "prod")),
        ]);
        Self { cluster, tokens, owners }
    }

    /// Creates jobs of this owner in this state.
    async fn jobs(&self, owner: JobOwner, state: &str, count: usize) -> Vec<u64> {
        let cluster = &self.cluster;
        let (token, queue) = &self.owners[&owner];
        let specs = vec![json!({ "kind": "x", "queue": queue }); count];
        let ids = cluster.post_json_as(token, "/v1/jobs", &json!({ "jobs": specs })).await.ok()["results"].ids();

        let verbs: &[&str] = match state {
            "on_hold" => &["hold"],
            "canceled" => &["cancel"],
            "archived" => &["cancel", "archive"],
            _ => &[],
        };
        for verb in verbs {
            let request = json!({ "do": verb, "select": { "ids": ids } });
            let response = cluster.post_json_as(&cluster.admin, "/v1/jobs/bulk", &request).await.ok();
            assert_eq!(response["changed"], ids.len(), "{verb}: {response}");
        }

        if state == "running" {
            let claim = json!({ "worker": { "id": "w" }, "ids": ids, "start": true });
            let response = cluster.post_json_as(&cluster.admin, "/v1/claim", &claim).await.ok();
            assert!(response["jobs"].items().iter().all(|grant| grant["lease"].is_u64()), "{response}");
        }
        ids
    }

    async fn queued_job(&self, owner: JobOwner) -> u64 {
        self.jobs(owner, "queued", 1).await[0]
    }

    /// Sends every request with every token, using a different job for each modification.
    async fn request_all(&self, mut check: impl AsyncFnMut(&RouteCase<'_>, &Secret, TestResponse)) {
        for (owner, state) in OWNERS.into_iter().flat_map(|owner| STATES.map(|state| (owner, state))) {
            let mut jobs = self.jobs(owner, state, self.tokens.len() * (WRITE_ROUTES.len() + 1)).await;
            for (roles, secret) in &self.tokens {
                let id = jobs.pop().expect("there are enough jobs");
                for path in READ_ROUTES {
                    let case = RouteCase { roles, owner, state, id, method: Method::GET, path, body: "" };
                    check(&case, secret, case.send(&self.cluster, secret, id).await).await;
                }

                for (method, path, body) in WRITE_ROUTES {
                    // This is a conflict for everyone who can see the job.
                    if (state, path) == ("on_hold", "/retry") {
                        continue;
                    }
                    let id = jobs.pop().expect("there are enough jobs");
                    let case = RouteCase { roles, owner, state, id, method, path, body };
                    check(&case, secret, case.send(&self.cluster, secret, id).await).await;
                }
            }
        }
    }
}

/// Creates one of possibly several tokens of a user.
async fn user_token(cluster: &SecuredCluster, user: &str, roles: &[&str], queues: &[&str]) -> Secret {
    let secret = Secret::draw();
    let mut request = token_request(&secret, user, roles, queues);
    request["user"] = user.into();
    cluster.create_token(&request).await;
    secret
}

/// One request for one job, with one of ann's tokens.
#[derive(Debug)]
struct RouteCase<'a> {
    roles: &'a [&'a str],
    owner: JobOwner,
    state: &'a str,
    id: u64,
    method: Method,
    path: &'a str,
    body: &'a str,
}

impl RouteCase<'_> {
    async fn send(&self, cluster: &SecuredCluster, secret: &Secret, id: u64) -> TestResponse {
        cluster.request(secret, self.method.clone(), &format!("/v1/jobs/{id}{}", self.path), self.body).await
    }

    fn has_role(&self, role: &str) -> bool {
        self.roles.contains(&role)
    }

    fn can_modify(&self) -> bool {
        match self.owner {
            JobOwner::Ann => self.has_role("operate") || self.has_role("submit"),
            JobOwner::Colleague => self.has_role("operate"),
            JobOwner::OutOfScope => false,
        }
    }

    fn can_read(&self) -> bool {
        self.can_modify() || (self.has_role("read") && self.owner != JobOwner::OutOfScope)
    }

    /// Returns whether the documentation allows the request.
    fn is_allowed(&self) -> bool {
        if self.method == Method::GET { self.can_read() } else { self.can_modify() }
    }

    #[track_caller]
    fn assert_admitted(&self, response: &TestResponse) {
        assert!(!matches!(response.status.as_u16(), 401 | 403 | 404), "{self:?}: {}", response.text);
    }
}

#[tokio::test]
async fn job_access_matches_docs_and_denied_jobs_appear_missing() {
    let fixture = ScopeFixture::start().await;

    fixture
        .request_all(async |case, secret, response| {
            if case.is_allowed() {
                case.assert_admitted(&response);
                return;
            }

            // A submitter who can see the job gets an ownership error.
            if case.can_read() && case.has_role("submit") {
                assert_eq!(response.status, 403, "{case:?}: {}", response.text);
                response.assert_contains("belongs to another user");
                return;
            }

            // For all other clients, the job is indistinguishable from a missing job.
            let missing = case.send(&fixture.cluster, secret, MISSING).await;
            let expected_text = missing.text.replace(&MISSING.to_string(), &case.id.to_string());
            assert_eq!(response.status, missing.status, "{}: {case:?}", case.state);
            assert_eq!(response.text, expected_text, "{}: {case:?}", case.state);
        })
        .await;

    fixture.cluster.end().await;
}

/// Counts the recorded denials of requests that had a token.
async fn count_denials(cluster: &SecuredCluster) -> DenialCounts {
    let mut counts = DenialCounts::new();
    for denial in cluster.denials(0).await {
        let field = |name: &str| denial["request"][name].as_str().unwrap_or_default().to_owned();
        let key = (field("token"), field("method"), field("path"));
        *counts.entry(key).or_default() += denial["times"]["count"].number();
    }
    counts.retain(|(token, ..), _| !token.is_empty());
    counts
}

#[tokio::test]
async fn observe_mode_records_exactly_the_enforced_denials() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    cluster.set_auth_mode("observe").await;
    cluster.until("the observe mode", async || cluster.get(0, "/v1/stats").await.status == 200).await;

    let mut expected = DenialCounts::new();
    fixture
        .request_all(async |case, secret, response| {
            case.assert_admitted(&response);
            if !case.is_allowed() {
                let path = format!("/v1/jobs/*{}", case.path.split('?').next().unwrap());
                *expected.entry((secret.id().to_owned(), case.method.to_string(), path)).or_default() += 1;
            }
        })
        .await;
    // List requests are not recorded in the report.
    cluster.get_as(&fixture.tokens[0].1, "/v1/jobs?fields=id").await.ok();

    // A write appears in the report shortly after the response. Unlike `until`, this loop ends with both sets of counts
    // in the failure message.
    let mut recorded = DenialCounts::new();
    let deadline = Instant::now() + TEST_TIMEOUT;
    while recorded != expected && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(20)).await;
        recorded = count_denials(cluster).await;
    }
    assert_eq!(recorded, expected);
    fixture.cluster.end().await;
}

#[tokio::test]
async fn only_operators_rerun_other_users_jobs() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    let ann = user_token(cluster, "ann", &["submit", "read"], &["build"]).await;
    let rerun = async |owner: JobOwner| {
        let id = fixture.jobs(owner, "canceled", 1).await[0];
        cluster.post_as(&ann, &format!("/v1/jobs/{id}/rerun"), "").await
    };

    rerun(JobOwner::Ann).await.ok();
    rerun(JobOwner::OutOfScope).await.assert_status(404);
    let denied = rerun(JobOwner::Colleague).await;
    denied.assert_status(403);
    denied.assert_contains("belongs to another user");

    // The observe mode allows the rerun and records it.
    cluster.set_auth_mode("observe").await;
    cluster.until("the observe mode", async || rerun(JobOwner::Colleague).await.status == 200).await;
    let path = "/v1/jobs/*/rerun";
    let expected = json!({ "user": "ann", "token": ann.id(), "method": "POST", "path": path, "reason": "submitter" });
    let denials = cluster.denials(0).await;
    assert!(denials.iter().any(|denial| denial["request"] == expected), "{denials:?}");
    fixture.cluster.end().await;
}

/// Once tokens are required, the selection changes fewer jobs but produces no errors.
#[tokio::test]
async fn observe_mode_records_selection_beyond_scope() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    let ann = user_token(cluster, "ann", &["submit"], &["build"]).await;
    fixture.queued_job(JobOwner::Colleague).await;
    let cancel_all = r#"{"do":"cancel","select":{"queue":"build"}}"#;
    assert_eq!(cluster.post_as(&ann, "/v1/jobs/bulk", cancel_all).await.ok()["changed"], 0);

    cluster.set_auth_mode("observe").await;
    let response = cluster.post_as(&ann, "/v1/jobs/bulk", cancel_all).await;

    assert_eq!(response.ok()["changed"], 1);
    let is_recorded = async || {
        let denials = cluster.denials(0).await;
        let mut requests = denials.iter().map(|denial| &denial["request"]);
        requests.any(|request| request["token"] == ann.id() && request["path"] == "/v1/jobs/*/cancel")
    };
    cluster.until("the record of the denial", is_recorded).await;
    fixture.cluster.end().await;
}

/// The spec of a job in the queue `build` that depends on this job.
fn dependent_of(id: u64) -> String {
    json!({ "kind": "x", "queue": "build", "depends": [[id]] }).to_string()
}

#[tokio::test]
async fn visible_job_reveals_nothing_about_hidden_jobs() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    let hidden = fixture.queued_job(JobOwner::OutOfScope).await;
    let visible = cluster.submit_as(&cluster.admin, &dependent_of(hidden)).await;
    let reader = user_token(cluster, "reader", &["read"], &["build"]).await;

    for suffix in ["/why", "", "/wait"] {
        let path = format!("/v1/jobs/{visible}{suffix}");
        let redacted = cluster.get_as(&reader, &path).await.ok().to_string();
        let full = cluster.get_as(&cluster.admin, &path).await.ok().to_string();

        assert_contains(&redacted, "a job that this token cannot access");
        assert_contains(&redacted, r#""blocked_by":[]"#);
        assert_contains(&full, &format!("waiting for job {hidden}"));
    }

    // The submitter supplied this ID, which reveals nothing about the other job.
    let job = cluster.get_as(&reader, &format!("/v1/jobs/{visible}?fields=ops")).await.ok();
    assert_eq!(job["ops"][0]["depends"][0][0], hidden);

    // A list by ID reports the hidden job as missing.
    let list = cluster.get_as(&reader, &format!("/v1/jobs?fields=id&ids={hidden},{MISSING}")).await.ok();
    assert_eq!(list["jobs"], json!([{ "id": hidden, "missing": true }, { "id": MISSING, "missing": true }]));
    fixture.cluster.end().await;
}

#[tokio::test]
async fn child_outside_scope_stays_hidden_although_result_names_it() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    let reader = user_token(cluster, "reader", &["read"], &["build"]).await;
    let parent = fixture.queued_job(JobOwner::Colleague).await;
    let claim = json!({ "worker": { "id": "w" }, "ids": [parent], "start": true });
    let lease = cluster.post_json_as(&cluster.admin, "/v1/claim", &claim).await.ok()["jobs"][0]["lease"].number();
    let children = json!([{ "kind": "x", "queue": "prod" }]);
    let finish = json!({ "job": parent, "lease": lease, "do": "finish", "outcome": "success", "jobs": children });
    cluster.post_json_as(&cluster.admin, "/v1/leases", &json!({ "items": [finish] })).await.ok();

    let job = cluster.get_as(&reader, &format!("/v1/jobs/{parent}?fields=ops")).await.ok();
    let child = job["ops"][0]["result"]["jobs"][0][1].number();

    cluster.get_as(&reader, &format!("/v1/jobs/{child}")).await.assert_status(404);
    fixture.cluster.end().await;
}

/// Submits a dependent of this job, and returns the error's message with `N` in place of the ID.
async fn dependency_error(cluster: &SecuredCluster, token: &Secret, id: u64) -> String {
    let response = cluster.post_as(token, "/v1/jobs", &dependent_of(id)).await.json();
    response["results"][0]["error"]["message"].text().replace(&id.to_string(), "N")
}

/// Cancels this job in bulk, asserts that it is refused, and returns the response without the ID.
async fn refused_bulk_cancel(cluster: &SecuredCluster, token: &Secret, id: u64) -> String {
    let request = json!({ "do": "cancel", "select": { "ids": [id] } });
    let mut response = cluster.post_json_as(token, "/v1/jobs/bulk", &request).await.ok();
    assert_eq!(response["refused"], 1, "{response}");
    assert_eq!(response["results"][0]["id"], id, "{response}");

    response["refusals"][0]["id"].take();
    response["results"][0]["id"].take();
    response["results"][0]["error"]["details"]["id"].take();
    response.to_string().replace(&format!("job {id}"), "job N")
}

#[tokio::test]
async fn reference_to_hidden_job_fails_like_one_to_missing_job() {
    let fixture = ScopeFixture::start().await;
    let cluster = &fixture.cluster;
    let hidden = [fixture.queued_job(JobOwner::Colleague).await, fixture.queued_job(JobOwner::OutOfScope).await];
    let ann = user_token(cluster, "ann", &["submit"], &["build"]).await;

    // A dependency would reveal the job's outcome.
    let expected = dependency_error(cluster, &ann, MISSING).await;
    assert_contains(&expected, "there is no job N");
    for id in hidden {
        assert_eq!(dependency_error(cluster, &ann, id).await, expected);
    }

    let expected = refused_bulk_cancel(cluster, &ann, MISSING).await;
    for id in hidden {
        assert_eq!(refused_bulk_cancel(cluster, &ann, id).await, expected);
    }
    fixture.cluster.end().await;
}

/// Otherwise a user could guess the values of a colleague's variables by submitting a job with the same unique key.
#[tokio::test]
async fn duplicate_submission_reveals_only_what_token_can_read() {
    let cluster = SecuredCluster::start(1).await;
    let submit = async |secret: &Secret, key: &str, env: Value, retries: u32| {
        let spec = json!({ "shell": "true", "queue": "q", "unique": key, "env": env, "retries": retries });
        cluster.post_json_as(secret, "/v1/jobs", &spec).await.json()["results"][0].clone()
    };
    let owner = cluster.token("ann", &["submit"], &[]).await;
    let id = submit(&owner, "plain", json!({}), 0).await["id"].number();
    submit(&owner, "secret", json!({ "KEY": "canary" }), 0).await["id"].number();

    for (name, roles, differs) in
        [("bob", &["submit"][..], Value::Null), ("reader", &["submit", "read"], json!(["retries"]))]
    {
        let token = cluster.token(name, roles, &[]).await;

        let result = submit(&token, "plain", json!({}), 1).await;
        let right = submit(&token, "secret", json!({ "KEY": "canary" }), 0).await;
        let wrong = submit(&token, "secret", json!({ "KEY": "guess" }), 0).await;

        assert_eq!((result["id"].number(), &result["differs"]), (id, &differs), "{name}");
        assert_eq!(right["error"]["details"]["cause"], "key_of_other_user", "{name}");
        assert_eq!(right, wrong, "{name}");
    }
    assert_eq!(submit(&owner, "secret", json!({ "KEY": "other" }), 0).await["differs"], json!(["env"]));
    cluster.end().await;
}

/// The hidden queue has more jobs than one call examines.
#[tokio::test]
async fn out_of_scope_queue_lists_as_empty() {
    let cluster = SecuredCluster::start(1).await;
    cluster.submit_as(&cluster.admin, r#"{"kind":"x","queue":"build"}"#).await;
    let specs = vec![json!({ "kind": "x", "queue": "prod" }); 5_000];
    cluster.post_json_as(&cluster.admin, "/v1/jobs", &json!({ "jobs": specs })).await.ok();
    let reader = cluster.token("reader", &["read"], &["build"]).await;

    for order in ["id", "newest", "priority"] {
        let path = format!("/v1/jobs?queue=prod&order={order}");

        assert_eq!(cluster.get_as(&reader, &path).await.ok(), json!({ "jobs": [], "next": null }), "{order}");
        assert!(cluster.get_as(&cluster.admin, &path).await.ok()["next"].is_string(), "{order}");
    }

    // As documented, a list of all queues has a cursor although only hidden jobs follow.
    let page = cluster.get_as(&reader, "/v1/jobs?fields=id&limit=1").await.ok();
    assert_eq!(page["jobs"][0]["id"], 1);
    assert!(page["next"].is_string(), "{page}");
    cluster.end().await;
}

#[tokio::test]
async fn gateway_has_permissions_of_its_user() {
    let cluster = SecuredCluster::start(1).await;
    let gateway = Secret::draw();
    let mut request = token_request(&gateway, "web", &["submit"], &[]);
    request["speaks_for_others"] = true.into();
    cluster.create_token(&request).await;
    let authorization = bearer(&gateway);
    let send_for = async |user: &str, method: Method, path: &str, body: &str| {
        let headers = [("authorization", authorization.as_str()), ("raftq-user", user)];
        cluster.send(0, method, path, &headers, body).await
    };

    // Only the user for whom the gateway submitted a job can read and cancel it.
    let id = send_for("alice", Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await.ok()["results"][0]["id"].number();
    let job_path = format!("/v1/jobs/{id}");
    let cancel_path = format!("/v1/jobs/{id}/cancel");
    send_for("bob", Method::GET, &job_path, "").await.assert_status(404);
    send_for("bob", Method::POST, &cancel_path, "").await.assert_status(404);
    assert_eq!(send_for("alice", Method::GET, &job_path, "").await.ok()["submitted_by"], "alice");
    send_for("alice", Method::POST, &cancel_path, "").await.ok();

    // Revoking the user's own token does not affect the gateway.
    let alice = cluster.token("alice", &["submit"], &[]).await;
    cluster.revoke(&alice).await;
    send_for("alice", Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn ordinary_token_acts_for_another_user_only_in_observe_mode() {
    let cluster = SecuredCluster::start(1).await;
    let authorization = bearer(&cluster.token("ci", &["read"], &[]).await);
    let headers = [("authorization", authorization.as_str()), ("raftq-user", "alice")];

    cluster.send(0, Method::GET, "/v1/stats", &headers, "").await.assert_status(403);

    cluster.set_auth_mode("observe").await;
    cluster.send(0, Method::GET, "/v1/stats", &headers, "").await.assert_status(200);
    cluster.end().await;
}
