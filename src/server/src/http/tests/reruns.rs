//! POST /v1/jobs/rerun

use serde_json::json;

use super::{
    conflicts::{FAILURE, SUCCESS},
    *,
};

async fn rerun(cluster: &TestCluster, ids: &[u64]) -> Value {
    cluster.post(0, "/v1/jobs/rerun", &json!({ "ids": ids }).to_string()).await.ok()["results"].take()
}

async fn dependencies(cluster: &TestCluster, result: &Value) -> Value {
    cluster.job_json(&result["id"]).await["ops"][0]["depends"].take()
}

#[tokio::test]
async fn rerun_pipeline_keeps_only_dependencies_among_the_jobs() {
    let cluster = TestCluster::single_at_newest_level().await;
    let step = json!({ "body": "", "tenant": "acme", "depends": [[-1, ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "" }, step, step] })).await;

    let results = rerun(&cluster, &[3, 2]).await;
    assert_eq!(results, json!([{ "of": 3, "ok": true, "id": 5 }, { "of": 2, "ok": true, "id": 4 }]));
    assert_eq!(dependencies(&cluster, &results[0]).await, json!([[4, ["success"]]]));
    assert_eq!(dependencies(&cluster, &results[1]).await, json!([]));
    assert_eq!(cluster.job_json(&results[0]["id"]).await["tenant"], "acme");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_job_that_waits_for_later_job_submits_the_dependency_first() {
    let cluster = TestCluster::single_at_newest_level().await;
    let jobs = json!([{ "body": "", "depends": [["@load"]] }, { "body": "", "as": "load" }]);
    cluster.submit_json(&json!({ "jobs": jobs })).await;

    let results = rerun(&cluster, &[1, 2]).await;
    assert_eq!(results, json!([{ "of": 1, "ok": true, "id": 4 }, { "of": 2, "ok": true, "id": 3 }]));
    cluster.end().await;
}

#[tokio::test]
async fn rerun_group_with_callback_ignores_failed_original() {
    let cluster = TestCluster::single_at_newest_level().await;
    let callback = json!({ "body": "", "depends": [["group:sweep", ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "", "groups": ["sweep"] }, callback] })).await;
    cluster.run_job(&json!(1), FAILURE).await;

    let results = rerun(&cluster, &[1, 2]).await;
    assert_eq!(cluster.job_json(&results[1]["id"]).await["status"], "blocked");
    cluster.run_job(&results[0]["id"], SUCCESS).await;
    assert_eq!(cluster.job_json(&results[1]["id"]).await["status"], "queued");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_callback_keeps_its_inputs_after_the_group_runs_again() {
    let cluster = TestCluster::single_at_newest_level().await;
    let member = json!({ "body": "", "groups": ["sweep"] });
    let callback = json!({ "body": "", "groups": ["sweep"], "depends": [["group:sweep", ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [member, callback] })).await;
    cluster.run_job(&json!(1), SUCCESS).await;
    cluster.run_job(&json!(2), FAILURE).await;

    for copy in [3, 4] {
        assert_eq!(rerun(&cluster, &[2]).await[0]["id"], copy);
        let inputs = cluster.get(0, &format!("/v1/jobs/{copy}/dependencies")).await.ok();
        assert_eq!(json!([inputs["results"][0]["id"], inputs["results"][1]]), json!([1, null]), "{inputs}");
        cluster.run_job(&json!(copy), SUCCESS).await;
    }
    cluster.submit_json(&member).await;
    let copy = rerun(&cluster, &[2]).await[0]["id"].take();
    let inputs = cluster.get(0, &format!("/v1/jobs/{copy}/dependencies")).await.ok();
    assert_eq!(json!([inputs["results"][0]["id"], inputs["results"][1]]), json!([1, null]), "{inputs}");
    assert_eq!(cluster.job_json(&copy).await["status"], "queued");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_after_replacement_of_input_failed_waits_for_the_replacement() {
    let cluster = TestCluster::single_at_newest_level().await;
    cluster.submit_json(&json!({ "jobs": [{ "body": "" }, { "body": "", "depends": [[-1, ["success"]]] }] })).await;
    cluster.run_job(&json!(1), SUCCESS).await;
    cluster.run_job(&json!(2), SUCCESS).await;
    let replacement = rerun(&cluster, &[1]).await[0]["id"].take();
    cluster.run_job(&replacement, FAILURE).await;

    let results = rerun(&cluster, &[2]).await;
    assert_eq!(dependencies(&cluster, &results[0]).await, json!([[replacement, ["success"]]]));
    cluster.end().await;
}

#[tokio::test]
async fn rerun_failed_callback_that_a_member_awaits_is_rejected() {
    let cluster = TestCluster::single_at_newest_level().await;
    let callback = json!({ "body": "", "depends": [["group:sweep", ["success"]]] });
    let dependent = json!({ "body": "", "groups": ["sweep"], "depends": [[-1, ["success"]]] });
    cluster.submit_json(&json!({ "jobs": [{ "body": "", "groups": ["sweep"] }, callback, dependent] })).await;
    cluster.run_job(&json!(1), SUCCESS).await;
    cluster.run_job(&json!(2), FAILURE).await;

    assert_eq!(rerun(&cluster, &[2]).await[0]["error"]["code"], "conflict");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_with_taken_key_rejects_dependents_and_runs_the_rest() {
    let cluster = TestCluster::single_at_newest_level().await;
    let jobs = json!([{ "body": "", "unique": "key" }, { "body": "", "depends": [[-1]] }, { "body": "" }]);
    cluster.submit_json(&json!({ "jobs": jobs })).await;

    let results = rerun(&cluster, &[1, 2, 3, 3, 99]).await;
    let codes: Vec<_> = (0..5).map(|at| results[at]["error"]["code"].as_str()).collect();
    assert_eq!(codes, [Some("conflict"), Some("conflict"), None, None, Some("not_found")]);
    assert_ne!(results[2]["id"], results[3]["id"]);
    assert_eq!(cluster.post(0, "/v1/jobs/rerun", r#"{"ids": []}"#).await.code(), "invalid");
    cluster.end().await;
}

#[tokio::test]
async fn rerun_repeated_with_idempotency_key_returns_the_same_copies() {
    let cluster = TestCluster::single_at_newest_level().await;
    cluster.submit_json(&json!({ "body": "", "unique": "key" })).await;
    cluster.run_job(&json!(1), SUCCESS).await;

    let headers = [("idempotency-key", "rerun/1")];
    let send = async || cluster.send(0, Method::POST, "/v1/jobs/rerun", &headers, r#"{"ids": [1]}"#).await.ok();
    let first = send().await;
    assert_eq!(first["results"][0]["id"], 2);
    assert_eq!(send().await, first);
    cluster.end().await;
}

#[tokio::test]
async fn rerun_job_of_other_user_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let ann = cluster.token("ann", &["submit"], &[]).await;
    cluster.request(&ann, Method::POST, "/v1/jobs", r#"{"body": ""}"#).await.ok();
    for (name, roles, code) in [("bob", &["submit"][..], "not_found"), ("eve", &["submit", "read"], "forbidden")] {
        let token = cluster.token(name, roles, &[]).await;
        let response = cluster.request(&token, Method::POST, "/v1/jobs/rerun", r#"{"ids": [1]}"#).await.ok();
        assert_eq!(response["results"][0]["error"]["code"], code, "{name}");
    }
    cluster.end().await;
}
