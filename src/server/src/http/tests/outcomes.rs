//! The outcome of a job reaches the job that handles its failure, and the callers of a job that is removed.

use super::*;

#[tokio::test]
async fn edit_of_arguments_needs_a_new_failure_job() {
    let cluster = SecuredCluster::start(1).await;
    let token = cluster.token("shop", &["submit"], &["default"]).await;
    let spec = json!({ "kind": "ship", "args": "typo", "on_failure_job": { "kind": "sorry", "args": "typo" } });
    let path = format!("/v1/jobs/{}", cluster.submit_as(&token, &spec.to_string()).await);
    let edit = async |patch: Value| cluster.request(&token, Method::PATCH, &path, &patch.to_string()).await;

    edit(json!({ "args": "fixed" })).await.assert_invalid("on_failure_job");
    edit(json!({ "priority": 3 })).await.assert_status(200);
    edit(json!({ "args": "fixed", "on_failure_job": { "kind": "sorry", "args": "fixed" } })).await.assert_status(200);
    cluster.end().await;
}

#[tokio::test]
async fn submit_with_unusable_failure_job_is_rejected() {
    let cluster = SecuredCluster::start(1).await;
    let token = cluster.token("shop", &["submit"], &["default"]).await;
    let submit = async |handler: Value| {
        cluster.post_json_as(&token, "/v1/jobs", &json!({ "kind": "x", "on_failure_job": handler })).await
    };

    submit(json!({ "shell": "id" })).await.assert_invalid("on_failure_job.kind");
    submit(json!({ "kind": "y", "unique": "key" })).await.assert_invalid("on_failure_job.unique");
    submit(json!({ "kind": "y", "limits": ["undefined"] })).await.assert_invalid("on_failure_job.limits");
    submit(json!({ "kind": "y", "queue": "payroll" })).await.assert_error(403, "forbidden");
    cluster.end().await;
}

#[tokio::test]
async fn wait_for_job_that_is_removed_on_success_receives_its_result() {
    let cluster = TestCluster::formed(1).await;
    let id = cluster.submit(r#"{"kind": "x"}"#).await;
    let list = format!("/v1/jobs?ids={id}&status=success&fields=id,ops");
    let waiting = format!("{list}&wait_ms=60000");
    let success = json!({ "outcome": "success", "result": 7, "remove": true });

    let (during, ()) = tokio::join!(cluster.get(0, &waiting), cluster.run(id, success));

    let expected = during.ok()["jobs"][0].take();
    assert_eq!(expected["ops"][0]["result"], 7);
    assert_eq!(cluster.get(0, &format!("{list}&wait_ms=0")).await.ok()["jobs"][0], expected);
    assert_eq!(cluster.get(0, &format!("/v1/jobs/{id}/wait?fields=id,ops")).await.ok()["job"], expected);
    assert_eq!(cluster.get(0, &list).await.ok()["jobs"][0]["missing"], true);
    cluster.end().await;
}
