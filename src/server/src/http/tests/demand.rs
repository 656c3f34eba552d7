//! The demand endpoint, used by programs that start workers.

use serde_json::json;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn demand_long_poll_waits_for_matching_job() {
    let cluster = TestCluster::formed(3).await;
    let idle = tokio::time::timeout(TEST_TIMEOUT, cluster.get(0, "/v1/demand?queues=a&wait_ms=300")).await;
    assert_eq!(idle.expect("the wait expires without any demand").ok(), json!({ "demand": [] }));
    let follower = cluster.follower();
    let (answer, _) = tokio::join!(cluster.get(follower, "/v1/demand?queues=b,a&kinds=x&wait_ms=60000"), async {
        cluster.submit(r#"{"kind": "x", "queue": "other"}"#).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.submit(r#"{"kind": "x", "queue": "a"}"#).await
    });
    assert_eq!(answer.ok()["demand"][0]["jobs"], 1);
    cluster.end().await;
}
