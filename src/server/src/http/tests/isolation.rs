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
    let leader = cluster.node(at).clone();
    let before = leader.status();

    // The query holds the state lock until the test releases it.
    let view = leader.view(Consistency::Local, 0, Instant::now() + TEST_TIMEOUT).await.expect("the state is readable");
    let (release, released) = mpsc::channel::<()>();
    let (start, started) = tokio::sync::oneshot::channel();
    let query = tokio::spawn(async move {
        query_state(&view, move |_| {
            start.send(()).expect("the test waits");
            released.recv_timeout(TEST_TIMEOUT).expect("the test gets responses during the query");
        });
    });
    started.await.expect("the query starts");

    // The write waits for the query, and the reads wait for the write.
    let write = cluster.post(at, "/v1/jobs", r#"{"kind": "x"}"#);
    let reads = async {
        cluster.until("the write to commit", async || leader.status().committed > before.committed).await;
        let paths = ["/v1/health", "/v1/jobs", "/v1/queues", "/metrics"];
        join_all(paths.iter().cycle().take(100).map(|path| cluster.get(at, path))).await
    };
    let probes = async {
        let end = Instant::now() + Duration::from_secs(3);
        let probe = async || {
            cluster.get(at, "/healthz").await.ok();
            Instant::now() >= end
        };
        cluster.until("three leases to pass", probe).await;
        release.send(()).expect("the query is still running");
    };
    let (write, reads, ()) = tokio::join!(write, reads, probes);
    query.await.expect("the query does not panic");

    write.ok();
    for read in reads {
        read.assert_status(200);
    }
    assert_eq!(leader.status().term, before.term);
    cluster.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_without_matches_responds_while_other_clients_write() {
    let cluster = TestCluster::formed(1).await;
    cluster.submit_all(vec![json!({ "kind": "x" }); 2_000]).await;
    let write_forever = || async {
        loop {
            cluster.submit(r#"{"kind": "x"}"#).await;
        }
    };

    let lists = async {
        for wait_ms in [0, 50] {
            let page = cluster.get(0, &format!("/v1/jobs?name=nosuch&wait_ms={wait_ms}")).await.ok();
            assert_eq!(page["jobs"], json!([]));
        }
    };
    tokio::select! {
        listed = tokio::time::timeout(TEST_TIMEOUT, lists) => listed.expect("the lists finish during the writes"),
        _ = join_all((0..4).map(|_| write_forever())) => {}
    }
    cluster.end().await;
}
