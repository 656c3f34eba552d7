//! Streams and long polls terminate when the client loses the permissions with which they started.

use hyper::Method;
use raftq_common::{clock::Clock, token::Secret};
use serde_json::{Value, json};
use tokio::{io::AsyncReadExt, net::TcpStream};

use super::{SecuredCluster, TEST_TIMEOUT, read_response, token_request};

/// Opens a stream and returns it with the data received so far.
async fn open(cluster: &SecuredCluster, path: &str, token: Option<&Secret>) -> (TcpStream, String) {
    let mut stream = TcpStream::connect(&cluster.nodes[0].api).await.expect("connected");
    let token = token.map(|token| format!("authorization: Bearer {}\r\n", token.reveal())).unwrap_or_default();
    let head = format!("GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\nconnection: close\r\n{token}\r\n");
    let begun = read_response(&mut stream, &head).await;
    assert!(begun.starts_with("HTTP/1.1 200"), "{begun}");
    (stream, begun)
}

/// Opens a stream of events, as far as its first event.
async fn events(cluster: &SecuredCluster, token: Option<&Secret>) -> TcpStream {
    open(cluster, "/v1/events", token).await.0
}

async fn rest(mut stream: TcpStream) -> String {
    let mut rest = String::new();
    let reading = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_string(&mut rest));
    reading.await.expect("the stream ends").expect("text");
    rest
}

async fn set_mode(cluster: &SecuredCluster, mode: &str) {
    let body = json!({ "mode": mode }).to_string();
    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", &body).await.ok();
}

async fn submit(cluster: &SecuredCluster) {
    cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","queue":"secret"}"#).await.ok();
}

#[tokio::test]
async fn requiring_tokens_ends_requests_from_observe_mode() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    set_mode(&cluster, "observe").await;
    cluster.until("it observes", async || cluster.get(0, "/v1/stats").await.status == 200).await;
    let streams = [events(&cluster, None).await, events(&cluster, Some(&reader)).await];
    let waiting = cluster.get(0, "/v1/jobs?queue=secret&wait_ms=60000");
    let requiring = async {
        set_mode(&cluster, "require").await;
        submit(&cluster).await;
    };
    let (listed, ()) = tokio::join!(waiting, requiring);
    assert!(listed.status == 401 || listed.json()["jobs"] == json!([]), "{}", listed.text);
    for stream in streams {
        let received = rest(stream).await;
        assert!(!received.contains("posted"), "{received}");
    }
    cluster.end().await;
}

/// The jobs in the other queue wake the poll, which then pauses before it reads again.
#[tokio::test]
async fn poll_reveals_nothing_after_revocation_between_two_reads() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &[]).await;
    cluster.request(&reader, Method::GET, "/v1/demand", "").await.ok();
    let waiting = cluster.request(&reader, Method::GET, "/v1/demand?queues=secret&wait_ms=60000", "");
    let revoking = async {
        for _ in 0..3 {
            cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","queue":"other"}"#).await.ok();
        }
        cluster.request(&cluster.admin, Method::POST, &format!("/v1/tokens/{}/revoke", reader.id()), "").await.ok();
        submit(&cluster).await;
    };
    let (polled, ()) = tokio::join!(waiting, revoking);
    assert!(polled.status == 401 || polled.json()["demand"] == json!([]), "{}", polled.text);
    cluster.end().await;
}

#[tokio::test]
async fn stream_ends_on_token_expiry_or_permission_change() {
    let cluster = SecuredCluster::start(1).await;
    let short = Secret::draw();
    let mut request: Value =
        serde_json::from_str(&token_request(&short, "short", &["read"], &[]).to_string()).expect("JSON");
    request["expires_at"] = (Clock::system().wall_ms() + 1_500).into();
    cluster.request(&cluster.admin, Method::POST, "/v1/tokens", &request.to_string()).await.ok();
    let ending = events(&cluster, Some(&short)).await;
    rest(ending).await;
    assert_eq!(cluster.request(&short, Method::GET, "/v1/stats", "").await.status, 401);

    let reader = cluster.token("reader", &["read"], &[]).await;
    let stream = events(&cluster, Some(&reader)).await;
    let path = format!("/v1/tokens/{}", reader.id());
    cluster.request(&cluster.admin, Method::PATCH, &path, r#"{"queues":["build"]}"#).await.ok();
    submit(&cluster).await;
    assert!(!rest(stream).await.contains("posted"));
    let you = cluster.request(&reader, Method::GET, "/v1/auth", "").await.ok();
    assert_eq!((&you["you"]["queues"], &you["you"]["roles"]), (&json!(["build"]), &json!(["read"])));
    cluster.end().await;
}

/// A command that writes nothing must not keep the stream open.
#[tokio::test]
async fn output_is_followed_as_long_as_the_token_is_valid() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &[]).await;
    submit(&cluster).await;
    let claim = r#"{"worker":{"id":"w"},"queues":["secret"],"start":true}"#;
    let granted = cluster.request(&cluster.admin, Method::POST, "/v1/claim", claim).await.ok();
    let path = format!("/v1/jobs/{}/output/stdout?follow=true", granted["jobs"][0]["job"]["id"]);
    let (stream, _) = open(&cluster, &path, Some(&reader)).await;
    cluster.request(&cluster.admin, Method::POST, &format!("/v1/tokens/{}/revoke", reader.id()), "").await.ok();
    rest(stream).await;
    cluster.end().await;
}

/// The scope also applies to events from before the stream was opened.
#[tokio::test]
async fn stream_includes_only_events_in_scope() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    submit(&cluster).await;
    let far = r#"{"every_ms":3600000,"spec":{"kind":"x","queue":"secret"}}"#;
    cluster.request(&cluster.admin, Method::PUT, "/v1/schedules/far", far).await.ok();
    cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","queue":"build"}"#).await.ok();
    for (secret, reaches_all) in [(&cluster.admin, true), (&reader, false)] {
        let (mut stream, mut received) = open(&cluster, "/v1/events?from=0.0", Some(secret)).await;
        while !received.contains(r#"{"job":2,"#) {
            received += &read_response(&mut stream, "").await;
        }
        for hidden in [r#"{"job":1,"#, r#"{"schedule":"far","#] {
            assert_eq!(received.contains(hidden), reaches_all, "{hidden}: {received}");
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn scoped_stream_includes_deletion_events() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let near = r#"{"kind":"x","queue":"build"}"#;
    for (method, path, body) in [
        (Method::POST, "/v1/jobs", near),
        (Method::DELETE, "/v1/jobs/1", ""),
        (Method::PUT, "/v1/schedules/near", &format!(r#"{{"every_ms":3600000,"spec":{near}}}"#)),
        (Method::DELETE, "/v1/schedules/near", ""),
        (Method::POST, "/v1/jobs", near),
    ] {
        cluster.request(&cluster.admin, method, path, body).await.ok();
    }
    let (mut stream, mut received) = open(&cluster, "/v1/events?from=0.0", Some(&reader)).await;
    while !received.contains(r#"{"job":2,"#) {
        received += &read_response(&mut stream, "").await;
    }
    let kinds: Vec<&str> = received.lines().filter_map(|line| line.strip_prefix("event: ")).collect();
    assert_eq!(kinds[..5], ["posted", "removed", "schedule_defined", "schedule_removed", "posted"]);
    cluster.end().await;
}

#[tokio::test]
async fn wait_reveals_nothing_after_job_leaves_scope() {
    let cluster = SecuredCluster::start(1).await;
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let job = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","queue":"build"}"#).await.ok();
    let path = format!("/v1/jobs/{}", job["results"][0]["id"]);
    let version = cluster.request(&reader, Method::GET, &path, "").await.ok()["version"].clone();
    let wait = format!("{path}/wait?since={version}");
    let waiting = cluster.request(&reader, Method::GET, &wait, "");
    let moving = async {
        let waits = async || {
            let metrics = cluster.request(&cluster.admin, Method::GET, "/metrics", "").await;
            metrics.text.contains("raftq_waiting_for_jobs 1\n")
        };
        cluster.until("it waits", waits).await;
        cluster.request(&cluster.admin, Method::PATCH, &path, r#"{"queue":"secret"}"#).await.ok();
    };
    let (received, ()) = tokio::join!(waiting, moving);
    assert_eq!((received.status.as_u16(), received.text.contains("secret")), (404, false), "{}", received.text);
    cluster.end().await;
}
