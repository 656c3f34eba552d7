//! GET /v1/groups and /v1/groups/{name}.

use serde_json::json;

use super::{
    pipelines::{newest_cluster, run_job},
    *,
};

#[tokio::test(flavor = "multi_thread")]
async fn group_wait_returns_outcome_once_settled() {
    let cluster = newest_cluster().await;
    let spec = r#"{"kind": "x", "groups": ["night"]}"#;
    let (first, second) = (cluster.submit(spec).await, cluster.submit(spec).await);
    run_job(&cluster, first, json!({ "outcome": "success" })).await;
    let group = cluster.get(0, "/v1/groups/night?wait_ms=1").await.ok();
    assert_eq!(json!([group["total"], group["progress"], group["settled"]]), json!([2, 0.5, false]));

    let cancel = format!("/v1/jobs/{second}/cancel");
    let (group, _) = tokio::join!(cluster.get(0, "/v1/groups/night?wait_ms=60000"), cluster.post(0, &cancel, ""));
    let group = group.ok();
    assert_eq!(json!([group["outcome"], group["settled"], group["counts"]["succeeded"]]), json!(["canceled", true, 1]));
    assert_eq!(cluster.get(0, "/v1/groups").await.ok()["groups"], json!([group]));
    assert_eq!(cluster.get(0, "/v1/groups?active=true").await.ok()["groups"], json!([]));
    for (path, code) in [("/day", "not_found"), ("?limit=0", "invalid"), ("/night?wait_ms=60001", "invalid")] {
        assert_eq!(cluster.get(0, &format!("/v1/groups{path}")).await.code(), code, "{path}");
    }
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_with_limited_token_reveals_no_other_jobs() {
    let cluster = SecuredCluster::start(1).await;
    for queue in ["build", "prod"] {
        let spec = json!({ "kind": "x", "queue": queue, "groups": ["night"] }).to_string();
        cluster.request(&cluster.admin, Method::POST, "/v1/jobs", &spec).await.ok();
    }
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    assert_eq!(cluster.request(&reader, Method::GET, "/v1/groups/night", "").await.ok()["total"], 1);
    let submitter = cluster.token("submitter", &["submit"], &[]).await;
    assert_eq!(cluster.request(&submitter, Method::GET, "/v1/groups/night", "").await.code(), "forbidden");
    cluster.end().await;
}
