//! Long work does not run on the threads that serve requests, where it would delay every other client.

use nix::time::{ClockId, clock_gettime};
use serde_json::json;

use super::*;

/// Sends a request to the only node, which runs on this thread. The check compares CPU time, so machine load does not
/// affect the result.
async fn mostly_elsewhere(cluster: &TestCluster, path: &str, body: &Value) -> TestResponse {
    let used = |clock| Duration::from(clock_gettime(clock).expect("Linux has this clock"));
    let clocks = || [ClockId::CLOCK_THREAD_CPUTIME_ID, ClockId::CLOCK_PROCESS_CPUTIME_ID].map(used);
    let (body, before) = (body.to_string(), clocks());
    let answer = cluster.post(0, path, &body).await;
    let [here, all] = [0, 1].map(|at| clocks()[at].saturating_sub(before[at]));
    assert!(here < all / 2, "{path}: {here:?} of {all:?} on the runtime's thread");
    answer
}

#[tokio::test]
async fn large_finish_batch_is_decoded_on_blocking_thread() {
    let cluster = TestCluster::formed(1).await;
    let finish = json!({ "job": 1, "lease": 1, "do": "finish", "outcome": "success", "jobs": vec![json!({}); 10_000] });
    let answer = mostly_elsewhere(&cluster, "/v1/leases", &json!({ "items": vec![finish; 10] })).await.ok();
    assert_eq!(answer["results"][9]["error"]["code"], "not_found");
    cluster.end().await;
}

#[tokio::test]
async fn large_grant_is_rendered_on_blocking_thread() {
    let cluster = TestCluster::formed(1).await;
    let environment = Value::Object((0..4_000).map(|number| (format!("V{number}"), "".into())).collect());
    let jobs = json!({ "jobs": vec![json!({ "kind": "x" }); 100], "environment": environment });
    cluster.post(0, "/v1/jobs", &jobs.to_string()).await.ok();
    let claim = json!({ "worker": { "id": "w" }, "queues": ["default"], "max": 100 });
    let answer = mostly_elsewhere(&cluster, "/v1/claim", &claim).await.ok();
    assert_eq!(answer["jobs"][99]["job"]["environment"], environment);
    cluster.end().await;
}
