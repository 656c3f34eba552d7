//! The audit log of administrative actions and denied requests.

use std::{
    io::Write,
    sync::{Arc, Mutex},
};

use hyper::Method;
use serde_json::Value;
use tokio::{io::AsyncWriteExt, net::TcpStream};
use tracing::subscriber::DefaultGuard;

use super::SecuredCluster;

/// The captured log output of a test's nodes.
#[derive(Clone, Default)]
struct CapturedLog(Arc<Mutex<Vec<u8>>>);

impl Write for CapturedLog {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl CapturedLog {
    /// Captures this thread's log output until the guard is dropped.
    fn listens() -> (Self, DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let logging =
            tracing_subscriber::fmt().json().with_env_filter("audit=info").with_writer(move || writer.clone());
        (log, tracing::subscriber::set_default(logging.finish()))
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).expect("text")
    }
}

#[tokio::test]
async fn forwarded_action_logs_twice_and_out_of_scope_read_never() {
    let (log, _guard) = CapturedLog::listens();
    let cluster = SecuredCluster::start(3).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let job = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"queue":"prod","kind":"x"}"#).await.ok();
    let path = format!("/v1/jobs/{}", job["results"][0]["id"]);
    assert_eq!(cluster.request(&reader, Method::GET, &path, "").await.status, 404);
    let follower = cluster.follower();
    cluster.request_at(follower, &cluster.admin, Method::PUT, "/v1/drain", r#"{"drained":true}"#).await.ok();
    let text = log.text();
    assert_eq!(text.matches("PUT /v1/drain").count(), 2, "{text}");
    assert!(!text.contains(&path), "{text}");
    cluster.end().await;
}

#[tokio::test]
async fn disconnect_before_response_logs_unknown_outcome() {
    let (log, _guard) = CapturedLog::listens();
    let mut cluster = SecuredCluster::start(3).await;
    let leader = cluster.leader();
    // Without a majority nothing commits, so the response is delayed.
    for at in (0..3).filter(|at| *at != leader) {
        cluster.halt(at).await;
    }
    let (api, token) = (&cluster.nodes[leader].api, cluster.admin.reveal());
    let head = format!("PUT /v1/queues/build HTTP/1.1\r\nhost: {api}\r\nauthorization: Bearer {token}");
    let mut client = TcpStream::connect(api).await.expect("connected");
    let body = r#"{"paused":true}"#;
    let request = format!("{head}\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    client.write_all(request.as_bytes()).await.expect("written");
    drop(client);
    let line = || log.text().lines().find(|line| line.contains("PUT /v1/queues/{queue}")).map(str::to_owned);
    cluster.until("the act has a line", async || line().is_some()).await;
    let line: Value = serde_json::from_str(&line().expect("it is there")).expect("JSON");
    assert_eq!((&line["fields"]["target"], &line["fields"]["outcome"]), (&"build".into(), &"unknown".into()), "{line}");
    cluster.end().await;
}

#[tokio::test]
async fn audit_log_records_user_and_action_without_secrets() {
    let (log, _guard) = CapturedLog::listens();
    let cluster = SecuredCluster::start(1).await;
    let ci = cluster.token("ci", &["submit"], &["build"]).await;
    let job = r#"{"queue":"prod","shell":"echo hush","env":{"KEY":"hush"}}"#;
    assert_eq!(cluster.request(&ci, Method::POST, "/v1/jobs", job).await.status, 403);
    cluster.request(&ci, Method::PUT, "/v1/queues/build", r#"{"hush":1}"#).await;
    cluster.request(&cluster.admin, Method::POST, "/v1/jobs/bulk", r#"{"do":"cancel","select":{}}"#).await.ok();
    let reader = cluster.token("reader", &["submit", "read"], &[]).await;
    let job = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await.ok();
    let cancel = format!("/v1/jobs/{}/cancel", job["results"][0]["id"]);
    assert_eq!(cluster.request(&reader, Method::POST, &cancel, "").await.status, 403);
    cluster.request(&cluster.admin, Method::PUT, "/v1/drain", r#"{"drained":true,"reason":"hush"}"#).await.ok();
    cluster.request(&cluster.admin, Method::PUT, "/v1/queues/build", "{").await;
    let text = log.text();
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    for (user, verb, target, outcome, rest) in [
        ("root", "PUT /v1/auth", "", "done", "mode=require"),
        ("root", "POST /v1/tokens", "", "done", ci.id()),
        ("ci", "POST", "/v1/jobs", "refused", "queue"),
        ("ci", "PUT", "/v1/queues/build", "refused", "role"),
        ("reader", "POST", &*cancel, "refused", "submitter"),
        ("root", "POST /v1/jobs/bulk", "", "done", "matched=0 changed=0 refused=0"),
        ("root", "PUT /v1/drain", "", "done", "drained=true"),
        ("root", "PUT /v1/queues/{queue}", "build", "failed", "invalid"),
    ] {
        let is_it = |line: &&Value| {
            let fields = &line["fields"];
            let is = |name: &str, value: &str| fields[name] == value;
            is("user", user) && is("verb", verb) && is("target", target) && is("outcome", outcome)
        };
        let found = lines.iter().find(is_it).unwrap_or_else(|| panic!("{user} {verb} {target} {outcome}: {text}"));
        assert!(found.to_string().contains(rest) && found["fields"]["address"] == "127.0.0.1", "{rest}: {found}");
    }
    assert!(!text.contains("hush") && !text.contains(&ci.reveal()[15..40]), "{text}");
    cluster.end().await;
}
