//! The positions that an event stream sends between events, and the end of a stream.

use super::*;

/// The log index of the last `id` line.
fn last_index(text: &str) -> Option<u64> {
    let id = text.lines().filter_map(|line| line.strip_prefix("id: ")).next_back()?;
    id.split_once('.')?.0.parse().ok()
}

/// Appends an entry that has no event, and returns its index.
async fn append_quiet_entry(cluster: &TestCluster) -> u64 {
    cluster.put(0, "/v1/limits/etl", r#"{"max": 1}"#).await.log_index()
}

#[tokio::test(flavor = "multi_thread")]
async fn quiet_stream_sends_its_position_as_the_log_advances() {
    let cluster = TestCluster::formed(1).await;
    let index = append_quiet_entry(&cluster).await;

    let text = cluster.read_events(0, "/v1/events?from=0.0", |text| last_index(text) >= Some(index)).await;

    assert_lacks(&text, "data:");
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stop_ends_a_stream_cleanly_with_its_position() {
    let cluster = TestCluster::formed(1).await;
    let stream = cluster.open_stream(0, "/v1/events?from=0.0").await.into_body();
    let index = append_quiet_entry(&cluster).await;
    // A second stream shows when the node's event log has reached the entry.
    cluster.read_events(0, "/v1/events", |text| last_index(text) >= Some(index)).await;

    let (body, ()) = tokio::join!(stream.collect(), cluster.end());

    let body = body.expect("the body is complete").to_bytes();
    let text = String::from_utf8_lossy(&body);
    assert!(last_index(&text) >= Some(index), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_ends_when_its_node_has_no_leader() {
    for survivor in [TestCluster::leader, TestCluster::follower] {
        let mut cluster = TestCluster::formed(3).await;
        let at = survivor(&cluster);
        let stream = cluster.open_stream(at, "/v1/events").await.into_body();

        for other in (0..3).filter(|other| *other != at) {
            cluster.halt(other).await;
        }

        let body = tokio::time::timeout(TEST_TIMEOUT, stream.collect()).await.expect("the stream ends");
        body.expect("the body is complete");
        cluster.get(at, "/v1/events").await.assert_error(503, "no_leader");
        cluster.end().await;
    }
}
