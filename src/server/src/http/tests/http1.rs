//! HTTP/1.1 connections: pipelining, half-close, disconnects and shutdown.

use axum::http::{HeaderName, HeaderValue};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use super::*;

const JOB: &str = r#"{"sleep": 1}"#;
const CLAIM: &str = r#"{"worker": {"id": "w"}, "queues": ["default"], "max": 5, "start": true}"#;
const FORWARD: &str = "raftq-forward: 1\r\n";

/// One connection, on which the test decides when bytes are written and read.
struct TestConnection {
    stream: TcpStream,
    received: Vec<u8>,
}

impl TestConnection {
    async fn open(cluster: &TestCluster, at: usize) -> Self {
        let stream = cluster.connect(at).await;
        stream.set_nodelay(true).expect("the connection is open");
        Self { stream, received: Vec::new() }
    }

    async fn send(&mut self, text: &str) {
        self.stream.write_all(text.as_bytes()).await.expect("the node reads the request");
    }

    /// Closes the sending side.
    async fn half_close(&mut self) {
        self.stream.shutdown().await.expect("the connection is open");
    }

    /// Reads more bytes. Returns false at the end of the stream.
    async fn read_more(&mut self) -> bool {
        let read = self.stream.read_buf(&mut self.received);
        tokio::time::timeout(TEST_TIMEOUT, read).await.expect("the node responds in time").expect("the read succeeds")
            > 0
    }

    async fn read_head(&mut self) -> String {
        loop {
            if let Some(end) = self.received.windows(4).position(|window| window == b"\r\n\r\n") {
                return self.take_text(end + 4);
            }
            assert!(self.read_more().await, "closed after {}", String::from_utf8_lossy(&self.received));
        }
    }

    async fn read_body(&mut self, length: usize) -> String {
        while self.received.len() < length {
            assert!(self.read_more().await, "closed in the middle of a response");
        }
        self.take_text(length)
    }

    fn take_text(&mut self, length: usize) -> String {
        String::from_utf8(self.received.drain(..length).collect()).expect("the response is text")
    }

    /// Reads the next response.
    async fn receive(&mut self) -> TestResponse {
        let head = self.read_head().await;
        let status = head.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)).expect("the head has a status");
        let status: StatusCode = status.parse().expect("the status is valid");
        let headers: HeaderMap = head.lines().skip(1).filter_map(parse_header).collect();

        let length = headers["content-length"].to_str().unwrap().parse().expect("the length is a number");
        let text = self.read_body(length).await;
        TestResponse { request: "raw request".to_owned(), status, headers, text }
    }

    /// Reads the response to a submission of one job, and returns the job's ID.
    async fn receive_id(&mut self) -> u64 {
        let response = self.receive().await.ok();
        assert_eq!(response["results"][0]["ok"], true, "{response}");
        response["results"][0]["id"].number()
    }

    async fn assert_closed(&mut self) {
        assert!(!self.read_more().await, "received {}", String::from_utf8_lossy(&self.received));
    }
}

fn parse_header(line: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = line.split_once(": ")?;
    Some((name.parse().expect("the header's name is valid"), value.parse().expect("the header's value is valid")))
}

fn post_request(path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\n{headers}\
         content-length: {length}\r\n\r\n{body}"
    )
}

fn get_request(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n")
}

fn submit_request() -> String {
    post_request("/v1/jobs", "", JOB)
}

fn waiting_claim_request(queue: &str, wait_ms: u64, headers: &str) -> String {
    let claim = json!({ "worker": { "id": "w" }, "queues": [queue], "wait_ms": wait_ms, "start": true });
    post_request("/v1/claim", headers, &claim.to_string())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_requests_apply_in_order() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let claim = post_request("/v1/claim", "", CLAIM);
    let list = get_request("/v1/jobs?fields=id,status", "");
    let requests = [submit_request(), submit_request(), claim, submit_request(), list, submit_request()];

    connection.send(&requests.concat()).await;
    let first = connection.receive_id().await;
    let second = connection.receive_id().await;
    let claimed = connection.receive().await.ok();
    let third = connection.receive_id().await;
    let listed = connection.receive().await.ok();
    let fourth = connection.receive_id().await;

    // The claim and the list see exactly the submissions before them.
    let granted: Vec<u64> = claimed["jobs"].items().iter().map(|grant| grant["job"]["id"].number()).collect();
    assert_eq!(granted, [first, second]);
    assert_eq!(listed["jobs"].items().len(), 3, "{listed}");
    assert!(first < second);
    assert!(second < third);
    assert!(third < fourth);
    cluster.end().await;
}

/// If a request after a waiting claim were started, the claim could be granted the job that the later request submits.
#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_blocks_later_pipelined_requests() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;

    connection.send(&[waiting_claim_request("default", 300, ""), submit_request()].concat()).await;

    assert_eq!(connection.receive().await.ok()["jobs"], json!([]));
    assert_eq!(connection.receive().await.ok()["results"][0]["ok"], true);
    cluster.end().await;
}

/// A read must not start while earlier writes are in flight, because the read would miss them.
#[tokio::test(flavor = "multi_thread")]
async fn pipelined_read_sees_only_earlier_requests() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let two_reads = get_request(&format!("/v1/jobs/{id}"), "").repeat(2);
    let claim = post_request("/v1/claim", "", CLAIM);

    connection.send(&format!("{two_reads}{claim}{two_reads}")).await;

    // The third response belongs to the claim, and has no status.
    for status in [Some("queued"), Some("queued"), None, Some("running"), Some("running")] {
        let response = connection.receive().await.ok();
        assert_eq!(response["status"].as_str(), status, "{response}");
    }
    cluster.end().await;
}

/// Programs that open a connection for each request behave like this.
#[tokio::test(flavor = "multi_thread")]
async fn request_with_connection_close_is_answered_and_closed() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;

    connection.send(&post_request("/v1/jobs", "Connection: Close\r\n", JOB)).await;

    let response = connection.receive().await;
    response.assert_status(200);
    response.assert_header("connection", "close");
    connection.assert_closed().await;
    cluster.end().await;
}

/// The node was the leader when the request arrived, but no longer when the request was proposed.
#[tokio::test(flavor = "multi_thread")]
async fn request_after_transfer_gets_full_response_from_new_leader() {
    let cluster = TestCluster::formed(3).await;

    for _ in 0..3 {
        cluster.until("a leader", async || cluster.find_leader().is_some()).await;
        let leader = cluster.leader();
        let node = cluster.node(leader).clone();
        let transfer =
            tokio::spawn(async move { drop(node.transfer_leadership(None, Instant::now() + TEST_TIMEOUT).await) });

        let mut connection = TestConnection::open(&cluster, leader).await;
        while !transfer.is_finished() {
            connection.send(&post_request("/v1/jobs", FORWARD, JOB)).await;
            let response = connection.receive().await;
            let body = response.json();
            // An error is acceptable, because there is briefly no leader.
            assert!(response.status == 200 || body["error"]["code"].is_string(), "{response:?}");
        }
        transfer.await.expect("the transfer does not panic");
    }
    cluster.end().await;
}

/// The responses total 15 MB, which exceeds all buffers between the node and the client.
#[tokio::test(flavor = "multi_thread")]
async fn slow_reader_receives_all_responses() {
    const ROUNDS: usize = 1000;
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let body = "x".repeat(15_000);
    connection.send(&post_request("/v1/jobs", "", &json!({ "kind": "k", "body": body }).to_string())).await;
    connection.receive().await.ok();

    let write_and_read = submit_request() + &get_request("/v1/jobs/1?fields=ops", "");
    connection.send(&write_and_read.repeat(ROUNDS)).await;

    for round in 0..ROUNDS {
        assert_eq!(connection.receive().await.ok()["results"][0]["ok"], true, "round {round}");
        assert!(connection.receive().await.text.contains(&body), "round {round}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn request_can_arrive_in_chunks() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let jobs = vec![json!({ "kind": "k", "body": "x".repeat(200) }); 400];
    let request = post_request("/v1/jobs", "", &json!({ "jobs": jobs }).to_string());

    // The smallest chunks take about 500 writes.
    for size in [request.len() / 500, 4096, request.len() - 1] {
        for chunk in request.as_bytes().chunks(size) {
            connection.stream.write_all(chunk).await.expect("the node reads the request");
        }

        assert_eq!(connection.receive().await.ok()["results"].items().len(), 400, "chunks of {size}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_body_times_out_at_deadline() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let request = post_request("/v1/jobs", "raftq-timeout-ms: 100\r\n", JOB);

    connection.send(&request[..request.len() - 1]).await;

    let response = connection.receive().await;
    response.assert_status(504);
    response.assert_contains("did not arrive");
    cluster.end().await;
}

/// Python's `http.client` sends the head and the body separately.
#[tokio::test(flavor = "multi_thread")]
async fn request_rejected_before_its_body_keeps_connection_open() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let body = " ".repeat(900_000);
    let invalid = post_request("/v1/jobs", "raftq-timeout-ms: soon\r\n", &body);

    connection.send(invalid.strip_suffix(&body).expect("the body comes last")).await;
    connection.receive().await.assert_status(400);

    connection.send(&format!("{body}{}", submit_request())).await;
    assert_eq!(connection.receive().await.ok()["results"][0]["ok"], true);
    cluster.end().await;
}

/// `printf ... | nc -N` closes its sending side like this.
#[tokio::test(flavor = "multi_thread")]
async fn half_closed_client_receives_responses() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;
    let requests = [submit_request(), submit_request(), get_request("/v1/jobs/1", ""), get_request("/v1/jobs/2", "")];

    connection.send(&requests.concat()).await;
    connection.half_close().await;

    for _ in requests {
        connection.receive().await.ok();
    }
    connection.assert_closed().await;
    cluster.end().await;
}

/// A client that closes its sending side may have disconnected, in which case the granted jobs would not run.
#[tokio::test(flavor = "multi_thread")]
async fn claim_from_half_closed_client_does_not_wait() {
    let cluster = TestCluster::formed(1).await;
    let mut connection = TestConnection::open(&cluster, 0).await;

    connection.send(&[submit_request(), waiting_claim_request("none", 60_000, "")].concat()).await;
    connection.half_close().await;

    connection.receive().await.ok();
    assert_eq!(connection.receive().await.ok()["jobs"], json!([]));
    connection.assert_closed().await;
    cluster.wait_for_metric(0, "raftq_waiting_claims 0").await;
    cluster.end().await;
}

/// Returns how many responses with a single job the node has built, including those in the socket buffers.
async fn count_job_responses(cluster: &TestCluster) -> usize {
    let series = r#"raftq_http_requests_total{route="/v1/jobs/{id}",status="200"} "#;
    let metrics = cluster.get(0, "/metrics").await.text;
    let count = metrics.lines().find_map(|line| line.strip_prefix(series)).expect("the series is exported");
    count.parse().expect("the count is a number")
}

/// The job is one megabyte. A node builds at most one response ahead of what the client has read.
#[tokio::test(flavor = "multi_thread")]
async fn large_responses_are_generated_on_demand() {
    const REQUESTS: usize = 60;
    let cluster = TestCluster::formed(1).await;
    let body = "x".repeat(1_000_000);
    let id = cluster.submit(&json!({ "kind": "k", "body": body }).to_string()).await;
    let mut connection = TestConnection::open(&cluster, 0).await;

    connection.send(&get_request(&format!("/v1/jobs/{id}"), "raftq-consistency: local\r\n").repeat(REQUESTS)).await;

    for received in 0..REQUESTS {
        assert_eq!(connection.receive().await.ok()["ops"][0]["body"].text().len(), body.len());
        let built = count_job_responses(&cluster).await;
        assert!(built <= received + 30, "the node has built {built} responses, and the client has read {received}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnect_cancels_waiting_claim() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();

    for (at, headers) in [(leader, ""), (cluster.follower(), FORWARD)] {
        let mut connection = TestConnection::open(&cluster, at).await;
        connection.send(&waiting_claim_request("default", 60_000, headers)).await;
        cluster.wait_for_metric(leader, "raftq_waiting_claims 1").await;

        drop(connection);

        cluster.wait_for_metric(leader, "raftq_waiting_claims 0").await;
    }
    cluster.end().await;
}

/// Within the first second the client may have closed only its sending side.
#[tokio::test(flavor = "multi_thread")]
async fn disconnect_cancels_forwarded_claim() {
    let cluster = TestCluster::formed(3).await;
    let leader = cluster.leader();
    let mut connection = TestConnection::open(&cluster, cluster.follower()).await;
    connection.send(&waiting_claim_request("default", 60_000, FORWARD)).await;
    cluster.wait_for_metric(leader, "raftq_waiting_claims 1").await;

    // Let the first second pass, so that closing the connection counts as a disconnect.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    cluster.get(leader, "/metrics").await.assert_contains("raftq_waiting_claims 1\n");
    drop(connection);

    cluster.wait_for_metric(leader, "raftq_waiting_claims 0").await;
    let id = cluster.submit(JOB).await;
    assert_eq!(cluster.get(leader, &format!("/v1/jobs/{id}")).await.ok()["status"], "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_closes_connections() {
    let mut cluster = TestCluster::formed(1).await;
    let mut idle = TestConnection::open(&cluster, 0).await;
    idle.send(&submit_request()).await;
    idle.receive().await.ok();
    let mut waiting = TestConnection::open(&cluster, 0).await;
    waiting.send(&waiting_claim_request("none", 60_000, "")).await;
    cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;

    cluster.halt(0).await;

    idle.assert_closed().await;
    // The claim gets a response first.
    waiting.receive().await;
    waiting.assert_closed().await;
    cluster.end().await;
}
