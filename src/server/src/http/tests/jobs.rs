//! Submitting jobs, reading jobs, and actions on a single job.

use super::*;

const JOB: &str = r#"{"sleep": 1}"#;

#[tokio::test(flavor = "multi_thread")]
async fn submit_without_ops_is_invalid_and_uses_no_id() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.post(0, "/v1/jobs", "{}").await;

    response.assert_error(400, "invalid");
    assert_eq!(response.json()["results"][0]["ok"], false);
    assert_eq!(cluster.submit(JOB).await, 1);
    cluster.end().await;
}

/// Three jobs, of which the second is invalid.
fn jobs_with_invalid_priority() -> Value {
    json!([{ "sleep": 1 }, { "sleep": 1, "priority": "urgent" }, { "sleep": 1 }])
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_batch_returns_result_per_job() {
    let cluster = TestCluster::formed(1).await;

    assert_eq!(cluster.submit_json(&json!({ "jobs": [] })).await, json!([]));

    let results = cluster.submit_json(&json!({ "jobs": jobs_with_invalid_priority() })).await;
    assert_eq!(results[0]["id"], 1);
    assert_eq!(results[1]["error"]["code"], "invalid");
    assert_eq!(results[1]["error"]["details"]["field"], "priority");
    assert_eq!(results[2]["id"], 2);
    assert_eq!(cluster.submit(JOB).await, 3);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn submit_atomic_batch_with_invalid_job_aborts_the_others_and_uses_no_id() {
    let cluster = TestCluster::formed(1).await;

    let results = cluster.submit_json(&json!({ "atomic": true, "jobs": jobs_with_invalid_priority() })).await;

    assert_eq!(results[0]["error"]["code"], "aborted");
    assert_eq!(results[1]["error"]["code"], "invalid");
    assert_eq!(results[2]["error"]["code"], "aborted");
    assert_eq!(cluster.submit(JOB).await, 1);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn byte_order_mark_before_a_body_is_skipped() {
    let cluster = TestCluster::formed(1).await;

    let single = cluster.submit("\u{feff}{\"sleep\": 1}").await;
    let batch = cluster.post(0, "/v1/jobs", "\u{feff}{\"jobs\": [{\"sleep\": 1}]}").await;
    let cancel = cluster.post(0, "/v1/jobs/2/cancel", "\u{feff}{}").await;

    assert_eq!(single, 1);
    assert_eq!(batch.ok()["results"][0]["id"], 2);
    assert_eq!(cancel.ok()["job"]["status"], "canceled");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn job_is_shown_as_it_was_submitted() {
    let cluster = TestCluster::formed(1).await;
    let spec = r#"{"queue": "etl", "name": "n", "groups": ["g"], "priority": "low", "meta": {"a":  1},
                   "needs": {"cores": 1.5}, "reason": "why",
                   "ops": [{"argv": ["true"]}, {"kind": "mail", "body": {"base64": "AP8="}}]}"#;
    let id = cluster.submit(spec).await;

    let job = cluster.job(id).await;

    assert_eq!(job["queue"], "etl");
    assert_eq!(job["name"], "n");
    assert_eq!(job["status"], "queued");
    assert_eq!(job["priority"], 10);
    assert_eq!(job["groups"], json!(["g"]));
    assert_eq!(job["meta"], json!({ "a": 1 }));
    assert_eq!(job["needs"], json!({ "cores": 1.5, "ram_mb": 0, "disk_mb": 0, "time_s": 0 }));
    assert_eq!(job["ended_at"], Value::Null);
    assert_eq!(job["archived"], false);
    assert_eq!(job["attempts"], 0);
    assert_eq!(job["ops"][0]["args"]["argv"][0], "true");
    assert_eq!(job["ops"][1]["body"]["base64"], "AP8=");
    assert_eq!(job["reasons"][0]["text"], "why");
    assert_eq!(job["reasons"][0]["at_ms"], job["received_at"]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_with_fields_returns_each_once_in_the_requested_order() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;

    let response = cluster.get(0, &format!("/v1/jobs/{id}?fields=status,id,status")).await;

    assert_eq!(response.text, format!(r#"{{"status":"queued","id":{id}}}"#));
    cluster.end().await;
}

/// Follows the cursor through pages of seven jobs, and returns all IDs.
async fn list_all_pages(cluster: &TestCluster, query: &str) -> Vec<u64> {
    let mut ids = Vec::new();
    let mut after = String::new();
    loop {
        let page = cluster.get(0, &format!("/v1/jobs?fields=id&limit=7{query}{after}")).await.ok();
        ids.extend(page["jobs"].ids());

        let Some(next) = page["next"].as_str() else { return ids };
        after = format!("&after={next}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_pages_are_stable_and_filtered() {
    let cluster = TestCluster::formed(1).await;
    let spec = |index: u64| json!({ "sleep": 1, "queue": format!("q{}", index % 2), "name": format!("n{index}") });
    let all = cluster.submit_all((0..25).map(spec)).await;
    cluster.job_action(3, "cancel").await.ok();
    cluster.job_action(4, "cancel").await.ok();
    cluster.job_action(4, "archive").await.ok();
    let unarchived: Vec<u64> = (1..=25).filter(|id| *id != 4).collect();
    let live_in_q1: Vec<u64> = (2..=24).step_by(2).filter(|id| *id != 4).collect();

    assert_eq!(list_all_pages(&cluster, "").await, unarchived);
    assert_eq!(list_all_pages(&cluster, "&archived=true").await, all);
    assert_eq!(list_all_pages(&cluster, "&status=canceled&archived=true").await, [3, 4]);
    assert_eq!(list_all_pages(&cluster, "&queue=q1&status=queued,running").await, live_in_q1);
    assert_eq!(list_all_pages(&cluster, "&name=n7").await, [8]);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_by_ids_marks_missing_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all(vec![json!({ "sleep": 1 }); 3]).await;

    let response = cluster.get(0, "/v1/jobs?ids=2,99&fields=id,status").await;

    assert_eq!(response.text, r#"{"jobs":[{"id":2,"status":"queued"},{"id":99,"missing":true}],"next":null}"#);
    cluster.end().await;
}

/// Every value that is not an object, with the name that a filter uses for it.
fn leaves(name: &str, value: &Value) -> Vec<(String, Value)> {
    match value {
        Value::Object(fields) => {
            fields.iter().flat_map(|(field, value)| leaves(&format!("{name}.{field}"), value)).collect()
        }
        Value::Array(members) => members.iter().flat_map(|member| leaves(name, member)).collect(),
        value => vec![(name.trim_start_matches('.').to_owned(), value.clone())],
    }
}

fn percent_encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02X}")).collect()
}

/// The field types for filters are defined separately from the job fields, and the two must match.
#[tokio::test(flavor = "multi_thread")]
async fn filters_support_every_field_and_type() {
    let cluster = TestCluster::formed(1).await;
    let suspended = cluster.submit(r#"{"shell": "false"}"#).await;
    let lease = cluster.claim_and_start(suspended).await;
    cluster.call_lease(suspended, lease, json!({ "do": "bury", "reason": "why" })).await;
    let dependent = cluster.submit(&json!({ "shell": "true", "depends": [[suspended]] }).to_string()).await;

    // A filter on any field with the job's own value finds the job.
    for id in [suspended, dependent] {
        let job = cluster.job(id).await;
        for (name, value) in leaves("", &job) {
            // For a failed job, filters on `ended_at` use the time of the failure.
            let value = if name == "ended_at" { job["failed_at"].clone() } else { value };
            let filter = format!("{name} = {value}");
            let found = cluster.get(0, &format!("/v1/jobs?fields=id&filter={}", percent_encode(&filter))).await.ok();
            assert!(found["jobs"].ids().contains(&id), "{filter}: {found}");
        }
    }

    // A value of another type is rejected.
    cluster.get(0, "/v1/jobs?filter=attempts%20%3D%20many").await.assert_invalid("filter");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_of_finished_or_missing_job_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;

    let canceled = cluster.job_action(id, "cancel").await.ok();
    assert_eq!(canceled["job"]["status"], "canceled");
    assert_eq!(canceled["changed"], true);

    cluster.job_action(id, "cancel").await.assert_error(409, "finished");
    cluster.job_action(99, "cancel").await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn archive_changes_only_a_finished_job_and_only_once() {
    let cluster = TestCluster::formed(1).await;
    let canceled = cluster.submit(JOB).await;
    let queued = cluster.submit(JOB).await;
    cluster.job_action(canceled, "cancel").await.ok();

    assert_eq!(cluster.job_action(canceled, "archive").await.ok()["changed"], true);
    assert_eq!(cluster.job_action(canceled, "archive").await.ok()["changed"], false);

    let too_early = cluster.job_action(queued, "archive").await;
    assert!(too_early.status == StatusCode::CONFLICT || too_early.json()["changed"] == false, "{too_early:?}");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_job_can_be_prioritized_held_released_and_deleted() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(JOB).await;
    let path = format!("/v1/jobs/{id}");

    let response = cluster.post(0, &format!("{path}/priority"), r#"{"priority": "very_high"}"#).await;
    assert_eq!(response.ok()["changed"], true);
    assert_eq!(cluster.job(id).await["priority"], -20);

    cluster.post(0, &format!("{path}/hold"), r#"{"reason": "later"}"#).await.ok();
    assert_eq!(cluster.job(id).await["status"], "buried");

    cluster.job_action(id, "retry").await.assert_error(409, "conflict");
    assert_eq!(cluster.job_action(id, "unhold").await.ok()["changed"], true);
    assert_eq!(cluster.job_action(id, "unhold").await.ok()["changed"], false);

    cluster.delete(0, &path).await.ok();
    cluster.get(0, &path).await.assert_error(404, "not_found");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn drained_queue_rejects_entire_request() {
    let cluster = TestCluster::formed(1).await;
    let request = r#"{"drained": true, "reason": "disk"}"#;

    let drain = cluster.send(0, Method::PUT, "/v1/drain", &[("raftq-user", "ops")], request).await.ok();
    assert_eq!(drain["drained"], true);
    assert_eq!(drain["by"], "ops");

    cluster.post(0, "/v1/jobs", r#"{"jobs": [{"sleep": 1}]}"#).await.assert_error(503, "drained");
    assert_eq!(cluster.get(0, "/v1/drain").await.ok()["reason"], "disk");

    // Submissions succeed again after the drain.
    cluster.put(0, "/v1/drain", r#"{"drained": false}"#).await.ok();
    cluster.submit(JOB).await;
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_with_key_applies_once_and_returns_first_response() {
    let cluster = TestCluster::formed(1).await;

    let first = cluster.post_with_key("/v1/jobs", "client/1", JOB).await;
    let retried = cluster.post_with_key("/v1/jobs", "client/1", JOB).await;
    let with_other_body = cluster.post_with_key("/v1/jobs", "client/1", r#"{"sleep": 2}"#).await;

    assert_eq!(retried.ok(), first.ok());
    with_other_body.assert_error(409, "conflict");
    assert_eq!(cluster.get(0, "/v1/jobs").await.ok()["jobs"].items().len(), 1);
    cluster.end().await;
}

/// Submits 20 jobs. Every third is in the queue `few`, and those with even IDs are in the group `g0`. Jobs 2, 3, 9, 12
/// and 19 are canceled, and job 12 is archived.
async fn cluster_with_twenty_jobs() -> TestCluster {
    let spec = |id: u64| {
        let groups = [format!("g{}", id % 2)];
        if id.is_multiple_of(3) {
            json!({ "queue": "few", "shell": "./merge all", "groups": groups })
        } else {
            json!({ "queue": "many", "shell": "./load", "groups": groups })
        }
    };

    let cluster = TestCluster::formed(1).await;
    cluster.submit_all((1..=20).map(spec)).await;
    cluster.bulk(&json!({ "do": "cancel", "select": { "ids": [2, 3, 9, 12, 19] } })).await;
    cluster.bulk(&json!({ "do": "archive", "select": { "ids": [12] } })).await;
    cluster
}

async fn list_page(cluster: &TestCluster, query: &str) -> Value {
    cluster.get(0, &format!("/v1/jobs?fields=id&{query}")).await.ok()
}

/// Listing the newest fifty of a million jobs should cost no more than listing fifty jobs.
#[tokio::test(flavor = "multi_thread")]
async fn list_sorts_newest_first_and_pages_both_ways() {
    let cluster = cluster_with_twenty_jobs().await;

    for (query, ids, next) in [
        ("order=newest&limit=3", vec![20_u64, 19, 18], Some("18")),
        ("order=newest&limit=4&after=14", vec![13, 11, 10, 9], Some("9")),
        ("order=newest&after=4", vec![3, 2, 1], None),
        ("order=id&limit=2&after=18", vec![19, 20], None),
    ] {
        let page = list_page(&cluster, query).await;

        assert_eq!(page["jobs"].ids(), ids, "{query}");
        assert_eq!(page["next"].as_str(), next, "{query}");
    }

    assert_eq!(list_page(&cluster, "order=newest&archived=true&after=14&limit=2").await["jobs"].ids(), [13, 12]);
    cluster.get(0, "/v1/jobs?order=oldest").await.assert_invalid("order");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_with_selection_returns_same_jobs_in_both_orders() {
    let cluster = cluster_with_twenty_jobs().await;

    for (selection, mut expected) in [
        ("queue=few", vec![3_u64, 6, 9, 15, 18]),
        ("status=canceled", vec![2, 3, 9, 19]),
        ("status=queued,canceled&queue=few", vec![3, 6, 9, 15, 18]),
        ("group=g0&queue=few", vec![6, 18]),
        ("words=MERGE+few", vec![3, 6, 9, 15, 18]),
        ("filter=id+in+(4,7)", vec![4, 7]),
        ("words=nothing", vec![]),
    ] {
        let oldest_first = list_page(&cluster, selection).await;
        let newest_first = list_page(&cluster, &format!("order=newest&{selection}")).await;

        assert_eq!(oldest_first["jobs"].ids(), expected, "{selection}");
        expected.reverse();
        assert_eq!(newest_first["jobs"].ids(), expected, "{selection}");
    }

    cluster.get(0, "/v1/jobs?words=").await.assert_invalid("words");
    cluster.end().await;
}

/// The first job has finished in the meantime, so a fresh submission of the list creates a different job in that
/// position.
#[tokio::test]
async fn list_retry_with_key_replaces_no_job() {
    let cluster = TestCluster::formed(1).await;
    let list = r#"{"once": true, "jobs": [{"kind": "x", "unique": "a"}, {"kind": "x", "unique": "b"},
        {"kind": "x", "unique": "c", "depends": [[-2, ["canceled"]], [-1, ["success"]]]}]}"#;
    cluster.post_with_key("/v1/jobs", "list/1", list).await.ok();
    cluster.job_action(1, "cancel").await.ok();

    cluster.post_with_key("/v1/jobs", "list/1", list).await.ok();
    assert_eq!(cluster.job(3).await["status"], "blocked");

    // With a new key, the same list does replace the dependent.
    cluster.post_with_key("/v1/jobs", "list/2", list).await.ok();
    assert_eq!(cluster.job(3).await["status"], "canceled");
    assert_eq!(cluster.job(5).await["status"], "blocked");
    cluster.end().await;
}
