//! What unauthenticated clients can do, and the limits that keep them from locking out other clients.

use std::net::SocketAddr;

use raftq_common::{os::rlimit, token::Secret};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};

use super::*;
use crate::http::conn::client_connection::{CONNECTIONS_MAX, HEAD_BYTES_MAX, TEST_REMOTE_ADDRESS};

/// A connection from an address that is not exempt.
async fn stranger(node: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((TEST_REMOTE_ADDRESS, 0).into()).expect("an address of this machine");
    socket.connect(node).await.expect("connected")
}

#[tokio::test]
async fn anonymous_clients_cannot_block_others() {
    rlimit::raise_limit();
    let cluster = SecuredCluster::start(1).await;
    let node: SocketAddr = cluster.nodes[0].api.parse().expect("an address");
    let mut known = stranger(node).await;
    let token = cluster.admin.reveal();
    let head = format!("GET /v1/stats HTTP/1.1\r\nhost: 127.0.0.1\r\nauthorization: Bearer {token}\r\n\r\n");
    assert!(read_response(&mut known, &head).await.starts_with("HTTP/1.1 200"));
    let mut silent = Vec::new();
    for _ in 0..=CONNECTIONS_MAX {
        silent.push(stranger(node).await);
    }
    let ended = tokio::time::timeout(TEST_TIMEOUT, silent[0].read(&mut [0])).await.expect("closed for a new one");
    assert!(!matches!(ended, Ok(1..)));
    assert!(read_response(&mut known, &head).await.starts_with("HTTP/1.1 200"), "it has shown a token");
    let long = format!("GET /?{} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n", "a".repeat(HEAD_BYTES_MAX));
    assert!(read_response(&mut stranger(node).await, &long).await.starts_with("HTTP/1.1 431"));
    cluster.end().await;
}

#[tokio::test]
async fn head_limit_applies_to_each_request_until_authentication() {
    let cluster = SecuredCluster::start(1).await;
    let node: SocketAddr = cluster.nodes[0].api.parse().expect("an address");
    let stats = |padding: usize, token: &str| {
        let padding = "a".repeat(padding);
        format!(
            "GET /v1/stats HTTP/1.1\r\nhost: 127.0.0.1\r\nx-padding: {padding}\r\nauthorization: Bearer {token}\r\n\r\n"
        )
    };
    let status =
        async |connection: &mut TcpStream, request: &str| read_response(connection, request).await[9..12].to_owned();

    let mut known = stranger(node).await;
    for padding in [0, 4 * HEAD_BYTES_MAX] {
        assert_eq!(status(&mut known, &stats(padding, cluster.admin.reveal())).await, "200");
    }

    let mut anonymous = stranger(node).await;
    let body = " ".repeat(4 * HEAD_BYTES_MAX);
    let submit = format!("POST /v1/jobs HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    for request in [stats(HEAD_BYTES_MAX - 1_000, ""), submit, stats(HEAD_BYTES_MAX - 1_000, "")] {
        assert_eq!(status(&mut anonymous, &request).await, "401");
    }
    assert_eq!(status(&mut anonymous, &stats(HEAD_BYTES_MAX, "")).await, "431");
    cluster.end().await;
}

/// HAProxy and Nagios send health checks like this. Browsers always send a host.
#[tokio::test]
async fn health_check_without_host_header_is_allowed() {
    let cluster = TestCluster::formed(1).await;
    let node: SocketAddr = cluster.nodes[0].api.parse().expect("an address");
    for (request, status) in [
        ("GET /healthz HTTP/1.0\r\n\r\n", 200),
        ("GET /readyz HTTP/1.0\r\n\r\n", 200),
        ("GET /healthz HTTP/1.1\r\n\r\n", 400),
        ("GET /healthz HTTP/1.0\r\norigin: http://evil.example\r\n\r\n", 400),
    ] {
        let mut connection = TcpStream::connect(node).await.expect("connected");
        let answer = read_response(&mut connection, request).await;
        assert_eq!(answer.split(' ').nth(1), Some(status.to_string().as_str()), "{request:?}: {answer}");
    }
    cluster.end().await;
}

#[tokio::test]
async fn anonymous_login_rejects_large_body() {
    let cluster = SecuredCluster::start(1).await;
    let node: SocketAddr = cluster.nodes[0].api.parse().expect("an address");
    let mut connection = TcpStream::connect(node).await.expect("connected");
    // The response arrives although most of the body has not been sent.
    let head = "POST /v1/session HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n";
    let text = format!("{head}content-length: 15000000\r\n\r\n{}", " ".repeat(2_000));
    assert!(read_response(&mut connection, &text).await.starts_with("HTTP/1.1 413"));
    cluster.end().await;
}

#[tokio::test]
async fn anonymous_client_cannot_create_token_with_auth_off() {
    let cluster = TestCluster::formed(1).await;
    let made = token_request(&Secret::draw(), "mallory", &["admin"], &[]).to_string();
    let refused = cluster.post(0, "/v1/tokens", &made).await;
    assert_eq!(refused.code(), "forbidden");
    assert!(refused.text.contains("admin.sock token create"), "{}", refused.text);
    cluster.end().await;
}

/// Bytes that are not HTTP, TLS or a peer frame are harmless.
#[tokio::test]
async fn arbitrary_first_bytes_do_not_disrupt_either_port() {
    let cluster = SecuredCluster::start(1).await;
    let status = cluster.request(&cluster.admin, Method::GET, "/v1/cluster", "").await.json();
    let peer = status["members"][0]["peer"].as_str().expect("an address").to_owned();
    for port in [cluster.nodes[0].api.clone(), peer] {
        for seed in 0..200 {
            let mut bytes = vec![0; 1 + seed as usize % 64];
            StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);
            let mut connection = TcpStream::connect(&port).await.expect("connected");
            // The node may have closed it by then.
            _ = connection.write_all(&bytes).await;
            _ = connection.shutdown().await;
            let mut answer = Vec::new();
            _ = tokio::time::timeout(TEST_TIMEOUT, connection.read_to_end(&mut answer))
                .await
                .unwrap_or_else(|_| panic!("{port}: {bytes:?} never ends"));
        }
    }
    cluster.request(&cluster.admin, Method::GET, "/v1/stats", "").await.ok();
    cluster.end().await;
}
