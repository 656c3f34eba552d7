//! HTTP/1.1 connections: pipelining, half-close, disconnects and shutdown.

use std::collections::BTreeMap;

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;

/// One connection, read and written byte by byte.
struct TestConnection {
    stream: TcpStream,
    received: Vec<u8>,
}

/// Status, headers and body.
type ResponseParts = (u16, BTreeMap<String, String>, String);

impl TestConnection {
    async fn to(cluster: &TestCluster, at: usize) -> Self {
        let stream = TcpStream::connect(&cluster.nodes[at].api).await.expect("connects");
        stream.set_nodelay(true).expect("open");
        Self { stream, received: Vec::new() }
    }

    async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.expect("the node reads the request");
    }

    /// Reads more bytes. False at the end of the stream.
    async fn read_more(&mut self) -> bool {
        let read = self.stream.read_buf(&mut self.received);
        tokio::time::timeout(TEST_TIMEOUT, read).await.expect("in time").expect("reads") > 0
    }

    async fn answer(&mut self) -> ResponseParts {
        let head = loop {
            if let Some(end) = self.received.windows(4).position(|four| four == b"\r\n\r\n") {
                break end + 4;
            }
            assert!(self.read_more().await, "closed: {}", String::from_utf8_lossy(&self.received));
        };
        let text = String::from_utf8(self.received.drain(..head).collect()).expect("text");
        let mut lines = text.lines();
        let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok());
        let headers = lines.filter_map(|line| line.split_once(": ")).map(|(name, value)| (name.into(), value.into()));
        let headers: BTreeMap<String, String> = headers.collect();
        let length = headers["content-length"].parse().expect("a number");
        while self.received.len() < length {
            assert!(self.read_more().await, "closed in the middle of an answer");
        }
        let body = String::from_utf8(self.received.drain(..length).collect()).expect("text");
        (status.expect("a status"), headers, body)
    }

    async fn ok(&mut self) -> Value {
        let (status, _, body) = self.answer().await;
        assert_eq!(status, 200, "{body}");
        serde_json::from_str(&body).expect("JSON")
    }
}

fn request(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{headers}content-length: {length}\r\n\r\n{body}"
    )
}

fn read(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")
}

const CLAIM: &str = r#"{"worker": {"id": "w"}, "queues": ["default"], "max": 5, "start": true}"#;

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_apply_in_order() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let submit = request("/v1/jobs", "", r#"{"sleep": 1}"#);
    let list = "GET /v1/jobs?fields=id,status HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let claim = request("/v1/claim", "", CLAIM);
    wire.send(&[&submit, &submit, &claim, &submit, list, &submit].map(String::from).concat()).await;
    let id = |answer: &Value| answer["results"][0]["id"].as_u64().expect("an id");
    let ids = [id(&wire.ok().await), id(&wire.ok().await)];
    let claimed = wire.ok().await;
    let granted: Vec<_> = claimed["jobs"].as_array().expect("a list").iter().map(|job| &job["job"]["id"]).collect();
    assert_eq!(granted, ids, "what was submitted before, and not what was submitted behind");
    let third = id(&wire.ok().await);
    let listed = wire.ok().await;
    let count = listed["jobs"].as_array().expect("a list").len();
    assert_eq!(count, 3, "{listed}");
    assert!(ids[0] < ids[1] && ids[1] < third && third < id(&wire.ok().await));
    cluster.end().await;
}

/// If a request after a waiting claim were started, the claim could be granted the job that the later request submits.
#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_blocks_later_pipelined_requests() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let claim = request("/v1/claim", "", &CLAIM.replace("\"max\": 5", "\"wait_ms\": 300"));
    wire.send(&[claim, request("/v1/jobs", "", r#"{"sleep": 1}"#)].concat()).await;
    assert_eq!(wire.ok().await["jobs"], serde_json::json!([]));
    assert_eq!(wire.ok().await["results"][0]["ok"], true);
    cluster.end().await;
}

/// A read must not start while earlier writes are in flight, because the read would miss them.
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_read_sees_only_earlier_requests() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"sleep": 1}"#).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let read = read(&format!("/v1/jobs/{id}"), "");
    let claim = request("/v1/claim", "", CLAIM);
    wire.send(&[read.clone(), read.clone(), claim, read.clone(), read].concat()).await;
    for status in ["queued", "queued", "", "running", "running"] {
        let answer = wire.ok().await;
        assert_eq!(answer["status"].as_str().unwrap_or_default(), status, "{answer}");
    }
    cluster.end().await;
}

/// Programs that open a connection for each request behave like this.
#[tokio::test(flavor = "multi_thread")]
async fn request_with_connection_close_is_answered_and_closed() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    wire.send(&request("/v1/jobs", "Connection: Close\r\n", r#"{"sleep": 1}"#)).await;
    let (status, headers, body) = wire.answer().await;
    assert_eq!((status, headers["connection"].as_str()), (200, "close"), "{body}");
    assert!(!wire.read_more().await, "it is closed");
    cluster.end().await;
}

/// The node was the leader when the request arrived, but no longer when the request was proposed.
#[tokio::test(flavor = "multi_thread")]
async fn request_after_transfer_gets_full_response_from_new_leader() {
    let cluster = TestCluster::formed(3).await;
    for _ in 0..3 {
        cluster.until("a leader", async || cluster.find_leader().is_some()).await;
        let leader = cluster.leader();
        let node = cluster.nodes[leader].node.clone().expect("it leads");
        let handing =
            tokio::spawn(async move { drop(node.transfer_leadership(None, Instant::now() + TEST_TIMEOUT).await) });
        let mut wire = TestConnection::to(&cluster, leader).await;
        while !handing.is_finished() {
            wire.send(&request("/v1/jobs", "raftq-forward: 1\r\n", r#"{"sleep": 1}"#)).await;
            let (status, _, body) = wire.answer().await;
            let document: Value = serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body:?}"));
            // There is briefly no leader.
            assert!(status == 200 || document["error"]["code"].is_string(), "{status}: {body}");
        }
        handing.await.expect("no panic");
    }
    cluster.end().await;
}

/// The responses total 15 MB, which exceeds all buffers between the node and the client.
#[tokio::test(flavor = "multi_thread")]
async fn slow_reader_receives_all_responses() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let body = "x".repeat(15_000);
    wire.send(&request("/v1/jobs", "", &format!(r#"{{"kind": "k", "body": "{body}"}}"#))).await;
    wire.ok().await;

    let count = 1000;
    let write_and_read = request("/v1/jobs", "", r#"{"sleep": 1}"#) + &read("/v1/jobs/1?fields=ops", "");
    wire.send(&write_and_read.repeat(count)).await;

    for _ in 0..count {
        assert_eq!(wire.ok().await["results"][0]["ok"], true);
        assert!(wire.answer().await.2.contains(&body));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_can_arrive_in_chunks() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let jobs: Vec<_> = (0..400).map(|_| serde_json::json!({ "kind": "k", "body": "x".repeat(200) })).collect();
    let large = request("/v1/jobs", "", &serde_json::json!({ "jobs": jobs }).to_string());
    for chunk in [1, 100, 4096, large.len() - 1] {
        for chunk in large.as_bytes().chunks(chunk.max(large.len() / 500)) {
            wire.stream.write_all(chunk).await.expect("the node reads the request");
        }
        assert_eq!(wire.ok().await["results"].as_array().map(Vec::len), Some(400));
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_body_times_out_at_deadline() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let whole = request("/v1/jobs", "raftq-timeout-ms: 100\r\n", r#"{"sleep": 1}"#);
    wire.send(&whole[..whole.len() - 1]).await;
    let (status, _, body) = wire.answer().await;
    assert_eq!((status, body.contains("did not arrive")), (504, true), "{body}");
    cluster.end().await;
}

/// Python's `http.client` sends the head and the body separately.
#[tokio::test(flavor = "multi_thread")]
async fn request_rejected_before_its_body_keeps_connection_open() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let body = r#"{"sleep": 1}"#;
    let rejected = request("/v1/jobs", "raftq-timeout-ms: soon\r\n", body);
    wire.send(rejected.strip_suffix(body).expect("the body comes last")).await;
    assert_eq!(wire.answer().await.0, 400);
    wire.send(&format!("{body}{}", request("/v1/jobs", "", body))).await;
    assert_eq!(wire.ok().await["results"][0]["ok"], true);
    cluster.end().await;
}

/// `printf ... | nc -N` closes its sending side like this.
#[tokio::test(flavor = "multi_thread")]
async fn half_closed_client_receives_responses() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let submit = request("/v1/jobs", "", r#"{"sleep": 1}"#);
    wire.send(&[submit.clone(), submit, read("/v1/jobs/1", ""), read("/v1/jobs/2", "")].concat()).await;
    wire.stream.shutdown().await.expect("open");
    for _ in 0..4 {
        wire.ok().await;
    }
    assert!(!wire.read_more().await, "it is closed");
    cluster.end().await;
}

/// A client that closes its sending side may have disconnected, in which case the granted jobs would not run.
#[tokio::test(flavor = "multi_thread")]
async fn claim_from_half_closed_client_does_not_wait() {
    let cluster = TestCluster::formed(1).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let waits = CLAIM.replace("default", "none").replace("\"max\": 5", "\"wait_ms\": 60000");
    let submit = request("/v1/jobs", "", r#"{"sleep": 1}"#);
    wire.send(&[submit, request("/v1/claim", "", &waits)].concat()).await;
    wire.stream.shutdown().await.expect("open");
    wire.ok().await;
    assert_eq!(wire.ok().await["jobs"], serde_json::json!([]));
    assert!(!wire.read_more().await, "it is closed");
    cluster
        .until("no claim waits", async || cluster.get(0, "/metrics").await.text.contains("raftq_waiting_claims 0\n"))
        .await;
    cluster.end().await;
}

/// The job is one megabyte. A node builds at most one response ahead of what the client has read.
#[tokio::test(flavor = "multi_thread")]
async fn large_responses_are_generated_on_demand() {
    let cluster = TestCluster::formed(1).await;
    let body = "x".repeat(1_000_000);
    let id = cluster.submit(&serde_json::json!({ "kind": "k", "body": body }).to_string()).await;
    let mut wire = TestConnection::to(&cluster, 0).await;
    let counter = r#"raftq_http_requests_total{route="/v1/jobs/{id}",status="200"} "#;
    let count = 60;
    wire.send(&read(&format!("/v1/jobs/{id}"), "raftq-consistency: local\r\n").repeat(count)).await;
    for taken in 0..count as u64 {
        assert!(wire.ok().await["ops"][0]["body"].as_str().is_some_and(|text| text.len() == body.len()));
        // The count includes the responses in the socket buffers.
        let metrics = cluster.get(0, "/metrics").await.text;
        let made = metrics.lines().find_map(|line| line.strip_prefix(counter));
        let made: u64 = made.and_then(|count| count.parse().ok()).expect("it is counted");
        assert!(made <= taken + 30, "{made} are made, {taken} were taken");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_cancels_waiting_claim() {
    let cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let waiting = async |count: u64| {
        let line = format!("raftq_waiting_claims {count}\n");
        cluster.until(&line, async || cluster.get(leader, "/metrics").await.text.contains(&line)).await;
    };
    for (at, header) in [(leader, ""), (follower, "raftq-forward: 1\r\n")] {
        let mut wire = TestConnection::to(&cluster, at).await;
        wire.send(&request("/v1/claim", header, &CLAIM.replace("\"max\": 5", "\"wait_ms\": 60000"))).await;
        waiting(1).await;
        drop(wire);
        waiting(0).await;
    }
    cluster.end().await;
}

/// Within the first second the client may have closed only its sending side.
#[tokio::test(flavor = "multi_thread")]
async fn disconnect_cancels_forwarded_claim() {
    let cluster = TestCluster::formed(3).await;
    let (leader, follower) = (cluster.leader(), cluster.follower());
    let mut wire = TestConnection::to(&cluster, follower).await;
    let claim = CLAIM.replace("\"max\": 5", "\"wait_ms\": 60000");
    wire.send(&request("/v1/claim", "raftq-forward: 1\r\n", &claim)).await;
    let has_waiting_claims = async |count: u64| {
        cluster.get(leader, "/metrics").await.text.contains(&format!("raftq_waiting_claims {count}\n"))
    };
    cluster.until("a waiting claim", async || has_waiting_claims(1).await).await;
    // Let the first second pass, so that closing the connection counts as a disconnect.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    assert!(has_waiting_claims(1).await);
    drop(wire);
    cluster.until("the cancellation of the claim", async || has_waiting_claims(0).await).await;
    let id = cluster.submit(r#"{"sleep": 1}"#).await;
    assert_eq!(cluster.get(leader, &format!("/v1/jobs/{id}")).await.ok()["status"], "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_closes_connections() {
    let mut cluster = TestCluster::formed(1).await;
    let mut idle = TestConnection::to(&cluster, 0).await;
    idle.send(&request("/v1/jobs", "", r#"{"sleep": 1}"#)).await;
    idle.ok().await;
    let mut waits = TestConnection::to(&cluster, 0).await;
    waits
        .send(&request("/v1/claim", "", &CLAIM.replace("default", "none").replace("\"max\": 5", "\"wait_ms\": 60000")))
        .await;
    cluster
        .until("a claim that waits", async || {
            cluster.get(0, "/metrics").await.text.contains("raftq_waiting_claims 1\n")
        })
        .await;
    cluster.halt(0).await;
    assert!(!idle.read_more().await, "it is closed");
    waits.answer().await;
    assert!(!waits.read_more().await, "it is closed");
    cluster.end().await;
}
