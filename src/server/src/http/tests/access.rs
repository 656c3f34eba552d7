//! Token authorization: the role that each route requires, and the data that a token can see.

use std::collections::BTreeSet;

use raftq_api::endpoints::ROUTES;
use raftq_common::token::Secret;
use raftq_types::{
    access::{AuthMode, Role},
    command::{Free, PoolChange, WorkerChange},
    job::Json,
};

use super::*;
use crate::views::cluster::is_insecure;

/// Every route that requires a role, with the minimum role.
const REQUIRED_ROLES: &[(&str, &str, &str)] = &[
    ("GET", "/v1/jobs", "submit"),
    ("POST", "/v1/jobs", "submit"),
    ("GET", "/v1/outbox/{name}", "submit"),
    ("POST", "/v1/relays/{name}", "submit"),
    ("DELETE", "/v1/relays/{name}", "submit"),
    ("GET", "/v1/schedule-names", "work"),
    ("GET", "/v1/jobs/{id}", "submit"),
    ("DELETE", "/v1/jobs/{id}", "submit"),
    ("PATCH", "/v1/jobs/{id}", "submit"),
    ("GET", "/v1/jobs/{id}/log", "submit"),
    ("GET", "/v1/jobs/{id}/output", "submit"),
    ("GET", "/v1/jobs/{id}/output/stdout", "submit"),
    ("GET", "/v1/jobs/{id}/output/stderr", "submit"),
    ("GET", "/v1/jobs/{id}/wait", "submit"),
    ("GET", "/v1/jobs/{id}/why", "submit"),
    ("GET", "/v1/jobs/{id}/graph", "submit"),
    ("GET", "/v1/jobs/{id}/stream", "submit"),
    ("GET", "/v1/jobs/{id}/steps", "submit"),
    ("GET", "/v1/jobs/{id}/history", "submit"),
    ("GET", "/v1/jobs/{id}/steps/summary", "submit"),
    ("GET", "/v1/jobs/{id}/dependencies", "submit"),
    ("GET", "/v1/jobs/{id}/replay", "work"),
    ("GET", "/v1/jobs/{id}/inputs", "work"),
    ("GET", "/v1/groups/{name}/results", "submit"),
    ("POST", "/v1/groups/{name}/reset", "submit"),
    ("POST", "/v1/groups/{name}/batches", "submit"),
    ("POST", "/v1/groups/{name}/replace", "submit"),
    ("POST", "/v1/groups/{name}/plan", "submit"),
    ("POST", "/v1/jobs/{id}/signals", "submit"),
    ("POST", "/v1/signals", "submit"),
    ("POST", "/v1/jobs/{id}/cancel", "submit"),
    ("POST", "/v1/jobs/{id}/rerun", "submit"),
    ("POST", "/v1/jobs/{id}/archive", "submit"),
    ("POST", "/v1/jobs/{id}/priority", "submit"),
    ("POST", "/v1/jobs/{id}/hold", "submit"),
    ("POST", "/v1/jobs/{id}/unhold", "submit"),
    ("POST", "/v1/jobs/{id}/retry", "submit"),
    ("POST", "/v1/jobs/bulk", "submit"),
    ("POST", "/v1/jobs/rerun", "submit"),
    ("GET", "/v1/selection", "submit"),
    ("PUT", "/v1/jobs/{id}/output/stdout", "work"),
    ("PUT", "/v1/jobs/{id}/output/stderr", "work"),
    ("POST", "/v1/output", "work"),
    ("POST", "/v1/claim", "work"),
    ("POST", "/v1/leases", "work"),
    ("PUT", "/v1/workers/{id}", "work"),
    ("DELETE", "/v1/workers/{id}", "work"),
    ("POST", "/v1/workers/{id}/evict", "work"),
    ("DELETE", "/v1/workers/{id}/offers", "work"),
    ("GET", "/v1/workers/{id}/stops", "work"),
    ("GET", "/v1/workers", "read"),
    ("GET", "/v1/groups", "read"),
    ("GET", "/v1/groups/{name}", "submit"),
    ("GET", "/v1/stats", "read"),
    ("GET", "/v1/demand", "read"),
    ("GET", "/v1/stats/history", "read"),
    ("GET", "/v1/stats/activity", "read"),
    ("GET", "/v1/events", "read"),
    ("GET", "/v1/failures", "read"),
    ("GET", "/v1/health", "read"),
    ("GET", "/v1/queues", "read"),
    ("GET", "/v1/drain", "read"),
    ("GET", "/v1/pool", "read"),
    ("GET", "/v1/limits", "read"),
    ("GET", "/v1/limits/{name}", "read"),
    ("GET", "/v1/policy", "read"),
    ("GET", "/v1/schedules", "read"),
    ("GET", "/v1/schedules/{name}", "read"),
    ("GET", "/metrics", "read"),
    ("POST", "/v1/archive", "operate"),
    ("DELETE", "/v1/stats/groups/{name}", "operate"),
    ("DELETE", "/v1/queues/{queue}", "operate"),
    ("PUT", "/v1/limits/{name}", "operate"),
    ("PUT", "/v1/schedules/{name}", "operate"),
    ("PATCH", "/v1/schedules/{name}", "operate"),
    ("DELETE", "/v1/schedules/{name}", "operate"),
    ("POST", "/v1/schedules/{name}/pause", "operate"),
    ("POST", "/v1/schedules/{name}/resume", "operate"),
    ("POST", "/v1/schedules/{name}/run", "operate"),
    ("POST", "/v1/schedules/{name}/backfill", "operate"),
    ("PUT", "/v1/applications/{name}", "operate"),
    ("PUT", "/v1/queues/{queue}", "operate"),
    ("POST", "/v1/workers/{id}/pause", "admin"),
    ("POST", "/v1/workers/{id}/resume", "admin"),
    ("PUT", "/v1/drain", "admin"),
    ("PUT", "/v1/pool", "admin"),
    ("PUT", "/v1/policy", "admin"),
    ("POST", "/v1/policy/preview", "admin"),
    ("PUT", "/v1/auth", "admin"),
    ("GET", "/v1/tokens", "admin"),
    ("POST", "/v1/tokens", "admin"),
    ("DELETE", "/v1/tokens/{id}", "admin"),
    ("PATCH", "/v1/tokens/{id}", "admin"),
    ("POST", "/v1/tokens/{id}/renew", "admin"),
    ("POST", "/v1/tokens/{id}/revoke", "admin"),
    ("POST", "/v1/cluster/init", "admin"),
    ("POST", "/v1/cluster/restore", "admin"),
    ("POST", "/v1/cluster/recover", "admin"),
    ("POST", "/v1/cluster/members", "admin"),
    ("DELETE", "/v1/cluster/members/{id}", "admin"),
    ("POST", "/v1/cluster/members/{id}/promote", "admin"),
    ("POST", "/v1/cluster/transfer", "admin"),
    ("POST", "/v1/cluster/join-tokens", "admin"),
    ("PUT", "/v1/cluster/ca", "admin"),
    ("POST", "/v1/cluster/ca/rotate", "admin"),
    ("POST", "/v1/cluster/snapshot", "admin"),
    ("GET", "/v1/cluster/backup", "backup"),
    ("POST", "/v1/cluster/backup/confirm", "backup"),
    ("POST", "/v1/test/clock", "admin"),
    ("GET", "/v1/test/idle", "admin"),
];
/// Routes that accept any valid token.
const ANY_TOKEN: &[(&str, &str)] = &[("GET", "/v1/cluster"), ("GET", "/v1/auth"), ("GET", "/v1/parse")];
/// Routes that expose no data or are needed to log in.
const OPEN: &[(&str, &str)] = &[
    ("GET", "/"),
    ("GET", "/ui/{file}"),
    ("GET", "/healthz"),
    ("GET", "/readyz"),
    ("GET", "/v1/openapi.json"),
    ("POST", "/v1/session"),
    ("DELETE", "/v1/session"),
];

/// Routes whose successful response is a stream.
const STREAMS: [&str; 2] = ["/v1/events", "/v1/cluster/backup"];

/// A job whose variables have the value `canary`.
const JOB_WITH_VARIABLES: &str =
    r#"{"shell":"true","env":{"KEY":"canary"},"environment":{"INHERITED":"canary"},"queue":"q"}"#;

/// Returns whether a token with `role` can use a route that requires the role `required`.
fn is_allowed(role: &str, method: &Method, required: &str) -> bool {
    match role {
        "admin" => true,
        "operate" => !matches!(required, "admin" | "work" | "backup"),
        // Readers see all jobs, and submitters see their own jobs.
        "read" => required == "read" || (*method == Method::GET && required == "submit"),
        _ => role == required,
    }
}

#[tokio::test]
async fn each_route_requires_its_role() {
    let cluster = SecuredCluster::start(1).await;
    let mut tokens = Vec::new();
    for role in Role::ALL {
        tokens.push((role.name(), cluster.token(role.name(), &[role.name()], &[]).await));
    }

    for (method, route, required) in REQUIRED_ROLES {
        let path = route.replace("{id}", "4711").replace("{name}", "x").replace("{queue}", "x");
        let method: Method = method.parse().unwrap();
        cluster.send(0, method.clone(), &path, &[], "").await.assert_error(401, "unauthorized");

        // Malformed JSON stops an admitted request, so nothing changes.
        let body = if method == Method::GET { "" } else { "{" };
        for (role, secret) in &tokens {
            let must_pass = is_allowed(role, &method, required);
            if must_pass && STREAMS.contains(route) {
                continue;
            }
            let response = cluster.request(secret, method.clone(), &path, body).await;
            let is_denied = matches!(response.status.as_u16(), 401 | 403);
            assert_eq!(is_denied, !must_pass, "{method} {route} as {role}: {}", response.text);
        }
    }

    for (method, route) in ANY_TOKEN {
        let method: Method = method.parse().unwrap();
        cluster.send(0, method.clone(), route, &[], "").await.assert_status(401);
        for (_, secret) in &tokens {
            cluster.request(secret, method.clone(), route, "").await.ok();
        }
    }
    cluster.end().await;
}

#[test]
fn every_endpoint_is_listed_here() {
    let listed: BTreeSet<(&str, &str)> = REQUIRED_ROLES
        .iter()
        .map(|(method, path, _)| (*method, *path))
        .chain(ANY_TOKEN.iter().copied())
        .chain(super::join::ROUTES.map(|(method, path, _)| (method, path)))
        .chain(OPEN.iter().copied())
        .collect();

    let served: BTreeSet<_> = ROUTES.iter().map(|route| (route.method.as_str(), route.path)).collect();

    assert_eq!(served, listed);
}

#[tokio::test]
async fn token_reads_and_modifies_only_within_scope() {
    let cluster = SecuredCluster::start(3).await;
    let follower = cluster.follower();
    let builder = cluster.token("build", &["submit", "read"], &["build"]).await;
    let submitter = cluster.token("own", &["submit"], &[]).await;
    let get = async |secret: &Secret, path: &str| cluster.request_at(follower, secret, Method::GET, path, "").await;
    let submit = async |secret: &Secret, queue: &str| {
        // A follower forwards requests with a token, because HTTP clients would drop the token after a redirect.
        let spec = json!({ "queue": queue, "kind": "x", "args": {} }).to_string();
        cluster.request_at(follower, secret, Method::POST, "/v1/jobs", &spec).await.json()["results"][0].clone()
    };

    // A token submits only to its queues.
    let build_job = submit(&builder, "build").await["id"].number();
    assert_eq!(submit(&builder, "prod").await["error"]["code"], "forbidden");
    let prod_job = submit(&submitter, "prod").await["id"].number();

    // Each token reads its own job, and cannot find the other job.
    for (secret, visible, hidden) in [(&builder, build_job, prod_job), (&submitter, prod_job, build_job)] {
        for suffix in ["", "/log", "/why", "/wait?timeout_ms=1"] {
            get(secret, &format!("/v1/jobs/{visible}{suffix}")).await.assert_status(200);
        }
        // The job has not started, so any status will do.
        get(secret, &format!("/v1/jobs/{visible}/output")).await;
        for suffix in ["", "/log", "/why", "/wait?timeout_ms=1", "/output"] {
            get(secret, &format!("/v1/jobs/{hidden}{suffix}")).await.assert_status(404);
        }
    }

    // Every spelling of a hidden job's ID gets the response for a missing job.
    let missing = get(&builder, "/v1/jobs/4711").await.text;
    for id in [format!("%3{prod_job}"), format!("+{prod_job}"), format!("0{prod_job}"), format!("%2b%30{prod_job}")] {
        for suffix in ["", "?fields=id", "/log", "/why", "/wait?timeout_ms=1", "/output"] {
            let response = get(&builder, &format!("/v1/jobs/{id}{suffix}")).await;
            response.assert_error(404, "not_found");
            assert_eq!(response.text.replace(&prod_job.to_string(), "4711"), missing, "{id}{suffix}");
        }
        cluster.request_at(follower, &builder, Method::HEAD, &format!("/v1/jobs/{id}"), "").await.assert_status(404);
    }

    // Lists contain only what the token can see.
    for (secret, id) in [(&builder, build_job), (&submitter, prod_job)] {
        assert_eq!(get(secret, "/v1/jobs?fields=id").await.ok()["jobs"], json!([{ "id": id }]));
    }
    let queues = cluster.get_as(&builder, "/v1/queues").await.ok();
    assert_eq!(queues["queues"].items().len(), 1, "{queues}");

    // The job belongs to the token's user.
    let job = cluster.get_as(&builder, &format!("/v1/jobs/{build_job}")).await.ok();
    assert_eq!(job["submitted_by"], "build");
    cluster.end().await;
}

/// A read-only user can see the names of variables, but no route reveals their values.
#[tokio::test]
async fn variable_values_are_visible_to_owner_and_operators() {
    let cluster = SecuredCluster::start(1).await;
    let owner = cluster.token("ci", &["submit"], &[]).await;
    let reader = cluster.token("reader", &["read", "submit"], &[]).await;
    let worker = cluster.token("worker", &["read", "work"], &[]).await;
    let operator = cluster.token("operator", &["operate"], &[]).await;
    cluster.submit_as(&owner, JOB_WITH_VARIABLES).await;
    let schedule = format!(r#"{{"every_ms":3600000,"spec":{JOB_WITH_VARIABLES}}}"#);
    cluster.put_as(&operator, "/v1/schedules/s1", &schedule).await.ok();

    // The routes that show a spec redact it only for the reader.
    let job_paths = ["/v1/jobs/1", "/v1/jobs/1/wait", "/v1/jobs?fields=ops", "/v1/jobs?fields=ops&ids=1"];
    for path in job_paths.into_iter().chain(["/v1/schedules/s1", "/v1/schedules/s1?whole=true"]) {
        let redacted = cluster.get_as(&reader, path).await;
        redacted.ok();
        redacted.assert_contains("KEY");
        redacted.assert_lacks("canary");
        assert_shows_values(&cluster.get_as(&operator, path).await);
    }
    for path in job_paths {
        assert_shows_values(&cluster.get_as(&owner, path).await);
    }

    // No other route shows the values to the reader.
    for (method, route, _) in REQUIRED_ROLES {
        if *method == "GET" && !STREAMS.contains(route) {
            let path = route.replace("{id}", "1").replace("{name}", "s1");
            cluster.get_as(&reader, &path).await.assert_lacks("canary");
        }
    }

    // Events don't contain them.
    let mut stream = cluster.connect(0).await;
    let authorization = bearer(&reader);
    let head = format!("GET /v1/events?from=0.0 HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: {authorization}\r\n\r\n");
    let mut received = read_response(&mut stream, &head).await;
    while !received.contains("posted") {
        received += &read_response(&mut stream, "").await;
    }
    assert_lacks(&received, "canary");

    // An error doesn't quote them.
    let rejected = cluster.post_as(&owner, "/v1/jobs", r#"{"shell":"true","env":{"A=B":"canary"}}"#).await;
    rejected.assert_contains("invalid");
    rejected.assert_lacks("canary");

    // The reader cannot guess them with a filter.
    let dry_run = r#"{"do":"cancel","dry_run":true,"select":{"filter":"ops.args.env.KEY = canary"}}"#;
    assert_eq!(cluster.post_as(&reader, "/v1/jobs/bulk", dry_run).await.ok()["matched"], 0);
    assert_eq!(cluster.get_as(&reader, "/v1/jobs?filter=ops.args.env.KEY+%3D+canary").await.ok()["jobs"], json!([]));
    assert_eq!(cluster.post_as(&operator, "/v1/jobs/bulk", dry_run).await.ok()["matched"], 1);

    // The worker that holds the job can read them, because it has already received them with the claim.
    assert_shows_values(&cluster.post_as(&worker, "/v1/claim", r#"{"worker":{"id":"w"},"queues":["q"]}"#).await);
    assert_shows_values(&cluster.get_as(&worker, "/v1/jobs/1").await);
    cluster.end().await;
}

#[track_caller]
fn assert_shows_values(response: &TestResponse) {
    response.ok();
    response.assert_contains("canary");
}

#[tokio::test]
async fn monitoring_with_scoped_token_omits_other_queues() {
    let cluster = SecuredCluster::start(1).await;
    for queue in ["build", "payroll"] {
        cluster.submit_as(&cluster.admin, &json!({ "kind": "x", "queue": queue }).to_string()).await;
        cluster.put_as(&cluster.admin, &format!("/v1/queues/{queue}"), r#"{"paused":true}"#).await.ok();
    }
    let worker = r#"{"ttl_ms":60000,"metadata":{"queues":["payroll","build"]}}"#;
    cluster.put_as(&cluster.admin, "/v1/workers/w", worker).await.ok();
    let builder = cluster.token("builder", &["read"], &["build"]).await;

    for path in ["/v1/health", "/metrics", "/v1/queues", "/v1/workers"] {
        let response = cluster.get_as(&builder, path).await;

        response.assert_contains("build");
        response.assert_lacks("payroll");
        cluster.get_as(&cluster.admin, path).await.assert_contains("payroll");
    }
    cluster.get_as(&builder, "/v1/demand").await.assert_lacks("payroll");
    cluster.end().await;
}

#[tokio::test]
async fn cluster_details_are_limited_by_token() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("builder", &["read"], &["build"]).await;
    let submitter = cluster.token("submitter", &["submit"], &[]).await;

    cluster.put_as(&cluster.admin, "/v1/policy", r#"{"on_failure_run":"notify"}"#).await.ok();
    assert_eq!(cluster.get_as(&reader, "/v1/policy").await.ok()["on_failure_run"], "(hidden)");

    // Clients need the member list regardless of their role.
    let limited = cluster.get_as(&submitter, "/v1/cluster").await.ok();
    let full = cluster.get_as(&reader, "/v1/cluster").await.ok();
    for field in ["cluster", "id", "role", "term", "leader"] {
        assert_eq!(limited[field], full[field], "{field}");
    }
    assert_eq!(limited["members"][0]["api"], cluster.nodes[0].api.as_str());

    // The other fields are present, but only a reader gets their values.
    assert!(full["hash"]["index"].is_u64(), "{full}");
    assert!(!limited["hash"]["index"].is_u64(), "{limited}");
    assert_eq!(limited["space"], Value::Null);
    assert_eq!(field_names(&limited), field_names(&full));

    // The readiness probe names the leader only to a client with a token.
    assert_eq!(cluster.get(0, "/readyz").await.ok(), json!({ "ready": true, "leader": null, "problem": null }));
    assert_eq!(cluster.get_as(&submitter, "/readyz").await.ok()["leader"], 1);

    // Unless tokens are required, any client that can reach a node can run commands there.
    let mut status = cluster.node(0).status();
    assert!(!is_insecure(&status, AuthMode::Off));
    status.reachable_address = Some("n1.example.org:7401".to_owned());
    assert!(is_insecure(&status, AuthMode::Off));
    assert!(!is_insecure(&status, AuthMode::Require));
    cluster.end().await;
}

fn field_names(object: &Value) -> BTreeSet<String> {
    object.as_object().unwrap().keys().cloned().collect()
}

#[tokio::test]
async fn health_and_why_report_pool_commands_disabled() {
    const WARNING: &str = "doesn't run commands";
    let cluster = SecuredCluster::start(1).await;
    let pool = PoolChange { active: Some(true), size: Some(2), queues: Some(vec!["default".into()]) };
    cluster.propose(Command::Pool(pool)).await;

    // The pool's queue is outside this token's scope.
    let builder = cluster.token("builder", &["read"], &["build"]).await;
    assert_eq!(cluster.get_as(&builder, "/v1/pool").await.ok()["queues"], json!([]));

    // A pool that exposes the node's files needs the administrator's consent.
    let info = Json(r#"{"kind":"pool","exposes_the_node":true}"#.into());
    cluster
        .propose(Command::Worker(WorkerChange::Pool { id: "pool-1".into(), info, resources: Free::default() }))
        .await;
    let id = cluster.submit_as(&cluster.admin, r#"{"shell":"true"}"#).await;
    let rejected = cluster.put_as(&cluster.admin, "/v1/auth", r#"{"mode":"require"}"#).await;
    rejected.assert_error(403, "forbidden");
    rejected.assert_contains("--same-user");

    // Both reports warn until the administrator consents.
    let why = format!("/v1/jobs/{id}/why");
    let consent = r#"{"mode":"require","same_user":true}"#;
    cluster.get_as(&cluster.admin, "/v1/health").await.assert_contains(WARNING);
    cluster.get_as(&cluster.admin, &why).await.assert_contains(WARNING);
    cluster.put_as(&cluster.admin, "/v1/auth", consent).await.ok();
    cluster.get_as(&cluster.admin, "/v1/health").await.assert_lacks(WARNING);
    cluster.get_as(&cluster.admin, &why).await.assert_lacks(WARNING);

    // The consent can be repeated.
    cluster.put_as(&cluster.admin, "/v1/auth", consent).await.ok();
    cluster.end().await;
}
