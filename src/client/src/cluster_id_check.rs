//! Checks that all nodes in a client's list belong to one cluster. A client uses any node that responds, so with two
//! clusters in the list it could submit jobs to either.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use raftq_api::endpoints::{Endpoint, IsAlive};
use raftq_common::net::Authority;
use tokio::time::Instant;

use super::{
    Client,
    call::{AttemptHeaders, Call},
    cluster_guard::{RequestPurpose, formed_cluster_of},
};

const TIMEOUT: Duration = Duration::from_secs(1);

impl Client {
    /// Groups the configured nodes by cluster, skipping nodes that do not respond. Returns as soon as two clusters are
    /// found.
    pub async fn clusters(&self) -> BTreeMap<String, Vec<String>> {
        let nodes = self.shared.nodes.configured();
        if nodes.len() < 2 {
            return BTreeMap::new();
        }

        let end = Instant::now() + TIMEOUT;
        let mut requests: FuturesUnordered<_> = nodes.iter().map(|node| self.fetch_cluster_id(node, end)).collect();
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

    /// Declares that the client's CA belongs to one cluster. The client then follows a restore at any member's address.
    #[doc(hidden)]
    pub fn trust_members(&self) {
        self.shared.guard.trust_members();
    }

    /// Finds out which of the learned addresses lead to this client's cluster.
    #[doc(hidden)]
    pub async fn confirm_members(&self, end: Instant) {
        let mut unconfirmed = self.shared.nodes.known();
        unconfirmed.retain(|node| !self.shared.guard.is_confirmed(node));
        join_all(unconfirmed.iter().map(|node| self.fetch_cluster_id(node, end))).await;
    }

    /// Like [`Client::known_servers`], but omits the learned addresses at which this cluster has not responded. Use this
    /// list for another process, which trusts every address that it is given.
    #[doc(hidden)]
    pub fn confirmed_servers(&self) -> String {
        let scheme = self.shared.security.scheme();
        let confirmed = self.shared.nodes.known().into_iter().filter(|node| self.shared.guard.is_confirmed(node));
        confirmed.map(|node| format!("{scheme}{node}")).collect::<Vec<_>>().join(",")
    }

    async fn fetch_cluster_id(&self, node: &Authority, end: Instant) -> Option<(String, String)> {
        let headers = AttemptHeaders { key: None, user: None, token: None, timeout: TIMEOUT, forwards: false };
        let request = Call::read(IsAlive.path(), end).local().request(node, &headers).ok()?;
        let answer = self.shared.send_for(RequestPurpose::Probe, node, request, end).await.ok()?;
        Some((formed_cluster_of(&answer.headers)?.to_owned(), node.to_string()))
    }
}
