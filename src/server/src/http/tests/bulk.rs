//! POST /v1/jobs/bulk: selections, chunks and retries.

use super::*;

/// Submits ten jobs. Those with odd IDs are in the queue `q0`, and the others are in `q1`.
async fn cluster_with_two_queues() -> TestCluster {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all((0..10).map(|number| json!({ "kind": "x", "queue": format!("q{}", number % 2) }))).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_with_limit_changes_one_chunk_and_returns_cursor() {
    let cluster = cluster_with_two_queues().await;

    let dry_run = cluster.bulk(&json!({ "do": "cancel", "select": { "queue": "q0" }, "dry_run": true })).await;
    assert_eq!(dry_run["matched"], 5);
    assert_eq!(dry_run["changed"], 0);

    let cancel = json!({ "verb": "cancel", "reason": "r" });
    let first = cluster.bulk(&json!({ "do": cancel, "select": { "queue": "q0" }, "limit": 3 })).await;
    assert_eq!(first["changed"], 3);
    assert!(first["next"].is_string(), "{first}");

    let select = json!({ "queue": "q0", "status": ["queued"] });
    let last = cluster.bulk(&json!({ "do": "cancel", "select": select, "after": first["next"] })).await;
    assert_eq!(last["changed"], 2);
    assert_eq!(last["next"], Value::Null);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_with_argument_beside_verb_applies_it() {
    let cluster = cluster_with_two_queues().await;

    let response = cluster.bulk(&json!({ "do": "priority", "priority": "high", "select": { "queue": "q1" } })).await;

    assert_eq!(response["changed"], 5);
    assert_eq!(cluster.job(2).await["priority"], -10);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_by_ids_reports_each_rejected_job() {
    let cluster = cluster_with_two_queues().await;
    cluster.job_action(1, "cancel").await.ok();

    let response = cluster.bulk(&json!({ "do": "cancel", "select": { "ids": [1, 2, 99] } })).await;

    assert_eq!(response["changed"], 1);
    assert_eq!(response["refused"], 2);
    assert_eq!(response["refusals"][1], json!({ "id": 99, "code": "not_found", "message": "there is no job 99" }));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_with_invalid_request_names_the_field() {
    let cluster = cluster_with_two_queues().await;

    for (request, field) in [
        (json!({ "do": "explode", "select": {} }), "do"),
        (json!({ "do": { "verb": "explode" }, "select": {} }), "do.verb"),
        (json!({ "do": { "verb": "priority" }, "select": {} }), "do.priority"),
        (json!({ "do": "delete" }), "select"),
        (json!({ "do": "kick", "select": {}, "kill": true }), "kill"),
        (json!({ "do": { "verb": "kick", "kill": true }, "select": {} }), "do.kill"),
        (json!({ "do": "kick", "select": { "colour": 1 } }), "select.colour"),
        (json!({ "do": "kick", "select": { "status": "happy" } }), "status"),
        // An empty selection must not match all jobs.
        (json!({ "do": "kick", "select": { "status": [] } }), "status"),
        (json!({ "do": "kick", "select": { "status": "" } }), "status"),
        (json!({ "do": "kick", "select": { "queue": null } }), "select.queue"),
        (json!({ "do": "kick", "select": { "queue": ["q0", "q1"] } }), "select.queue"),
    ] {
        cluster.post_json("/v1/jobs/bulk", &request).await.assert_invalid(field);
    }
    cluster.end().await;
}

/// Returns how many jobs the action matched, changed and refused.
async fn counts(cluster: &TestCluster, verb: &str, select: Value) -> [u64; 3] {
    let response = cluster.bulk(&json!({ "do": verb, "select": select })).await;
    ["matched", "changed", "refused"].map(|field| response[field].number())
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_without_status_selects_eligible_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all(vec![json!({ "kind": "x", "queue": "q" }); 4]).await;

    // Canceled jobs match only if the selection names their status.
    assert_eq!(counts(&cluster, "cancel", json!({ "ids": [1, 2] })).await, [2, 2, 0]);
    assert_eq!(counts(&cluster, "cancel", json!({ "queue": "q", "status": "canceled" })).await, [2, 0, 2]);
    assert_eq!(counts(&cluster, "hold", json!({ "queue": "q" })).await, [2, 2, 0]);
    assert_eq!(counts(&cluster, "kick", json!({ "queue": "q" })).await, [2, 2, 0]);

    // The same applies to requeuing a delayed job.
    let delayed = cluster.submit(r#"{"kind": "x", "queue": "later", "delay_ms": 3600000}"#).await;
    assert_eq!(counts(&cluster, "kick", json!({ "queue": "later" })).await, [0, 0, 0]);
    assert_eq!(counts(&cluster, "kick", json!({ "queue": "later", "status": "delayed" })).await, [1, 1, 0]);
    assert_eq!(counts(&cluster, "delete", json!({ "ids": [delayed] })).await, [1, 1, 0]);

    // An empty selection archives the two finished jobs, and cancels the two live jobs.
    assert_eq!(counts(&cluster, "archive", json!({})).await, [2, 2, 0]);
    assert_eq!(counts(&cluster, "cancel", json!({})).await, [2, 2, 0]);
    assert_eq!(counts(&cluster, "cancel", json!({})).await, [0, 0, 0]);

    // Archived jobs are deleted only on request.
    assert_eq!(counts(&cluster, "delete", json!({ "queue": "q" })).await, [2, 2, 0]);
    assert_eq!(counts(&cluster, "delete", json!({ "queue": "q", "archived": true })).await, [2, 2, 0]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_retry_returns_first_response() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all(vec![json!({ "kind": "x" }); 4]).await;
    cluster.job_action(4, "hold").await.ok();
    let send = async |key: &str, body: &str| cluster.post_with_key("/v1/jobs/bulk", key, body).await.ok();

    // The retry of a chunk would otherwise select the next jobs.
    let chunk = r#"{"do": "cancel", "select": {"status": "queued"}, "limit": 2}"#;
    let first = send("k/0", chunk).await;
    assert_eq!(first["changed"], 2);
    assert_eq!(first["next"], "2");
    assert_eq!(send("k/0", chunk).await, first);

    let requeue = r#"{"do": "kick", "select": {"ids": [3, 77]}}"#;
    let with_refusal = send("k/1", requeue).await;
    assert_eq!(with_refusal["refused"], 1);
    assert_eq!(with_refusal["refusals"][0]["id"], 77);

    // A selection that matched nothing ignores a job that is submitted before the retry.
    let without_matches = r#"{"do": "cancel", "select": {"queue": "empty"}}"#;
    assert_eq!(send("k/2", without_matches).await["matched"], 0);
    cluster.submit(r#"{"kind": "x", "queue": "empty"}"#).await;
    assert_eq!(send("k/2", without_matches).await["matched"], 0);

    // An earlier response is still available, including its refusals.
    assert_eq!(send("k/1", requeue).await, with_refusal);
    cluster.end().await;
}

/// Requeues the jobs one by one, and returns those for which that succeeded.
async fn requeue_each(cluster: &TestCluster, ids: impl Iterator<Item = u64>) -> Vec<u64> {
    let mut requeued = Vec::new();
    for id in ids {
        if cluster.job_action(id, "retry").await.status == StatusCode::OK {
            requeued.push(id);
        }
    }
    requeued
}

/// A job that is requeued between the selection and the deletion no longer matches. Many rounds make that race likely.
#[tokio::test(flavor = "multi_thread")]
async fn bulk_skips_jobs_changed_since_selection() {
    const JOBS: usize = 300;
    let cluster = TestCluster::formed(1).await;
    let cancel = r#"{"do": "cancel", "select": {"queue": "q"}}"#;
    let delete_canceled = r#"{"do": "delete", "select": {"queue": "q", "status": "canceled"}}"#;
    let delete_rest = r#"{"do": "delete", "select": {"queue": "q"}}"#;

    for round in 0..20 {
        let send = async |name: &str, body: &str| {
            cluster.post_with_key("/v1/jobs/bulk", &format!("{name}/{round}"), body).await.ok()
        };
        let ids = cluster.submit_all(vec![json!({ "kind": "x", "queue": "q" }); JOBS]).await;
        send("cancel", cancel).await;

        let (deleted, requeued) =
            tokio::join!(send("delete", delete_canceled), requeue_each(&cluster, ids.into_iter().step_by(30)));

        for id in &requeued {
            assert_eq!(cluster.job(*id).await["status"], "queued");
        }
        assert_eq!(deleted["changed"], JOBS - requeued.len());
        assert_eq!(deleted["refused"], 0);
        assert_eq!(send("delete", delete_canceled).await, deleted, "a retry returns the first response");
        send("rest", delete_rest).await;
    }
    cluster.end().await;
}

/// Requeues suspended jobs in chunks of one, and returns how many stay suspended. The first chunk is sent twice, as if
/// its response had been lost.
async fn requeue_in_chunks(cluster: &TestCluster, key: &str) -> usize {
    let mut request = json!({ "do": "kick", "select": { "status": "buried" }, "limit": 1 });
    let mut response = cluster.post_twice("/v1/jobs/bulk", key, &request.to_string()).await;
    while !response["next"].is_null() {
        request["after"] = response["next"].take();
        response = cluster.bulk(&request).await;
    }

    cluster.get(0, "/v1/jobs?status=buried&fields=id").await.ok()["jobs"].items().len()
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_requeue_chunk_returns_same_cursor() {
    let cluster = TestCluster::formed(1).await;
    let failed = cluster.submit(r#"{"kind": "x"}"#).await;
    cluster.run(failed, json!({ "outcome": "failure", "exit_code": 1 })).await;
    for _ in 0..3 {
        let held = cluster.submit(r#"{"kind": "x"}"#).await;
        cluster.job_action(held, "hold").await.ok();
    }

    assert_eq!(requeue_in_chunks(&cluster, "failed").await, 3, "held jobs stay buried while a failed job matches");
    assert_eq!(requeue_in_chunks(&cluster, "aside").await, 0, "held jobs are kicked once no failed job matches");
    cluster.end().await;
}
