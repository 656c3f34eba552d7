//! Large requests and responses share one budget of bytes, which never delays small ones.

use raftq_raft::{MemoryClass, MemoryPermit, SMALL_BYTES_MAX};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const SHORT_TIMEOUT: [(&str, &str); 1] = [("raftq-timeout-ms", "2000")];
const CLAIM: &str = r#"{"worker": {"id": "w"}, "queues": ["default"], "start": true}"#;

fn job_of(bytes: usize) -> String {
    json!({ "kind": "x", "args": "x".repeat(bytes) }).to_string()
}

fn large_job() -> String {
    job_of(2 * SMALL_BYTES_MAX)
}

/// Leaves no room for `class`, or for the classes below it.
fn fill(cluster: &TestCluster, class: MemoryClass) -> Vec<MemoryPermit> {
    std::iter::from_fn(|| cluster.node(0).request_budget().try_reserve(class, SMALL_BYTES_MAX)).collect()
}

async fn until_a_request_waits(cluster: &TestCluster) {
    cluster.until("a request to wait", async || cluster.node(0).request_budget().has_waiters()).await;
}

async fn until_large_bytes_are(cluster: &TestCluster, is_reserved: bool) {
    let budget = cluster.node(0).request_budget();
    cluster.until("the reservation", async || (budget.used_bytes() > SMALL_BYTES_MAX) == is_reserved).await;
}

/// A submission can release its memory just after its response.
async fn store(cluster: &TestCluster, count: usize, job: &str) {
    for _ in 0..count {
        cluster.submit(job).await;
    }
    until_large_bytes_are(cluster, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_body_waits_while_small_requests_and_results_complete() {
    let cluster = TestCluster::formed(1).await;
    let held = fill(&cluster, MemoryClass::LargeResponse);
    let job = large_job();

    let (waited, ()) = tokio::join!(cluster.post(0, "/v1/jobs", &job), async {
        until_a_request_waits(&cluster).await;
        let id = cluster.submit(&job_of(1)).await;
        cluster.run(id, json!({ "outcome": "success", "result": "x".repeat(2 * SMALL_BYTES_MAX) })).await;
        drop(held);
    });

    assert_eq!(waited.ok()["results"][0]["id"], 2);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_body_without_room_is_busy_in_any_encoding() {
    let cluster = TestCluster::formed(1).await;
    let _held = fill(&cluster, MemoryClass::LargeRequest);
    let job = large_job();
    let head = "POST /v1/jobs HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\nraftq-timeout-ms: 2000";
    let chunked = format!("{head}\r\ntransfer-encoding: chunked\r\n\r\n{:x}\r\n{job}\r\n0\r\n\r\n", job.len());
    let http2: Client<HttpConnector, Full<Bytes>> = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let request = Request::post(format!("http://{}/v1/jobs", cluster.nodes[0].api))
        .header("content-type", "application/json")
        .header("raftq-timeout-ms", "120000");

    let multiplexed = http2.request(request.body(job.clone().into()).unwrap());
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, multiplexed).await.unwrap().unwrap().status(), 429);
    let mut connection = cluster.connect(0).await;
    let (plain, chunked) = tokio::join!(
        cluster.send(0, Method::POST, "/v1/jobs", &SHORT_TIMEOUT, &job),
        read_response(&mut connection, &chunked)
    );

    plain.assert_error(429, "busy");
    assert_contains(&chunked, "429");
    assert_eq!(cluster.submit(&job_of(1)).await, 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_read_without_room_is_busy() {
    let cluster = TestCluster::formed(1).await;
    store(&cluster, 1, &large_job()).await;
    let held = fill(&cluster, MemoryClass::LargeResponse);

    cluster.get(0, "/v1/jobs/1").await.assert_error(429, "busy");
    cluster.get(0, "/v1/jobs?fields=id").await.ok();

    drop(held);
    cluster.get(0, "/v1/jobs/1").await.ok();
    until_large_bytes_are(&cluster, false).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_metrics_are_sent_without_room() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all((0..100).map(|queue| json!({ "kind": "x", "queue": format!("queue-{queue}") }))).await;
    let _held = fill(&cluster, MemoryClass::LargeWorker);

    let metrics = cluster.get(0, "/metrics").await;

    metrics.assert_status(200);
    assert!(metrics.text.len() > SMALL_BYTES_MAX);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_holds_no_memory_for_which_it_could_be_closed() {
    let cluster = TestCluster::formed(1).await;
    store(&cluster, 4, &job_of(1_000_000)).await;

    let mut backup = cluster.open_stream(0, "/v1/cluster/backup").await.into_body();
    while let Some(frame) = backup.frame().await {
        frame.unwrap();
        assert!(cluster.node(0).request_budget().used_bytes() <= SMALL_BYTES_MAX);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_grant_waits_for_room() {
    let cluster = TestCluster::formed(1).await;
    store(&cluster, 1, &large_job()).await;
    let held = fill(&cluster, MemoryClass::LargeWorker);

    let (granted, ()) = tokio::join!(cluster.claim(CLAIM), async {
        until_a_request_waits(&cluster).await;
        drop(held);
    });

    assert_eq!(granted[0]["op"]["args"].text().len(), 2 * SMALL_BYTES_MAX);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_sender_is_closed_before_its_deadline() {
    let cluster = TestCluster::formed(1).await;
    let mut sender = cluster.connect(0).await;

    let head =
        "POST /v1/jobs HTTP/1.1\r\nhost: localhost\r\nraftq-timeout-ms: 120000\r\ncontent-length: 1000000\r\n\r\n{";
    sender.write_all(head.as_bytes()).await.unwrap();

    assert_contains(&read_to_close(sender).await, "timeout");
    until_large_bytes_are(&cluster, false).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_reader_is_closed_for_a_waiting_request_but_a_long_poll_is_not() {
    let cluster = TestCluster::formed(1).await;
    store(&cluster, 4, &job_of(1_000_000)).await;
    let mut reader = cluster.connect(0).await;
    reader.write_all(b"GET /v1/jobs?fields=id,ops HTTP/1.1\r\nhost: localhost\r\n\r\n").await.unwrap();
    until_large_bytes_are(&cluster, true).await;

    let held = fill(&cluster, MemoryClass::LargeRequest);
    let long_poll = r#"{"worker": {"id": "w"}, "queues": ["late"], "wait_ms": 60000}"#;
    let (granted, ()) = tokio::join!(cluster.claim(long_poll), async {
        let job = json!({ "kind": "x", "queue": "late", "args": "x".repeat(SMALL_BYTES_MAX) }).to_string();
        cluster.send(0, Method::POST, "/v1/jobs", &[("raftq-timeout-ms", "60000")], &job).await.ok();
    });

    assert_eq!(granted[0]["job"]["id"], 5);
    let mut received = Vec::new();
    // The connection ends with a reset or in order.
    _ = reader.read_to_end(&mut received).await;
    assert!(received.len() < 4_000_000, "received {} bytes", received.len());
    drop(held);
    cluster.end().await;
}
