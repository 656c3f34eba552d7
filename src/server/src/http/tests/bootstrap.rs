//! A cluster that other machines can reach, from before initialization until tokens are required.

use raftq_types::access::AuthMode;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::http::conn::client_connection::TEST_REMOTE_ADDRESS;

const HEADERS: &str = "host: 127.0.0.1\r\nconnection: close\r\nraftq-timeout-ms: 500\r\ncontent-length: 0\r\n\r\n";
const REQUIRES_TOKENS: BootstrapConfig =
    BootstrapConfig { is_formed_here: true, founders: Vec::new(), requires_tokens: true };

/// Sends a request as a client on another machine, and returns the raw response.
async fn post_as_remote_client(cluster: &TestCluster, path: &str) -> String {
    let mut connection = connect_as_remote_client(cluster).await;
    let request = format!("POST {path} HTTP/1.1\r\n{HEADERS}");
    connection.write_all(request.as_bytes()).await.expect("the node reads the request");
    read_to_close(connection).await
}

async fn assert_rejects_writes_and_reads(cluster: &TestCluster, status: u16, code: &str) {
    cluster.post(0, "/v1/jobs", r#"{"sleep": 1}"#).await.assert_error(status, code);
    cluster.get(0, "/v1/stats").await.assert_error(status, code);
}

#[tokio::test]
async fn new_cluster_serves_no_requests_until_tokens_are_required() {
    let cluster = TestCluster::pristine_with(1, REQUIRES_TOKENS).await;
    cluster.post(0, "/v1/jobs", r#"{"sleep": 1}"#).await.assert_error(503, "no_leader");

    // This does the work of the leader's tasks. A client that is faster than they are must retry.
    let secure_cluster = async {
        cluster.until("a leader", async || cluster.find_leader().is_some()).await;
        assert_rejects_writes_and_reads(&cluster, 503, "no_leader").await;

        cluster.propose(Command::AuthMode(AuthMode::Require)).await;
        cluster.propose(Command::Policy(PolicyChange::default())).await;
    };
    let (init, ()) = tokio::join!(cluster.post(0, "/v1/cluster/init", ""), secure_cluster);

    init.ok();
    assert_rejects_writes_and_reads(&cluster, 401, "unauthorized").await;
    cluster.end().await;
}

#[tokio::test]
async fn bootstrap_and_restore_require_local_client() {
    let cluster = TestCluster::pristine_with(1, REQUIRES_TOKENS).await;

    for path in ["/v1/cluster/init", "/v1/cluster/restore?paused=true"] {
        let response = post_as_remote_client(&cluster, path).await;

        assert!(response.starts_with("HTTP/1.1 403"), "{path}: {response}");
        assert_contains(&response, "on the machine");
    }
    assert_eq!(cluster.get(0, "/v1/cluster").await.ok()["role"], "pristine");

    cluster.send(0, Method::POST, "/v1/cluster/init", &[("raftq-timeout-ms", "500")], "").await.ok();
    cluster.end().await;
}

#[tokio::test]
async fn bootstrap_from_machine_of_another_founder_succeeds() {
    let founders = vec!["127.0.0.1:1".to_owned(), format!("{TEST_REMOTE_ADDRESS}:1")];
    let cluster = TestCluster::pristine_with(1, BootstrapConfig { founders, ..REQUIRES_TOKENS }).await;

    let response = post_as_remote_client(&cluster, "/v1/cluster/init").await;

    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    cluster.end().await;
}

#[tokio::test]
async fn bootstrap_from_remote_client_succeeds_if_no_tokens_are_required() {
    let cluster = TestCluster::pristine(1).await;

    let response = post_as_remote_client(&cluster, "/v1/cluster/init").await;

    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    cluster.end().await;
}
