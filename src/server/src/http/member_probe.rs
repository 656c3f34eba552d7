//! Finds out whether the other members have a leader.
//!
//! On its peer port, a node cannot tell a partition from the failure of the others. It therefore asks `/readyz` on their
//! client ports, which needs no token, and succeeds only if a majority confirms the leader.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use http_body_util::Full;
use hyper::{Uri, body::Bytes};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use raftq_api::endpoints::{Endpoint, IsReady};
use raftq_common::tls::{Connector, TlsPort};
use raftq_raft::Node;
use tokio::time::{sleep, timeout};

use super::request::headers::INDEX as INDEX_HEADER;

/// A member takes up to a second to confirm its leader.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the node's diagnosis current. A request for the status must not wait for members that are down.
pub async fn watch_for_partition(node: Node, port: Arc<TlsPort>) {
    let mut was_leaderless = false;
    loop {
        // A node that has just started, or takes part in an election, is about to hear from a leader.
        let is_leaderless = node.no_leader_reason().is_some();
        let members =
            if was_leaderless && is_leaderless { members_with_leader(&node, &port).await } else { BTreeSet::new() };
        node.set_members_with_leader(members);

        was_leaderless = is_leaderless;
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the other members that are ready. `port` is this node's client port, whose TLS settings apply.
pub async fn members_with_leader(node: &Node, port: &Arc<TlsPort>) -> BTreeSet<u64> {
    let Some(cluster) = node.cluster().map(|cluster| cluster.to_string()) else { return BTreeSet::new() };
    let client = Client::builder(TokioExecutor::new()).build(Connector::for_node(Arc::clone(port)));

    let mut others = node.status().members;
    others.retain(|member| member.id != node.id());
    let clusters = join_all(others.iter().map(|member| cluster_if_ready(&client, &member.api))).await;

    // A lost member's address can belong to another cluster by now.
    let ready = others.iter().zip(clusters).filter(|(_, found)| found.as_ref() == Some(&cluster));
    ready.map(|(member, _)| member.id).collect()
}

async fn cluster_if_ready(client: &Client<Connector, Full<Bytes>>, address: &str) -> Option<String> {
    let uri: Uri = format!("http://{address}{}", IsReady::ROUTE.path).parse().ok()?;
    let response = timeout(RESPONSE_TIMEOUT, client.get(uri)).await.ok()?.ok()?;
    let (cluster, _) = response.headers().get(INDEX_HEADER)?.to_str().ok()?.rsplit_once('.')?;
    response.status().is_success().then(|| cluster.to_owned())
}
