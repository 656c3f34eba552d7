//! Checks that this node and its known peers belong to the same cluster.
//!
//! A data directory from another cluster opens normally, but peers then reject this node's requests, because every
//! request carries a cluster ID. A node without a leader therefore probes the nodes that it knows: the initial members
//! in its configuration, and the members in its log.
//!
//! ```text
//!   a node belongs to another cluster          reported in log, /readyz and /v1/cluster: that node may be wrong
//!   a majority of a list, to the same other    no node at these addresses will ever lead this node: it stops
//! ```
//!
//! A node that has had a leader since it started is in the right cluster, and this check never stops it.
//!
//! The opposite case is a node with an empty disk, which cannot know that it was a member. However, the other members
//! keep sending requests to its address, with their cluster ID and the disk ID that they expect. An empty node that is
//! the only initial member therefore listens for a while before it forms a cluster, and does not form one while it
//! receives such requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    fatal::FatalError,
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    rpc::message::{Envelope, RpcKind},
    status::ExpectedMember,
    storage::{ClusterId, DiskIdentity},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of election timeouts without a leader before this node probes its peers. A short time without a leader is
/// normal after startup.
const ELECTIONS_MAX: u32 = 3;
/// Setting this variable makes a debug build skip listening, because no member knows the addresses that a test
/// generates.
const SKIP_LISTEN_VARIABLE: &str = "RAFTQ_TEST_UNKNOWN_TO_ALL";
/// Members that have sent no request for this long have either stopped or removed the member that they expected.
const EXPECTATION_LIFETIME: Duration = Duration::from_secs(10);

/// Maps each peer address to the cluster of the node at that address.
type PeerClusters = BTreeMap<String, ClusterId>;

impl NodeCore {
    /// Records the intended recipient of a request, if this node belongs to no cluster and has a different disk.
    pub(crate) fn record_intended_recipient(&self, own: &DiskIdentity, envelope: &Envelope, kind: RpcKind) {
        // An invitation can refer to a disk that has since been wiped, and its cluster may not exist yet.
        if kind == RpcKind::Invite {
            return;
        }
        if let (Some(cluster), Some(disk)) = (envelope.cluster, envelope.disk) {
            self.record_expected_member(own, ExpectedMember { cluster, node: envelope.to, disk, at: Instant::now() });
        }
    }

    pub(crate) fn record_expected_member(&self, own: &DiskIdentity, member: ExpectedMember) {
        if own.cluster.is_none() && member.disk != own.disk {
            self.expected_member.send_replace(Some(member));
        }
    }

    /// Stops this node if members expect its ID with a different disk, which means that its disk was wiped.
    pub(crate) fn stop_if_wiped(&self) {
        let is_missed = self.expected_member.borrow().as_ref().is_some_and(|member| member.node == self.options.id);
        if let Some(error) = self.expected_member_error().filter(|_| is_missed) {
            self.fatal_error.set(FatalError::Wiped(error.to_string()));
        }
    }

    /// Returns the error that prevents forming a cluster, if an existing cluster expects a member at this address.
    pub(crate) fn expected_member_error(&self) -> Option<MembershipError> {
        let member = self.expected_member.borrow().clone().filter(|member| member.at.elapsed() < EXPECTATION_LIFETIME);
        let ExpectedMember { cluster, node, disk, .. } = member?;
        let problem = format!(
            "this data directory is new, but the members of cluster {cluster} expect node {node} with disk {disk} here"
        );
        if self.options.tls.keyring.active().is_some() {
            return Some(MembershipError::ExpectedMember(format!("{problem}. {}", crate::hints::REPLACE_HINT)));
        }

        let id = self.options.id;
        let peer = &self.options.peer;
        let api = &self.options.api;
        let (advice, new_id) = if id == node {
            (
                "If that disk is lost, give this node an unused ID, remove the [[member]] entries from its \
                 configuration, start it (docs/reference/manual-membership.md, `Replace a node manually`), and run",
                "NEW_ID".to_owned(),
            )
        } else {
            ("To replace that node with this node, run", id.to_string())
        };
        Some(MembershipError::ExpectedMember(format!(
            "{problem}. {advice}: raftq cluster replace {node} {new_id} --peer {peer} --api {api}"
        )))
    }

    /// Waits until a sole initial member has listened long enough. Fails if an existing cluster expects a member at
    /// this address.
    pub(crate) async fn ensure_no_member_expected(&self) -> MembershipResult<()> {
        let is_unknown = cfg!(debug_assertions) && std::env::var_os(SKIP_LISTEN_VARIABLE).is_some();
        if self.options.founders.len() == 1 && !self.options.raft.is_alone && !is_unknown {
            let mut calls = self.expected_member.subscribe();
            // A timeout means that no request arrived.
            drop(timeout_at(self.opened_at + self.options.raft.listen_time, calls.wait_for(Option::is_some)).await);
        }
        self.expected_member_error().map_or(Ok(()), Err)
    }

    /// Repeats the check until the node stops or the task is dropped.
    pub async fn watch_identity(self: Arc<Self>) {
        let mut had_leader = false;
        let mut elections_without_leader = 0;

        while !self.fatal_error.is_set() {
            sleep(Duration::from_millis(self.options.raft.timers.election_max_ms)).await;
            if self.leader().is_some() && !self.has_lost_quorum() {
                had_leader = true;
                elections_without_leader = 0;
                self.publish_problem(None);
                continue;
            }

            elections_without_leader += 1;
            if elections_without_leader >= ELECTIONS_MAX && self.is_bootstrapped() {
                self.check_identity(had_leader).await;
            }
        }
    }

    /// Publishes what keeps this node from serving requests, and logs it when it changes.
    pub(crate) fn publish_problem(&self, problem: Option<String>) {
        self.problem.send_if_modified(|known| {
            if *known == problem {
                return false;
            }
            if let Some(problem) = &problem {
                tracing::info!(%problem, "not ready");
            }
            *known = problem;
            true
        });
    }

    async fn check_identity(&self, had_leader: bool) {
        let Some(own) = self.identity().cluster else { return };
        let founders = self.initial_member_peers();
        let members = self.member_peers();
        let peer_clusters = self.probe_clusters(founders.union(&members)).await;
        let foreign: PeerClusters = peer_clusters.into_iter().filter(|(_, cluster)| *cluster != own).collect();

        let other = majority_cluster(&founders, &foreign).or_else(|| majority_cluster(&members, &foreign));
        if let Some(other) = other.filter(|_| !had_leader) {
            let path = self.options.data_dir.clone();
            self.fatal_error.set(FatalError::ClusterMismatch { path, own, other, at: addresses(&foreign, other) });
            return;
        }

        let mismatch = foreign.values().next().map(|&other| {
            format!(
                "no leader is known, and {} belongs to cluster {other} while the data of this node belongs \
                 to {own}; check data_dir and the [[member]] entries on both nodes",
                addresses(&foreign, other)
            )
        });
        let problem = match mismatch.or_else(|| self.cloned_leader_problem()) {
            Some(problem) => Some(problem),
            None => self.probe_voter_change().await.map(|change| change.to_string()),
        };
        self.publish_problem(problem);
    }

    async fn probe_clusters(&self, peers: impl Iterator<Item = &String>) -> PeerClusters {
        let probes = peers.map(|peer| async move {
            let reply = self.probe(peer, PROBE_TIMEOUT).await.ok()?;
            reply.cluster.filter(|_| reply.formed).map(|cluster| (peer.clone(), cluster))
        });
        join_all(probes).await.into_iter().flatten().collect()
    }

    fn initial_member_peers(&self) -> BTreeSet<String> {
        self.options.founders.iter().map(|founder| founder.peer.clone()).collect()
    }

    fn member_peers(&self) -> BTreeSet<String> {
        self.membership().membership().nodes().map(|(_, member)| member.peer.clone()).collect()
    }
}

/// The one cluster to which more than half of `peers` belong, if there is one.
fn majority_cluster(peers: &BTreeSet<String>, peer_clusters: &PeerClusters) -> Option<ClusterId> {
    let mut counts = BTreeMap::<ClusterId, usize>::new();
    for cluster in peers.iter().filter_map(|peer| peer_clusters.get(peer)) {
        *counts.entry(*cluster).or_default() += 1;
    }
    counts.into_iter().find(|(_, count)| *count > peers.len() / 2).map(|(cluster, _)| cluster)
}

fn addresses(peer_clusters: &PeerClusters, wanted: ClusterId) -> String {
    let peers = peer_clusters.iter().filter(|(_, cluster)| **cluster == wanted).map(|(peer, _)| peer.as_str());
    peers.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const X: ClusterId = ClusterId(7);
    const Y: ClusterId = ClusterId(8);

    fn check(peers: &[&str], peer_clusters: &[(&str, ClusterId)], expect: Option<ClusterId>) {
        let peers = peers.iter().map(ToString::to_string).collect();
        let peer_clusters = peer_clusters.iter().map(|(peer, cluster)| (peer.to_string(), *cluster)).collect();
        assert_eq!(majority_cluster(&peers, &peer_clusters), expect);
    }

    #[test]
    fn majority_of_peers_needs_more_than_half_in_one_cluster() {
        check(&["a", "b", "c"], &[("b", X), ("c", X)], Some(X));
        check(&["a", "b", "c"], &[("b", X)], None);
        check(&["a", "b", "c"], &[("b", X), ("c", Y)], None);
        check(&["a", "b", "c", "d"], &[("b", X), ("c", X)], None);
        check(&["a", "b"], &[("x", X), ("y", X)], None);
        check(&[], &[("x", X)], None);
    }
}
