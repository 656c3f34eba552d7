//! What unauthenticated clients can do, and the limits that keep them from locking out other clients.

use raftq_common::{os::rlimit, token::Secret};
use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use super::*;
use crate::http::conn::client_connection::{CONNECTIONS_MAX, HEAD_BYTES_MAX};

/// Sends a raw request and returns the status of its response.
async fn status_of(connection: &mut TcpStream, request: &str) -> u16 {
    let response = read_response(connection, request).await;
    let status = response.strip_prefix("HTTP/1.1 ").and_then(|rest| rest.get(..3)?.parse().ok());
    status.unwrap_or_else(|| panic!("cannot find a status in {response:?}"))
}

/// Builds a request for `/v1/stats` whose head has this many bytes of padding.
fn padded_request(padding: usize, token: &str) -> String {
    let padding = "a".repeat(padding);
    format!(
        "GET /v1/stats HTTP/1.1\r\nhost: 127.0.0.1\r\nx-padding: {padding}\r\nauthorization: Bearer {token}\r\n\r\n"
    )
}

#[tokio::test]
async fn anonymous_clients_cannot_block_others() {
    rlimit::raise_limit();
    let cluster = SecuredCluster::start(1).await;
    let request = padded_request(0, cluster.admin.reveal());
    let mut authenticated = connect_as_remote_client(&cluster).await;
    assert_eq!(status_of(&mut authenticated, &request).await, 200);

    let mut idle = Vec::new();
    for _ in 0..=CONNECTIONS_MAX {
        idle.push(connect_as_remote_client(&cluster).await);
    }

    // The oldest anonymous connection makes room for the newest, and the authenticated connection stays open.
    let read = timeout(TEST_TIMEOUT, idle[0].read(&mut [0])).await.expect("the node closes the connection");
    assert!(!matches!(read, Ok(1..)), "{read:?}");
    assert_eq!(status_of(&mut authenticated, &request).await, 200);

    // A new anonymous client is served, but cannot send a large head.
    let large_head = format!("GET /?{} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n", "a".repeat(HEAD_BYTES_MAX));
    let mut anonymous = connect_as_remote_client(&cluster).await;
    assert_eq!(status_of(&mut anonymous, &large_head).await, 431);
    cluster.end().await;
}

#[tokio::test]
async fn head_limit_applies_to_each_request_until_authentication() {
    let cluster = SecuredCluster::start(1).await;

    // A valid token lifts the limit for the connection's later requests.
    let mut authenticated = connect_as_remote_client(&cluster).await;
    let token = cluster.admin.reveal();
    assert_eq!(status_of(&mut authenticated, &padded_request(0, token)).await, 200);
    assert_eq!(status_of(&mut authenticated, &padded_request(4 * HEAD_BYTES_MAX, token)).await, 200);

    // Without a token, neither earlier heads nor bodies count toward the limit.
    let mut anonymous = connect_as_remote_client(&cluster).await;
    let below_limit = padded_request(HEAD_BYTES_MAX - 1_000, "");
    let body = " ".repeat(4 * HEAD_BYTES_MAX);
    let submit = format!("POST /v1/jobs HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    assert_eq!(status_of(&mut anonymous, &below_limit).await, 401);
    assert_eq!(status_of(&mut anonymous, &submit).await, 401);
    assert_eq!(status_of(&mut anonymous, &below_limit).await, 401);
    assert_eq!(status_of(&mut anonymous, &padded_request(HEAD_BYTES_MAX, "")).await, 431);
    cluster.end().await;
}

/// HAProxy and Nagios send health checks like this. Browsers always send a host.
#[tokio::test]
async fn health_check_without_host_header_is_allowed() {
    let cluster = TestCluster::formed(1).await;

    for (request, status) in [
        ("GET /healthz HTTP/1.0\r\n\r\n", "200"),
        ("GET /readyz HTTP/1.0\r\n\r\n", "200"),
        ("GET /healthz HTTP/1.1\r\n\r\n", "400"),
        ("GET /healthz HTTP/1.0\r\norigin: http://evil.example\r\n\r\n", "400"),
    ] {
        let mut connection = cluster.connect(0).await;

        let response = read_response(&mut connection, request).await;

        assert_eq!(response.split(' ').nth(1), Some(status), "{request:?}: {response}");
    }
    cluster.end().await;
}

#[tokio::test]
async fn anonymous_login_rejects_large_body() {
    let cluster = SecuredCluster::start(1).await;
    let mut connection = cluster.connect(0).await;
    let head = "POST /v1/session HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/json\r\n";
    let start_of_request = format!("{head}content-length: 15000000\r\n\r\n{}", " ".repeat(2_000));

    // The response arrives although most of the body has not been sent.
    let status = status_of(&mut connection, &start_of_request).await;

    assert_eq!(status, 413);
    cluster.end().await;
}

#[tokio::test]
async fn anonymous_client_cannot_create_token_with_auth_off() {
    let cluster = TestCluster::formed(1).await;

    let response = cluster.post_json("/v1/tokens", &token_request(&Secret::draw(), "mallory", &["admin"], &[])).await;

    response.assert_error(403, "forbidden");
    response.assert_contains("admin.sock token create");
    cluster.end().await;
}

/// Sends up to 64 random bytes, and asserts that the node closes the connection.
async fn send_random_bytes(address: &str, seed: u64) {
    let mut bytes = vec![0; 1 + seed as usize % 64];
    StdRng::seed_from_u64(seed).fill_bytes(&mut bytes);

    // The node may close the connection at any point, so these calls can fail.
    let mut connection = TcpStream::connect(address).await.expect("the node accepts the connection");
    _ = connection.write_all(&bytes).await;
    _ = connection.shutdown().await;

    let mut response = Vec::new();
    let is_closed = timeout(TEST_TIMEOUT, connection.read_to_end(&mut response)).await.is_ok();
    assert!(is_closed, "{address} keeps the connection open after {bytes:?}");
}

/// Bytes that are not HTTP, TLS or a peer frame are harmless.
#[tokio::test]
async fn arbitrary_first_bytes_do_not_disrupt_either_port() {
    let cluster = SecuredCluster::start(1).await;
    let status = cluster.get_as(&cluster.admin, "/v1/cluster").await.ok();

    for address in [cluster.nodes[0].api.as_str(), status["members"][0]["peer"].text()] {
        for seed in 0..200 {
            send_random_bytes(address, seed).await;
        }
    }

    cluster.get_as(&cluster.admin, "/v1/stats").await.ok();
    cluster.end().await;
}
