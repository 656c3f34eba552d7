//! The audit log of administrative actions and denied requests.

use std::{io::Write, sync::Mutex};

use tokio::io::AsyncWriteExt;
use tracing::subscriber::DefaultGuard;

use super::*;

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
    fn start() -> (Self, DefaultGuard) {
        let log = Self::default();
        let writer = log.clone();
        let logging =
            tracing_subscriber::fmt().json().with_env_filter("audit=info").with_writer(move || writer.clone());
        (log, tracing::subscriber::set_default(logging.finish()))
    }

    fn contents(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).expect("the log is text")
    }

    /// Returns the first record that has all of these fields.
    fn find(&self, fields: &[(&str, &str)]) -> Option<Value> {
        let contents = self.contents();
        let records: Vec<Value> = contents.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        records.into_iter().find(|record| fields.iter().all(|(name, value)| record["fields"][*name] == *value))
    }
}

#[tokio::test]
async fn forwarded_action_logs_twice_and_out_of_scope_read_never() {
    let (log, _guard) = CapturedLog::start();
    let cluster = SecuredCluster::start(3).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let id = cluster.submit_as(&cluster.admin, r#"{"queue":"prod","kind":"x"}"#).await;
    let job_path = format!("/v1/jobs/{id}");

    cluster.get_as(&reader, &job_path).await.assert_status(404);
    cluster.request_at(cluster.follower(), &cluster.admin, Method::PUT, "/v1/drain", r#"{"drained":true}"#).await.ok();

    let contents = log.contents();
    assert_eq!(contents.matches("PUT /v1/drain").count(), 2, "{contents}");
    assert_lacks(&contents, &job_path);
    cluster.end().await;
}

#[tokio::test]
async fn disconnect_before_response_logs_unknown_outcome() {
    let (log, _guard) = CapturedLog::start();
    let mut cluster = SecuredCluster::start(3).await;
    let leader = cluster.leader();
    // Without a majority nothing commits, so the response is delayed.
    for at in (0..3).filter(|at| *at != leader) {
        cluster.halt(at).await;
    }
    let body = r#"{"paused":true}"#;
    let request = format!(
        "PUT /v1/queues/build HTTP/1.1\r\nhost: {}\r\nauthorization: {}\r\ncontent-type: application/json\r\n\
         content-length: {}\r\n\r\n{body}",
        cluster.nodes[leader].api,
        bearer(&cluster.admin),
        body.len(),
    );

    let mut connection = cluster.connect(leader).await;
    connection.write_all(request.as_bytes()).await.expect("the node reads the request");
    drop(connection);

    let verb = [("verb", "PUT /v1/queues/{queue}")];
    cluster.until("the audit record", async || log.find(&verb).is_some()).await;
    let record = log.find(&verb).expect("the record exists");
    assert_eq!(record["fields"]["target"], "build", "{record}");
    assert_eq!(record["fields"]["outcome"], "unknown", "{record}");
    cluster.end().await;
}

#[tokio::test]
async fn audit_log_records_user_and_action_without_secrets() {
    let (log, _guard) = CapturedLog::start();
    let cluster = SecuredCluster::start(1).await;
    let ci = cluster.token("ci", &["submit"], &["build"]).await;
    let reader = cluster.token("reader", &["submit", "read"], &[]).await;

    // The word `hush` stands for a secret in a request's body.
    let job_with_secret = r#"{"queue":"prod","shell":"echo hush","env":{"KEY":"hush"}}"#;
    cluster.post_as(&ci, "/v1/jobs", job_with_secret).await.assert_status(403);
    cluster.put_as(&ci, "/v1/queues/build", r#"{"hush":1}"#).await;
    cluster.post_as(&cluster.admin, "/v1/jobs/bulk", r#"{"do":"cancel","select":{}}"#).await.ok();
    let id = cluster.submit_as(&cluster.admin, r#"{"kind":"x"}"#).await;
    let cancel_path = format!("/v1/jobs/{id}/cancel");
    cluster.post_as(&reader, &cancel_path, "").await.assert_status(403);
    cluster.put_as(&cluster.admin, "/v1/drain", r#"{"drained":true,"reason":"hush"}"#).await.ok();
    cluster.put_as(&cluster.admin, "/v1/queues/build", "{").await;

    let contents = log.contents();
    for (user, verb, target, outcome, detail) in [
        ("root", "PUT /v1/auth", "", "done", "mode=require"),
        ("root", "POST /v1/tokens", "", "done", ci.id()),
        ("ci", "POST", "/v1/jobs", "refused", "queue"),
        ("ci", "PUT", "/v1/queues/build", "refused", "role"),
        ("reader", "POST", cancel_path.as_str(), "refused", "submitter"),
        ("root", "POST /v1/jobs/bulk", "", "done", "matched=0 changed=0 refused=0"),
        ("root", "PUT /v1/drain", "", "done", "drained=true"),
        ("root", "PUT /v1/queues/{queue}", "build", "failed", "invalid"),
    ] {
        let fields = [("user", user), ("verb", verb), ("target", target), ("outcome", outcome)];
        let record = log.find(&fields).unwrap_or_else(|| panic!("cannot find {fields:?} in {contents}"));
        assert_contains(&record.to_string(), detail);
        assert_eq!(record["fields"]["address"], "127.0.0.1", "{record}");
    }
    assert_lacks(&contents, "hush");
    assert_lacks(&contents, &ci.reveal()[15..40]);
    cluster.end().await;
}
