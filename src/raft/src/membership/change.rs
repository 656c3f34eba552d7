//! Forms the cluster, and adds, promotes, removes and replaces members.
//!
//! Changes run one at a time, and each is committed before the next begins. A node ID belongs to one disk and is never
//! reused, because a member's Raft votes and acknowledged entries are stored on that disk.
//!
//! A change takes one entry if every majority of the old voters overlaps every majority of the new voters, as when one
//! voter is added or removed. Any other change takes two entries, the first of which is a joint configuration.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    LogIdOptionExt,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};
use tokio::{
    sync::MutexGuard,
    time::{Instant, timeout, timeout_at},
};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    options::InsecurePolicy,
    rpc::{
        message::{Envelope, Invitation, PeerRejection, ProbeReply, ProbeTarget, RemovedNotification, RpcKind},
        pool::{CallError, ConnectionKind},
    },
    status::{ExpectedMember, KnownLeader},
    storage::ClusterId,
    types::{ChangeMembers, Member, TypeConfig},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The problem that a node reports while it belongs to no cluster.
const NO_CLUSTER_MESSAGE: &str = "this node does not belong to a cluster yet; create a cluster with raftq cluster init or restore, or join a \
     cluster with raftq join (in a manual setup, raftq cluster add)";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout for the single entry that adds a learner or changes an address. Without a majority, the entry never
/// commits.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a change waits for the previous one. The leader needs less time to finish an interrupted change.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// A learner can be promoted once it completes a catch-up round within this time. As a voter, it then delays commits by
/// no more than this.
const CATCH_UP_ROUND_MAX: Duration = Duration::from_secs(1);

/// Whether a node with an unlisted ID can stand in for the initial member at its address. That is what the
/// configuration files describe after `raftq cluster replace`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacements {
    Accept,
    Reject,
}

impl NodeCore {
    /// Excludes other changes. The node's own checks hold the lock too, so a request waits for it.
    pub(crate) async fn lock_membership(&self) -> MembershipResult<MutexGuard<'_, ()>> {
        timeout(LOCK_TIMEOUT, self.membership_change.lock()).await.map_err(|_| MembershipError::Busy)
    }

    /// Bootstraps the cluster from the initial members, all of which must be reachable and pristine.
    pub async fn bootstrap(self: &Arc<Self>, if_open: InsecurePolicy) -> MembershipResult<ClusterId> {
        let _changing = self.lock_membership().await?;
        if self.is_bootstrapped() {
            return Err(MembershipError::AlreadyFormed);
        }
        if self.restore_was_interrupted() {
            return Err(MembershipError::RestoreInProgress);
        }

        let (members, pending_cluster) = self.pristine_initial_members(Replacements::Reject).await?;
        if pending_cluster.is_none() && if_open == InsecurePolicy::Reject {
            self.ensure_secure()?;
        }
        // An interrupted bootstrap resumes with the cluster ID that it chose.
        let cluster = pending_cluster.unwrap_or_else(|| ClusterId(rand::random()));

        // Every node invites the member with the lowest ID first. If two nodes bootstrap concurrently, one is therefore
        // rejected before it has changed anything.
        for (&id, member) in &members {
            if self.is_sole_founder() {
                let accepted = self.handle_invitation(Invitation { cluster }).await;
                accepted.map_err(|refusal| MembershipError::Failed(refusal.to_string()))?;
            } else {
                self.invite(id, member, Invitation { cluster }).await?;
            }
        }

        self.raft.initialize(members).await.map_err(|e| MembershipError::Failed(e.to_string()))?;
        tracing::info!(%cluster, "cluster initialized");
        Ok(cluster)
    }

    /// Runs until this node belongs to a cluster, and checks whether its disk was wiped. With `form_if_new`, the
    /// initial member with the lowest ID bootstraps the cluster.
    pub async fn wait_for_cluster(self: Arc<Self>, form_if_new: bool) {
        let lowest_id = self.options.founders.iter().map(|founder| founder.id).min();
        let should_bootstrap = form_if_new && lowest_id == Some(self.options.id);

        while !self.is_bootstrapped() && !self.fatal_error.is_set() {
            self.check_for_wiped_disk().await;
            self.stop_if_wiped();
            let problem = match self.expected_member_error() {
                Some(error) => Some(error.to_string()),
                None if should_bootstrap => {
                    let formed = self.bootstrap(InsecurePolicy::Reject).await;
                    formed.err().map(|error| format!("cannot initialize the cluster yet: {error}"))
                }
                None => Some(NO_CLUSTER_MESSAGE.to_owned()),
            };
            self.publish_problem(problem);
            tokio::time::sleep(POLL_INTERVAL * 4).await;
        }
    }

    /// Adds a new node as a learner, which gets the log but does not vote. If `id` is given, the node must have that
    /// id.
    pub async fn add_member(self: &Arc<Self>, id: Option<u64>, peer: &str) -> MembershipResult<u64> {
        let _changing = self.lock_membership().await?;
        self.ensure_leader()?;
        self.finish_previous_change().await?;
        self.add_learner(id, peer).await
    }

    /// Makes a learner a voter once it has caught up.
    pub async fn promote_learner(self: &Arc<Self>, id: u64, deadline: Instant) -> MembershipResult<()> {
        let _changing = self.lock_membership().await?;
        self.require_member(id)?;
        self.finish_previous_change().await?;
        let mut voters = self.voters();
        if !voters.insert(id) {
            return Ok(());
        }
        self.wait_for_catch_up(id, deadline).await?;
        self.ensure_quorum(voters, None).await?;
        self.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await
    }

    /// Checks that `id` can be removed: a majority of the remaining voters must be reachable.
    pub async fn check_removable(&self, id: u64) -> MembershipResult<()> {
        self.require_member(id)?;
        let mut voters = self.voters();
        if voters == BTreeSet::from([id]) {
            return Err(MembershipError::LastVoter { id });
        }
        if voters.remove(&id) { self.ensure_quorum(voters, Some(id)).await } else { Ok(()) }
    }

    /// Removes a member and notifies it. To remove itself, the leader transfers leadership and leaves the removal to
    /// the new leader. Returns a warning for the operator if output is left behind on the member.
    pub async fn remove_member(self: &Arc<Self>, id: u64, deadline: Instant) -> MembershipResult<Option<String>> {
        let _changing = self.lock_membership().await?;
        let member = self.require_member(id)?;
        self.finish_previous_change().await?;
        self.check_removable(id).await?;
        if id == self.options.id {
            self.transfer_leadership(None, deadline).await?;
            return Err(MembershipError::NotLeader { leader: self.leader() });
        }

        let left_behind = self.evacuate_outputs(id, deadline).await?;
        // Another voter may have failed while the output was copied.
        self.check_removable(id).await?;

        let ids = BTreeSet::from([id]);
        let is_voter = self.voters().contains(&id);
        let change = if is_voter { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.change_membership(change, deadline).await?;
        self.notify_removed(id, &member).await;
        Ok(left_behind)
    }

    /// Replaces a member with a new node in one change. The old member does not have to be running. A
    /// retry resumes where the previous call stopped. Returns the new node's ID and the same warning as
    /// [`Self::remove_member`].
    pub async fn replace_member(
        self: &Arc<Self>,
        old: u64,
        id: Option<u64>,
        peer: &str,
        deadline: Instant,
    ) -> MembershipResult<(u64, Option<String>)> {
        let _changing = self.lock_membership().await?;
        self.ensure_leader()?;
        self.finish_previous_change().await?;
        if id.is_some_and(|id| self.is_id_retired(old) && self.voters().contains(&id)) {
            return Ok((self.add_learner(id, peer).await?, None));
        }

        let member = self.require_member(old)?;
        let new = self.add_learner(id, peer).await?;
        // If the new node is already a voter or is the old member, the change would remove a member without adding any.
        let mut voters = self.voters();
        if new == old || voters.contains(&new) {
            return Err(MembershipError::NotPristine { id: new, peer: peer.to_owned() });
        }

        self.wait_for_catch_up(new, deadline).await?;
        let left_behind = self.evacuate_outputs(old, deadline).await?;
        let change = if voters.remove(&old) {
            voters.insert(new);
            self.ensure_quorum(voters.clone(), Some(old)).await?;
            ChangeMembers::ReplaceAllVoters(voters)
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([old]))
        };

        self.change_membership(change, deadline).await?;
        self.notify_removed(old, &member).await;
        Ok((new, left_behind))
    }

    /// Whether Raft has a membership, which means that this node permanently belongs to a cluster.
    pub fn is_bootstrapped(&self) -> bool {
        self.membership().membership().nodes().next().is_some()
    }

    pub fn voters(&self) -> BTreeSet<u64> {
        self.membership().membership().voter_ids().collect()
    }

    /// Such a node creates its cluster without the network, because behind NAT it may not reach its own address.
    fn is_sole_founder(&self) -> bool {
        matches!(&self.options.founders[..], [founder] if founder.id == self.options.id)
    }

    fn is_id_retired(&self, id: u64) -> bool {
        self.replica.current().applied.spent.contains(&id)
    }

    pub(crate) fn ensure_leader(&self) -> MembershipResult<()> {
        if self.own_leadership().is_some() {
            return Ok(());
        }
        let leader = self.leader().filter(|leader| leader.id != self.options.id);
        Err(MembershipError::NotLeader { leader })
    }

    pub(crate) fn require_member(&self, id: u64) -> MembershipResult<Member> {
        self.ensure_leader()?;
        let membership = self.membership();
        let membership = membership.membership();
        let members = || membership.nodes().map(|(&id, _)| id).collect();
        membership.get_node(&id).cloned().ok_or_else(|| MembershipError::UnknownMember { id, members: members() })
    }

    /// Returns the initial members, and the cluster ID that they were already invited to, if any. Fails if any of them
    /// is unreachable or has a membership.
    pub(crate) async fn pristine_initial_members(
        &self,
        replacements: Replacements,
    ) -> MembershipResult<(BTreeMap<u64, Member>, Option<ClusterId>)> {
        let identity = self.identity();
        let mut members = BTreeMap::new();
        let mut pending_cluster = identity.cluster;

        for founder in &self.options.founders {
            let reply = if self.is_sole_founder() {
                self.handle_probe(&self.envelope(founder.id, None))
            } else {
                self.probe_peer(&founder.peer).await?
            };

            let peer = founder.peer.clone();
            let is_replacement = replacements == Replacements::Accept
                && !members.contains_key(&reply.node)
                && self.options.founders.iter().all(|listed| listed.id != reply.node);
            if reply.node != founder.id && !is_replacement {
                return Err(MembershipError::NodeIdMismatch { peer, found: reply.node, wanted: founder.id });
            }

            let is_in_other_cluster =
                pending_cluster.zip(reply.cluster).is_some_and(|(pending, cluster)| cluster != pending);
            if reply.formed || is_in_other_cluster {
                return Err(MembershipError::NotPristine { id: reply.node, peer });
            }

            pending_cluster = pending_cluster.or(reply.cluster);
            let api = if is_replacement { reply.api } else { founder.api.clone() };
            members.insert(reply.node, Member { api, peer, disk: reply.disk });
        }

        self.ensure_no_member_expected().await?;
        match members.get(&self.options.id) {
            Some(member) if member.disk == identity.disk => Ok((members, pending_cluster)),
            Some(_) => Err(MembershipError::NodeIdMismatch {
                peer: self.options.peer.clone(),
                found: self.options.id,
                wanted: self.options.id,
            }),
            None => Err(MembershipError::NotInitialMember),
        }
    }

    async fn probe_peer(&self, peer: &str) -> MembershipResult<ProbeReply> {
        let probed = self.probe(peer, PROBE_TIMEOUT).await;
        probed.map_err(|error| unreachable(peer.to_owned(), error))
    }

    async fn invite(&self, id: u64, member: &Member, invitation: Invitation) -> MembershipResult<()> {
        self.invite_as(&self.envelope(id, Some(member.disk)), member, invitation).await
    }

    pub(crate) async fn invite_as(
        &self,
        envelope: &Envelope,
        member: &Member,
        invitation: Invitation,
    ) -> MembershipResult<()> {
        let id = envelope.to;
        let link = self.peers.link(&member.peer, ConnectionKind::Service);
        let invited: Result<(), CallError> =
            link.call(RpcKind::Invite, envelope.clone(), &invitation, PROBE_TIMEOUT).await;
        let peer = member.peer.clone();
        invited.map_err(|error| match error {
            CallError::Rejected { refusal: PeerRejection::OtherCluster, .. } => {
                MembershipError::NotPristine { id, peer }
            }
            error => unreachable(peer, error),
        })
    }

    /// Checks whether the initial members know this node's ID with another disk, which means that the disk was wiped or
    /// swapped.
    async fn check_for_wiped_disk(&self) {
        let identity = self.identity();
        for founder in self.options.founders.iter().filter(|founder| founder.id != identity.node) {
            let Ok(reply) = self.probe(&founder.peer, PROBE_TIMEOUT).await else { continue };
            let (Some(cluster), Some(disk)) = (reply.cluster, reply.your_disk) else { continue };
            self.record_expected_member(
                &identity,
                ExpectedMember { cluster, node: identity.node, disk, at: Instant::now() },
            );
        }
    }

    async fn add_learner(self: &Arc<Self>, wanted: Option<u64>, peer: &str) -> MembershipResult<u64> {
        let reply = self.probe_peer(peer).await?;
        if let Some(wanted) = wanted.filter(|wanted| *wanted != reply.node) {
            return Err(MembershipError::NodeIdMismatch { peer: peer.to_owned(), found: reply.node, wanted });
        }

        let id = reply.node;
        let identity = self.identity();
        let member = Member { api: reply.api, peer: reply.peer, disk: reply.disk };
        match self.membership().membership().get_node(&id) {
            // The caller is retrying a request whose response was lost.
            Some(known) if *known == member => return self.ensure_not_blocked(id).await.map(|()| id),
            Some(known) if known.disk == member.disk => return self.move_member(id, &known.peer, member.clone()).await,
            Some(_) => return Err(MembershipError::IdRetired { id }),
            None => {}
        }

        if self.is_id_retired(id) {
            return Err(MembershipError::IdRetired { id });
        }
        if reply.cluster.is_some() && reply.cluster != identity.cluster {
            return Err(MembershipError::NotPristine { id, peer: peer.to_owned() });
        }
        self.ensure_reachable_from(peer).await?;
        self.ensure_secure_with_member(&member)?;

        let cluster =
            identity.cluster.ok_or_else(|| MembershipError::Failed("cannot initialize the cluster".to_owned()))?;
        self.invite(id, &member, Invitation { cluster }).await?;

        let space = self.ensure_snapshot_fits(id, &member).await;
        // A learner that needs a snapshot can wait for space. One that receives the whole log would fill its disk.
        if self.metrics().purged.is_none() {
            space.clone()?;
        }
        let change = ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        self.change_membership(change, Instant::now() + ENTRY_TIMEOUT).await?;
        space.map(|()| id)
    }

    /// Rejects a new node that cannot reach this process at the leader's address.
    async fn ensure_reachable_from(&self, peer: &str) -> MembershipResult<()> {
        let own = &self.options.peer;
        let probe = self.send_hello(peer, ProbeTarget::At(own.clone())).await;
        let reason = match probe.ok().and_then(|response| response.found).map(|found| found.who) {
            Some(Err(error)) => error,
            Some(Ok(who)) if who.process != self.incarnation => format!("it reaches node {} at that address", who.node),
            Some(Ok(_)) | None => return Ok(()),
        };
        Err(MembershipError::LeaderUnreachable {
            peer: peer.to_owned(),
            leader: self.options.id,
            own: own.clone(),
            reason,
        })
    }

    /// Records the new address of a member whose disk is unchanged, and redirects this leader's connections to that
    /// address.
    async fn move_member(&self, id: u64, from: &str, member: Member) -> MembershipResult<u64> {
        tracing::info!(node = id, from, to = %member.peer, api = %member.api, "a member's address changed");
        // Raft reconnects once it has accepted the change, but the majority for that can depend on this member.
        self.peers.override_address(member.disk, &member.peer);
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        self.change_membership(change, Instant::now() + ENTRY_TIMEOUT).await?;
        Ok(id)
    }

    /// Waits until learner `id` has caught up. In each round, the learner fetches the entries that existed when the
    /// round began, and a short round means that it has caught up (Raft dissertation, 4.2.1). The number of missing
    /// entries would be a poor measure, because entries vary in size and a snapshot may be needed first.
    pub(crate) async fn wait_for_catch_up(&self, id: u64, deadline: Instant) -> MembershipResult<()> {
        loop {
            let started_at = Instant::now();
            let last = self.metrics().last_log_index;
            while self.match_index(id) < last {
                self.pause_catch_up(id, deadline).await?;
            }
            // A node that caught up may have died since.
            if started_at.elapsed() <= CATCH_UP_ROUND_MAX && self.is_responsive(id).await {
                return Ok(());
            }
            self.pause_catch_up(id, deadline).await?;
        }
    }

    async fn pause_catch_up(&self, id: u64, deadline: Instant) -> MembershipResult<()> {
        self.ensure_leader()?;
        self.ensure_not_blocked(id).await?;
        if Instant::now() >= deadline {
            return Err(MembershipError::Behind { id });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }

    /// The last entry that `id` is known to have. Only the leader knows it.
    pub(crate) fn match_index(&self, id: u64) -> Option<u64> {
        let metrics = self.metrics();
        if id == self.options.id {
            return metrics.last_log_index;
        }
        metrics.replication.as_ref()?.get(&id)?.index()
    }

    async fn change_membership(&self, change: ChangeMembers, deadline: Instant) -> MembershipResult<()> {
        // A leader that has replaced itself remains the leader briefly, but Raft does not expect it to propose a
        // change.
        if self.membership().membership().get_node(&self.options.id).is_none() {
            return Err(MembershipError::NotLeader { leader: None });
        }
        self.wait_before_adding_voters(&change, deadline).await?;
        let changing = timeout_at(deadline, self.write_membership(change)).await;
        self.map_write_result(changing.map_err(|_| MembershipError::Deadline("the change was not confirmed"))?)
    }

    /// Passes a change to Raft, and waits until it is applied. The caller is responsible for the timeout.
    pub(super) async fn write_membership(&self, change: ChangeMembers) -> RaftWriteResult {
        loop {
            match self.raft.change_membership(change.clone(), false).await {
                // A new leader must first commit an entry, which rules out any change that its predecessor had begun.
                Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(
                    ChangeMembershipError::UncommittedLeaderLog(_),
                ))) => tokio::time::sleep(POLL_INTERVAL).await,
                outcome => return outcome,
            }
        }
    }

    fn map_write_result(&self, outcome: RaftWriteResult) -> MembershipResult<()> {
        match outcome {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id.zip(forward.leader_node).map(|(id, member)| KnownLeader { id, member });
                Err(MembershipError::NotLeader { leader })
            }
            // An earlier change has not finished: its caller gave up, or an earlier leader began it.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)))) => {
                Err(self.voter_change().map_or(MembershipError::Busy, MembershipError::Unfinished))
            }
            // Another leader may still commit the entry.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(MembershipError::Deadline("the leader changed before the change was confirmed"))
            }
            Err(error) => Err(MembershipError::Failed(error.to_string())),
        }
    }

    pub(crate) async fn notify_removed(&self, id: u64, member: &Member) {
        let membership = self.membership().log_id().map_or(0, |log_id| log_id.index);
        let notified: Result<(), _> =
            self.call_member((id, member), RpcKind::Removed, &RemovedNotification { membership }, PROBE_TIMEOUT).await;
        if let Err(error) = notified {
            tracing::info!(node = id, %error, "cannot notify the removed node; it will learn of the removal when it requests votes");
        }
    }
}

type RaftWriteResult = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn unreachable(peer: String, error: CallError) -> MembershipError {
    let reason = match error {
        CallError::Unreachable { reason, .. } => reason,
        error => error.to_string(),
    };
    MembershipError::Unreachable { peer, reason }
}
