//! Token expiry on nodes with wrong wall clocks, and the limit on the number of tokens.

use futures::future::join_all;
use raftq_common::token::Secret;
use raftq_types::limits::TOKENS_MAX;

use super::*;

const HOUR_MS: u64 = 3_600_000;

#[tokio::test]
async fn token_expires_on_time_despite_node_clock_skew() {
    let cluster = SecuredCluster::start(3).await;
    let expired = cluster.token("ended", &["admin"], &[]).await;
    let valid = cluster.token("valid", &["admin"], &[]).await;
    let now = Clock::system().wall_ms();
    cluster.revoke_at(&expired, now + 1).await;
    cluster.revoke_at(&valid, now + HOUR_MS).await;

    // A node knows the other nodes' clocks only to within the round-trip time, so the expiry must be well in the past.
    let long_after_expiry = Clock::system().wall_ms() + 1000;
    for at in 0..3 {
        let is_denied = async || cluster.request_at(at, &expired, Method::GET, "/v1/stats", "").await.status == 401;
        cluster.until("the node to learn of the expiry", is_denied).await;

        let node = cluster.node(at);
        let is_later = async || node.status().is_time_agreed && node.clock().wall_ms() > long_after_expiry;
        cluster.until("the clocks to agree and to pass the expiry", is_later).await;
    }

    // A clock that is ahead would end the valid token, and a clock that is behind would revive the expired token.
    let leader = cluster.leader();
    for skew_ms in [2 * HOUR_MS as i64, -2 * HOUR_MS as i64] {
        for at in [leader, cluster.follower()] {
            let node = cluster.node(at);
            node.clock().set_skew(skew_ms);

            for (token, status) in [(&expired, 401_u16), (&valid, 200)] {
                let read = cluster.request_at(at, token, Method::GET, "/v1/stats", "").await;
                assert_eq!(read.status, status, "{skew_ms} ms off: {}", read.text);
                let write = cluster.post_as(token, "/v1/jobs", r#"{"kind":"x"}"#).await;
                assert_eq!(write.status, status, "{skew_ms} ms off: {}", write.text);
            }
            node.clock().set_skew(0);
        }
    }
    cluster.end().await;
}

fn new_token_request() -> Value {
    token_request(&Secret::draw(), "build", &["submit"], &[])
}

#[tokio::test]
async fn token_creation_at_limit_can_be_retried() {
    let cluster = SecuredCluster::start(1).await;
    // One token belongs to the administrator, and one slot stays free.
    join_all((0..TOKENS_MAX - 2).map(|_| cluster.propose_token(new_token_request()))).await;
    let authorization = bearer(&cluster.admin);
    let create = async |key: &str, request: &Value| {
        let headers = [("authorization", authorization.as_str()), ("idempotency-key", key)];
        cluster.send(0, Method::POST, "/v1/tokens", &headers, &request.to_string()).await
    };
    let last_request = new_token_request();

    let created = create("k/1", &last_request).await;
    let retried = create("k/1", &last_request).await;
    let beyond_limit = create("k/2", &new_token_request()).await;

    assert_eq!(retried.ok(), created.ok());
    beyond_limit.assert_error(400, "invalid");
    beyond_limit.assert_contains("raftq token delete");
    cluster.end().await;
}
