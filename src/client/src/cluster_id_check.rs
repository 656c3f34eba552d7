//! Checks that all nodes in a client's list belong to one cluster. A client uses any node that responds, so with two
//! clusters in the list it could submit jobs to either.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use raftq_api::endpoints::{Endpoint, IsAlive};
use raftq_common::net::Authority;
use tokio::time::Instant;

use super::{
    Client,
    call::{AttemptHeaders, Call},
};

/// What a node without a cluster sends in place of the cluster's id.
const NONE: &str = "none";
const TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Groups the configured nodes by cluster, skipping nodes that do not respond. Returns as soon as two clusters are
    /// found.
    pub async fn clusters(&self) -> BTreeMap<String, Vec<String>> {
        let nodes = self.shared.nodes.configured();
        if nodes.len() < 2 {
            return BTreeMap::new();
        }
        let mut requests: FuturesUnordered<_> = nodes.iter().map(|node| self.fetch_cluster_id(node)).collect();
        let mut clusters = BTreeMap::<String, Vec<String>>::new();
        while let Some(found) = requests.next().await {
            if let Some((cluster, node)) = found {
                clusters.entry(cluster).or_default().push(node);
            }
            if clusters.len() > 1 {
                break;
            }
        }
        clusters
    }

    async fn fetch_cluster_id(&self, node: &Authority) -> Option<(String, String)> {
        let end = Instant::now() + TIMEOUT;
        let headers = AttemptHeaders { key: None, user: None, token: None, timeout: TIMEOUT, forwards: false };
        let request = Call::read(IsAlive.path(), end).local().request(node, &headers).ok()?;
        let answer = self.shared.transport.send(request, end).await.ok()?;
        let (cluster, _) = answer.headers.get("raftq-index")?.to_str().ok()?.rsplit_once('.')?;
        (cluster != NONE).then(|| (cluster.to_owned(), node.to_string()))
    }
}
