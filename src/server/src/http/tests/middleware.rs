//! Checks that apply to every request.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn request_errors_are_json() {
    let cluster = TestCluster::formed(1).await;
    let check = async |method: Method, path: &str, headers: &[(&str, &str)], body: &str, status: u16, code: &str| {
        let answer = cluster.send(0, method, path, headers, body).await;
        assert_eq!((answer.status.as_u16(), answer.code().as_str()), (status, code), "{path}: {}", answer.text);
        assert!(answer.header("raftq-index").contains('.'), "{path} says its index");
        answer
    };
    check(Method::GET, "/v1/nothing", &[], "", 404, "not_found").await;
    let wrong = check(Method::PUT, "/v1/jobs", &[], "{}", 405, "method_not_allowed").await;
    assert!(wrong.header("allow").contains("GET") && wrong.header("allow").contains("POST"), "{wrong:?}");
    let text = [("content-type", "text/plain")];
    check(Method::POST, "/v1/jobs", &text, "{}", 415, "unsupported_media_type").await;
    for packed in ["gzip", "identity, br"] {
        let coding = [("content-encoding", packed)];
        check(Method::POST, "/v1/jobs", &coding, r#"{"sleep": 1}"#, 415, "unsupported_media_type").await;
        let backup = [("content-encoding", packed), ("content-type", "application/octet-stream")];
        check(Method::POST, "/v1/cluster/restore", &backup, "x", 415, "unsupported_media_type").await;
    }
    let twice = [("content-type", "application/json"), ("content-type", "text/plain")];
    check(Method::POST, "/v1/jobs", &twice, r#"{"sleep": 1}"#, 415, "unsupported_media_type").await;
    let plain = [("content-encoding", "Identity")];
    cluster.send(0, Method::POST, "/v1/jobs", &plain, r#"{"sleep": 1}"#).await.ok();
    check(Method::POST, "/v1/jobs", &[], &"x".repeat((16 << 20) + 1), 413, "too_large").await;
    // Far larger than any socket buffer, so the client must finish sending before reading the response.
    check(Method::POST, "/v1/jobs", &[], &"x".repeat(48 << 20), 413, "too_large").await;
    check(Method::GET, "/v1/jobs", &[("host", "evil.example")], "", 403, "forbidden").await;
    check(Method::POST, "/v1/jobs", &[("origin", "http://evil.example")], "{}", 403, "forbidden").await;
    check(Method::GET, "/v1/jobs", &[("raftq-min-index", "other.1")], "", 410, "gone").await;
    check(Method::GET, "/v1/jobs", &[("raftq-timeout-ms", "soon")], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs", &[("raftq-min-index", ".5")], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs?filter=status=bogus", &[], "", 400, "invalid").await;
    check(Method::POST, "/v1/jobs", &[], r#"{"sleep": 1, "limits": ["a:x"]}"#, 400, "invalid").await;
    check(Method::GET, "/v1/jobs?colour=1", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs?fields=colour", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs?limit=0", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs?limit=1001", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs?limit=x", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs/x", &[], "", 400, "invalid").await;
    check(Method::GET, "/v1/jobs/77", &[], "", 404, "not_found").await;
    check(Method::POST, "/v1/jobs", &[], "{", 400, "invalid").await;
    check(Method::POST, "/v1/jobs/1/cancel", &[], r#"{"kil": true}"#, 400, "invalid").await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ui_files_are_cacheable_but_responses_are_not() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(r#"{"sleep": 1}"#).await;
    for (path, expected) in [
        ("/v1/jobs", "no-store"),
        ("/v1/jobs/1", "no-store"),
        ("/v1/jobs/77", "no-store"),
        ("/metrics", "no-store"),
        ("/", "no-cache"),
        ("/ui/main.js", "no-cache"),
    ] {
        assert_eq!(cluster.get(0, path).await.header("cache-control"), expected, "{path}");
    }
    cluster.end().await;
}

/// With two Host headers it is unknown which one a proxy before the node has checked.
#[tokio::test(flavor = "multi_thread")]
async fn request_requires_exactly_one_host_header() {
    let cluster = TestCluster::formed(1).await;
    let ours = "host: localhost\r\n";
    for (hosts, status) in [(ours.repeat(2), "400"), (String::new(), "400"), (ours.to_owned(), "200")] {
        let answer = raw(&cluster, &format!("GET /v1/queues HTTP/1.1\r\n{hosts}connection: close\r\n\r\n")).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{hosts:?}: {answer}");
        assert_eq!(answer.contains("one Host header"), status == "400", "{answer}");
    }
    let packed = "POST /v1/jobs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\nconnection: close\r\n\
                  transfer-encoding: gzip, chunked\r\n\r\n1\r\n{\r\n0\r\n\r\n";
    let elsewhere = "GET http://evil.example/v1/queues HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    for (request, status) in [(packed, "415"), (elsewhere, "403")] {
        let answer = raw(&cluster, request).await;
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
    }
    cluster.end().await;
}

/// Sends a raw request and reads the response until the connection closes.
async fn raw(cluster: &TestCluster, request: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(&cluster.nodes[0].api).await.expect("connects");
    stream.write_all(request.as_bytes()).await.expect("the node reads the request");
    let mut answer = String::new();
    let read = stream.read_to_string(&mut answer);
    tokio::time::timeout(TEST_TIMEOUT, read).await.expect("it is closed").expect("text");
    answer
}

/// `printf ... | nc -N` closes its sending side like this. A disconnected client looks the same, so the node does not
/// wait.
#[tokio::test(flavor = "multi_thread")]
async fn half_closed_client_gets_immediate_response() {
    let cluster = TestCluster::formed(1).await;
    let large = format!(r#"{{"kind": "k", "queue": "large", "body": "{}"}}"#, "x".repeat(1_000_000));
    for _ in 0..5 {
        cluster.submit(&large).await;
    }
    let post = |path: &str, header: &str, body: &str| {
        let length = body.len();
        format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{header}\r\n\
             content-length: {length}\r\n\r\n{body}"
        )
    };
    let get = |path: &str| format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n");
    let claim = r#"{"worker": {"id": "w"}, "queues": ["none"], "wait_ms": 60000}"#;
    for (request, expected) in [
        (post("/v1/jobs", "connection: close", r#"{"sleep": 1}"#), r#""id":6"#),
        (post("/v1/jobs", "expect: 100-continue", r#"{"sleep": 1}"#), r#""id":7"#),
        (get("/v1/jobs?queue=default"), r#""id":7"#),
        (get("/v1/jobs?queue=large&fields=ops"), r#""next":null"#),
        (post("/v1/claim", "connection: close", claim), r#"{"jobs":[],"#),
        (get("/v1/jobs?queue=none&wait_ms=60000"), r#""jobs":[]"#),
        (get("/v1/jobs/1/wait?since=99&timeout_ms=60000"), r#"{"unchanged":true}"#),
        (get("/v1/events"), "id: "),
    ] {
        let mut stream = tokio::net::TcpStream::connect(&cluster.nodes[0].api).await.expect("connects");
        stream.write_all(request.as_bytes()).await.expect("the node reads the request");
        stream.shutdown().await.expect("open");
        let mut answer = String::new();
        let read = stream.read_to_string(&mut answer);
        tokio::time::timeout(TEST_TIMEOUT, read).await.expect("it is closed").expect("text");
        assert!(answer.contains(" 200 OK\r\n") && answer.contains(expected), "{request}: {answer:.500}");
    }
    cluster.end().await;
}

/// Bytes that are not a request never reach the middleware. hyper responds with only a status and closes the
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn malformed_request_gets_status_and_close() {
    let cluster = TestCluster::formed(1).await;
    let headers: String = (0..150).map(|number| format!("x-{number}: 1\r\n")).collect();
    for (request, status) in [
        ("what is this\r\n\r\n".to_owned(), "400"),
        (format!("GET /v1/jobs?filter={} HTTP/1.1\r\nhost: localhost\r\n\r\n", "x".repeat(70_000)), "414"),
        (format!("GET /v1/jobs HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n"), "431"),
    ] {
        let mut stream = tokio::net::TcpStream::connect(&cluster.nodes[0].api).await.expect("connects");
        stream.write_all(request.as_bytes()).await.expect("the node reads the request");
        let mut answer = Vec::new();
        let read = stream.read_to_end(&mut answer);
        // Unread request bytes may cause a connection reset after the response.
        let _ = tokio::time::timeout(TEST_TIMEOUT, read).await.expect("it is closed");
        let answer = String::from_utf8(answer).expect("text");
        assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{answer}");
        assert!(answer.ends_with("\r\n\r\n"), "no body: {answer}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn future_index_token_waits_until_deadline() {
    let cluster = TestCluster::formed(1).await;
    let index = cluster.get(0, "/v1/jobs").await;
    let (cluster_id, at) = index.header("raftq-index").rsplit_once('.').expect("CLUSTER.N");
    let ahead = format!("{cluster_id}.{}", at.parse::<u64>().expect("a number") + 1000);
    let headers = [("raftq-min-index", ahead.as_str()), ("raftq-timeout-ms", "100")];
    let answer = cluster.send(0, Method::GET, "/v1/jobs", &headers, "").await;
    assert_eq!((answer.status.as_u16(), answer.code().as_str()), (504, "timeout"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn same_origin_is_allowed_and_pristine_node_reports_state() {
    let cluster = TestCluster::pristine(1).await;
    let own = format!("http://{}", cluster.nodes[0].api);
    let answer = cluster.send(0, Method::GET, "/healthz", &[("origin", own.as_str())], "").await;
    assert_eq!(answer.status, StatusCode::OK);
    assert_eq!(cluster.get(0, "/readyz").await.status, StatusCode::SERVICE_UNAVAILABLE);
    let write = cluster.send(0, Method::POST, "/v1/jobs", &[("raftq-timeout-ms", "200")], r#"{"sleep": 1}"#).await;
    assert_eq!((write.status.as_u16(), write.code().as_str(), write.header("retry-after")), (503, "no_leader", "1"));
    let status = cluster.get(0, "/v1/cluster").await.ok();
    assert_eq!((status["role"].as_str(), status["cluster"].is_null()), (Some("pristine"), true));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cleartext_http2_is_served_on_same_port() {
    let cluster = TestCluster::formed(1).await;
    let client: Client<HttpConnector, Full<Bytes>> =
        Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let uri = format!("http://{}/v1/jobs", cluster.nodes[0].api);
    let request = Request::post(uri).header("content-type", "application/json");
    let request = request.body(Full::new(Bytes::from_static(br#"{"kind": "x"}"#))).expect("a request");
    let answer = client.request(request).await.expect("answers");
    assert_eq!((answer.status(), answer.version()), (StatusCode::OK, axum::http::Version::HTTP_2));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_parse_like_small_bodies() {
    let cluster = TestCluster::formed(1).await;
    let padding = " ".repeat(300 << 10);
    for (method, path, body, status) in [
        (Method::POST, "/v1/jobs", r#"{"sleep": 1}"#, 200),
        (Method::POST, "/v1/jobs/bulk", r#"{"do": "cancel", "select": {"status": "queued"}}"#, 200),
        (Method::POST, "/v1/jobs/bulk", r#"{"do": "cancel""#, 400),
        (Method::PUT, "/v1/schedules/s", r#"{"every_ms": 3600000, "spec": {"sleep": 1}}"#, 200),
        (Method::POST, "/v1/archive", r#"{"all": true}"#, 200),
        (Method::POST, "/v1/archive", r#"{"al": true}"#, 400),
    ] {
        let answer = cluster.send(0, method, path, &[], &format!("{padding}{body}")).await;
        assert_eq!(answer.status.as_u16(), status, "{path}: {}", answer.text);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_requests() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(r#"{"sleep": 1}"#).await;
    let metrics = cluster.get(0, "/metrics").await;
    for line in [
        "raftq_is_leader 1\n",
        "raftq_jobs{status=\"queued\"} 1\n",
        "raftq_http_requests_total{route=\"/v1/jobs\",status=\"200\"} 1\n",
        "raftq_log_sync_seconds_count ",
        "raftq_entry_requests_count ",
        "raftq_disk_free_bytes ",
    ] {
        assert!(metrics.text.contains(line), "{line}: {}", metrics.text);
    }
    cluster.end().await;
}

/// Ignoring `?kill=true` would produce a misleading error that the job cannot be canceled.
#[tokio::test(flavor = "multi_thread")]
async fn unknown_parameters_are_rejected_by_name() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 1}"#).await;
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
        let refused = cluster.send(0, method, path, &[], body).await;
        let error = &refused.json()["error"];
        assert_eq!((refused.status.as_u16(), &error["details"]["field"]), (400, &name.into()), "{path}: {error}");
    }
    assert_eq!(cluster.get(0, &format!("/v1/jobs/{id}")).await.ok()["status"], "queued");
    assert_eq!(cluster.get(0, "/healthz?from=a-balancer").await.status, StatusCode::OK);
    let wrong = cluster.send(0, Method::OPTIONS, "/v1/jobs/1", &[], "").await;
    assert_eq!((wrong.code().as_str(), wrong.header("allow")), ("method_not_allowed", "GET,HEAD,DELETE,PATCH"));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_edit_changes_nothing() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 1, "priority": "low", "retries": 2}"#).await;
    let path = format!("/v1/jobs/{id}");
    cluster.post(0, &format!("{path}/priority"), r#"{"priority": -5}"#).await.ok();
    let before = cluster.get(0, &path).await.ok();
    for patch in ["{}", r#"{"retries": 2}"#] {
        let answer = cluster.send(0, Method::PATCH, &path, &[], patch).await.ok();
        assert_eq!((&answer["changed"], &answer["job"]["version"]), (&false.into(), &before["version"]), "{patch}");
    }
    let answer = cluster.send(0, Method::PATCH, &path, &[], r#"{"retries": 3}"#).await.ok();
    assert_eq!(answer["changed"], true);
    assert_eq!(cluster.get(0, &path).await.ok()["priority"], -5, "what was set since stands");
    cluster.end().await;
}
