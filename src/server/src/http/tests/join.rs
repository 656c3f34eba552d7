//! The routes that depend on a token's purpose instead of its roles.

use raftq_common::token::Secret;
use raftq_types::access::Role;

use super::*;

/// Each route with a valid body.
pub const ROUTES: [(&str, &str, &str); 5] = [
    ("GET", "/v1/cluster/ca", ""),
    ("POST", "/v1/cluster/join/keys", "{}"),
    ("POST", "/v1/cluster/join/node", r#"{"id": 2, "peer": "127.0.0.1:1"}"#),
    ("POST", "/v1/cluster/join/worker", r#"{"token": {"id": "aaaaaaaa", "sha256": ""}, "host": "w"}"#),
    ("POST", "/v1/cluster/join/renew", r#"{"token": {"id": "aaaaaaaa", "sha256": ""}, "ca_version": 1}"#),
];

#[tokio::test]
async fn join_with_any_role_is_forbidden() {
    let cluster = SecuredCluster::start(1).await;
    let all_roles = cluster.token("everything", &Role::ALL.map(Role::name), &[]).await;

    for (method, path, body) in ROUTES {
        let method: Method = method.parse().unwrap();
        // This cluster has no CA to show.
        let expected = if method == Method::GET { 409 } else { 403 };

        cluster.send(0, method.clone(), path, &[], body).await.assert_status(401);
        cluster.request(&all_roles, method, path, body).await.assert_status(expected);
    }
    cluster.end().await;
}

#[tokio::test]
async fn request_with_token_to_node_without_state_must_be_retried() {
    let authorization = bearer(&Secret::draw());
    let headers = [("authorization", authorization.as_str())];

    for (requires_tokens, routes) in [(true, &ROUTES[..]), (false, &ROUTES[1..])] {
        let bootstrap = BootstrapConfig { requires_tokens, ..BootstrapConfig::default() };
        let cluster = TestCluster::pristine_with(1, bootstrap).await;

        for (method, path, body) in routes {
            let response = cluster.send(0, method.parse().unwrap(), path, &headers, body).await;
            response.assert_error(503, "no_leader");
        }

        // The node still reports its status.
        let status = cluster.send(0, Method::GET, "/v1/cluster", &headers, "").await;
        assert_eq!(status.ok()["role"], "pristine");
        cluster.end().await;
    }
}
