//! POST /v1/jobs/rerun

use super::*;

/// Reruns the jobs and returns the results.
async fn rerun(cluster: &TestCluster, ids: &[u64]) -> Value {
    cluster.post_json("/v1/jobs/rerun", &json!({ "ids": ids })).await.ok()["results"].take()
}

/// Reruns the jobs and returns the IDs of their copies.
async fn rerun_ids(cluster: &TestCluster, ids: &[u64]) -> Vec<u64> {
    rerun(cluster, ids).await.ids()
}

async fn dependencies(cluster: &TestCluster, id: u64) -> Value {
    cluster.job(id).await["ops"][0]["depends"].take()
}

/// Returns the jobs whose results this job receives.
async fn input_ids(cluster: &TestCluster, id: u64) -> Vec<u64> {
    cluster.get(0, &format!("/v1/jobs/{id}/dependencies")).await.ok()["results"].ids()
}

#[tokio::test]
async fn rerun_of_too_many_jobs_is_rejected_with_the_limit() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": ""}"#).await;

    for dry_run in [false, true] {
        let response =
            cluster.post_json("/v1/jobs/rerun", &json!({ "ids": vec![id; 10_001], "dry_run": dry_run })).await;

        response.assert_error(413, "too_large");
        assert_contains(&response.text, "cannot rerun 10001 jobs at once: the limit is 10000; rerun them in smaller");
    }

    assert_eq!(cluster.get(0, "/v1/jobs").await.ok()["jobs"].ids(), [id]);
    cluster.end().await;
}

#[tokio::test]
async fn rerun_pipeline_keeps_only_dependencies_among_the_jobs() {
    let cluster = TestCluster::formed(1).await;
    let step = json!({ "body": "", "tenant": "acme", "depends": [[-1, ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "" }, step, step] })).await;

    let results = rerun(&cluster, &[3, 2]).await;

    assert_eq!(results, json!([{ "of": 3, "ok": true, "id": 5 }, { "of": 2, "ok": true, "id": 4 }]));
    assert_eq!(dependencies(&cluster, 5).await, json!([[4, ["success"]]]));
    assert_eq!(dependencies(&cluster, 4).await, json!([]));
    assert_eq!(cluster.job(5).await["tenant"], "acme");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_job_that_waits_for_later_job_submits_the_dependency_first() {
    let cluster = TestCluster::formed(1).await;
    let jobs = json!([{ "body": "", "depends": [["@load"]] }, { "body": "", "as": "load" }]);
    cluster.submit_json(&json!({ "jobs": jobs })).await;

    let results = rerun(&cluster, &[1, 2]).await;

    assert_eq!(results, json!([{ "of": 1, "ok": true, "id": 4 }, { "of": 2, "ok": true, "id": 3 }]));
    cluster.end().await;
}

#[tokio::test]
async fn rerun_group_with_callback_ignores_failed_original() {
    let cluster = TestCluster::formed(1).await;
    let callback = json!({ "body": "", "depends": [["group:sweep", ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "", "groups": ["sweep"] }, callback] })).await;
    cluster.run(1, final_failure()).await;

    let copies = rerun_ids(&cluster, &[1, 2]).await;
    assert_eq!(cluster.job(copies[1]).await["status"], "blocked");

    cluster.run(copies[0], success()).await;
    assert_eq!(cluster.job(copies[1]).await["status"], "queued");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_callback_keeps_its_inputs_after_the_group_runs_again() {
    let cluster = TestCluster::formed(1).await;
    let member = json!({ "body": "", "groups": ["sweep"] });
    let callback = json!({ "body": "", "groups": ["sweep"], "depends": [["group:sweep", ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [member, callback] })).await;
    cluster.run(1, success()).await;
    cluster.run(2, final_failure()).await;

    // An earlier copy of the callback is not an input.
    for copy in [3, 4] {
        assert_eq!(rerun_ids(&cluster, &[2]).await, [copy]);
        assert_eq!(input_ids(&cluster, copy).await, [1]);
        cluster.run(copy, success()).await;
    }

    // Neither is a member of the group's next batch.
    cluster.post(0, "/v1/groups/sweep/batches", "").await.ok();
    cluster.submit_json(&member).await;
    let copy = rerun_ids(&cluster, &[2]).await[0];
    assert_eq!(input_ids(&cluster, copy).await, [1]);
    assert_eq!(cluster.job(copy).await["status"], "queued");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_after_replacement_of_input_failed_waits_for_the_replacement() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_json(&json!({ "jobs": [{ "body": "" }, { "body": "", "depends": [[-1, ["success"]]] }] })).await;
    cluster.run(1, success()).await;
    cluster.run(2, success()).await;
    let replacement = rerun_ids(&cluster, &[1]).await[0];
    cluster.run(replacement, final_failure()).await;

    let copy = rerun_ids(&cluster, &[2]).await[0];

    assert_eq!(dependencies(&cluster, copy).await, json!([[replacement, ["success"]]]));
    cluster.end().await;
}

#[tokio::test]
async fn rerun_failed_callback_that_a_member_awaits_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    let callback = json!({ "body": "", "depends": [["group:sweep", ["success"]]] });
    let dependent = json!({ "body": "", "groups": ["sweep"], "depends": [[-1, ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "", "groups": ["sweep"] }, callback, dependent] })).await;
    cluster.run(1, success()).await;
    cluster.run(2, final_failure()).await;

    let results = rerun(&cluster, &[2]).await;

    assert_eq!(results[0]["error"]["code"], "conflict");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_with_taken_key_rejects_dependents_and_runs_the_rest() {
    let cluster = TestCluster::formed(1).await;
    let jobs = json!([{ "body": "", "unique": "key" }, { "body": "", "depends": [[-1]] }, { "body": "" }]);
    cluster.submit_json(&json!({ "jobs": jobs })).await;

    let results = rerun(&cluster, &[1, 2, 3, 3, 99]).await;

    let codes: Vec<_> = results.items().iter().map(|result| result["error"]["code"].as_str()).collect();
    assert_eq!(codes, [Some("conflict"), Some("conflict"), None, None, Some("not_found")]);
    assert_ne!(results[2]["id"], results[3]["id"], "a repeated ID gets a second copy");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_without_ids_is_invalid() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.post(0, "/v1/jobs/rerun", r#"{"ids": []}"#).await;

    response.assert_error(400, "invalid");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_repeated_with_idempotency_key_returns_the_same_copies() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"body": "", "unique": "key"}"#).await;
    cluster.run(id, success()).await;
    let request = json!({ "ids": [id] }).to_string();

    let first = cluster.post_with_key("/v1/jobs/rerun", "rerun/1", &request).await.ok();
    let retried = cluster.post_with_key("/v1/jobs/rerun", "rerun/1", &request).await.ok();

    assert_eq!(first["results"][0]["id"], 2);
    assert_eq!(retried, first);
    cluster.end().await;
}

#[tokio::test]
async fn rerun_job_of_other_user_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    let id = cluster.submit_as(&ann, r#"{"body": ""}"#).await;

    for (name, roles, code) in [("bob", &["submit"][..], "not_found"), ("eve", &["submit", "read"], "forbidden")] {
        let token = cluster.token(name, roles, &[]).await;

        let response = cluster.post_json_as(&token, "/v1/jobs/rerun", &json!({ "ids": [id] })).await.ok();

        assert_eq!(response["results"][0]["error"]["code"], code, "{name}");
    }
    cluster.end().await;
}
