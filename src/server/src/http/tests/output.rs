//! Reading command output from any node, regardless of which node has the files.

use hyper::body::Incoming;
use raftq_output::{AttemptId, Stream};
use tokio::time::timeout;

use super::*;

/// Submits a job and starts its first attempt.
async fn start_attempt(cluster: &TestCluster) -> AttemptId {
    let id = cluster.submit(r#"{"kind": "x", "retries": 1}"#).await;
    claim(cluster, JobId(id)).await
}

/// Starts an attempt of this job, which must be the only ready job.
async fn claim(cluster: &TestCluster, job: JobId) -> AttemptId {
    let claim = r#"{"worker": {"id": "w", "host": "h"}, "queues": ["default"], "start": true}"#;
    let response = cluster.post(cluster.leader(), "/v1/claim", claim).await.ok();
    AttemptId { job, lease: LeaseId(response["jobs"][0]["lease"].number()) }
}

/// Finishes the attempt successfully, unless `report` has another outcome.
async fn finish(cluster: &TestCluster, attempt: AttemptId, report: Value) {
    let mut item = json!({ "do": "finish", "outcome": "success", "exit_code": 0 });
    item.as_object_mut().unwrap().extend(report.as_object().unwrap().clone());
    send_lease_item(cluster, attempt, item).await;
}

async fn send_lease_item(cluster: &TestCluster, attempt: AttemptId, mut item: Value) {
    item["job"] = json!(attempt.job);
    item["lease"] = json!(attempt.lease);

    let response = cluster.post(cluster.leader(), "/v1/leases", &json!({ "items": [item] }).to_string()).await.ok();
    assert_eq!(response["results"][0]["ok"], true, "{response}");
}

/// Builds the report that raftq's workers send for a command with this output.
fn report_with_tail(text: &str) -> Value {
    let omitted = text.len() - 4096;
    json!({ "stdout": format!("... omitting {omitted} bytes ...\n{}", &text[omitted..]) })
}

/// Writes to the attempt's file for standard output on this node.
fn write_file(cluster: &TestCluster, at: usize, attempt: AttemptId, offset: u64, text: &str) {
    let outputs = cluster.node(at).outputs();
    outputs.local_store().put(attempt, Stream::Stdout, offset, text.as_bytes()).expect("the node stores the output");
}

fn close_files(cluster: &TestCluster, at: usize, attempt: AttemptId) {
    cluster.node(at).outputs().local_store().close_attempt(attempt);
}

fn numbered_lines(count: usize) -> String {
    (1..=count).map(|number| format!("line {number}\n")).collect()
}

fn stdout_path(job: JobId) -> String {
    format!("/v1/jobs/{job}/output/stdout")
}

async fn get_range(cluster: &TestCluster, at: usize, job: JobId, range: &str) -> TestResponse {
    cluster.send(at, Method::GET, &stdout_path(job), &[("range", range)], "").await
}

/// Follows the job's standard output and returns the streaming body.
async fn follow(cluster: &TestCluster, at: usize, job: JobId) -> Incoming {
    cluster.open_stream(at, &format!("{}?follow=true", stdout_path(job))).await.into_body()
}

async fn next_chunk(body: &mut Incoming) -> Bytes {
    let frame = timeout(TEST_TIMEOUT, body.frame()).await.expect("the next frame arrives in time");
    frame.expect("the stream continues").expect("the stream is intact").into_data().expect("the frame has data")
}

async fn read_rest(body: Incoming) -> Bytes {
    timeout(TEST_TIMEOUT, body.collect()).await.expect("the stream ends").expect("the stream is intact").to_bytes()
}

/// Compares output without printing it, because it can have megabytes.
#[track_caller]
fn assert_output(actual: &[u8], expected: &str) {
    let is_equal = actual == expected.as_bytes();
    assert!(is_equal, "the output differs: received {} bytes, expected {}", actual.len(), expected.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn full_output_is_readable_from_every_node() {
    let cluster = TestCluster::formed(3).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(200_000);
    let total = text.len();
    let holder = cluster.follower();
    write_file(&cluster, holder, attempt, 0, &text);
    finish(&cluster, attempt, report_with_tail(&text)).await;
    close_files(&cluster, holder, attempt);

    for at in 0..3 {
        let whole = cluster.get(at, &stdout_path(attempt.job)).await;
        assert_output(whole.text.as_bytes(), &text);
        whole.assert_header("content-length", &total.to_string());
        whole.assert_header("content-type", "text/plain; charset=utf-8");
        whole.assert_header("raftq-attempt", "0.1");

        for (range, first, last) in [
            ("bytes=0-4", 0, 4),
            ("bytes=1000000-1500000", 1_000_000, 1_500_000),
            ("bytes=-10", total - 10, total - 1),
            ("bytes=2000000-", 2_000_000, total - 1),
            ("bytes=0-99999999999", 0, total - 1),
        ] {
            let part = get_range(&cluster, at, attempt.job, range).await;
            part.assert_status(206);
            part.assert_header("content-range", &format!("bytes {first}-{last}/{total}"));
            assert_output(part.text.as_bytes(), &text[first..=last]);
        }

        let beyond_end = get_range(&cluster, at, attempt.job, &format!("bytes={total}-")).await;
        beyond_end.assert_status(416);
        beyond_end.assert_header("content-range", &format!("bytes */{total}"));
    }

    let stderr = cluster.get(0, &format!("/v1/jobs/{}/output/stderr", attempt.job)).await;
    stderr.assert_status(200);
    assert_eq!(stderr.text, "");
    cluster.end().await;
}

/// Asserts that every node serves the rest of `text` from before, at and after the end of the partial copy.
async fn assert_rest_is_readable(cluster: &TestCluster, job: JobId, text: &str, phase: &str) {
    for at in 0..3 {
        for start in [499_000, 500_000, 1_500_000] {
            let mut rest = String::new();
            while start + rest.len() < text.len() {
                let range = format!("bytes={}-", start + rest.len());
                let part = get_range(cluster, at, job, &range).await;
                assert_eq!(part.status, StatusCode::PARTIAL_CONTENT, "{phase}, node {at}, {range}: {}", part.text);
                rest += &part.text;
            }
            assert!(rest == text[start..], "{phase}, node {at}: {} bytes from {start} on", rest.len());
        }
    }
}

/// A worker switches to another member halfway through and restarts the upload. The first member is still waiting for
/// more data.
#[tokio::test(flavor = "multi_thread")]
async fn partial_copy_does_not_hide_complete_copy() {
    let cluster = TestCluster::formed(3).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(200_000);
    let partial_holder = cluster.leader();
    let complete_holder = cluster.follower();

    write_file(&cluster, partial_holder, attempt, 0, &text[..500_000]);
    write_file(&cluster, complete_holder, attempt, 0, &text);
    assert_rest_is_readable(&cluster, attempt.job, &text, "while the job runs").await;

    finish(&cluster, attempt, report_with_tail(&text)).await;
    close_files(&cluster, complete_holder, attempt);
    assert_rest_is_readable(&cluster, attempt.job, &text, "while the partial copy is open").await;

    close_files(&cluster, partial_holder, attempt);
    assert_rest_is_readable(&cluster, attempt.job, &text, "after both copies are closed").await;
    for at in 0..3 {
        assert_output(cluster.get(at, &stdout_path(attempt.job)).await.text.as_bytes(), &text);
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn short_output_needs_no_file() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;

    finish(&cluster, attempt, json!({ "stdout": "häßlich\n", "stderr": "why\n" })).await;

    let path = format!("/v1/jobs/{}/output", attempt.job);
    assert_eq!(cluster.get(0, &format!("{path}/stdout")).await.text, "häßlich\n");
    assert_eq!(cluster.get(0, &format!("{path}/stderr")).await.text, "why\n");
    cluster.get(0, &format!("{path}/stdout?attempt=2")).await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_unstarted_job_is_empty() {
    let cluster = TestCluster::formed(1).await;
    let job = JobId(cluster.submit(r#"{"kind": "x"}"#).await);

    let response = cluster.get(0, &stdout_path(job)).await;

    response.assert_status(200);
    response.assert_header("raftq-attempt", "");
    assert_eq!(response.text, "");
    cluster.end().await;
}

/// The record has the tail of the output, but the files can be lost with a node.
#[tokio::test(flavor = "multi_thread")]
async fn lost_output_is_counted() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(2000);
    let tail_start = text.len() - 4096;
    write_file(&cluster, 0, attempt, 0, &text[..5000]);
    finish(&cluster, attempt, report_with_tail(&text)).await;
    close_files(&cluster, 0, attempt);

    for query in ["", "?follow=true", "?from=5000"] {
        cluster.get(0, &format!("{}{query}", stdout_path(attempt.job))).await.assert_error(409, "conflict");
    }

    // A marker replaces the gap. The ETag is weak, because a download cannot resume after the marker.
    let whole = cluster.get(0, &format!("{}?partial=true", stdout_path(attempt.job))).await;
    let expected = format!("{}\n... omitting {} bytes ...\n{}", &text[..5000], tail_start - 5000, &text[tail_start..]);
    assert_output(whole.text.as_bytes(), &expected);
    whole.assert_header("raftq-incomplete", "true");
    whole.assert_header("etag", &format!("W/\"{}\"", attempt.lease));

    // A range ends at the gap.
    let before_gap = get_range(&cluster, 0, attempt.job, "bytes=4990-").await;
    assert_output(before_gap.text.as_bytes(), &text[4990..5000]);
    before_gap.assert_header("content-range", &format!("bytes 4990-4999/{}", text.len()));

    // An open range that starts in the gap skips it.
    let after_gap = get_range(&cluster, 0, attempt.job, "bytes=5000-").await;
    assert_output(after_gap.text.as_bytes(), &text[tail_start..]);

    // A range within the gap fails, and names the next available byte.
    let within_gap = get_range(&cluster, 0, attempt.job, "bytes=5000-5009").await;
    within_gap.assert_status(416);
    assert_eq!(within_gap.error_details()["next"], tail_start);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_returns_every_byte_until_attempt_finishes() {
    let cluster = TestCluster::formed(3).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(100_000);
    let holder = cluster.follower();
    let path = format!("{}?follow=true", stdout_path(attempt.job));

    let write_slowly = async {
        for (number, chunk) in text.as_bytes().chunks(100_000).enumerate() {
            write_file(&cluster, holder, attempt, number as u64 * 100_000, std::str::from_utf8(chunk).unwrap());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        finish(&cluster, attempt, report_with_tail(&text)).await;
        close_files(&cluster, holder, attempt);
    };
    let (response, ()) = tokio::join!(cluster.get(cluster.leader(), &path), write_slowly);

    assert_output(response.text.as_bytes(), &text);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_skips_unresponsive_member() {
    let mut cluster = TestCluster::formed(3).await;
    let attempt = start_attempt(&cluster).await;
    let leader = cluster.leader();
    let holder = cluster.follower();

    // The third member accepts connections but never responds, as if it were frozen.
    let frozen = (0..3).find(|at| ![leader, holder].contains(at)).expect("there are three nodes");
    let node = cluster.node(frozen);
    let member = node.status().members.into_iter().find(|member| member.id == node.id()).expect("the node is a member");
    cluster.halt(frozen).await;
    let _listener = TcpListener::bind(&member.peer).await.expect("the port is free again");

    // Each line arrives before the next is written.
    write_file(&cluster, holder, attempt, 0, "line 0\n");
    let mut body = follow(&cluster, leader, attempt.job).await;
    for number in 0..10_u64 {
        assert_eq!(next_chunk(&mut body).await, format!("line {number}\n"));
        // Give the reader time to start waiting for more output.
        tokio::time::sleep(Duration::from_millis(50)).await;
        write_file(&cluster, holder, attempt, (number + 1) * 7, &format!("line {}\n", number + 1));
    }

    // A lookup of bytes that no member has would wait for every member's response, with a timeout of one second. Lines
    // are not delayed because the leader learns to skip the frozen member, so the lookup finishes before that timeout.
    let reader = cluster.node(leader);
    let find_output = async || reader.outputs().find(attempt, Stream::Stdout, 1 << 20, None).await;
    assert!(find_output().await.unasked.contains(&member.id));
    let is_skipped = async || timeout(Duration::from_millis(500), find_output()).await.is_ok();
    cluster.until("a lookup that skips the frozen member", is_skipped).await;

    drop(body);
    cluster.end().await;
}

/// The output is far larger than the socket buffers.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_readers_block_nothing() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(1_500_000);
    write_file(&cluster, 0, attempt, 0, &text[..1000]);
    let mut stalled = Vec::new();
    for _ in 0..10 {
        stalled.push(follow(&cluster, 0, attempt.job).await);
    }

    // The job finishes, and so does another job.
    let other_work = async {
        write_file(&cluster, 0, attempt, 1000, &text[1000..]);
        finish(&cluster, attempt, report_with_tail(&text)).await;
        close_files(&cluster, 0, attempt);

        let next = start_attempt(&cluster).await;
        finish(&cluster, next, json!({ "stdout": "next" })).await;
        assert_eq!(cluster.get(0, &stdout_path(next.job)).await.text, "next");
    };
    timeout(TEST_TIMEOUT, other_work).await.expect("nothing waits for the stalled readers");

    // A reader that continues has lost nothing.
    let body = stalled.pop().expect("there are ten readers");
    assert_output(&body.collect().await.expect("the stream is intact").to_bytes(), &text);

    drop(stalled);
    cluster.end().await;
}

/// The client reads slowly, and the job is retried before the client finishes. After a release, the next attempt has
/// the same number.
#[tokio::test(flavor = "multi_thread")]
async fn follow_stays_on_initial_attempt() {
    let cluster = TestCluster::formed(1).await;
    // Both are larger than the socket buffers.
    let first_text = "x".repeat(16 << 20);
    let second_text = "y".repeat(17 << 20);
    let failure = json!({ "do": "finish", "outcome": "failure", "fail_reason": "mine", "delay_ms": 0 });

    for last_item in [failure, json!({ "do": "release" })] {
        let first = start_attempt(&cluster).await;
        write_file(&cluster, 0, first, 0, &first_text);
        let body = follow(&cluster, 0, first.job).await;

        send_lease_item(&cluster, first, last_item.clone()).await;
        close_files(&cluster, 0, first);
        let second = claim(&cluster, first.job).await;
        write_file(&cluster, 0, second, 0, &second_text);

        let received = read_rest(body).await;
        assert!(received == first_text, "{last_item}: {} bytes of {}", received.len(), first_text.len());
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_with_reused_number_is_read_by_lease() {
    let cluster = TestCluster::formed(1).await;
    let first = start_attempt(&cluster).await;
    write_file(&cluster, 0, first, 0, "first");
    let interruption = json!({ "do": "finish", "outcome": "failure", "fail_reason": "interrupted" });
    send_lease_item(&cluster, first, interruption).await;
    close_files(&cluster, 0, first);
    let second = claim(&cluster, first.job).await;
    write_file(&cluster, 0, second, 0, "second");
    let path = format!("/v1/jobs/{}/output", first.job);

    for (attempt, number, text) in [(first, "0.0", "first"), (second, "0.1", "second")] {
        let response = cluster.get(0, &format!("{path}/stdout?lease={}", attempt.lease)).await;

        assert_eq!(response.text, text);
        response.assert_header("raftq-attempt", number);
        response.assert_header("raftq-lease", &attempt.lease.to_string());
    }

    assert_eq!(cluster.get(0, &path).await.ok()["lease"], second.lease.0);
    cluster.get(0, &format!("{path}/stdout?lease=999999")).await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_is_deleted_with_its_job() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    write_file(&cluster, 0, attempt, 0, "text");
    finish(&cluster, attempt, json!({ "stdout": "text" })).await;
    close_files(&cluster, 0, attempt);
    let store = cluster.node(0).outputs().local_store().clone();

    cluster.delete(0, &format!("/v1/jobs/{}", attempt.job)).await.ok();

    let try_cleanup = async || {
        store.clean_up_deleted_jobs().expect("the store is readable");
        store.read(attempt, Stream::Stdout, 0, 1).expect("the store is readable").is_none()
    };
    cluster.until("the deletion of the files", try_cleanup).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_with_readers_joining_and_leaving_gives_each_every_byte() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(2000);

    write_file(&cluster, 0, attempt, 0, &text[..10]);
    let mut first = follow(&cluster, 0, attempt.job).await;
    assert_eq!(next_chunk(&mut first).await, text[..10]);

    // One reader joins before the first reader leaves, and one afterward.
    let early = follow(&cluster, 0, attempt.job).await;
    write_file(&cluster, 0, attempt, 10, &text[10..20]);
    assert_eq!(next_chunk(&mut first).await, text[10..20]);
    drop(first);
    let late = follow(&cluster, 0, attempt.job).await;

    // The last reader starts beyond what has been written.
    let path = format!("{}?follow=true&from=5000", stdout_path(attempt.job));
    let write_rest = async {
        write_file(&cluster, 0, attempt, 20, &text[20..]);
        finish(&cluster, attempt, report_with_tail(&text)).await;
        close_files(&cluster, 0, attempt);
    };
    let (ahead, ()) = tokio::join!(cluster.get(0, &path), write_rest);

    assert_output(ahead.text.as_bytes(), &text[5000..]);
    assert_output(&read_rest(early).await, &text);
    assert_output(&read_rest(late).await, &text);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_before_the_job_starts_ends_with_the_job() {
    let cluster = TestCluster::formed(1).await;

    // The job is canceled or deleted without an attempt.
    for (method, suffix) in [(Method::POST, "/cancel"), (Method::DELETE, "")] {
        let job = JobId(cluster.submit(r#"{"kind": "x"}"#).await);
        let body = follow(&cluster, 0, job).await;
        cluster.send(0, method, &format!("/v1/jobs/{job}{suffix}"), &[], "").await.ok();
        assert_eq!(read_rest(body).await, "");
    }

    // The job runs.
    let job = JobId(cluster.submit(r#"{"kind": "x"}"#).await);
    let body = follow(&cluster, 0, job).await;
    let attempt = claim(&cluster, job).await;
    finish(&cluster, attempt, json!({ "stdout": "text" })).await;
    assert_eq!(read_rest(body).await, "text");
    cluster.end().await;
}

/// Resumes a download at byte 2, and asserts the response's status and body.
async fn assert_resume(cluster: &TestCluster, job: JobId, validator: &str, status: u16, text: &str) {
    let headers = [("range", "bytes=2-"), ("if-range", validator)];
    let response = cluster.send(0, Method::GET, &stdout_path(job), &headers, "").await;
    assert_eq!(response.status, status, "if-range {validator}, expecting {text}");
    assert_eq!(response.text, text, "if-range {validator}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resume_with_another_attempts_etag_returns_full_output() {
    let cluster = TestCluster::formed(1).await;
    let first = start_attempt(&cluster).await;
    let job = first.job;
    let failure = json!({ "outcome": "failure", "fail_reason": "mine", "delay_ms": 0, "stdout": "first" });
    finish(&cluster, first, failure).await;
    let etag = cluster.get(0, &stdout_path(job)).await.header("etag").to_owned();

    // Only the attempt's strong ETag resumes a download.
    assert_resume(&cluster, job, &etag, 206, "rst").await;
    for validator in [r#""other""#, format!("W/{etag}").as_str(), "Wed, 21 Oct 2015 07:28:00 GMT"] {
        assert_resume(&cluster, job, validator, 200, "first").await;
    }

    // HEAD ignores a range.
    let head = cluster.send(0, Method::HEAD, &stdout_path(job), &[("range", "bytes=2-")], "").await;
    head.assert_status(200);
    head.assert_header("content-length", "5");
    head.assert_header("etag", &etag);

    // A running attempt has no ETag.
    let second = claim(&cluster, job).await;
    write_file(&cluster, 0, second, 0, "second");
    cluster.get(0, &stdout_path(job)).await.assert_header("etag", "");
    assert_resume(&cluster, job, &etag, 200, "second").await;

    // A finished attempt has its own ETag.
    finish(&cluster, second, json!({ "stdout": "second" })).await;
    close_files(&cluster, 0, second);
    assert_resume(&cluster, job, &etag, 200, "second").await;
    cluster.end().await;
}

/// Without a report, only the files tell how long the output is, and the member with the longest copy can be down.
#[tokio::test(flavor = "multi_thread")]
async fn output_of_lost_worker_is_reported_as_incomplete() {
    let mut cluster = TestCluster::formed(3).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(2000);
    let leader = cluster.leader();
    let follower = cluster.follower();
    let follower_id = (follower + 1).to_string();
    write_file(&cluster, leader, attempt, 0, &text[..5000]);
    write_file(&cluster, follower, attempt, 0, &text);

    let lost_contact = json!({ "do": "finish", "outcome": "failure", "fail_reason": "lost_contact" });
    send_lease_item(&cluster, attempt, lost_contact).await;
    close_files(&cluster, leader, attempt);
    cluster.halt(follower).await;

    let whole = cluster.get(leader, &stdout_path(attempt.job)).await;
    assert_output(whole.text.as_bytes(), &text[..5000]);
    whole.assert_header("raftq-incomplete", "true");
    whole.assert_header("raftq-unasked", &follower_id);

    let rest = get_range(&cluster, leader, attempt.job, "bytes=5000-").await;
    assert_eq!(rest.error_details()["unasked"], follower_id);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_replace_the_placeholder_of_a_job_at_its_size_limit() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    let text = numbered_lines(2000);
    write_file(&cluster, 0, attempt, 0, &text);
    finish(&cluster, attempt, json!({ "stdout": raftq_types::limits::OUTPUT_OMITTED })).await;
    close_files(&cluster, 0, attempt);

    let response = cluster.get(0, &stdout_path(attempt.job)).await;

    assert_output(response.text.as_bytes(), &text);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_is_aborted_if_job_is_deleted_before_the_end_is_read() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    write_file(&cluster, 0, attempt, 0, "start");
    let mut body = follow(&cluster, 0, attempt.job).await;
    assert_eq!(next_chunk(&mut body).await, "start");

    finish(&cluster, attempt, json!({ "stdout": "start and end", "remove": true })).await;

    assert!(timeout(TEST_TIMEOUT, body.collect()).await.expect("the stream ends").is_err());
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_is_aborted_at_a_gap() {
    let cluster = TestCluster::formed(1).await;
    let attempt = start_attempt(&cluster).await;
    write_file(&cluster, 0, attempt, 0, "line 1\n");
    let mut body = follow(&cluster, 0, attempt.job).await;
    assert_eq!(next_chunk(&mut body).await, "line 1\n");

    finish(&cluster, attempt, report_with_tail(&numbered_lines(2000))).await;
    close_files(&cluster, 0, attempt);

    assert!(timeout(TEST_TIMEOUT, body.collect()).await.expect("the stream ends").is_err());
    cluster.end().await;
}
