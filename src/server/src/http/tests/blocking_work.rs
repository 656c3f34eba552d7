//! Long work does not run on the threads that serve requests, where it would delay every other client.

use nix::time::{ClockId, clock_gettime};

use super::*;

fn cpu_time(clock: ClockId) -> Duration {
    Duration::from(clock_gettime(clock).expect("Linux has this clock"))
}

/// Sends a request to the only node, whose runtime is this thread, and asserts that other threads do most of the work.
/// The check compares CPU time, so machine load does not affect the result.
async fn post_expecting_other_threads(cluster: &TestCluster, path: &str, body: &Value) -> TestResponse {
    let body = body.to_string();
    let thread_before = cpu_time(ClockId::CLOCK_THREAD_CPUTIME_ID);
    let process_before = cpu_time(ClockId::CLOCK_PROCESS_CPUTIME_ID);

    let response = cluster.post(0, path, &body).await;

    let thread = cpu_time(ClockId::CLOCK_THREAD_CPUTIME_ID).saturating_sub(thread_before);
    let process = cpu_time(ClockId::CLOCK_PROCESS_CPUTIME_ID).saturating_sub(process_before);
    assert!(thread < process / 2, "{path}: {thread:?} of {process:?} on the runtime's thread");
    response
}

#[tokio::test]
async fn large_finish_batch_is_decoded_on_blocking_thread() {
    let cluster = TestCluster::formed(1).await;
    let finish = json!({ "job": 1, "lease": 1, "do": "finish", "outcome": "success", "jobs": vec![json!({}); 10_000] });

    let response = post_expecting_other_threads(&cluster, "/v1/leases", &json!({ "items": vec![finish; 10] })).await;

    assert_eq!(response.ok()["results"][9]["error"]["code"], "not_found");
    cluster.end().await;
}

#[tokio::test]
async fn large_grant_is_rendered_on_blocking_thread() {
    let cluster = TestCluster::formed(1).await;
    let environment = Value::Object((0..4_000).map(|number| (format!("V{number}"), "".into())).collect());
    cluster.submit_json(&json!({ "jobs": vec![json!({ "kind": "x" }); 100], "environment": environment })).await;
    let claim = json!({ "worker": { "id": "w" }, "queues": ["default"], "max": 100 });

    let response = post_expecting_other_threads(&cluster, "/v1/claim", &claim).await;

    assert_eq!(response.ok()["jobs"][99]["job"]["environment"], environment);
    cluster.end().await;
}
