//! Cancels with dependents, retries and holds by selection, and failures that block other jobs.

use super::*;

const JOB: &str = r#"{"kind": "x"}"#;

async fn submit_failed(cluster: &TestCluster, stderr: &str) -> u64 {
    let id = cluster.submit(JOB).await;
    let report = json!({ "outcome": "failure", "fail_reason": "exit_nonzero", "exit_code": 1, "stderr": stderr });
    cluster.run(id, report).await;
    id
}

async fn submit_held(cluster: &TestCluster) -> u64 {
    let id = cluster.submit(JOB).await;
    cluster.job_action(id, "hold").await.ok();
    id
}

async fn submit_after(cluster: &TestCluster, id: u64) -> u64 {
    cluster.submit(&json!({ "kind": "x", "depends": [[id, ["success"]]] }).to_string()).await
}

async fn job_field(cluster: &TestCluster, id: u64, name: &str) -> Value {
    cluster.get(0, &format!("/v1/jobs/{id}?fields={name}")).await.ok()[name].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_with_dependents_lists_them_for_retry_and_undo() {
    let cluster = TestCluster::formed(1).await;
    let first = cluster.submit(JOB).await;
    let second = submit_after(&cluster, first).await;
    let third = submit_after(&cluster, second).await;

    let dry_run = cluster.bulk(&json!({ "do": "cancel", "select": { "ids": [first] }, "dry_run": true })).await;
    assert_eq!(dry_run["matched"], 1);
    assert_eq!(dry_run["dependents"], json!([second, third]));

    for (path, key, body) in [
        (format!("/v1/jobs/{first}/cancel"), "test/1", String::new()),
        ("/v1/jobs/bulk".to_owned(), "test/2", json!({ "do": "cancel", "select": { "ids": [first] } }).to_string()),
    ] {
        let canceled = cluster.post_twice(&path, key, &body).await;
        assert_eq!(canceled["dependents"], json!([second, third]), "{path}");
        assert_eq!(job_field(&cluster, third, "status").await, "canceled");

        let undone = cluster.bulk(&json!({ "do": "kick", "select": { "ids": [first, second, third] } })).await;
        assert_eq!(undone["changed"], 3, "{undone}");
        assert_eq!(job_field(&cluster, third, "status").await, "blocked");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_by_selection_never_lifts_hold() {
    let cluster = TestCluster::formed(1).await;
    let held = submit_held(&cluster).await;
    let failed = submit_failed(&cluster, "no").await;
    assert_eq!(job_field(&cluster, failed, "suspended").await, "failed");

    // In the second round, only the held job is left.
    for changed in [1, 0] {
        let response = cluster.bulk(&json!({ "do": "retry", "select": { "status": "buried" } })).await;
        assert_eq!(response["changed"], changed);
        assert_eq!(response["skipped_on_hold"], 1);
    }
    assert_eq!(job_field(&cluster, held, "wait_reasons").await[0]["code"], "on_hold");

    cluster.job_action(held, "retry").await.assert_error(409, "conflict");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unhold_with_failed_job_lifts_only_holds() {
    let cluster = TestCluster::formed(1).await;
    let failed = submit_failed(&cluster, "no").await;
    let held = submit_held(&cluster).await;

    let request = json!({ "do": "unhold", "select": { "ids": [failed, held] } }).to_string();
    let by_ids = cluster.post_twice("/v1/jobs/bulk", "test/1", &request).await;
    assert_eq!(by_ids["results"][0]["error"]["code"], "conflict");
    assert_eq!(by_ids["results"][1]["changed"], true);

    submit_held(&cluster).await;
    let by_selection = cluster.bulk(&json!({ "do": "unhold", "select": {} })).await;
    assert_eq!(by_selection["matched"], 1);

    assert_eq!(job_field(&cluster, failed, "suspended").await, "failed");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requeue_of_only_holds_continues_after_retried_request() {
    let cluster = TestCluster::formed(1).await;
    submit_held(&cluster).await;
    let last = submit_held(&cluster).await;

    let first_chunk =
        cluster.post_twice("/v1/jobs/bulk", "test/1", r#"{"do": "kick", "select": {}, "limit": 1}"#).await;
    cluster.bulk(&json!({ "do": "kick", "select": {}, "after": first_chunk["next"] })).await;

    assert_eq!(first_chunk["changed"], 1, "{first_chunk}");
    assert_eq!(job_field(&cluster, last, "status").await, "queued");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_sort_by_blocked_jobs_and_exclude_holds() {
    let cluster = TestCluster::formed(1).await;
    let blocking = submit_failed(&cluster, "no table").await;
    let dependent = submit_after(&cluster, blocking).await;
    submit_after(&cluster, dependent).await;
    submit_failed(&cluster, "refused 1").await;
    submit_failed(&cluster, "\u{1b}[31mre\u{1b}[0mfused 2\n::raftq progress 1\n").await;
    let held = submit_failed(&cluster, "refused 3").await;
    cluster.job_action(held, "hold").await.ok();

    let response = cluster.get(0, "/v1/failures").await.ok();

    let groups = response["groups"].items();
    assert_eq!(groups.len(), 2, "{response}");
    assert_eq!(groups[0]["error_line"], "no table");
    assert_eq!(groups[0]["count"], 1);
    assert_eq!(groups[0]["blocks"], 2);
    assert_eq!(groups[1]["error_line"], "refused 2");
    assert_eq!(groups[1]["count"], 2);
    assert_eq!(groups[1]["blocks"], 0);

    // The group's selection also excludes the held job, which a search still finds.
    let dry_run = cluster.bulk(&json!({ "do": "cancel", "select": groups[1]["select"], "dry_run": true })).await;
    assert_eq!(dry_run["matched"], 2);
    let found = cluster.get(0, "/v1/jobs?words=refused").await.ok();
    assert_eq!(found["jobs"].items().len(), 3, "{found}");
    cluster.end().await;
}
