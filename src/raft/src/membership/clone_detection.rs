//! Exchanges process information between nodes to detect cloned, moved and recovered members.
//!
//! Every request identifies a node, its disk and its cluster, but a clone of a node's machine has the same three IDs.
//! If both ran, the node would vote twice. Each process therefore picks an incarnation number at startup. A node checks
//! which process responds at its own addresses, and has the members check which process they reach there:
//!
//! ```text
//!   this process                            all is well
//!   another process with this node's disk   one of the two is a forgotten copy. This is the one that members don't reach: it stops
//!   nobody, or another node                 reported in /v1/cluster and /v1/health
//! ```
//!
//! A member that responds at a different address than the one in the membership has moved. Each node switches to the
//! new address immediately, and the leader updates the membership. Otherwise, two healthy nodes might never find each
//! other. If all addresses have changed, no member knows where to look, so a node without a leader also greets the
//! members in its configuration.
//!
//! A member that responds with its known disk but another cluster ID was recovered. Its former peers stop when they
//! learn this ([`super::fence`]).
//!
//! Members with shorter election timeouts elect a new leader earlier than this node would, so a leader bases its lease
//! on the shortest timeout (`PeerIdentityState::leader_lease_ms`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::future::join_all;
use openraft::LogIdOptionExt;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    fatal::FatalError,
    membership::insecure_guard::is_loopback,
    node_core::NodeCore,
    options::Timers,
    proposal::admission::DiskState,
    rpc::{
        message::{HelloReply, HelloRequest, ProbeResult, ProbeTarget, ProcessIdentity, RpcKind},
        pool::{CallError, ConnectionKind},
    },
    types::Member,
};
use raftq_common::os::disk::usable_disk_space;

/// How often a node introduces itself: without a leader, as leader, and as follower.
const LEADERLESS_INTERVAL: Duration = Duration::from_millis(100);
const LEADER_INTERVAL: Duration = Duration::from_secs(1);
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(5);
/// Longer than the connection timeout, because the peer also probes an address before it responds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long a clone that is the leader waits for the leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Members still regard a node's previous process as their leader for a while after that process has exited.
const CLONED_LEADER_GRACE: Duration = Duration::from_secs(10);

impl NodeCore {
    /// Repeats the introductions until the node stops or the task is dropped.
    pub async fn run_hello_loop(self: Arc<Self>) {
        if self.options.raft.is_alone {
            return;
        }

        let mut leadership = self.leadership.subscribe();
        while !self.fatal_error.is_set() {
            if self.is_bootstrapped() {
                self.run_hello_round().await;
            }

            let pause = match self.leader() {
                None => LEADERLESS_INTERVAL,
                Some(leader) if leader.id == self.options.id => LEADER_INTERVAL,
                Some(_) => FOLLOWER_INTERVAL,
            };
            // A timeout means that leadership has not changed.
            drop(timeout(pause, leadership.changed()).await);
            // Leadership changes arrive in bursts.
            sleep(LEADERLESS_INTERVAL).await;
        }
    }

    /// How long this node can assume that it is the leader after an acknowledgment from a majority.
    pub(crate) fn leader_lease_ms(&self) -> u64 {
        self.peer_identities.lock().leader_lease_ms(self.options.raft.timers, &self.voters())
    }

    /// Whether some members expect more frequent heartbeats than this node is configured to send.
    pub(crate) fn has_member_with_shorter_timers(&self) -> bool {
        self.leader_lease_ms() < self.options.raft.timers.election_max_ms
    }

    /// Warnings for the operator about the nodes' configuration. Only a leader regularly queries all members.
    pub(crate) fn config_warnings(&self) -> Vec<String> {
        self.peer_identities.lock().remarks.clone()
    }

    /// Explains why this node has no leader, if the members follow another process that has this node's disk.
    pub(crate) fn cloned_leader_problem(&self) -> Option<String> {
        let elsewhere = self.peer_identities.lock().leads_elsewhere.clone();
        let (_, from) = elsewhere.filter(|(since, _)| since.elapsed() >= CLONED_LEADER_GRACE)?;
        let id = self.options.id;
        Some(format!(
            "the other members follow a copy of this node, which runs at {from}; stop that copy and delete its \
             data, or both will act as node {id} (docs/operations/runbooks.md, `A duplicate node is running`)"
        ))
    }

    /// Handles an introduction from another node.
    pub(crate) async fn handle_hello(&self, HelloRequest { sender, target }: HelloRequest) -> HelloReply {
        let found = match target {
            ProbeTarget::Nowhere => None,
            ProbeTarget::At(address) => Some(self.probe_address(address, None).await),
            ProbeTarget::ForSender => {
                self.record_peer_identity(&sender).await;
                let member = self.other_member(&sender);
                let membership = self.membership().log_id().index();
                futures::future::OptionFuture::from(member.map(|member| self.probe_address(member.peer, membership)))
                    .await
            }
        };

        let leader_address = self.leader_address.lock().map(|at| at.to_string());
        let leader = self.leader().map(|leader| leader.id).filter(|id| *id != self.options.id).zip(leader_address);
        HelloReply { receiver: self.process_identity(), found, leader }
    }

    async fn probe_address(&self, address: String, membership: Option<u64>) -> ProbeResult {
        let who = match timeout(PROBE_TIMEOUT, self.send_hello(&address, ProbeTarget::Nowhere)).await {
            Ok(Ok(reply)) => Ok(reply.receiver),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("{address} did not respond")),
        };
        ProbeResult { address, membership, who }
    }

    /// Introduces this node to `peer`, which reports the process that it finds at the address that `target` selects.
    pub(crate) async fn send_hello(&self, peer: &str, target: ProbeTarget) -> Result<HelloReply, CallError> {
        let request = HelloRequest { sender: self.process_identity(), target };
        let link = self.peers.link(peer, ConnectionKind::Service);
        link.call(RpcKind::Introduce, self.envelope(0, None), &request, RESPONSE_TIMEOUT).await
    }

    fn process_identity(&self) -> ProcessIdentity {
        let identity = self.identity();
        ProcessIdentity {
            node: identity.node,
            disk: identity.disk,
            cluster: identity.cluster,
            process: self.incarnation,
            api: self.options.api.clone(),
            peer: self.options.peer.clone(),
            timers: self.options.raft.timers,
            files_left: usable_disk_space(self.data.path()).ok().and_then(|disk| disk.files_left),
        }
    }

    /// The membership record of `identity`, if `identity` is another member of this cluster.
    fn other_member(&self, identity: &ProcessIdentity) -> Option<Member> {
        let membership = self.membership();
        let member = membership.membership().get_node(&identity.node)?;
        let is_other_member = identity.node != self.options.id
            && member.disk == identity.disk
            && identity.cluster == self.identity().cluster;
        is_other_member.then(|| member.clone())
    }

    /// Records a member's process, and switches to its new address if it has moved.
    async fn record_peer_identity(&self, identity: &ProcessIdentity) {
        let Some(member) = self.other_member(identity) else { return };
        self.peer_identities.lock().members.insert(identity.node, identity.clone());
        let is_followed = self.peers.address_override(member.disk).as_ref() == Some(&identity.peer);
        if member.peer != identity.peer && !is_followed && self.has_moved(&member, identity).await {
            tracing::info!(node = identity.node, from = %member.peer, to = %identity.peer, "a member's address changed");
            self.peers.override_address(member.disk, &identity.peer);
        }
    }

    /// Whether the process responds at its new address, and no other process with the same disk responds at the old
    /// address.
    async fn has_moved(&self, member: &Member, identity: &ProcessIdentity) -> bool {
        let (old, new) = tokio::join!(
            self.probe_address(member.peer.clone(), None),
            self.probe_address(identity.peer.clone(), None)
        );
        let stays = old.who.is_ok_and(|old| old.disk == identity.disk && old.process != identity.process);
        !stays && new.who.is_ok_and(|new| new.process == identity.process)
    }

    async fn run_hello_round(self: &Arc<Self>) {
        let is_leader = self.own_leadership().is_some();
        let result = match self.probe_own_addresses().await {
            Ok(()) if is_leader => self.send_hello_to_members().await,
            Ok(()) if self.leader().is_none() => {
                tokio::join!(self.send_hello_to_members(), self.send_hello_to_configured_members()).0
            }
            probed => probed.map(|()| Vec::new()),
        };
        let mut remarks = match result {
            Ok(remarks) => remarks,
            Err(clone_address) => return self.stop_for_clone(clone_address).await,
        };

        if is_leader {
            self.update_moved_addresses().await;
            remarks.extend(self.timer_mismatch_warning());
            remarks.extend(self.loopback_warnings());
            remarks.extend(self.low_inode_warnings());
            remarks.extend(self.memory_warnings().await);
        }

        let known = std::mem::replace(&mut self.peer_identities.lock().remarks, remarks.clone());
        for remark in remarks.iter().filter(|remark| is_leader && !known.contains(remark)) {
            tracing::warn!("{remark}");
        }
    }

    /// Introduces this node to all members and returns warnings. The error is the address of a clone of this node.
    async fn send_hello_to_members(&self) -> Result<Vec<String>, String> {
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let calls = others.map(|(&id, member)| async move {
            let peer = self.peers.address_override(member.disk).unwrap_or_else(|| member.peer.clone());
            let reply = self.send_hello(&peer, ProbeTarget::ForSender).await.ok()?;
            // Do not wait for slower members: the old majority could elect a leader during that time.
            self.stop_if_superseded(&reply.receiver).await;
            self.stop_if_restored(&peer, &reply.receiver).await;
            Some((id, reply))
        });
        let replies: Vec<(u64, HelloReply)> = join_all(calls).await.into_iter().flatten().collect();

        let mut leaders = replies.iter().filter_map(|(_, reply)| reply.leader.as_ref());
        self.record_cloned_leader(leaders.find(|(id, _)| *id == self.options.id).map(|(_, at)| at.clone()));

        let mut remarks = Vec::new();
        for (id, reply) in replies {
            self.record_peer_identity(&reply.receiver).await;
            remarks.extend(self.evaluate_probe(id, reply.found)?);
        }
        Ok(remarks)
    }

    /// Introduces this node at the configured addresses that the membership does not have. A process that responds there
    /// counts only if it has a member's ID and disk, and this cluster's ID.
    async fn send_hello_to_configured_members(&self) {
        let membership = self.membership();
        let is_recorded =
            |id: u64, peer: &str| membership.membership().get_node(&id).is_some_and(|member| member.peer == peer);
        let founders = self.options.founders.iter();
        let moved = founders.filter(|founder| founder.id != self.options.id && !is_recorded(founder.id, &founder.peer));
        let calls = moved.map(|founder| async move {
            if let Ok(reply) = self.send_hello(&founder.peer, ProbeTarget::Nowhere).await {
                self.record_peer_identity(&reply.receiver).await;
            }
        });
        join_all(calls).await;
    }

    fn record_cloned_leader(&self, at: Option<String>) {
        let at = at.filter(|_| self.own_leadership().is_none());
        let known = &mut self.peer_identities.lock().leads_elsewhere;
        *known = at.map(|at| (known.as_ref().map_or_else(Instant::now, |(since, _)| *since), at));
    }

    /// Probes this node's recorded and configured peer addresses. The error is the address of a clone of this node.
    async fn probe_own_addresses(&self) -> Result<(), String> {
        let listed = self.membership().membership().get_node(&self.options.id).map(|member| member.peer.clone());
        let addresses: BTreeSet<String> = listed.into_iter().chain([self.options.peer.clone()]).collect();

        for address in addresses {
            // A node cannot always reach its own external address, so a failure proves nothing.
            let reply = timeout(PROBE_TIMEOUT, self.send_hello(&address, ProbeTarget::Nowhere)).await;
            if matches!(reply, Ok(Ok(reply)) if self.is_clone(&reply.receiver)) {
                return Err(address);
            }
        }
        Ok(())
    }

    /// Evaluates what member `id` found at this node's address, and returns a warning if needed. The error is the
    /// address of a clone of this node.
    fn evaluate_probe(&self, id: u64, found: Option<ProbeResult>) -> Result<Option<String>, String> {
        let Some(found) = found else { return Ok(None) };
        // A lagging member may still have the address from before a move.
        let is_current = found.membership >= self.membership().log_id().index();
        let own = self.options.id;
        match &found.who {
            _ if !is_current => Ok(None),
            Ok(identity) if self.is_clone(identity) => Err(found.address),
            Ok(identity) if identity.disk == self.identity().disk => Ok(None),
            Ok(identity) => Ok(Some(format!(
                "node {id} expects node {own} at {}, but reaches node {} there",
                found.address, identity.node
            ))),
            Err(error) => Ok(Some(format!("node {id} cannot reach node {own} at {}: {error}", found.address))),
        }
    }

    /// Whether this is another process that has the disk of this node.
    fn is_clone(&self, identity: &ProcessIdentity) -> bool {
        let own = self.identity();
        identity.disk == own.disk && identity.cluster == own.cluster && identity.process != self.incarnation
    }

    /// Stops this node because the members reach another process with its disk. A leader transfers leadership first, so
    /// that the entries that a majority has acknowledged are not lost.
    async fn stop_for_clone(&self, at: String) {
        self.raft.runtime_config().elect(false);
        if self.own_leadership().is_some() {
            let handed = self.transfer_leadership(None, Instant::now() + TRANSFER_TIMEOUT).await;
            if let Err(error) = handed {
                tracing::warn!(%error, "cannot transfer leadership");
            }
        }
        self.fatal_error.set(FatalError::Cloned {
            node: self.options.id,
            at,
            path: self.options.data_dir.clone(),
            peer: self.options.peer.clone(),
            api: self.options.api.clone(),
        });
    }

    /// Records the new addresses of members that have moved, including this leader.
    async fn update_moved_addresses(self: &Arc<Self>) {
        let membership = self.membership();
        let known = self.peer_identities.lock().members.clone();
        for (&id, member) in membership.membership().nodes() {
            let own = self.process_identity();
            let identity = if id == self.options.id { Some(&own) } else { known.get(&id) };
            let Some(identity) = identity.filter(|identity| identity.disk == member.disk) else { continue };

            let is_recorded = (&identity.api, &identity.peer) == (&member.api, &member.peer);
            if is_recorded
                || !self.has_moved(member, identity).await
                || !self.is_reachable_by_all(id, &identity.peer).await
            {
                continue;
            }
            if let Err(error) = self.add_member(Some(id), &identity.peer).await {
                tracing::info!(node = id, %error, "cannot record a member's new address yet");
            }
        }
    }

    /// Whether every responding member can reach member `id` at its new address.
    async fn is_reachable_by_all(&self, id: u64, peer: &str) -> bool {
        let membership = self.membership();
        let others = membership.membership().nodes().filter(|(other, _)| **other != id && **other != self.options.id);
        let calls = others.map(|(_, member)| async move {
            let found = self.send_hello(&member.peer, ProbeTarget::At(peer.to_owned())).await.ok()?.found?;
            Some(found.who.is_ok_and(|identity| identity.node == id))
        });
        join_all(calls).await.into_iter().flatten().all(|is_reached| is_reached)
    }

    fn timer_mismatch_warning(&self) -> Option<String> {
        let own = self.options.raft.timers;
        let (other, other_timers) = self.peer_identities.lock().find_timer_mismatch(own, &self.voters())?;
        let text = |Timers { heartbeat_ms, election_min_ms, election_max_ms }| {
            format!("heartbeat_ms {heartbeat_ms}, election_min_ms {election_min_ms}, election_max_ms {election_max_ms}")
        };
        Some(format!(
            "the members' Raft timeouts differ, which can cause unnecessary elections: node {} has {}, node {other} \
             has {}; use the same [raft] settings on all nodes",
            self.options.id,
            text(own),
            text(other_timers)
        ))
    }

    /// Warnings about loopback addresses in a cluster that spans several machines.
    fn loopback_warnings(&self) -> Vec<String> {
        let membership = self.membership();
        let members = || membership.membership().nodes();
        if members().all(|(_, member)| is_loopback(&member.peer)) {
            return Vec::new();
        }
        let warning_for = |(id, member): (&u64, &Member)| {
            let address = [&member.peer, &member.api].into_iter().find(|address| is_loopback(address))?;
            Some(format!(
                "node {id} advertises the loopback address {address}; set api and peer of that node to an address \
                 that the other nodes can reach, and restart it"
            ))
        };
        members().filter_map(warning_for).collect()
    }

    /// Warnings about members that are running out of inodes, regardless of how many bytes are free.
    fn low_inode_warnings(&self) -> Vec<String> {
        let members = self.peer_identities.lock().members.clone();
        let disks = self.disks.borrow().clone();
        let is_low = |id: u64| disks.get(&id).is_some_and(|disk| disk.state() != DiskState::Sufficient);
        let all = members.into_values().chain([self.process_identity()]).filter(|identity| is_low(identity.node));
        let file_budgets = all.filter_map(|identity| Some((identity.node, identity.files_left?)));
        file_budgets
            .map(|(node, files_left)| {
                format!("the disk of node {node} has only {files_left} free inodes (`df -i`); delete some files")
            })
            .collect()
    }
}
