//! How clients present tokens, what happens when a token is invalid, and the observe mode.

use raftq_common::token::Secret;
use raftq_types::access::AuthMode;
use tokio::{io::AsyncWriteExt, net::TcpStream};

use super::*;

const CHALLENGE: &str = r#"Bearer realm="raftq""#;
const DAY_MS: u64 = 86_400_000;

/// Sends a request on a new connection without reading the response.
async fn start_request(cluster: &TestCluster, secret: &Secret, method_and_path: &str, body: &str) -> TcpStream {
    let authorization = bearer(secret);
    let length = body.len();
    let request = format!(
        "{method_and_path} HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: {authorization}\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    );

    let mut connection = cluster.connect(0).await;
    connection.write_all(request.as_bytes()).await.expect("the node reads the request");
    connection
}

#[tokio::test]
async fn revoke_token_ends_its_long_poll() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("w", &["work", "read"], &[]).await;

    let (response, ()) = tokio::join!(cluster.get_as(&worker, "/v1/jobs?wait_ms=60000"), cluster.revoke(&worker));

    assert!(response.status.is_success() || response.status == 401, "{}", response.text);
    cluster.end().await;
}

#[tokio::test]
async fn request_with_invalid_token_reports_the_reason() {
    let cluster = SecuredCluster::start(1).await;
    let revoked = cluster.token("w", &["work", "read"], &[]).await;
    cluster.revoke(&revoked).await;

    for (authorization, reason) in [
        (bearer(&revoked), "revoked"),
        (bearer(&Secret::draw()), "unknown"),
        ("Bearer raftq_abc".to_owned(), "malformed"),
        ("Basic YTpi".to_owned(), "no_token"),
    ] {
        let response =
            cluster.send(0, Method::GET, "/v1/stats", &[("authorization", authorization.as_str())], "").await;

        response.assert_status(401);
        response.assert_header("www-authenticate", CHALLENGE);
        assert_eq!(response.error_details()["reason"], reason);
    }

    // The message identifies a revoked token.
    let response = cluster.get_as(&revoked, "/v1/jobs/1").await;
    response.assert_contains(&format!("the token {} (w) was revoked on ", revoked.id()));
    response.assert_header("www-authenticate", CHALLENGE);
    cluster.end().await;
}

#[tokio::test]
async fn revoked_worker_loses_streams_and_waits_but_job_continues() {
    let cluster = SecuredCluster::start(1).await;
    let worker = cluster.token("worker", &["work", "read"], &[]).await;
    let id = cluster.submit_as(&cluster.admin, r#"{"kind":"x","args":{}}"#).await;
    let claim = r#"{"worker":{"id":"w"},"queues":["default"],"start":true,"wait_ms":60000}"#;
    let lease = cluster.post_as(&worker, "/v1/claim", claim).await.ok()["jobs"][0]["lease"].number();

    let mut waiting_claim = start_request(&cluster, &worker, "POST /v1/claim", claim).await;
    cluster.wait_for_metric_as_admin("raftq_waiting_claims 1").await;
    let mut event_stream = start_request(&cluster, &worker, "GET /v1/events", "").await;
    let head = read_response(&mut event_stream, "").await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");

    cluster.revoke(&worker).await;

    // The claim ends without a grant, and the stream closes.
    let response = read_response(&mut waiting_claim, "").await;
    assert!(response.starts_with("HTTP/1.1"), "{response}");
    assert_lacks(&response, "lease_ms");
    read_to_close(event_stream).await;

    // The worker cannot report the job, which counts as running until its lease expires.
    let finish = json!({ "items": [{ "job": id, "lease": lease, "do": "finish", "outcome": "success" }] });
    cluster.post_json_as(&worker, "/v1/leases", &finish).await.assert_status(401);
    assert_eq!(cluster.get_as(&cluster.admin, &format!("/v1/jobs/{id}")).await.ok()["status"], "running");
    cluster.end().await;
}

#[tokio::test]
async fn browser_authenticates_with_cookie() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("r", &["read"], &[]).await;

    let login = cluster.post_json("/v1/session", &json!({ "token": reader.reveal() })).await;

    assert_eq!(login.ok()["you"]["user"], "r");
    let set_cookie = login.header("set-cookie");
    assert!(set_cookie.ends_with("; Path=/; HttpOnly; SameSite=Strict"), "no script may read it: {set_cookie}");

    let cookie = set_cookie.split(';').next().expect("the cookie has a value");
    cluster.send(0, Method::GET, "/v1/stats", &[("cookie", cookie)], "").await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn login_with_unknown_token_is_unauthorized() {
    let cluster = SecuredCluster::start(1).await;
    let unknown = Secret::draw();

    let response = cluster.post_json("/v1/session", &json!({ "token": unknown.reveal() })).await;

    response.assert_status(401);
    cluster.end().await;
}

/// Early client versions send the local user name in this header.
#[tokio::test]
async fn login_with_user_header_takes_identity_from_token() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("r", &["read"], &[]).await;
    let login = json!({ "token": reader.reveal() }).to_string();

    let response = cluster.send(0, Method::POST, "/v1/session", &[("raftq-user", "ann")], &login).await;

    assert_eq!(response.ok()["you"]["user"], "r");
    cluster.end().await;
}

#[tokio::test]
async fn responses_warn_of_token_expiry() {
    let cluster = SecuredCluster::start(1).await;
    let expires_soon = cluster.token("soon", &["admin"], &[]).await;
    let expires_later = cluster.token("late", &["admin"], &[]).await;
    let now = Clock::system().wall_ms();
    cluster.revoke_at(&expires_soon, now + 13 * DAY_MS).await;
    cluster.revoke_at(&expires_later, now + 15 * DAY_MS).await;

    for (token, expected) in [(&expires_soon, (now + 13 * DAY_MS).to_string()), (&expires_later, String::new())] {
        let read = cluster.get_as(token, "/v1/stats").await;
        let write = cluster.post_as(token, "/v1/jobs", r#"{"kind":"x","args":{}}"#).await;

        read.assert_header("raftq-token-expires", &expected);
        write.assert_header("raftq-token-expires", &expected);
    }
    cluster.end().await;
}

#[tokio::test]
async fn observe_mode_allows_all_and_records_denials() {
    let cluster = TestCluster::formed(1).await;
    let is_accepted = async || cluster.put(0, "/v1/auth", r#"{"mode":"observe"}"#).await.status == 200;
    cluster.until("the change of mode", is_accepted).await;
    let is_observing = async || cluster.get(0, "/v1/auth").await.ok()["mode"] == AuthMode::Observe.name();
    cluster.until("the observe mode", is_observing).await;

    // A request without a token is recorded.
    cluster.send(0, Method::GET, "/v1/jobs/7/why", &[("raftq-user", "ann")], "").await;
    let report = cluster.get(0, "/v1/auth").await.ok();
    let expected = json!({ "user": "ann", "method": "GET", "path": "/v1/jobs/*/why", "reason": "no_token" });
    assert!(report["refused"].items().iter().any(|denial| denial["request"] == expected), "{report}");

    // An anonymous client cannot require tokens, which would lock it out.
    cluster.put(0, "/v1/auth", r#"{"mode":"require"}"#).await.assert_error(403, "forbidden");
    cluster.end().await;
}

#[tokio::test]
async fn observe_mode_records_state_machine_denials_with_token() {
    let cluster = SecuredCluster::start(3).await;
    let ci = cluster.token("ci", &["submit"], &["build"]).await;
    cluster.set_auth_mode("observe").await;

    // The token lacks the role for the first request, and the queue for the second.
    cluster.until("the observe mode", async || cluster.get_as(&ci, "/v1/stats").await.status == 200).await;
    let submitted = cluster.post_as(&ci, "/v1/jobs", r#"{"queue":"prod","kind":"x"}"#).await.ok();
    assert_eq!(submitted["results"][0]["ok"], true);

    // The leader records both.
    for (method, path, reason) in [("GET", "/v1/stats", "role"), ("POST", "/v1/jobs", "queue")] {
        let expected = json!({ "user": "ci", "token": ci.id(), "method": method, "path": path, "reason": reason });
        let is_recorded = async || {
            let report = cluster.get_as(&cluster.admin, "/v1/auth").await.ok();
            report["refused"]
                .as_array()
                .is_some_and(|denials| denials.iter().any(|denial| denial["request"] == expected))
        };
        cluster.until(&format!("the denial of {method} {path}"), is_recorded).await;
    }

    // Every node applies the submission, but only one counts its denial.
    let mut count = 0;
    for at in 0..3 {
        count += cluster.denials(at).await.iter().filter(|denial| denial["request"]["reason"] == "queue").count();
    }
    assert_eq!(count, 1);
    cluster.end().await;
}
