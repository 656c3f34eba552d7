//! A cluster that other machines can reach, from before initialization until tokens are required.

use raftq_types::access::AuthMode;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpSocket,
};

use super::*;
use crate::http::conn::client_connection::TEST_REMOTE_ADDRESS;

const HEADERS: &str = "host: 127.0.0.1\r\nconnection: close\r\nraftq-timeout-ms: 500\r\ncontent-length: 0\r\n\r\n";
const BEGINNING: BootstrapConfig =
    BootstrapConfig { is_formed_here: true, founders: Vec::new(), requires_tokens: true };

impl TestCluster {
    /// Sends a request as a client on another machine, and returns the raw response.
    async fn request_from_outside(&self, path: &str) -> String {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind((TEST_REMOTE_ADDRESS, 0).into()).expect("an address of this machine");
        let mut stream = socket.connect(self.nodes[0].api.parse().expect("an address")).await.expect("connected");
        let head = format!("POST {path} HTTP/1.1\r\n{HEADERS}");
        stream.write_all(head.as_bytes()).await.expect("written");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("text");
        answer
    }
}

#[tokio::test]
async fn new_cluster_serves_no_requests_until_tokens_are_required() {
    let cluster = TestCluster::pristine_with(1, BEGINNING).await;
    let submit = async || cluster.post(0, "/v1/jobs", r#"{"sleep": 1}"#).await;
    assert_eq!(submit().await.code(), "no_leader");
    let forming = cluster.post(0, "/v1/cluster/init", "");
    let leading = async {
        cluster.until("a leader", async || cluster.find_leader().is_some()).await;
        assert_eq!(submit().await.code(), "no_leader", "a client who is faster than the leader waits");
        assert_eq!(cluster.get(0, "/v1/stats").await.code(), "no_leader");
        let has_tokens = async || cluster.get(0, "/v1/cluster").await.ok()["feature_level"].as_u64() >= Some(4);
        cluster.until("a level with tokens", has_tokens).await;
        cluster.propose(Command::AuthMode(AuthMode::Require)).await;
        cluster.propose(Command::Policy(PolicyChange::default())).await;
    };
    let (formed, ()) = tokio::join!(forming, leading);
    formed.ok();
    assert_eq!(
        (submit().await.code(), cluster.get(0, "/v1/stats").await.code()),
        ("unauthorized".into(), "unauthorized".into())
    );
    cluster.end().await;
}

#[tokio::test]
async fn bootstrap_and_restore_require_local_client() {
    let cluster = TestCluster::pristine_with(1, BEGINNING).await;
    for path in ["/v1/cluster/init", "/v1/cluster/restore?paused=true"] {
        let refused = cluster.request_from_outside(path).await;
        assert!(refused.starts_with("HTTP/1.1 403") && refused.contains("on the machine"), "{path}: {refused}");
    }
    assert_eq!(cluster.get(0, "/v1/cluster").await.ok()["role"], "pristine");
    let soon = [("raftq-timeout-ms", "500")];
    cluster.send(0, Method::POST, "/v1/cluster/init", &soon, "").await.ok();
    cluster.end().await;

    let founders = vec!["127.0.0.1:1".to_owned(), format!("{TEST_REMOTE_ADDRESS}:1")];
    let other = TestCluster::pristine_with(1, BootstrapConfig { founders, ..BEGINNING }).await;
    assert!(other.request_from_outside("/v1/cluster/init").await.starts_with("HTTP/1.1 200"), "he is on another node");
    other.end().await;

    let open = TestCluster::pristine(1).await;
    assert!(open.request_from_outside("/v1/cluster/init").await.starts_with("HTTP/1.1 200"));
    open.end().await;
}
