//! Token expiry on nodes with wrong wall clocks, and the limit on the number of tokens.

use futures::future::join_all;
use hyper::Method;
use raftq_api::TokenRequest;
use raftq_common::token::Secret;
use raftq_types::limits::TOKENS_MAX;
use serde_json::json;

use super::*;

#[tokio::test]
async fn token_expires_on_time_despite_node_clock_skew() {
    const HOUR_MS: u64 = 3_600_000;
    let cluster = SecuredCluster::start(3).await;
    let tokens = [cluster.token("ended", &["admin"], &[]).await, cluster.token("valid", &["admin"], &[]).await];
    let now = Clock::system().wall_ms();
    for (token, end) in tokens.iter().zip([now + 1, now + HOUR_MS]) {
        let end = json!({ "at": end }).to_string();
        cluster.request(&cluster.admin, Method::POST, &format!("/v1/tokens/{}/revoke", token.id()), &end).await.ok();
    }
    // A node knows the other nodes' clocks only to within the round-trip time.
    let long_ended = Clock::system().wall_ms() + 1000;
    for (at, node) in cluster.nodes.iter().enumerate() {
        let node = node.node.as_ref().expect("it runs");
        let is_refused = async || cluster.request_at(at, &tokens[0], Method::GET, "/v1/stats", "").await.status == 401;
        cluster.until("the end is known", is_refused).await;
        let is_later = async || !node.status().is_wall_clock_off && node.clock().wall_ms() > long_ended;
        cluster.until("the clocks are compared", is_later).await;
    }
    let leader = cluster.leader();
    for wrong_ms in [2 * HOUR_MS as i64, -2 * HOUR_MS as i64] {
        for wrong in [leader, cluster.follower()] {
            let node = cluster.nodes[wrong].node.as_ref().expect("it runs");
            node.clock().set_skew(wrong_ms);
            cluster.until("it is noticed", async || node.status().is_wall_clock_off).await;
            for (token, status) in tokens.iter().zip([401, 200]) {
                let read = cluster.request_at(wrong, token, Method::GET, "/v1/stats", "").await;
                assert_eq!(read.status, status, "{wrong_ms} ms off: {}", read.text);
                let written = cluster.request(token, Method::POST, "/v1/jobs", r#"{"kind":"x"}"#).await;
                assert_eq!(written.status, status, "{wrong_ms} ms off: {}", written.text);
            }
            node.clock().set_skew(0);
        }
    }
    cluster.end().await;
}

#[tokio::test]
async fn token_creation_at_limit_can_be_retried() {
    let cluster = SecuredCluster::start(1).await;
    let body = || token_request(&Secret::draw(), "build", &["submit"], &[]).to_string();
    // One token belongs to the administrator, and one slot stays free.
    let others = (0..TOKENS_MAX - 2).map(|_| {
        let made: TokenRequest = serde_json::from_str(&body()).expect("JSON");
        cluster.propose(Command::Token(made.try_into().expect("valid")))
    });
    join_all(others).await;
    let token = format!("Bearer {}", cluster.admin.reveal());
    let make = async |key: &str, body: &str| {
        let headers = [("authorization", &*token), ("idempotency-key", key)];
        cluster.send(0, Method::POST, "/v1/tokens", &headers, body).await
    };
    let last = body();
    let made = make("k/1", &last).await.ok();
    assert_eq!(make("k/1", &last).await.ok(), made);
    let refused = make("k/2", &body()).await;
    assert!(refused.code() == "invalid" && refused.text.contains("raftq token delete"), "{}", refused.text);
    cluster.end().await;
}
