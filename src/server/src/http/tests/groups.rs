//! GET /v1/groups and /v1/groups/{name}.

use futures::FutureExt;

use super::*;
use crate::waiters::GroupWaiter;

const MEMBER: &str = r#"{"kind": "x", "groups": ["night"]}"#;

#[tokio::test(flavor = "multi_thread")]
async fn group_wait_returns_outcome_once_settled() {
    let cluster = TestCluster::formed(1).await;
    let first = cluster.submit(MEMBER).await;
    let second = cluster.submit(MEMBER).await;
    cluster.run(first, success()).await;

    // A wait that expires returns the progress.
    let unsettled = cluster.get(0, "/v1/groups/night?wait_ms=1").await.ok();
    assert_eq!(unsettled["total"], 2);
    assert_eq!(unsettled["progress"], json!(0.5));
    assert_eq!(unsettled["settled"], false);

    // The last job's outcome ends a wait.
    let wait = cluster.get(0, "/v1/groups/night?wait_ms=60000");
    let (response, _) = tokio::join!(wait, cluster.job_action(second, "cancel"));
    let settled = response.ok();
    assert_eq!(settled["outcome"], "canceled");
    assert_eq!(settled["settled"], true);
    assert_eq!(settled["counts"]["succeeded"], 1);

    // The group stays listed, but is no longer active.
    assert_eq!(cluster.get(0, "/v1/groups").await.ok()["groups"], json!([settled]));
    assert_eq!(cluster.get(0, "/v1/groups?active=true").await.ok()["groups"], json!([]));
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_wait_is_woken_by_its_member_and_batch_but_not_by_other_jobs() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(MEMBER).await;
    // A listener has handled each entry before the next one is applied.
    let other = cluster.submit(r#"{"kind": "x"}"#).await;
    let mut waiter = GroupWaiter::new(&cluster.nodes[0].waiters, "night");
    waiter.changed(Some(JobId(1))).await;

    cluster.run(other, success()).await;
    assert_eq!(waiter.changed(Some(JobId(1))).now_or_never(), None);

    cluster.claim_and_start(1).await;
    tokio::time::timeout(TEST_TIMEOUT, waiter.changed(Some(JobId(1)))).await.expect("the member has changed");
    drop(waiter);

    // The new batch is empty, and the running member does not change.
    let new_batch = async {
        cluster.wait_for_metric(0, "raftq_waiting_for_jobs 1").await;
        cluster.post(0, "/v1/groups/night/batches", "").await.ok();
    };
    let (response, ()) = tokio::join!(cluster.get(0, "/v1/groups/night?wait_ms=60000"), new_batch);
    assert_eq!(response.ok()["settled"], true);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_read_with_unknown_name_or_invalid_parameter_is_rejected() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit(MEMBER).await;

    cluster.get(0, "/v1/groups/day").await.assert_error(404, "not_found");
    cluster.get(0, "/v1/groups?limit=0").await.assert_error(400, "invalid");
    cluster.get(0, "/v1/groups/night?wait_ms=60001").await.assert_error(400, "invalid");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_with_limited_token_reveals_no_other_jobs() {
    let cluster = SecuredCluster::start(1).await;
    for queue in ["build", "prod"] {
        let spec = json!({ "kind": "x", "queue": queue, "groups": ["night"] }).to_string();
        cluster.submit_as(&cluster.admin, &spec).await;
    }
    let reader = cluster.token("reader", &["read"], &["build"]).await;
    let submitter = cluster.token("submitter", &["submit"], &[]).await;

    assert_eq!(cluster.get_as(&reader, "/v1/groups/night").await.ok()["total"], 1);
    cluster.get_as(&submitter, "/v1/groups/night").await.assert_error(404, "not_found");

    cluster.submit_as(&submitter, r#"{"kind":"x","groups":["night"]}"#).await;
    assert_eq!(cluster.get_as(&submitter, "/v1/groups/night").await.ok()["total"], 1);
    cluster.end().await;
}
