//! Token authorization: the role that each route requires, and the data that a token can see.

use std::collections::BTreeSet;

use hyper::Method;
use raftq_api::endpoints::ROUTES;
use raftq_common::token::Secret;
use raftq_types::{
    AuthMode, Role,
    command::{Free, PoolChange, WorkerChange},
    job::Json,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;
use crate::views::cluster::is_insecure;

/// Every route that requires a role, with the minimum role.
const NEEDS: &[(&str, &str, &str)] = &[
    ("GET", "/v1/jobs", "submit"),
    ("POST", "/v1/jobs", "submit"),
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
    ("POST", "/v1/jobs/{id}/kick", "submit"),
    ("POST", "/v1/jobs/{id}/rerun", "submit"),
    ("POST", "/v1/jobs/{id}/archive", "submit"),
    ("POST", "/v1/jobs/{id}/priority", "submit"),
    ("POST", "/v1/jobs/{id}/bury", "submit"),
    ("POST", "/v1/jobs/{id}/retry", "submit"),
    ("POST", "/v1/jobs/bulk", "submit"),
    ("POST", "/v1/jobs/rerun", "submit"),
    ("GET", "/v1/selection", "submit"),
    ("PUT", "/v1/jobs/{id}/output/stdout", "work"),
    ("PUT", "/v1/jobs/{id}/output/stderr", "work"),
    ("POST", "/v1/claim", "work"),
    ("POST", "/v1/leases", "work"),
    ("PUT", "/v1/workers/{id}", "work"),
    ("DELETE", "/v1/workers/{id}", "work"),
    ("POST", "/v1/workers/{id}/evict", "work"),
    ("DELETE", "/v1/workers/{id}/offers", "work"),
    ("GET", "/v1/workers/{id}/stops", "work"),
    ("GET", "/v1/workers", "read"),
    ("GET", "/v1/groups", "read"),
    ("GET", "/v1/groups/{name}", "read"),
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
    ("PUT", "/v1/auth", "admin"),
    ("GET", "/v1/tokens", "admin"),
    ("POST", "/v1/tokens", "admin"),
    ("DELETE", "/v1/tokens/{id}", "admin"),
    ("PATCH", "/v1/tokens/{id}", "admin"),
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
const ANY_TOKEN: &[(&str, &str)] = &[("GET", "/v1/cluster"), ("GET", "/v1/auth")];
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

#[tokio::test]
async fn each_route_requires_its_role() {
    let cluster = SecuredCluster::start(1).await;
    let mut tokens = Vec::new();
    for role in Role::ALL {
        tokens.push((role.name(), cluster.token(role.name(), &[role.name()], &[]).await));
    }
    let includes = |role: &str, needs: &str| {
        role == needs
            || role == "admin"
            || (role == "operate" && !matches!(needs, "admin" | "work" | "backup"))
            || (role == "read" && needs == "see")
    };
    for (method, route, needs) in NEEDS {
        // Readers see all jobs, and submitters see their own jobs.
        let sees_jobs = *method == "GET" && *needs == "submit";
        let path = route.replace("{id}", "4711").replace("{name}", "x").replace("{queue}", "x");
        let method: Method = method.parse().expect("a method");
        let refused = cluster.send(0, method.clone(), &path, &[], "").await;
        assert_eq!((refused.status.as_u16(), refused.code().as_str()), (401, "unauthorized"), "{method} {route}");
        for (role, secret) in &tokens {
            let allowed = includes(role, needs) || (sees_jobs && includes(role, "see"));
            // Malformed JSON stops an admitted request, so nothing changes and no stream starts.
            let broken = if method == Method::GET { "" } else { "{" };
            if allowed && matches!(*route, "/v1/events" | "/v1/cluster/backup") {
                continue;
            }
            let answer = cluster.request(secret, method.clone(), &path, broken).await;
            let is_refused = matches!(answer.status.as_u16(), 401 | 403);
            assert_eq!(is_refused, !allowed, "{method} {route} as {role}: {}", answer.text);
        }
    }
    for (method, route) in ANY_TOKEN {
        assert_eq!(cluster.send(0, method.parse().unwrap(), route, &[], "").await.status, 401, "{route}");
        for (_, secret) in &tokens {
            cluster.request(secret, method.parse().unwrap(), route, "").await.ok();
        }
    }
    cluster.end().await;
}

/// All routes in the lists above.
fn listed() -> BTreeSet<(&'static str, &'static str)> {
    let needs = NEEDS.iter().map(|(method, path, _)| (*method, *path));
    needs
        .chain(ANY_TOKEN.iter().copied())
        .chain(super::join::ROUTES.map(|(method, path, _)| (method, path)))
        .chain(OPEN.iter().copied())
        .collect()
}

#[test]
fn every_endpoint_is_listed_here() {
    let routes = ROUTES.iter().map(|route| (route.method.as_str(), route.path));
    assert_eq!(routes.collect::<BTreeSet<_>>(), listed());
}

#[tokio::test]
async fn token_reads_and_modifies_only_within_scope() {
    let cluster = SecuredCluster::start(3).await;
    let follower = cluster.follower();
    let build = cluster.token("build", &["submit", "read"], &["build"]).await;
    let own = cluster.token("own", &["submit"], &[]).await;
    let submit = async |secret: &Secret, queue: &str| {
        // A follower forwards requests with a token, because HTTP clients would drop the token after a redirect.
        let spec = json!({ "queue": queue, "kind": "x", "args": {} }).to_string();
        cluster.request_at(follower, secret, Method::POST, "/v1/jobs", &spec).await.json()["results"][0].clone()
    };
    let mine = submit(&build, "build").await["id"].as_u64().expect("in reach");
    assert_eq!(submit(&build, "prod").await["error"]["code"], "forbidden");
    let other = submit(&own, "prod").await["id"].as_u64().expect("everywhere");
    for (secret, id, status) in [(&build, mine, 200), (&build, other, 404), (&own, other, 200), (&own, mine, 404)] {
        for path in ["", "/log", "/why", "/wait?timeout_ms=1", "/output"] {
            let answer = cluster.request_at(follower, secret, Method::GET, &format!("/v1/jobs/{id}{path}"), "").await;
            let expected = if path == "/output" && status == 200 { answer.status.as_u16() } else { status };
            assert_eq!(answer.status.as_u16(), expected, "{id}{path}: {}", answer.text);
        }
    }
    // Every spelling of a job ID gets the same response.
    let missing = cluster.request_at(follower, &build, Method::GET, "/v1/jobs/4711", "").await.text;
    for id in [format!("%3{other}"), format!("+{other}"), format!("0{other}"), format!("%2b%30{other}")] {
        for path in ["", "?fields=id", "/log", "/why", "/wait?timeout_ms=1", "/output"] {
            let answer = cluster.request_at(follower, &build, Method::GET, &format!("/v1/jobs/{id}{path}"), "").await;
            assert_eq!((answer.status.as_u16(), answer.code().as_str()), (404, "not_found"), "{id}{path}");
            assert_eq!(answer.text.replace(&other.to_string(), "4711"), missing, "{id}{path}");
        }
        let head = cluster.request_at(follower, &build, Method::HEAD, &format!("/v1/jobs/{id}"), "").await;
        assert_eq!(head.status, 404, "{id}");
    }
    for (secret, id) in [(&build, mine), (&own, other)] {
        let listed = cluster.request_at(follower, secret, Method::GET, "/v1/jobs?fields=id", "").await.ok();
        assert_eq!(listed["jobs"], json!([{ "id": id }]));
    }
    let job = cluster.request(&build, Method::GET, &format!("/v1/jobs/{mine}"), "").await.ok();
    assert_eq!(job["submitted_by"], "build");
    let queues = cluster.request(&build, Method::GET, "/v1/queues", "").await.ok();
    assert_eq!(queues["queues"].as_array().map(Vec::len), Some(1), "{queues}");
    cluster.end().await;
}

#[tokio::test]
async fn revocation_ends_waits_and_invalid_tokens_are_identified() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("w", &["work", "read"], &[]).await;
    let waiting = cluster.request(&worker, Method::GET, "/v1/jobs?wait_ms=60000", "");
    let revoking = async {
        let path = format!("/v1/tokens/{}/revoke", worker.id());
        cluster.request(&cluster.admin, Method::POST, &path, "").await.ok();
    };
    let (ended, ()) = tokio::join!(waiting, revoking);
    assert!(ended.status.is_success() || ended.status == 401, "{}", ended.text);
    let reason = async |value: &str| {
        let answer = cluster.send(0, Method::GET, "/v1/stats", &[("authorization", value)], "").await;
        assert_eq!(answer.status, 401, "{}", answer.text);
        assert_eq!(answer.header("www-authenticate"), r#"Bearer realm="raftq""#);
        answer.json()["error"]["details"]["reason"].as_str().expect("a reason").to_owned()
    };
    assert_eq!(reason(&format!("Bearer {}", worker.reveal())).await, "revoked");
    // The error identifies the token.
    let refused = cluster.request(&worker, Method::GET, "/v1/jobs/1", "").await;
    assert!(refused.text.contains(&format!("the token {} (w) was revoked on ", worker.id())), "{}", refused.text);
    assert_eq!(refused.header("www-authenticate"), r#"Bearer realm="raftq""#);
    assert_eq!(reason(&format!("Bearer {}", Secret::draw().reveal())).await, "unknown");
    assert_eq!(reason("Bearer raftq_abc").await, "malformed");
    assert_eq!(reason("Basic YTpi").await, "no_token");
    cluster.end().await;
}

#[tokio::test]
async fn revoked_worker_loses_streams_and_waits_but_job_continues() {
    let cluster = SecuredCluster::start(1).await;
    let hands = cluster.token("hands", &["work", "read"], &[]).await;
    let submitted = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","args":{}}"#).await.ok();
    let id = submitted["results"][0]["id"].as_u64().expect("accepted");
    let claim = r#"{"worker":{"id":"w"},"queues":["default"],"start":true,"wait_ms":60000}"#;
    let lease = cluster.request(&hands, Method::POST, "/v1/claim", claim).await.ok()["jobs"][0]["lease"].clone();

    let node = &cluster.nodes[0].api;
    let open = async |request: &str, body: &str| {
        let mut connection = TcpStream::connect(node).await.expect("connected");
        let (token, length) = (hands.reveal(), body.len());
        let head = format!("{request} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n");
        let rest =
            format!("connection: close\r\ncontent-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}");
        connection.write_all(format!("{head}{rest}").as_bytes()).await.expect("written");
        connection
    };
    let mut waiting = open("POST /v1/claim", claim).await;
    let waits = async || {
        let metrics = cluster.request(&cluster.admin, Method::GET, "/metrics", "").await;
        metrics.text.contains("raftq_waiting_claims 1\n")
    };
    cluster.until("the claim waits", waits).await;
    let mut events = open("GET /v1/events", "").await;
    assert!(read_response(&mut events, "").await.starts_with("HTTP/1.1 200"), "it is open");
    let revoke = format!("/v1/tokens/{}/revoke", hands.id());
    cluster.request(&cluster.admin, Method::POST, &revoke, "").await.ok();
    let response = read_response(&mut waiting, "").await;
    assert!(response.starts_with("HTTP/1.1") && !response.contains("lease_ms"), "{response}");
    let mut rest = Vec::new();
    tokio::time::timeout(TEST_TIMEOUT, events.read_to_end(&mut rest))
        .await
        .expect("the stream ends")
        .expect("readable");

    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success" }] });
    assert_eq!(cluster.request(&hands, Method::POST, "/v1/leases", &finish.to_string()).await.status, 401);
    let job = cluster.request(&cluster.admin, Method::GET, &format!("/v1/jobs/{id}"), "").await.ok();
    assert_eq!(job["status"], "running", "its lease runs out by itself");
    cluster.end().await;
}

#[tokio::test]
async fn observe_mode_allows_all_and_records_denials() {
    let cluster = TestCluster::formed(1).await;
    cluster
        .until("the newest level", async || cluster.put(0, "/v1/auth", r#"{"mode":"observe"}"#).await.status == 200)
        .await;
    cluster
        .until("it observes", async || cluster.get(0, "/v1/auth").await.ok()["mode"] == AuthMode::Observe.name())
        .await;
    cluster.send(0, Method::GET, "/v1/jobs/7/why", &[("raftq-user", "ann")], "").await;
    let report = cluster.get(0, "/v1/auth").await.ok();
    let noted = report["refused"].as_array().expect("a list").iter().map(|entry| &entry["request"]);
    let ann = json!({ "user": "ann", "method": "GET", "path": "/v1/jobs/*/why", "reason": "no_token" });
    assert!(noted.into_iter().any(|request| *request == ann), "{report}");
    let locked_out = cluster.put(0, "/v1/auth", r#"{"mode":"require"}"#).await;
    assert_eq!(locked_out.code(), "forbidden");
    cluster.end().await;
}

#[tokio::test]
async fn browser_authenticates_with_cookie() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("r", &["read"], &[]).await;
    let login = json!({ "token": reader.reveal() }).to_string();
    let answer = cluster.post(0, "/v1/session", &login).await;
    assert_eq!(answer.ok()["you"]["user"], "r");
    let cookie = answer.header("set-cookie").to_owned();
    assert!(cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "no script may read it: {cookie}");
    let cookie = cookie.split(';').next().expect("a value");
    let stats = cluster.send(0, Method::GET, "/v1/stats", &[("cookie", cookie)], "").await;
    stats.ok();
    let wrong = json!({ "token": Secret::draw().reveal() }).to_string();
    assert_eq!(cluster.post(0, "/v1/session", &wrong).await.status, 401);
    cluster.end().await;
}

#[tokio::test]
async fn login_identity_comes_from_token() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("r", &["read"], &[]).await;
    let login = json!({ "token": reader.reveal() }).to_string();
    // Early client versions send the local user name here.
    let answer = cluster.send(0, Method::POST, "/v1/session", &[("raftq-user", "ann")], &login).await;
    assert_eq!(answer.ok()["you"]["user"], "r");
    cluster.end().await;
}

/// A read-only user can see the names of variables, but no route reveals their values.
#[tokio::test]
async fn variable_values_are_visible_to_owner_and_operators() {
    let cluster = SecuredCluster::start(1).await;
    let ci = cluster.token("ci", &["submit"], &[]).await;
    let reader = cluster.token("reader", &["read", "submit"], &[]).await;
    let worker = cluster.token("worker", &["read", "work"], &[]).await;
    let operator = cluster.token("operator", &["operate"], &[]).await;
    let command = r#"{"shell":"true","env":{"KEY":"canary"},"environment":{"INHERITED":"canary"},"queue":"q"}"#;
    cluster.request(&ci, Method::POST, "/v1/jobs", command).await.ok();
    let definition = format!(r#"{{"every_ms":3600000,"spec":{command}}}"#);
    cluster.request(&operator, Method::PUT, "/v1/schedules/s1", &definition).await.ok();

    let whole = ["/v1/jobs/1", "/v1/jobs/1/wait", "/v1/jobs?fields=ops", "/v1/jobs?fields=ops&ids=1"];
    for path in whole.into_iter().chain(["/v1/schedules/s1", "/v1/schedules/s1?whole=true"]) {
        let sees = async |secret: &Secret| cluster.request(secret, Method::GET, path, "").await.ok().to_string();
        let covered = sees(&reader).await;
        assert!(covered.contains("KEY") && !covered.contains("canary"), "{path}: {covered}");
        assert!(sees(&operator).await.contains("canary"), "{path}");
        assert!(!path.starts_with("/v1/jobs") || sees(&ci).await.contains("canary"), "{path}");
    }
    for (method, route, _) in NEEDS.iter().filter(|(method, ..)| *method == "GET") {
        if !matches!(*route, "/v1/events" | "/v1/cluster/backup") {
            let path = route.replace("{id}", "1").replace("{name}", "s1");
            let answer = cluster.request(&reader, method.parse().expect("a method"), &path, "").await;
            assert!(!answer.text.contains("canary"), "{route}: {}", answer.text);
        }
    }
    let mut stream = TcpStream::connect(&cluster.nodes[0].api).await.expect("connected");
    let token = reader.reveal();
    let head = format!("GET /v1/events?from=0.0 HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n\r\n");
    let mut received = read_response(&mut stream, &head).await;
    while !received.contains("posted") {
        received += &read_response(&mut stream, "").await;
    }
    let wrong = r#"{"shell":"true","env":{"A=B":"canary"}}"#;
    received += &cluster.request(&ci, Method::POST, "/v1/jobs", wrong).await.text;
    assert!(received.contains("invalid") && !received.contains("canary"), "{received}");
    // The reader cannot guess the values with a filter either.
    let filter = r#"{"do":"cancel","dry_run":true,"select":{"filter":"ops.args.env.KEY = canary"}}"#;
    assert_eq!(cluster.request(&reader, Method::POST, "/v1/jobs/bulk", filter).await.ok()["matched"], 0);
    assert_eq!(
        cluster.request(&reader, Method::GET, "/v1/jobs?filter=ops.args.env.KEY+%3D+canary", "").await.ok()["jobs"],
        json!([])
    );
    assert_eq!(cluster.request(&operator, Method::POST, "/v1/jobs/bulk", filter).await.ok()["matched"], 1);

    // The worker that holds the job has already received the values with the claim.
    let claim = r#"{"worker":{"id":"w"},"queues":["q"]}"#;
    assert!(cluster.request(&worker, Method::POST, "/v1/claim", claim).await.ok().to_string().contains("canary"));
    assert!(cluster.request(&worker, Method::GET, "/v1/jobs/1", "").await.ok().to_string().contains("canary"));
    cluster.end().await;
}

#[tokio::test]
async fn cluster_details_are_limited_by_token() {
    let cluster = SecuredCluster::start(1).await;
    for queue in ["build", "hushed"] {
        cluster
            .request(&cluster.admin, Method::POST, "/v1/jobs", &format!(r#"{{"kind":"x","queue":"{queue}"}}"#))
            .await
            .ok();
        cluster.request(&cluster.admin, Method::PUT, &format!("/v1/queues/{queue}"), r#"{"paused":true}"#).await.ok();
    }
    let worker = r#"{"ttl_ms":60000,"metadata":{"queues":["hushed","build"]}}"#;
    cluster.request(&cluster.admin, Method::PUT, "/v1/workers/w", worker).await.ok();
    let builder = cluster.token("builder", &["read"], &["build"]).await;
    for path in ["/v1/health", "/metrics", "/v1/demand", "/v1/queues", "/v1/workers"] {
        let seen = cluster.request(&builder, Method::GET, path, "").await.text;
        assert!(!seen.contains("hushed") && (path == "/v1/demand" || seen.contains("build")), "{path}: {seen}");
        assert!(
            path == "/v1/demand"
                || cluster.request(&cluster.admin, Method::GET, path, "").await.text.contains("hushed")
        );
    }

    // Readers can see the failure command, so its secrets belong in a file.
    cluster.request(&cluster.admin, Method::PUT, "/v1/policy", r#"{"on_failure_run":"notify"}"#).await.ok();
    assert_eq!(cluster.request(&builder, Method::GET, "/v1/policy", "").await.ok()["on_failure_run"], "notify");

    // Clients need the member list regardless of their role.
    let submitter = cluster.token("submitter", &["submit"], &[]).await;
    let (short, whole) = (
        cluster.request(&submitter, Method::GET, "/v1/cluster", "").await.ok(),
        cluster.request(&builder, Method::GET, "/v1/cluster", "").await.ok(),
    );
    for field in ["cluster", "id", "role", "term", "leader"] {
        assert_eq!(short[field], whole[field], "{field}");
    }
    assert_eq!(short["members"][0]["api"], cluster.nodes[0].api.as_str());
    assert!(whole["hash"]["index"].is_u64() && !short["hash"]["index"].is_u64() && short["space"].is_null());
    let fields = |answer: &Value| answer.as_object().expect("fields").keys().cloned().collect::<BTreeSet<_>>();
    assert_eq!(fields(&whole), fields(&short));

    // Unless tokens are required, any client that can reach a node can run commands there.
    let mut status = cluster.nodes[0].node.as_ref().expect("it runs").status();
    assert!(!is_insecure(&status, AuthMode::Off));
    status.reachable_address = Some("n1.example.org:7401".to_owned());
    assert!(is_insecure(&status, AuthMode::Off) && !is_insecure(&status, AuthMode::Require));

    let probed = cluster.get(0, "/readyz").await.ok();
    assert_eq!(probed, json!({ "ready": true, "leader": null, "problem": null }));
    assert_eq!(cluster.request(&submitter, Method::GET, "/readyz", "").await.ok()["leader"], 1);
    cluster.end().await;
}

#[tokio::test]
async fn responses_warn_of_token_expiry() {
    let cluster = SecuredCluster::start(1).await;
    let (soon, late) = (cluster.token("soon", &["admin"], &[]).await, cluster.token("late", &["admin"], &[]).await);
    let day = 86_400_000;
    let now = raftq_common::clock::Clock::system().wall_ms();
    for (token, days) in [(&soon, 13), (&late, 15)] {
        let end = json!({ "at": now + days * day }).to_string();
        cluster.request(&cluster.admin, Method::POST, &format!("/v1/tokens/{}/revoke", token.id()), &end).await.ok();
    }
    for (token, expected) in [(&soon, (now + 13 * day).to_string()), (&late, String::new())] {
        for (method, path, body) in
            [(Method::GET, "/v1/stats", ""), (Method::POST, "/v1/jobs", r#"{"kind":"x","args":{}}"#)]
        {
            let answer = cluster.request(token, method, path, body).await;
            let value = answer.headers.get("raftq-token-expires").map_or("", |value| value.to_str().expect("text"));
            assert_eq!(value, expected, "{path}: {}", answer.text);
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn observe_mode_records_state_machine_denials_with_token() {
    let cluster = SecuredCluster::start(3).await;
    let ci = cluster.token("ci", &["submit"], &["build"]).await;
    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    let lacks_role = async || cluster.request(&ci, Method::GET, "/v1/stats", "").await.status == 200;
    cluster.until("it observes", lacks_role).await;
    let submitted = cluster.request(&ci, Method::POST, "/v1/jobs", r#"{"queue":"prod","kind":"x"}"#).await.ok();
    assert_eq!(submitted["results"][0]["ok"], true);
    for (method, path, reason) in [("GET", "/v1/stats", "role"), ("POST", "/v1/jobs", "queue")] {
        let wanted = json!({ "user": "ci", "token": ci.id(), "method": method, "path": path, "reason": reason });
        let has_expiry_header = async || {
            let report = cluster.request(&cluster.admin, Method::GET, "/v1/auth", "").await.ok();
            report["refused"].as_array().is_some_and(|all| all.iter().any(|entry| entry["request"] == wanted))
        };
        cluster.until(reason, has_expiry_header).await;
    }
    // No other node has counted the same denial.
    let mut denial_count = 0;
    for at in 0..3 {
        let report = cluster.request_at(at, &cluster.admin, Method::GET, "/v1/auth", "").await.ok();
        let refused = report["refused"].as_array().expect("an administrator asks").clone();
        denial_count += refused.iter().filter(|entry| entry["request"]["reason"] == "queue").count();
    }
    assert_eq!(denial_count, 1);
    cluster.end().await;
}

#[tokio::test]
async fn health_and_why_report_pool_commands_disabled() {
    let cluster = SecuredCluster::start(1).await;
    let admin = &cluster.admin;
    let pool = PoolChange { active: Some(true), size: Some(2), queues: Some(vec!["default".into()]) };
    cluster.propose(Command::Pool(pool)).await;
    let builder = cluster.token("builder", &["read"], &["build"]).await;
    assert_eq!(
        cluster.request(&builder, Method::GET, "/v1/pool", "").await.ok()["queues"],
        json!([]),
        "out of its reach"
    );
    let info = Json(r#"{"kind":"pool","exposes_the_node":true}"#.into());
    cluster
        .propose(Command::Worker(WorkerChange::Pool { id: "pool-1".into(), info, resources: Free::default() }))
        .await;
    let job = cluster.request(admin, Method::POST, "/v1/jobs", r#"{"shell":"true"}"#).await.ok();
    let why = format!("/v1/jobs/{}/why", job["results"][0]["id"]);
    let refused = cluster.request(admin, Method::PUT, "/v1/auth", r#"{"mode":"require"}"#).await;
    assert!(refused.code() == "forbidden" && refused.text.contains("--same-user"), "{}", refused.text);
    for says_so in [true, false] {
        for path in ["/v1/health", &why] {
            let response = cluster.request(admin, Method::GET, path, "").await;
            assert_eq!(response.text.contains("doesn't run commands"), says_so, "{path}: {}", response.text);
        }
        cluster.request(admin, Method::PUT, "/v1/auth", r#"{"mode":"require","same_user":true}"#).await.ok();
    }
    cluster.end().await;
}
