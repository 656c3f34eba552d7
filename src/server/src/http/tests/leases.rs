//! Claims, leases, and requests that wait for either.

use futures::future::join_all;
use tokio::time::timeout;

use super::*;

const JOB: &str = r#"{"kind": "x"}"#;
/// Claims and starts a job.
const CLAIM: &str = r#"{"worker": {"id": "w1", "host": "h"}, "queues": ["default"], "start": true}"#;

/// Claims and starts the next job, and returns its grant.
async fn claim_next(cluster: &TestCluster) -> Value {
    cluster.claim(CLAIM).await.remove(0)
}

async fn claim_lease(cluster: &TestCluster) -> u64 {
    claim_next(cluster).await["lease"].number()
}

fn waiting_claim(worker: &str, wait_ms: u64) -> String {
    json!({ "worker": { "id": worker }, "queues": ["default"], "wait_ms": wait_ms }).to_string()
}

/// The report of a failure that can be retried at once.
fn failure_with_output(stdout: &str) -> Value {
    json!({ "outcome": "failure", "fail_reason": "mine", "delay_ms": 0, "stdout": stdout })
}

async fn read_output(cluster: &TestCluster, id: u64) -> Value {
    cluster.get(0, &format!("/v1/jobs/{id}/output")).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn leased_job_completes_lifecycle() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"name": "n", "meta": {"k": 1}, "ops": [{"kind": "a", "body": "x"}, {"kind": "b", "args": [1]}]}"#;
    let id = cluster.submit(spec).await;

    // The claim grants the first op.
    let grant = claim_next(&cluster).await;
    let lease = grant["lease"].number();
    assert_eq!(grant["job"]["id"], id);
    assert_eq!(grant["job"]["name"], "n");
    assert_eq!(grant["job"]["meta"], json!({ "k": 1 }));
    assert_eq!(grant["op"]["kind"], "a");
    assert_eq!(grant["op"]["body"], "x");
    assert_eq!(grant["op"]["attempts"], 1);

    // A touch carries a log line.
    let touch = json!({ "do": "touch", "log": [{ "type": "t", "text": "hello" }], "log_seq": 1, "progress": 0.5 });
    assert_eq!(cluster.call_lease(id, lease, touch).await["cancel"], "none");

    // One request finishes the first op and claims the second.
    let finish = json!({ "job": id, "lease": lease, "do": "finish", "outcome": "success", "result": { "r": 1 } });
    let claim = json!({ "worker": { "id": "w1" }, "queues": ["default"] });
    let response = cluster.post_json("/v1/leases", &json!({ "items": [finish], "claim": claim })).await.ok();
    assert_eq!(response["results"][0]["ok"], true);
    let next_grant = &response["jobs"][0];
    assert_eq!(next_grant["op"]["index"], 1);
    assert_eq!(next_grant["op"]["args"], json!([1]));
    assert_eq!(next_grant["job"]["results"], json!([{ "r": 1 }]));

    // The job shows the log line, the result and the new lease.
    let log = cluster.get(0, &format!("/v1/jobs/{id}/log?after=0")).await.ok();
    assert_eq!(log["log"][0]["serial"], 1);
    assert_eq!(log["log"][0]["text"], "hello");
    let job = cluster.job(id).await;
    assert_eq!(job["ops"][0]["result"], json!({ "r": 1 }));
    assert_eq!(job["ops"][1]["status"], "reserved");
    assert_eq!(job["worker"], "w1");
    cluster.end().await;
}

/// The leader caches specs as they were submitted. A claim must give the edited spec.
#[tokio::test(flavor = "multi_thread")]
async fn claim_returns_edited_job() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"argv": ["first"], "name": "n"}"#).await;
    cluster.patch(0, &format!("/v1/jobs/{id}"), r#"{"argv": ["second"], "name": "m"}"#).await.ok();

    let grant = claim_next(&cluster).await;

    assert_eq!(grant["job"]["name"], "m");
    assert_eq!(grant["op"]["args"], json!({ "argv": ["second"] }));
    cluster.end().await;
}

/// A first lease has no checkpoint to look for. A job that was released before it started may have one.
#[tokio::test(flavor = "multi_thread")]
async fn claim_returns_checkpoint_from_earlier_lease() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let reserve = r#"{"worker": {"id": "w"}, "queues": ["default"]}"#;

    let first = cluster.claim(reserve).await.remove(0);
    assert_eq!(first["job"]["checkpoint"], Value::Null);

    let touch = json!({ "job": id, "lease": first["lease"], "do": "touch", "checkpoint": { "at": 5 } });
    let release = json!({ "job": id, "lease": first["lease"], "do": "release" });
    cluster.post_json("/v1/leases", &json!({ "items": [touch, release] })).await.ok();

    let second = cluster.claim(reserve).await.remove(0);
    assert_eq!(second["job"]["checkpoint"], json!({ "at": 5 }));
    cluster.end().await;
}

/// Sends every kind of lease call with a lease that was never granted, and returns the errors.
async fn call_with_forged_lease(cluster: &TestCluster, id: u64) -> Vec<Value> {
    let items = json!([
        { "job": id, "lease": 4711, "do": "start" },
        { "job": id, "lease": 4711, "do": "touch" },
        { "job": id, "lease": 4711, "do": "finish", "outcome": "success" },
        { "job": id, "lease": 4711, "do": "release" },
        { "job": id, "lease": 4711, "do": "bury" },
    ]);
    let response = cluster.post_json("/v1/leases", &json!({ "items": items })).await.ok();
    response["results"].items().iter().map(|result| result["error"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn call_with_forged_lease_changes_nothing() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;

    for error in call_with_forged_lease(&cluster, id).await {
        assert_eq!(error["code"], "not_claimed");
    }

    let lease = claim_lease(&cluster).await;
    for error in call_with_forged_lease(&cluster, id).await {
        assert_eq!(error["code"], "stale_lease");
        assert_eq!(error["details"]["owner"], "w1");
    }

    // The real lease can still finish the job, and can repeat that report.
    cluster.finish(id, lease, success()).await;
    cluster.finish(id, lease, success()).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_with_several_waiting_claims_wakes_only_the_oldest() {
    let cluster = TestCluster::formed(1).await;
    let older_claim = async { cluster.claim(&waiting_claim("first", 60_000)).await };
    let newer_claim = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;
        cluster.claim(&waiting_claim("second", 60_000)).await
    };
    let submit_two_jobs = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 2").await;
        let first = cluster.submit(JOB).await;
        cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;
        [first, cluster.submit(JOB).await]
    };

    let all = async { tokio::join!(older_claim, newer_claim, submit_two_jobs) };
    let (older, newer, ids) = timeout(TEST_TIMEOUT, all).await.expect("both claims get a job");

    assert_eq!(older[0]["job"]["id"], ids[0]);
    assert_eq!(newer[0]["job"]["id"], ids[1]);
    cluster.end().await;
}

/// A client that lost its connection retries the claim with the same idempotency key while the first claim may still be
/// waiting.
#[tokio::test(flavor = "multi_thread")]
async fn promise_07_claim_retried_during_wait_gets_same_response() {
    let cluster = TestCluster::formed(1).await;
    let request = waiting_claim("w", 60_000);
    let claim = async || cluster.post_with_key("/v1/claim", "k/1", &request).await.ok();
    let submit = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 2").await;
        cluster.submit(JOB).await
    };

    let all = async { tokio::join!(claim(), claim(), submit) };
    let (first, retried, id) = timeout(TEST_TIMEOUT, all).await.expect("both claims get a response");

    assert_eq!(first["jobs"][0]["job"]["id"], id);
    assert_eq!(retried["jobs"], first["jobs"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn many_waiters_are_cheap_and_all_are_notified() {
    // Enough to notice a cost that grows with their square, and few enough to run the test each time.
    const WAITERS: usize = 2_000;
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "queue": "aside"}"#).await;
    let version = cluster.job(id).await["version"].number();

    let client: Client<HttpConnector, Full<Bytes>> =
        Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let uri =
        format!("http://{}/v1/jobs/{id}/wait?since={version}&fields=status&timeout_ms=60000", cluster.nodes[0].api);
    let wait = async || {
        let request = Request::get(&uri).body(Full::new(Bytes::new())).expect("the request is valid");
        let response = client.request(request).await.expect("the node responds");
        response.into_body().collect().await.expect("the body is complete").to_bytes()
    };

    let change_jobs = async {
        cluster.wait_for_metric(0, &format!("raftq_waiting_for_jobs {WAITERS}")).await;
        for _ in 0..20 {
            cluster.submit(JOB).await;
        }
        cluster.job_action(id, "cancel").await.ok();
    };

    let waits = join_all((0..WAITERS).map(|_| wait()));
    let (bodies, ()) = tokio::join!(waits, change_jobs);

    for body in bodies {
        assert!(body.starts_with(br#"{"job":{"status":"canceled"}"#), "{body:?}");
    }
    assert_eq!(cluster.get(0, "/metrics").await.text.matches("raftq_waiting_for_jobs 0\n").count(), 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_times_out_with_empty_response() {
    let cluster = TestCluster::formed(1).await;
    let start = Instant::now();

    let grants = cluster.claim(&waiting_claim("w", 50)).await;

    assert!(grants.is_empty(), "{grants:?}");
    assert!(start.elapsed() >= Duration::from_millis(50));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_claim_with_key_gets_one_response() {
    let cluster = TestCluster::formed(1).await;
    let claim = waiting_claim("w", 10_000);
    let submit = async {
        cluster.wait_for_metric(0, "raftq_waiting_claims 1").await;
        cluster.submit(JOB).await
    };

    let (first, id) = tokio::join!(cluster.post_with_key("/v1/claim", "w/1", &claim), submit);
    assert_eq!(first.ok()["jobs"][0]["job"]["id"], id);

    // The retry ignores another ready job.
    cluster.submit(JOB).await;
    let retried = cluster.post_with_key("/v1/claim", "w/1", &claim).await;
    assert_eq!(retried.ok()["jobs"][0]["lease"], first.ok()["jobs"][0]["lease"]);
    cluster.end().await;
}

async fn wait_for_change(cluster: &TestCluster, id: u64, version: u64, timeout_ms: u64) -> Value {
    let path = format!("/v1/jobs/{id}/wait?since={version}&log_serial=0&fields=id,status&timeout_ms={timeout_ms}");
    cluster.get(0, &path).await.ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_unchanged_job_times_out() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let version = cluster.job(id).await["version"].number();
    let start = Instant::now();

    assert_eq!(wait_for_change(&cluster, id, version, 100).await, json!({ "unchanged": true }));
    assert!(start.elapsed() >= Duration::from_millis(100));
    assert_eq!(wait_for_change(&cluster, id, version, 0).await, json!({ "unchanged": true }));

    // A missing job is an error instead.
    cluster.get(0, "/v1/jobs/99/wait").await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn wait_for_job_returns_on_change() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let version = cluster.job(id).await["version"].number();
    let cancel = async {
        cluster.wait_for_metric(0, "raftq_waiting_for_jobs 1").await;
        cluster.job_action(id, "cancel").await.ok();
    };

    let (response, ()) = tokio::join!(wait_for_change(&cluster, id, version, 30_000), cancel);
    assert_eq!(response["job"], json!({ "id": id, "status": "canceled" }));

    // A wait that starts after the change also returns it.
    assert_eq!(wait_for_change(&cluster, id, version, 30_000).await["job"]["status"], "canceled");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_a_remote_worker_is_shown_while_it_runs() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let lease = claim_lease(&cluster).await;

    // A string is the standard output.
    cluster.call_lease(id, lease, json!({ "do": "touch", "output": "half" })).await;
    let live = read_output(&cluster, id).await;
    assert_eq!(live["stdout"], "half");
    assert_eq!(live["complete"], false);
    assert_eq!(live["attempt"], 1);

    // An object has both streams.
    cluster.call_lease(id, lease, json!({ "do": "touch", "output": { "stdout": "half and", "stderr": "e" } })).await;
    assert_eq!(read_output(&cluster, id).await["stderr"], "e");

    // The report replaces both.
    cluster.finish(id, lease, json!({ "outcome": "success", "stdout": "all" })).await;
    let complete = read_output(&cluster, id).await;
    assert_eq!(complete["stdout"], "all");
    assert_eq!(complete["complete"], true);
    assert_eq!(complete["stdout_bytes"], 3);
    assert_eq!(complete["stderr_bytes"], 0);
    cluster.end().await;
}

/// A touch also carries the total number of bytes written. The tail of the output remains readable after the command
/// has finished.
#[tokio::test(flavor = "multi_thread")]
async fn output_omitted_from_report_is_still_shown() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let lease = claim_lease(&cluster).await;
    let tail = "y\n".repeat(8000);
    let reported = format!("... omitting 95904 bytes ...\n{}", "y\n".repeat(2048));

    let touch = json!({ "job": id, "lease": lease, "do": "touch", "output": { "stdout": tail, "stderr": "" } });
    let finish = json!({ "job": id, "lease": lease, "do": "finish", "outcome": "success", "stdout": reported });
    let totals = format!("{lease}:100000:0");
    let body = json!({ "items": [touch, finish] }).to_string();
    cluster.send(0, Method::POST, "/v1/leases", &[("raftq-output-bytes", totals.as_str())], &body).await.ok();

    let short = read_output(&cluster, id).await;
    assert_eq!(short["stdout"], reported);
    assert_eq!(short["stdout_bytes"], 100_000);

    let long = cluster.get(0, &format!("/v1/jobs/{id}/output?all=true")).await.ok();
    assert_eq!(long["stdout"], format!("... omitting 84000 bytes ...\n{tail}"));
    assert_eq!(long["stdout_bytes"], 100_000);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn attempt_without_output_returns_empty() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "retries": 1}"#).await;
    let lease = claim_lease(&cluster).await;
    cluster.finish(id, lease, failure_with_output("old")).await;
    assert_eq!(read_output(&cluster, id).await["stdout"], "old");

    let retry = claim_next(&cluster).await;

    assert_eq!(retry["job"]["id"], id);
    let expected = json!({
        "op": 0, "attempt": 2, "lease": retry["lease"], "complete": false, "stdout": "", "stderr": "",
        "exit_code": null,
    });
    assert_eq!(read_output(&cluster, id).await, expected);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_with_steps_but_no_step_outcomes_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let claim = json!({ "worker": { "id": "w" }, "queues": ["default"], "steps": true });

    cluster.post_json("/v1/claim", &claim).await.assert_invalid("steps");
    cluster.post_json("/v1/leases", &json!({ "items": [], "claim": claim })).await.assert_invalid("steps");

    assert_eq!(cluster.job(id).await["status"], "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn environment_is_stored_once_and_sent_to_worker() {
    let cluster = TestCluster::formed(1).await;
    let jobs = json!([{ "kind": "x" }, { "kind": "x", "environment": { "B": "2" } }]);
    cluster.submit_json(&json!({ "environment": { "A": "1" }, "jobs": jobs })).await;
    cluster.post(0, "/v1/jobs", r#"{"kind": "x", "environment": {"A": 1}}"#).await.assert_invalid("environment.A");

    let grants = cluster.claim(r#"{"worker": {"id": "w"}, "queues": ["default"], "max": 5}"#).await;

    assert_eq!(grants[0]["job"]["environment"], json!({ "A": "1" }));
    assert_eq!(grants[1]["job"]["environment"], json!({ "B": "2" }));
    cluster.end().await;
}

/// Attempts that never had a lease are in the list too. It is a ring buffer of the last ten.
#[tokio::test(flavor = "multi_thread")]
async fn attempts_are_in_chronological_order() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x", "needs": {"cores": 1}, "retries": 20}"#).await;
    for _ in 0..12 {
        let lease = claim_lease(&cluster).await;
        cluster.finish(id, lease, failure_with_output(&lease.to_string())).await;
    }

    // The job fails once more, without a lease, because no worker is large enough.
    cluster.put(0, "/v1/workers/small", r#"{"ttl_ms": 60000, "resources": {"cores": 0.5}}"#).await.ok();
    cluster.put(0, "/v1/policy", r#"{"bury_impossible": true}"#).await.ok();
    cluster.job_action(id, "hold").await.ok();
    cluster.job_action(id, "unhold").await.ok();

    let job = cluster.job(id).await;
    let numbers: Vec<u64> = job["ops"][0]["history"].items().iter().map(|entry| entry["attempt"].number()).collect();
    assert_eq!(numbers, [4, 5, 6, 7, 8, 9, 10, 11, 12, 0], "{job}");
    assert_eq!(job["fail_reason"], "resources_impossible");

    // The output belongs to the last attempt that has any.
    let output = read_output(&cluster, id).await;
    assert_eq!(output["attempt"], 12);
    assert_eq!(output["stdout"], "12");
    cluster.end().await;
}

/// A worker packs jobs by these resource values, so they must be the learned or raised values, not the requested
/// values.
#[tokio::test(flavor = "multi_thread")]
async fn granted_job_has_effective_resource_requests() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"kind": "x", "resource_group": "g", "needs": {"ram_mb": 5000, "cores": 0.5}}"#;

    // The group's first job gets what it requested, and uses far less.
    let first = cluster.submit(spec).await;
    let grant = claim_next(&cluster).await;
    assert_eq!(grant["job"]["needs"]["ram_mb"], 5000);
    let report = json!({ "outcome": "success", "peak_ram_mb": 130, "wall_ms": 1 });
    cluster.finish(first, grant["lease"].number(), report).await;

    // The second job shows both its request and the learned values.
    let second = cluster.submit(spec).await;
    let learned = json!({ "cores": 0.5, "ram_mb": 200, "disk_mb": 0, "time_s": 1 });
    let job = cluster.get(0, &format!("/v1/jobs/{second}?fields=needs,effective_needs")).await.ok();
    assert_eq!(job["needs"]["ram_mb"], 5000);
    assert_eq!(job["effective_needs"], learned);

    // It fits a small worker, which receives the learned values.
    let claim = r#"{"worker": {"id": "w1"}, "queues": ["default"], "start": true, "free": {"ram_mb": 200}}"#;
    assert_eq!(cluster.claim(claim).await[0]["job"]["needs"], learned);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_resource_group_restores_requested_resources() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"kind": "x", "resource_group": "a/b", "needs": {"ram_mb": 5000}}"#;
    let first = cluster.submit(spec).await;
    cluster.run(first, json!({ "outcome": "success", "peak_ram_mb": 130 })).await;
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["learned"]["a/b"]["ram_mb"], 200);
    let second = cluster.submit(spec).await;

    let response = cluster.delete(0, "/v1/stats/groups/a%2Fb").await;

    assert_eq!(response.ok(), json!({ "name": "a/b", "forgotten": true }));
    assert_eq!(cluster.get(0, "/v1/stats").await.ok()["learned"], json!({}));
    let job = cluster.get(0, &format!("/v1/jobs/{second}?fields=effective_needs")).await.ok();
    assert_eq!(job["effective_needs"]["ram_mb"], 5000);
    cluster.delete(0, "/v1/stats/groups/a%2Fb").await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn claim_by_ids_returns_documented_results_in_order() {
    let cluster = TestCluster::formed(1).await;
    let queued = cluster.submit(JOB).await;
    let leased = cluster.submit(JOB).await;
    let claim = async |ids: [u64; 3]| cluster.claim(&json!({ "worker": { "id": "w" }, "ids": ids }).to_string()).await;
    claim([leased, leased, leased]).await;

    let results = claim([leased, queued, 99]).await;

    assert_eq!(results.len(), 3);
    assert_eq!(results[0]["job"]["id"], leased);
    assert_eq!(results[0]["error"]["code"], "claimed");
    assert_eq!(results[1]["job"]["id"], queued);
    assert_eq!(results[1]["error"]["code"], Value::Null);
    assert_eq!(results[2]["job"]["id"], 99);
    assert_eq!(results[2]["error"]["code"], "not_found");

    // These fields are present even if they are empty.
    let empty_fields = json!({ "name": null, "groups": [], "meta": null, "checkpoint": null, "results": [] });
    for (field, value) in empty_fields.as_object().unwrap() {
        assert_eq!(results[1]["job"].get(field), Some(value), "{field}");
    }
    cluster.end().await;
}
