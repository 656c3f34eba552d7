//! One request must not keep others from completing.

use std::sync::mpsc;

use futures::future::join_all;
use raftq_raft::Consistency;

use super::*;
use crate::views::jobs::read::query_state;

/// The runtime has one thread, as a node has on two cores.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn expensive_query_delays_neither_heartbeats_nor_the_liveness_probe() {
    let cluster = TestCluster::formed(3).await;
    let at = cluster.leader();
    let leader = cluster.nodes[at].node.clone().expect("it runs");
    let (term, before) = (leader.status().term, leader.status().committed);

    let view = leader.view(Consistency::Local, 0, Instant::now() + TEST_TIMEOUT).await.expect("a view");
    let (finish, finished) = mpsc::channel::<()>();
    let (start, started) = tokio::sync::oneshot::channel();
    let query = tokio::spawn(async move {
        query_state(&view, move |_| {
            start.send(()).expect("the test waits");
            finished.recv_timeout(TEST_TIMEOUT).expect("the test gets responses during the query");
        });
    });
    started.await.expect("the query starts");

    // The write waits for the query, and the reads wait for the write.
    let write = cluster.post(at, "/v1/jobs", r#"{"kind": "x"}"#);
    let reads = async {
        cluster.until("the write commits", async || leader.status().committed > before).await;
        let paths = ["/v1/health", "/v1/jobs", "/v1/queues", "/metrics"];
        join_all(paths.iter().cycle().take(100).map(|path| cluster.get(at, path))).await
    };
    let probes = async {
        let until = Instant::now() + Duration::from_secs(3);
        cluster
            .until("three leases have passed", async || {
                cluster.get(at, "/healthz").await.ok();
                Instant::now() >= until
            })
            .await;
        finish.send(()).expect("the query is still running");
    };
    let (written, reads, ()) = tokio::join!(write, reads, probes);
    query.await.expect("no panic");
    written.ok();
    assert!(reads.iter().all(|read| read.status == StatusCode::OK), "{reads:?}");
    assert_eq!(leader.status().term, term);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_without_matches_responds_while_other_clients_write() {
    let cluster = TestCluster::formed(1).await;
    let batch = serde_json::json!({ "jobs": vec![serde_json::json!({ "kind": "x" }); 2_000] });
    cluster.post(0, "/v1/jobs", &batch.to_string()).await.ok();
    let writer = || async {
        loop {
            cluster.submit(r#"{"kind": "x"}"#).await;
        }
    };
    let lists = async {
        for wait_ms in [0, 50] {
            let page = cluster.get(0, &format!("/v1/jobs?name=nosuch&wait_ms={wait_ms}")).await.ok();
            assert_eq!(page["jobs"], serde_json::json!([]));
        }
    };
    tokio::select! {
        listed = tokio::time::timeout(TEST_TIMEOUT, lists) => listed.expect("the writers never pause"),
        _ = join_all((0..4).map(|_| writer())) => {}
    }
    cluster.end().await;
}
