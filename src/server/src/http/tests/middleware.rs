//! Checks that apply to every request.

use axum::http::Version;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const JOB: &str = r#"{"sleep": 1}"#;

/// Asserts the error, and that the response names its log index as a successful response does.
#[track_caller]
fn assert_indexed_error(response: &TestResponse, status: u16, code: &str) {
    response.assert_error(status, code);
    assert!(response.header("raftq-index").contains('.'), "{response:?}");
}

/// Sends a raw request and reads the response until the connection closes.
async fn send_raw(cluster: &TestCluster, request: &str) -> String {
    let mut connection = cluster.connect(0).await;
    connection.write_all(request.as_bytes()).await.expect("the node reads the request");
    read_to_close(connection).await
}

#[track_caller]
fn assert_raw_status(response: &str, status: u16) {
    assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "expected status {status}: {response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn request_errors_are_json() {
    let cluster = TestCluster::formed(1).await;

    // Paths and methods.
    assert_indexed_error(&cluster.get(0, "/v1/nothing").await, 404, "not_found");
    assert_indexed_error(&cluster.get(0, "/v1/jobs/77").await, 404, "not_found");
    assert_indexed_error(&cluster.get(0, "/v1/jobs/x").await, 400, "invalid");
    let wrong_method = cluster.put(0, "/v1/jobs", "{}").await;
    assert_indexed_error(&wrong_method, 405, "method_not_allowed");
    assert_contains(wrong_method.header("allow"), "GET");
    assert_contains(wrong_method.header("allow"), "POST");

    // Headers.
    for (header, status, code) in [
        (("host", "evil.example"), 403, "forbidden"),
        (("raftq-min-index", "other.1"), 410, "gone"),
        (("raftq-min-index", ".5"), 400, "invalid"),
        (("raftq-timeout-ms", "soon"), 400, "invalid"),
    ] {
        assert_indexed_error(&cluster.send(0, Method::GET, "/v1/jobs", &[header], "").await, status, code);
    }
    let cross_origin = cluster.send(0, Method::POST, "/v1/jobs", &[("origin", "http://evil.example")], "{}").await;
    assert_indexed_error(&cross_origin, 403, "forbidden");

    // Parameters.
    for query in ["filter=status=bogus", "colour=1", "fields=colour", "limit=0", "limit=1001", "limit=x"] {
        assert_indexed_error(&cluster.get(0, &format!("/v1/jobs?{query}")).await, 400, "invalid");
    }

    // Bodies.
    cluster.submit(JOB).await;
    for (path, body) in [
        ("/v1/jobs", r#"{"sleep": 1, "limits": ["a:x"]}"#),
        ("/v1/jobs", "{"),
        ("/v1/jobs/1/cancel", r#"{"kil": true}"#),
    ] {
        assert_indexed_error(&cluster.post(0, path, body).await, 400, "invalid");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_with_other_type_or_encoding_is_unsupported() {
    let cluster = TestCluster::formed(1).await;
    let binary = ("content-type", "application/octet-stream");

    for (path, headers, body) in [
        ("/v1/jobs", vec![("content-type", "text/plain")], "{}"),
        ("/v1/jobs", vec![("content-type", "application/json"), ("content-type", "text/plain")], JOB),
        ("/v1/jobs", vec![("content-encoding", "gzip")], JOB),
        ("/v1/jobs", vec![("content-encoding", "identity, br")], JOB),
        ("/v1/cluster/restore", vec![("content-encoding", "gzip"), binary], "x"),
        ("/v1/cluster/restore", vec![("content-encoding", "identity, br"), binary], "x"),
    ] {
        let response = cluster.send(0, Method::POST, path, &headers, body).await;

        assert_indexed_error(&response, 415, "unsupported_media_type");
    }

    let compressed_transfer = "POST /v1/jobs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n\
                               connection: close\r\ntransfer-encoding: gzip, chunked\r\n\r\n1\r\n{\r\n0\r\n\r\n";
    assert_raw_status(&send_raw(&cluster, compressed_transfer).await, 415);

    // The identity encoding is accepted, regardless of its case.
    cluster.send(0, Method::POST, "/v1/jobs", &[("content-encoding", "Identity")], JOB).await.ok();
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn body_beyond_the_limit_is_too_large() {
    let cluster = TestCluster::formed(1).await;

    // The second size far exceeds any socket buffer, so the client must finish sending before reading the response.
    for size in [(16 << 20) + 1, 48 << 20] {
        let response = cluster.post(0, "/v1/jobs", &"x".repeat(size)).await;

        assert_indexed_error(&response, 413, "too_large");
    }

    // The node still serves the client.
    cluster.submit(JOB).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ui_files_are_cacheable_but_responses_are_not() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(JOB).await;

    for path in ["/v1/jobs", "/v1/jobs/1", "/v1/jobs/77", "/metrics"] {
        cluster.get(0, path).await.assert_header("cache-control", "no-store");
    }
    for path in ["/", "/ui/main.js", "/ui/shared/api.js"] {
        cluster.get(0, path).await.assert_header("cache-control", "no-cache");
    }
    cluster.end().await;
}

/// With two Host headers it is unknown which one a proxy before the node has checked.
#[tokio::test(flavor = "multi_thread")]
async fn request_requires_exactly_one_host_header() {
    let cluster = TestCluster::formed(1).await;
    let send_with_hosts = async |count: usize| {
        let hosts = "host: localhost\r\n".repeat(count);
        send_raw(&cluster, &format!("GET /v1/queues HTTP/1.1\r\n{hosts}connection: close\r\n\r\n")).await
    };

    for count in [0, 2] {
        let rejected = send_with_hosts(count).await;
        assert_raw_status(&rejected, 400);
        assert_contains(&rejected, "one Host header");
    }

    let accepted = send_with_hosts(1).await;
    assert_raw_status(&accepted, 200);
    assert_lacks(&accepted, "one Host header");

    // A valid header does not excuse another host in the request's target.
    let other_target = "GET http://evil.example/v1/queues HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    assert_raw_status(&send_raw(&cluster, other_target).await, 403);
    cluster.end().await;
}

fn post_request(path: &str, header: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{header}\r\n\
         content-length: {length}\r\n\r\n{body}"
    )
}

fn get_request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n")
}

/// `printf ... | nc -N` closes its sending side like this. A disconnected client looks the same, so the node does not
/// wait.
#[tokio::test(flavor = "multi_thread")]
async fn half_closed_client_gets_immediate_response() {
    let cluster = TestCluster::formed(1).await;
    let large_job = format!(r#"{{"kind": "k", "queue": "large", "body": "{}"}}"#, "x".repeat(1_000_000));
    for _ in 0..5 {
        cluster.submit(&large_job).await;
    }
    let claim = r#"{"worker": {"id": "w"}, "queues": ["none"], "wait_ms": 60000}"#;

    for (request, expected) in [
        (post_request("/v1/jobs", "connection: close", JOB), r#""id":6"#),
        (post_request("/v1/jobs", "expect: 100-continue", JOB), r#""id":7"#),
        (get_request("/v1/jobs?queue=default"), r#""id":7"#),
        (get_request("/v1/jobs?queue=large&fields=ops"), r#""next":null"#),
        (post_request("/v1/claim", "connection: close", claim), r#"{"jobs":[]}"#),
        (get_request("/v1/jobs?queue=none&wait_ms=60000"), r#""jobs":[]"#),
        (get_request("/v1/jobs/1/wait?since=99&timeout_ms=60000"), r#"{"unchanged":true}"#),
        (get_request("/v1/events"), "id: "),
    ] {
        let mut connection = cluster.connect(0).await;

        connection.write_all(request.as_bytes()).await.expect("the node reads the request");
        connection.shutdown().await.expect("the connection is open");

        let response = read_to_close(connection).await;
        assert!(response.contains(" 200 OK\r\n"), "{request}: {response:.500}");
        assert!(response.contains(expected), "{request}: {response:.500}");
    }
    cluster.end().await;
}

/// Bytes that are not a request never reach the middleware. hyper responds with only a status and closes the
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn malformed_request_gets_status_and_close() {
    let cluster = TestCluster::formed(1).await;
    let many_headers: String = (0..150).map(|number| format!("x-{number}: 1\r\n")).collect();

    for (request, status) in [
        ("what is this\r\n\r\n".to_owned(), 400),
        (get_request(&format!("/v1/jobs?filter={}", "x".repeat(70_000))), 414),
        (format!("GET /v1/jobs HTTP/1.1\r\nhost: localhost\r\n{many_headers}\r\n"), 431),
    ] {
        let mut connection = cluster.connect(0).await;

        connection.write_all(request.as_bytes()).await.expect("the node reads the request");
        let mut bytes = Vec::new();
        let read = connection.read_to_end(&mut bytes);
        // Unread request bytes may cause a connection reset after the response.
        let _ = tokio::time::timeout(TEST_TIMEOUT, read).await.expect("the node closes in time");

        let response = String::from_utf8(bytes).expect("the response is text");
        assert_raw_status(&response, status);
        assert!(response.ends_with("\r\n\r\n"), "expected no body: {response}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn future_index_token_waits_until_deadline() {
    let cluster = TestCluster::formed(1).await;
    let current = cluster.get(0, "/v1/jobs").await;
    let (cluster_id, _) = current.header("raftq-index").rsplit_once('.').expect("the header has the form CLUSTER.N");
    let future_index = format!("{cluster_id}.{}", current.log_index() + 1000);

    let headers = [("raftq-min-index", future_index.as_str()), ("raftq-timeout-ms", "100")];
    let response = cluster.send(0, Method::GET, "/v1/jobs", &headers, "").await;

    response.assert_error(504, "timeout");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_from_same_origin_is_allowed() {
    let cluster = TestCluster::pristine(1).await;
    let origin = format!("http://{}", cluster.nodes[0].api);

    let response = cluster.send(0, Method::GET, "/healthz", &[("origin", origin.as_str())], "").await;

    response.assert_status(200);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pristine_node_is_not_ready_and_reports_its_state() {
    let cluster = TestCluster::pristine(1).await;

    cluster.get(0, "/readyz").await.assert_status(503);

    let write = cluster.send(0, Method::POST, "/v1/jobs", &[("raftq-timeout-ms", "200")], JOB).await;
    write.assert_error(503, "no_leader");
    write.assert_header("retry-after", "1");

    let status = cluster.get(0, "/v1/cluster").await.ok();
    assert_eq!(status["role"], "pristine");
    assert_eq!(status["cluster"], Value::Null);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cleartext_http2_is_served_on_same_port() {
    let cluster = TestCluster::formed(1).await;
    let client: Client<HttpConnector, Full<Bytes>> =
        Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let request = Request::post(format!("http://{}/v1/jobs", cluster.nodes[0].api))
        .header("content-type", "application/json")
        .body(Full::new(Bytes::from_static(br#"{"kind": "x"}"#)))
        .expect("the request is valid");

    let response = client.request(request).await.expect("the node responds");

    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.version(), Version::HTTP_2);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_parse_like_small_bodies() {
    let cluster = TestCluster::formed(1).await;
    let padding = " ".repeat(300 << 10);

    for (method, path, body, status) in [
        (Method::POST, "/v1/jobs", JOB, 200),
        (Method::POST, "/v1/jobs/bulk", r#"{"do": "cancel", "select": {"status": "queued"}}"#, 200),
        (Method::POST, "/v1/jobs/bulk", r#"{"do": "cancel""#, 400),
        (Method::PUT, "/v1/schedules/s", r#"{"every_ms": 3600000, "spec": {"sleep": 1}}"#, 200),
        (Method::POST, "/v1/archive", r#"{"all": true}"#, 200),
        (Method::POST, "/v1/archive", r#"{"al": true}"#, 400),
    ] {
        cluster.send(0, method, path, &[], &format!("{padding}{body}")).await.assert_status(status);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_requests() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(JOB).await;

    let metrics = cluster.get(0, "/metrics").await;

    metrics.assert_contains("raftq_is_leader 1\n");
    metrics.assert_contains("raftq_jobs{status=\"queued\"} 1\n");
    metrics.assert_contains("raftq_http_requests_total{route=\"/v1/jobs\",status=\"200\"} 1\n");
    metrics.assert_contains("raftq_log_sync_seconds_count ");
    metrics.assert_contains("raftq_entry_requests_count ");
    metrics.assert_contains("raftq_disk_free_bytes ");
    cluster.end().await;
}

/// Ignoring `?kill=true` would produce a misleading error that the job cannot be canceled.
#[tokio::test(flavor = "multi_thread")]
async fn unknown_parameters_are_rejected_by_name() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;

    for (method, path, name) in [
        (Method::POST, "/v1/jobs?atomic=true", "atomic"),
        (Method::POST, "/v1/claim?wait_ms=5", "wait_ms"),
        (Method::POST, "/v1/leases?x", "x"),
        (Method::POST, "/v1/jobs/1/cancel?kill=true", "kill"),
        (Method::DELETE, "/v1/jobs/1?force=1", "force"),
        (Method::GET, "/v1/jobs/1/output?attempt=1", "attempt"),
        (Method::GET, "/v1/stats?queue=a&x=1", "queue"),
        (Method::GET, "/v1/jobs/1?x=1", "x"),
        (Method::GET, "/v1/demand?queue=a", "queue"),
        (Method::GET, "/v1/demand?wait_ms=60001", "wait_ms"),
        (Method::GET, "/v1/jobs?limit=1&limit=2", "limit"),
        (Method::GET, "/v1/jobs?ids=1&order=priority", "order"),
        (Method::GET, "/v1/jobs?ids=1&after=1", "after"),
        (Method::GET, "/v1/jobs?fields=,", "fields"),
    ] {
        let body = if method == Method::POST { "{}" } else { "" };
        cluster.send(0, method, path, &[], body).await.assert_invalid(name);
    }

    // The rejected requests have no effect.
    assert_eq!(cluster.job(id).await["status"], "queued");

    // The liveness probe is an exception.
    cluster.get(0, "/healthz?from=a-balancer").await.assert_status(200);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_method_lists_the_allowed_methods() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(JOB).await;

    let response = cluster.send(0, Method::OPTIONS, "/v1/jobs/1", &[], "").await;

    response.assert_error(405, "method_not_allowed");
    response.assert_header("allow", "GET,HEAD,DELETE,PATCH");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_edit_changes_nothing() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 1, "priority": "low", "retries": 2}"#).await;
    let path = format!("/v1/jobs/{id}");
    cluster.post(0, &format!("{path}/priority"), r#"{"priority": -5}"#).await.ok();
    let version = cluster.job(id).await["version"].number();

    for patch in ["{}", r#"{"retries": 2}"#] {
        let response = cluster.patch(0, &path, patch).await.ok();

        assert_eq!(response["changed"], false, "{patch}");
        assert_eq!(response["job"]["version"], version, "{patch}");
    }

    // A real edit keeps the priority that was set after the submission.
    assert_eq!(cluster.patch(0, &path, r#"{"retries": 3}"#).await.ok()["changed"], true);
    assert_eq!(cluster.job(id).await["priority"], -5);
    cluster.end().await;
}
