//! Reading command output from any node, regardless of which node has the files.

use hyper::body::Incoming;
use raftq_common::token::Secret;
use raftq_output::{AttemptId, Stream};
use raftq_types::ids::LeaseId;
use serde_json::json;

use super::*;

/// Submits a job and claims it for a worker.
async fn held(cluster: &TestCluster) -> AttemptId {
    let id = cluster.submit(r#"{"kind": "x", "retries": 1}"#).await;
    claim(cluster, JobId(id)).await
}

async fn claim(cluster: &TestCluster, job: JobId) -> AttemptId {
    let claim = r#"{"worker": {"id": "w", "host": "h"}, "queues": ["default"], "start": true}"#;
    let granted = cluster.post(cluster.leader(), "/v1/claim", claim).await.ok();
    AttemptId { job, lease: LeaseId(granted["jobs"][0]["lease"].as_u64().expect("a lease")) }
}

/// Follows the job's standard output and returns the streaming body.
async fn follow(cluster: &TestCluster, at: usize, run: AttemptId) -> Incoming {
    let uri = format!("http://{}/v1/jobs/{}/output/stdout?follow=true", cluster.nodes[at].api, run.job);
    let request = Request::builder().uri(uri).body(Full::default()).expect("a request");
    cluster.client.request(request).await.expect("answers").into_body()
}

async fn finish(cluster: &TestCluster, run: AttemptId, report: Value) {
    let mut item = json!({ "do": "finish", "outcome": "success", "exit_code": 0 });
    item.as_object_mut().expect("an object").extend(report.as_object().expect("an object").clone());
    send_lease_item(cluster, run, item).await;
}

async fn send_lease_item(cluster: &TestCluster, run: AttemptId, mut item: Value) {
    (item["job"], item["lease"]) = (json!(run.job), json!(run.lease));
    let call = json!({ "items": [item] }).to_string();
    let response = cluster.post(cluster.leader(), "/v1/leases", &call).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

fn put(cluster: &TestCluster, at: usize, run: AttemptId, offset: u64, text: &str) {
    let outputs = cluster.nodes[at].node.as_ref().expect("runs").outputs();
    outputs.local_store().put(run, Stream::Stdout, offset, text.as_bytes()).expect("kept");
}

fn end(cluster: &TestCluster, at: usize, run: AttemptId) {
    cluster.nodes[at].node.as_ref().expect("runs").outputs().local_store().close_attempt(run);
}

/// Builds the report that raftq's workers send for a command with this output.
fn report(text: &str) -> Value {
    let (omitted, last) = (text.len() - 4096, &text[text.len() - 4096..]);
    json!({ "stdout": format!("... omitting {omitted} bytes ...\n{last}") })
}

fn lines(count: usize) -> String {
    (1..=count).map(|number| format!("line {number}\n")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn full_output_is_readable_from_every_node() {
    let cluster = TestCluster::formed(3).await;
    let (run, text) = (held(&cluster).await, lines(200_000));
    let holder = cluster.follower();
    put(&cluster, holder, run, 0, &text);
    finish(&cluster, run, report(&text)).await;
    end(&cluster, holder, run);
    let path = format!("/v1/jobs/{}/output/stdout", run.job);
    for at in 0..3 {
        let whole = cluster.get(at, &path).await;
        assert!(whole.text == text, "{at}: {} bytes of {}", whole.text.len(), text.len());
        assert_eq!(whole.header("content-length"), text.len().to_string());
        assert_eq!((whole.header("raftq-attempt"), whole.header("content-type")), ("0.1", "text/plain; charset=utf-8"));
        let total = text.len();
        for (range, first, last) in [
            ("bytes=0-4", 0, 4),
            ("bytes=1000000-1500000", 1_000_000, 1_500_000),
            ("bytes=-10", total - 10, total - 1),
            ("bytes=2000000-", 2_000_000, total - 1),
            ("bytes=0-99999999999", 0, total - 1),
        ] {
            let part = cluster.send(at, Method::GET, &path, &[("range", range)], "").await;
            assert_eq!(part.status, StatusCode::PARTIAL_CONTENT, "{range}");
            assert_eq!(part.header("content-range"), format!("bytes {first}-{last}/{total}"));
            assert!(part.text == text[first..=last], "{range}: {} bytes", part.text.len());
        }
        let beyond = cluster.send(at, Method::GET, &path, &[("range", &format!("bytes={total}-"))], "").await;
        assert_eq!((beyond.status.as_u16(), beyond.header("content-range")), (416, &*format!("bytes */{total}")));
    }
    let error = cluster.get(0, &format!("/v1/jobs/{}/output/stderr", run.job)).await;
    assert_eq!((error.status, error.text.as_str()), (StatusCode::OK, ""));
    cluster.end().await;
}

/// A worker switches to another member halfway through and restarts the upload. The first member is still waiting for
/// more data.
#[tokio::test(flavor = "multi_thread")]
async fn partial_copy_does_not_hide_complete_copy() {
    let cluster = TestCluster::formed(3).await;
    let (run, text) = (held(&cluster).await, lines(200_000));
    let (first, second) = (cluster.leader(), cluster.follower());
    put(&cluster, first, run, 0, &text[..500_000]);
    put(&cluster, second, run, 0, &text);
    let path = format!("/v1/jobs/{}/output/stdout", run.job);
    let assert_rest = async |what: &str| {
        for at in 0..3 {
            for from in [499_000, 500_000, 1_500_000] {
                let mut rest = String::new();
                while from + rest.len() < text.len() {
                    let range = format!("bytes={}-", from + rest.len());
                    let part = cluster.send(at, Method::GET, &path, &[("range", &range)], "").await;
                    assert_eq!(part.status, StatusCode::PARTIAL_CONTENT, "{what}, {at}, {range}: {}", part.text);
                    rest += &part.text;
                }
                assert!(rest == text[from..], "{what}, {at}: {} bytes from {from} on", rest.len());
            }
        }
    };
    assert_rest("while it runs").await;
    finish(&cluster, run, report(&text)).await;
    end(&cluster, second, run);
    assert_rest("while the first one waits").await;
    end(&cluster, first, run);
    assert_rest("at the end").await;
    for at in 0..3 {
        assert!(cluster.get(at, &path).await.text == text, "{at}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_output_needs_no_file() {
    let cluster = TestCluster::formed(1).await;
    let run = held(&cluster).await;
    finish(&cluster, run, json!({ "stdout": "häßlich\n", "stderr": "why\n" })).await;
    for (name, text) in [("stdout", "häßlich\n"), ("stderr", "why\n")] {
        assert_eq!(cluster.get(0, &format!("/v1/jobs/{}/output/{name}", run.job)).await.text, text);
    }
    let idle = cluster.submit(r#"{"kind": "x"}"#).await;
    let unread = cluster.get(0, &format!("/v1/jobs/{idle}/output/stdout")).await;
    assert_eq!((unread.status, unread.text.as_str(), unread.header("raftq-attempt")), (StatusCode::OK, "", ""));
    let missing = cluster.get(0, &format!("/v1/jobs/{}/output/stdout?attempt=2", run.job)).await;
    assert_eq!((missing.status.as_u16(), missing.code().as_str()), (404, "not_found"));
    cluster.end().await;
}

/// The record has the tail of the output, but the files can be lost with a node.
#[tokio::test(flavor = "multi_thread")]
async fn lost_output_is_counted() {
    let cluster = TestCluster::formed(1).await;
    let (run, text) = (held(&cluster).await, lines(2000));
    put(&cluster, 0, run, 0, &text[..5000]);
    finish(&cluster, run, report(&text)).await;
    end(&cluster, 0, run);
    let path = format!("/v1/jobs/{}/output/stdout", run.job);
    let rest = text.len() - 4096;
    let expected = format!("{}\n... omitting {} bytes ...\n{}", &text[..5000], rest - 5000, &text[rest..]);
    let whole = cluster.get(0, &path).await;
    assert!(whole.text == expected);
    assert_eq!(whole.header("raftq-incomplete"), "true");
    assert_eq!(whole.header("etag"), format!("W/\"{}\"", run.lease), "a download cannot resume after the marker");
    let part = cluster.send(0, Method::GET, &path, &[("range", "bytes=4990-")], "").await;
    assert_eq!(
        (part.text.as_str(), part.header("content-range")),
        (&text[4990..5000], &*format!("bytes 4990-4999/{}", text.len()))
    );
    let next = cluster.send(0, Method::GET, &path, &[("range", "bytes=5000-")], "").await;
    assert!(next.text == text[rest..]);
    let missing = cluster.send(0, Method::GET, &path, &[("range", "bytes=5000-5009")], "").await;
    assert_eq!((missing.status.as_u16(), &missing.json()["error"]["details"]["next"]), (416, &rest.into()));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_returns_every_byte_until_attempt_finishes() {
    let cluster = TestCluster::formed(3).await;
    let (run, text) = (held(&cluster).await, lines(100_000));
    let (holder, other) = (cluster.follower(), cluster.leader());
    let path = format!("/v1/jobs/{}/output/stdout?follow=true", run.job);
    let writing = async {
        for (number, chunk) in text.as_bytes().chunks(100_000).enumerate() {
            put(&cluster, holder, run, number as u64 * 100_000, std::str::from_utf8(chunk).expect("plain"));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        finish(&cluster, run, report(&text)).await;
        end(&cluster, holder, run);
    };
    let (followed, ()) = tokio::join!(cluster.get(other, &path), writing);
    assert!(followed.text == text, "{} bytes of {}", followed.text.len(), text.len());
    cluster.end().await;
}

/// Simulates a frozen member, which accepts connections but never responds.
#[tokio::test(flavor = "multi_thread")]
async fn follow_skips_unresponsive_member() {
    const LINES: usize = 10;
    let mut cluster = TestCluster::formed(3).await;
    let run = held(&cluster).await;
    let (leader, holder) = (cluster.leader(), cluster.follower());
    let silent = (0..3).find(|at| *at != leader && *at != holder).expect("three nodes");
    let node = cluster.nodes[silent].node.as_ref().expect("runs");
    let member = node.status().members.into_iter().find(|member| member.id == node.id()).expect("it is one");
    cluster.halt(silent).await;
    let _frozen = TcpListener::bind(&member.peer).await.expect("the port is free again");

    put(&cluster, holder, run, 0, "line 0\n");
    let mut followed = follow(&cluster, leader, run).await;
    for number in 0..LINES {
        let frame = tokio::time::timeout(TEST_TIMEOUT, followed.frame()).await.expect("in time").expect("more follows");
        let line = frame.expect("unbroken").into_data().expect("bytes");
        assert_eq!(line, format!("line {number}\n"));
        // Give the reader time to start waiting for more output.
        tokio::time::sleep(Duration::from_millis(50)).await;
        put(&cluster, holder, run, (number as u64 + 1) * 7, &format!("line {}\n", number + 1));
    }
    // A lookup of bytes that no member has would wait for every member's response, with a timeout of one second. Lines
    // are not delayed because the leader learns to skip the silent member, so the lookup finishes before that timeout.
    let reader = cluster.nodes[leader].node.as_ref().expect("runs");
    let find_output = async || reader.outputs().find(run, Stream::Stdout, 1 << 20, None).await;
    assert!(find_output().await.unasked.contains(&member.id));
    let is_skipped = async || tokio::time::timeout(Duration::from_millis(500), find_output()).await.is_ok();
    cluster.until("a lookup that skips the silent member", is_skipped).await;
    drop(followed);
    cluster.end().await;
}

/// The output is far larger than the socket buffers.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_readers_block_nothing() {
    let cluster = TestCluster::formed(1).await;
    let (run, text) = (held(&cluster).await, lines(1_500_000));
    put(&cluster, 0, run, 0, &text[..1000]);
    let mut stuck = Vec::new();
    for _ in 0..10 {
        stuck.push(follow(&cluster, 0, run).await);
    }
    let others = async {
        put(&cluster, 0, run, 1000, &text[1000..]);
        finish(&cluster, run, report(&text)).await;
        end(&cluster, 0, run);
        let next = held(&cluster).await;
        finish(&cluster, next, json!({ "stdout": "next" })).await;
        assert_eq!(cluster.get(0, &format!("/v1/jobs/{}/output/stdout", next.job)).await.text, "next");
    };
    tokio::time::timeout(TEST_TIMEOUT, others).await.expect("nobody waits for them");
    let late = stuck.pop().expect("there are ten").collect().await.expect("unbroken").to_bytes();
    assert!(late == text, "{} bytes of {}", late.len(), text.len());
    drop(stuck);
    cluster.end().await;
}

/// The client reads slowly, and the job is retried before the client finishes. After a release, the next attempt has
/// the same number.
#[tokio::test(flavor = "multi_thread")]
async fn follow_stays_on_initial_attempt() {
    let cluster = TestCluster::formed(1).await;
    // Larger than the socket buffers.
    let (text, other) = ("x".repeat(16 << 20), "y".repeat(17 << 20));
    let failure = json!({ "do": "finish", "outcome": "failure", "fail_reason": "mine", "delay_ms": 0 });
    for end_of_first in [failure, json!({ "do": "release" })] {
        let first = held(&cluster).await;
        put(&cluster, 0, first, 0, &text);
        let followed = follow(&cluster, 0, first).await;
        send_lease_item(&cluster, first, end_of_first.clone()).await;
        end(&cluster, 0, first);
        put(&cluster, 0, claim(&cluster, first.job).await, 0, &other);
        let followed =
            tokio::time::timeout(TEST_TIMEOUT, followed.collect()).await.expect("it ends").expect("unbroken");
        let followed = followed.to_bytes();
        assert!(followed == text, "{end_of_first}: {} bytes of {}", followed.len(), text.len());
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_with_reused_number_is_read_by_lease() {
    let cluster = TestCluster::formed(1).await;
    let first = held(&cluster).await;
    put(&cluster, 0, first, 0, "first");
    send_lease_item(&cluster, first, json!({ "do": "finish", "outcome": "failure", "fail_reason": "interrupted" }))
        .await;
    end(&cluster, 0, first);
    let second = claim(&cluster, first.job).await;
    put(&cluster, 0, second, 0, "second");
    let path = format!("/v1/jobs/{}/output", first.job);
    for (run, attempt, text) in [(first, "0.0", "first"), (second, "0.1", "second")] {
        let read = cluster.get(0, &format!("{path}/stdout?lease={}", run.lease)).await;
        assert_eq!((read.text.as_str(), read.header("raftq-attempt")), (text, attempt));
        assert_eq!(read.header("raftq-lease"), run.lease.to_string());
    }
    assert_eq!(cluster.get(0, &path).await.ok()["lease"], second.lease.0);
    let unknown = cluster.get(0, &format!("{path}/stdout?lease=999999")).await;
    assert_eq!((unknown.status.as_u16(), unknown.code().as_str()), (404, "not_found"), "{}", unknown.text);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upload_to_node_without_storage_fails_over() {
    let cluster = TestCluster::formed(3).await;
    let run = held(&cluster).await;
    let (full, other) = (cluster.follower(), cluster.leader());
    let root = cluster.nodes[full].node.as_ref().expect("runs").outputs().local_store().root().to_owned();
    std::fs::write(root, "in the way").expect("written");
    let path = format!("/v1/jobs/{}/output/stdout?lease={}", run.job, run.lease);
    let refused = cluster.send(full, Method::PUT, &path, &[("content-type", "application/octet-stream")], "text").await;
    assert_eq!(refused.code(), "busy");
    let servers = [full, other].map(|at| cluster.nodes[at].api.clone());
    let client = raftq_client::Client::new(raftq_client::Options::new(servers.into())).expect("valid addresses");
    let call = raftq_client::Call::put_bytes(path, "text".into(), Instant::now() + TEST_TIMEOUT);
    let upload: Value = client.call(call).await.expect("the other node has room").json().expect("JSON");
    assert_eq!(upload, json!({ "next": 4 }));
    assert_eq!(cluster.get(full, &format!("/v1/jobs/{}/output/stdout", run.job)).await.text, "text");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_is_deleted_with_its_job() {
    let cluster = TestCluster::formed(1).await;
    let run = held(&cluster).await;
    put(&cluster, 0, run, 0, "text");
    finish(&cluster, run, json!({ "stdout": "text" })).await;
    end(&cluster, 0, run);
    let outputs = cluster.nodes[0].node.as_ref().expect("runs").outputs().local_store().clone();
    cluster.send(0, Method::DELETE, &format!("/v1/jobs/{}", run.job), &[], "").await.ok();
    cluster
        .until("the files are deleted", async || {
            outputs.clean_up_deleted_jobs().expect("readable");
            outputs.read(run, Stream::Stdout, 0, 1).expect("readable").is_none()
        })
        .await;
    cluster.end().await;
}

/// A job that a worker holds with this token.
async fn held_by(cluster: &SecuredCluster, hands: &Secret) -> AttemptId {
    let submitted = cluster.request(&cluster.admin, Method::POST, "/v1/jobs", r#"{"kind":"x","args":{}}"#).await.ok();
    let job = JobId(submitted["results"][0]["id"].as_u64().expect("accepted"));
    let claim = r#"{"worker":{"id":"w"},"queues":["default"],"start":true}"#;
    let granted = cluster.request(hands, Method::POST, "/v1/claim", claim).await.ok();
    AttemptId { job, lease: LeaseId(granted["jobs"][0]["lease"].as_u64().expect("a lease")) }
}

async fn finish_by(cluster: &SecuredCluster, hands: &Secret, run: AttemptId) {
    let finish = json!({ "items": [{ "job": run.job, "lease": run.lease, "do": "finish", "outcome": "success" }] });
    let response = cluster.request(hands, Method::POST, "/v1/leases", &finish.to_string()).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

async fn send_output(cluster: &SecuredCluster, at: usize, secret: &Secret, run: AttemptId, text: &str) -> TestResponse {
    let path = format!("/v1/jobs/{}/output/stdout?lease={}", run.job, run.lease);
    let token = format!("Bearer {}", secret.reveal());
    let headers = [("authorization", &*token), ("content-type", "application/octet-stream")];
    cluster.send(at, Method::PUT, &path, &headers, text).await
}

/// Lease IDs are guessable, and the names of departed workers can be reused.
#[tokio::test]
async fn worker_cannot_upload_output_for_other_users_jobs() {
    let cluster = SecuredCluster::start(3).await;
    let hands = cluster.token("hands", &["work"], &[]).await;
    let other = cluster.token("other", &["work"], &[]).await;
    let run = held_by(&cluster, &hands).await;
    let put = async |at: usize, secret: &Secret, text: &str| send_output(&cluster, at, secret, run, text).await;
    assert_eq!(put(0, &other, "forged").await.code(), "stale_lease");
    assert_eq!(put(0, &hands, "te").await.ok(), json!({ "next": 2 }));

    // The last bytes can arrive after the job has finished, and at any node. This worker has never registered.
    finish_by(&cluster, &hands, run).await;
    assert_eq!(put(0, &other, "forged").await.code(), "stale_lease");
    cluster.request(&other, Method::PUT, "/v1/workers/w", r#"{"ttl_ms":60000}"#).await.ok();
    for at in 0..3 {
        assert_eq!(put(at, &other, "forged").await.code(), "stale_lease");
        assert_eq!(put(at, &hands, "text").await.ok(), json!({ "next": 4 }));
    }

    cluster.request(&cluster.admin, Method::PUT, "/v1/auth", r#"{"mode":"observe"}"#).await.ok();
    cluster.until("it observes", async || put(0, &other, "text").await.status == 200).await;
    let report = cluster.request_at(0, &cluster.admin, Method::GET, "/v1/auth", "").await.ok();
    assert!(report["refused"].to_string().contains(r#""reason":"holder""#), "{report}");
    cluster.end().await;
}

/// The queue does not know which token claimed the job, so the worker's name determines the owner for a limited time
/// after the job finishes.
#[tokio::test]
async fn late_output_of_pre_token_job_requires_worker_owner() {
    let cluster = SecuredCluster::start(1).await;
    let hands = cluster.token("hands", &["work"], &[]).await;
    let other = cluster.token("other", &["work"], &[]).await;
    let set_mode = async |mode: &str, status: u16| {
        cluster.request(&cluster.admin, Method::PUT, "/v1/auth", &json!({ "mode": mode }).to_string()).await.ok();
        cluster.until(mode, async || cluster.get(0, "/v1/jobs").await.status == status).await;
    };
    set_mode("off", 200).await;
    let run = held_by(&cluster, &hands).await;
    finish_by(&cluster, &hands, run).await;
    set_mode("require", 401).await;
    for secret in [&hands, &other] {
        assert_eq!(send_output(&cluster, 0, secret, run, "forged").await.code(), "stale_lease");
    }
    cluster.request(&hands, Method::PUT, "/v1/workers/w", r#"{"ttl_ms":60000}"#).await.ok();
    assert_eq!(send_output(&cluster, 0, &other, run, "forged").await.code(), "stale_lease");
    assert_eq!(send_output(&cluster, 0, &hands, run, "text").await.ok(), json!({ "next": 4 }));
    cluster.end().await;
}

async fn next_text(body: &mut Incoming) -> Bytes {
    let frame = tokio::time::timeout(TEST_TIMEOUT, body.frame()).await.expect("in time").expect("more follows");
    frame.expect("unbroken").into_data().expect("bytes")
}

async fn remaining_text(body: Incoming) -> Bytes {
    tokio::time::timeout(TEST_TIMEOUT, body.collect()).await.expect("it ends").expect("unbroken").to_bytes()
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_with_readers_joining_and_leaving_gives_each_every_byte() {
    let cluster = TestCluster::formed(1).await;
    let (run, text) = (held(&cluster).await, lines(2000));
    put(&cluster, 0, run, 0, &text[..10]);
    let mut first = follow(&cluster, 0, run).await;
    assert_eq!(next_text(&mut first).await, text[..10]);
    let early = follow(&cluster, 0, run).await;
    put(&cluster, 0, run, 10, &text[10..20]);
    assert_eq!(next_text(&mut first).await, text[10..20]);
    drop(first);
    let late = follow(&cluster, 0, run).await;
    let path = format!("/v1/jobs/{}/output/stdout?follow=true&from=5000", run.job);
    let (ahead, ()) = tokio::join!(cluster.get(0, &path), async {
        put(&cluster, 0, run, 20, &text[20..]);
        finish(&cluster, run, report(&text)).await;
        end(&cluster, 0, run);
    });
    assert!(ahead.text == text[5000..], "{} bytes", ahead.text.len());
    for body in [early, late] {
        let received = remaining_text(body).await;
        assert!(received == text, "{} bytes of {}", received.len(), text.len());
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_before_the_job_starts_ends_with_the_job() {
    let cluster = TestCluster::formed(1).await;
    for (method, suffix) in [(Method::POST, "/cancel"), (Method::DELETE, "")] {
        let job = JobId(cluster.submit(r#"{"kind": "x"}"#).await);
        let body = follow(&cluster, 0, AttemptId { job, lease: LeaseId(0) }).await;
        cluster.send(0, method, &format!("/v1/jobs/{job}{suffix}"), &[], "").await.ok();
        assert_eq!(remaining_text(body).await, "");
    }
    let job = JobId(cluster.submit(r#"{"kind": "x"}"#).await);
    let body = follow(&cluster, 0, AttemptId { job, lease: LeaseId(0) }).await;
    finish(&cluster, claim(&cluster, job).await, json!({ "stdout": "text" })).await;
    assert_eq!(remaining_text(body).await, "text");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_with_another_attempts_etag_returns_full_output() {
    let cluster = TestCluster::formed(1).await;
    let first = held(&cluster).await;
    let failure = json!({ "outcome": "failure", "fail_reason": "mine", "delay_ms": 0, "stdout": "first" });
    finish(&cluster, first, failure).await;
    let path = format!("/v1/jobs/{}/output/stdout", first.job);
    let etag = cluster.get(0, &path).await.header("etag").to_owned();
    let resume = async |validator: &str| {
        let response = cluster.send(0, Method::GET, &path, &[("range", "bytes=2-"), ("if-range", validator)], "").await;
        (response.status.as_u16(), response.text)
    };
    assert_eq!(resume(&etag).await, (206, "rst".to_owned()));
    for other in [r#""other""#, format!("W/{etag}").as_str(), "Wed, 21 Oct 2015 07:28:00 GMT"] {
        assert_eq!(resume(other).await, (200, "first".to_owned()), "{other}");
    }
    let head = cluster.send(0, Method::HEAD, &path, &[("range", "bytes=2-")], "").await;
    assert_eq!((head.status.as_u16(), head.header("content-length"), head.header("etag")), (200, "5", &*etag));

    let second = claim(&cluster, first.job).await;
    put(&cluster, 0, second, 0, "second");
    assert_eq!(cluster.get(0, &path).await.header("etag"), "", "it is still running");
    assert_eq!(resume(&etag).await, (200, "second".to_owned()));
    finish(&cluster, second, json!({ "stdout": "second" })).await;
    end(&cluster, 0, second);
    assert_eq!(resume(&etag).await, (200, "second".to_owned()));
    cluster.end().await;
}

/// Without a report, only the files tell how long the output is, and the member with the longest copy can be down.
#[tokio::test(flavor = "multi_thread")]
async fn output_of_lost_worker_is_reported_as_incomplete() {
    let mut cluster = TestCluster::formed(3).await;
    let (run, text) = (held(&cluster).await, lines(2000));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    put(&cluster, leader, run, 0, &text[..5000]);
    put(&cluster, follower, run, 0, &text);
    send_lease_item(&cluster, run, json!({ "do": "finish", "outcome": "failure", "fail_reason": "lost_contact" }))
        .await;
    end(&cluster, leader, run);
    cluster.halt(follower).await;
    let path = format!("/v1/jobs/{}/output/stdout", run.job);
    let (whole, absent) = (cluster.get(leader, &path).await, (follower + 1).to_string());
    assert!(whole.text == text[..5000]);
    assert_eq!((whole.header("raftq-incomplete"), whole.header("raftq-unasked")), ("true", &*absent));
    let rest = cluster.send(leader, Method::GET, &path, &[("range", "bytes=5000-")], "").await;
    assert_eq!(rest.json()["error"]["details"]["unasked"], absent);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_replace_the_placeholder_of_a_job_at_its_size_limit() {
    let cluster = TestCluster::formed(1).await;
    let (run, text) = (held(&cluster).await, lines(2000));
    put(&cluster, 0, run, 0, &text);
    finish(&cluster, run, json!({ "stdout": raftq_types::limits::OUTPUT_OMITTED })).await;
    end(&cluster, 0, run);
    let whole = cluster.get(0, &format!("/v1/jobs/{}/output/stdout", run.job)).await;
    assert!(whole.text == text, "{} bytes of {}", whole.text.len(), text.len());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_is_aborted_if_job_is_deleted_before_the_end_is_read() {
    let cluster = TestCluster::formed(1).await;
    let run = held(&cluster).await;
    put(&cluster, 0, run, 0, "start");
    let mut body = follow(&cluster, 0, run).await;
    assert_eq!(next_text(&mut body).await, "start");
    finish(&cluster, run, json!({ "stdout": "start and end", "remove": true })).await;
    assert!(tokio::time::timeout(TEST_TIMEOUT, body.collect()).await.expect("it ends").is_err());
    cluster.end().await;
}
