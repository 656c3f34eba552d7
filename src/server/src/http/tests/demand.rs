//! The demand endpoint, used by programs that start workers.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn demand_long_poll_waits_for_matching_job() {
    let cluster = TestCluster::formed(3).await;

    // Without a job, the wait expires.
    let idle = tokio::time::timeout(TEST_TIMEOUT, cluster.get(0, "/v1/demand?queues=a&wait_ms=300")).await;
    assert_eq!(idle.expect("the wait expires").ok(), json!({ "demand": [] }));

    // A follower keeps waiting after a job in another queue. The pause gives a wrong response time to arrive.
    let poll = cluster.get(cluster.follower(), "/v1/demand?queues=b,a&kinds=x&wait_ms=60000");
    let submit = async {
        cluster.submit(r#"{"kind": "x", "queue": "other"}"#).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await;
    };
    let (response, ()) = tokio::join!(poll, submit);
    assert_eq!(response.ok()["demand"][0]["jobs"], 1);
    cluster.end().await;
}
