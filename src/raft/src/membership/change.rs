//! Forms the cluster, and adds, promotes, removes and replaces members.
//!
//! Changes run one at a time, and each is committed before the next begins. A node ID belongs to one disk and is never
//! reused, because a member's Raft votes and acknowledged entries are stored on that disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    ChangeMembers, LogIdOptionExt,
    errors::{ChangeMembershipError, ClientWriteError, RaftError},
    raft::ClientWriteResponse,
};
use tokio::time::{Instant, timeout_at};

use crate::{
    membership::error::{MembershipError, Outcome},
    node_core::NodeCore,
    options::IfOpen,
    rpc::{
        message::{Envelope, Invitation, Look, PeerRefusal, ProbeReply, Removed, Topic},
        pool::{CallError, Purpose},
    },
    status::{ExpectedMember, Leader},
    storage::ClusterId,
    types::{Member, TypeConfig},
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The problem that a node reports while it belongs to no cluster.
const UNFORMED: &str = "this node belongs to no cluster yet; form one with raftq cluster init or restore, or add it to one with raftq cluster add";
const POLL: Duration = Duration::from_millis(50);
/// The timeout for the single entry that adds a learner or changes an address. Without a majority, the entry never
/// commits.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(5);
/// A learner can be promoted once it completes a catch-up round within this time. As a voter, it then delays commits by
/// no more than this.
const ROUND_MAX: Duration = Duration::from_secs(1);

impl NodeCore {
    /// Bootstraps the cluster from the initial members, all of which must be reachable and pristine.
    pub async fn form(self: &Arc<Self>, if_open: IfOpen) -> Outcome<ClusterId> {
        let _changing = self.changing.try_lock().map_err(|_| MembershipError::Busy)?;
        if self.is_formed() {
            return Err(MembershipError::AlreadyFormed);
        }
        if self.restore_was_interrupted() {
            return Err(MembershipError::RestoreBegun);
        }
        let (members, begun) = self.unformed_founders().await?;
        if begun.is_none() && if_open == IfOpen::Refuse {
            self.must_be_closed()?;
        }
        // An interrupted bootstrap resumes with the cluster ID that it chose.
        let cluster = begun.unwrap_or_else(|| ClusterId(rand::random()));
        // Every node invites the member with the lowest ID first. If two nodes bootstrap concurrently, one is therefore
        // rejected before it has changed anything.
        for (&id, member) in &members {
            self.invite(id, member, Invitation { cluster }).await?;
        }
        self.raft.initialize(members).await.map_err(|e| MembershipError::Failed(e.to_string()))?;
        tracing::info!(%cluster, "cluster formed");
        Ok(cluster)
    }

    /// Runs until this node belongs to a cluster, and checks whether its disk was wiped. With `form_if_new`, the
    /// initial member with the lowest ID bootstraps the cluster.
    pub async fn wait_for_cluster(self: Arc<Self>, form_if_new: bool) {
        let lowest = self.options.founders.iter().map(|founder| founder.id).min();
        let forms = form_if_new && lowest == Some(self.options.id);
        while !self.is_formed() && !self.stop.is_set() {
            self.look_for_old_self().await;
            self.stop_if_wiped();
            let problem = match self.other_member_expected() {
                Some(error) => Some(error.to_string()),
                None if forms => {
                    let formed = self.form(IfOpen::Refuse).await;
                    formed.err().map(|error| format!("the cluster is not formed yet: {error}"))
                }
                None => Some(UNFORMED.to_owned()),
            };
            self.publish_problem(problem);
            tokio::time::sleep(POLL * 4).await;
        }
    }

    /// Adds a new node as a learner, which gets the log but does not vote. If `id` is given, the node must have that
    /// id.
    pub async fn add(self: &Arc<Self>, id: Option<u64>, peer: &str) -> Outcome<u64> {
        let _changing = self.changing.try_lock().map_err(|_| MembershipError::Busy)?;
        self.must_lead()?;
        self.finish_previous_change().await?;
        self.add_learner(id, peer).await
    }

    /// Makes a learner a voter once it has caught up.
    pub async fn promote(self: &Arc<Self>, id: u64, deadline: Instant) -> Outcome<()> {
        let _changing = self.changing.try_lock().map_err(|_| MembershipError::Busy)?;
        self.must_know(id)?;
        self.finish_previous_change().await?;
        let mut voters = self.voters();
        if !voters.insert(id) {
            return Ok(());
        }
        self.caught_up(id, deadline).await?;
        self.must_have_majority(voters, None).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([id])), deadline).await
    }

    /// Checks that `id` can be removed: a majority of the remaining voters must be reachable.
    pub async fn can_remove(&self, id: u64) -> Outcome<()> {
        self.must_know(id)?;
        let mut voters = self.voters();
        if voters == BTreeSet::from([id]) {
            return Err(MembershipError::LastVoter { id });
        }
        match voters.remove(&id) {
            true => self.must_have_majority(voters, Some(id)).await,
            false => Ok(()),
        }
    }

    /// Removes a member and notifies it. To remove itself, the leader transfers leadership and leaves the removal to
    /// the new leader. Returns a warning for the operator if output is left behind on the member.
    pub async fn remove(self: &Arc<Self>, id: u64, deadline: Instant) -> Outcome<Option<String>> {
        let _changing = self.changing.try_lock().map_err(|_| MembershipError::Busy)?;
        let member = self.must_know(id)?;
        self.finish_previous_change().await?;
        self.can_remove(id).await?;
        if id == self.options.id {
            self.hand_over(None, deadline).await?;
            return Err(MembershipError::NotLeader { leader: self.leader() });
        }
        let left_behind = self.save_outputs(id, deadline).await?;
        // Another voter may have failed while the output was copied.
        self.can_remove(id).await?;
        let ids = BTreeSet::from([id]);
        let votes = self.voters().contains(&id);
        let change = if votes { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
        self.change(change, deadline).await?;
        self.tell_removed(id, &member).await;
        Ok(left_behind)
    }

    /// Replaces a member with a new node in one joint consensus change. The old member does not have to be running. A
    /// retry resumes where the previous call stopped. Returns the new node's ID and the same warning as
    /// [`Self::remove`].
    pub async fn replace(
        self: &Arc<Self>,
        old: u64,
        id: Option<u64>,
        peer: &str,
        deadline: Instant,
    ) -> Outcome<(u64, Option<String>)> {
        let _changing = self.changing.try_lock().map_err(|_| MembershipError::Busy)?;
        self.must_lead()?;
        self.finish_previous_change().await?;
        if id.is_some_and(|id| self.is_spent(old) && self.voters().contains(&id)) {
            return Ok((self.add_learner(id, peer).await?, None));
        }
        let member = self.must_know(old)?;
        let new = self.add_learner(id, peer).await?;
        // If the new node is already a voter or is the old member, the change would remove a member without adding any.
        let mut voters = self.voters();
        if new == old || voters.contains(&new) {
            return Err(MembershipError::NotPristine { id: new, peer: peer.to_owned() });
        }
        self.caught_up(new, deadline).await?;
        let left_behind = self.save_outputs(old, deadline).await?;
        let change = if voters.remove(&old) {
            voters.insert(new);
            self.must_have_majority(voters.clone(), Some(old)).await?;
            ChangeMembers::ReplaceAllVoters(voters)
        } else {
            ChangeMembers::RemoveNodes(BTreeSet::from([old]))
        };
        self.change(change, deadline).await?;
        self.tell_removed(old, &member).await;
        Ok((new, left_behind))
    }

    /// Whether Raft has a membership, which means that this node permanently belongs to a cluster.
    pub fn is_formed(&self) -> bool {
        self.membership().membership().nodes().next().is_some()
    }

    pub fn voters(&self) -> BTreeSet<u64> {
        self.membership().membership().voter_ids().collect()
    }

    fn is_spent(&self, id: u64) -> bool {
        self.replica.current().applied.spent.contains(&id)
    }

    pub(crate) fn must_lead(&self) -> Outcome<()> {
        if self.leading().is_some() {
            return Ok(());
        }
        let leader = self.leader().filter(|leader| leader.id != self.options.id);
        Err(MembershipError::NotLeader { leader })
    }

    pub(crate) fn must_know(&self, id: u64) -> Outcome<Member> {
        self.must_lead()?;
        let membership = self.membership();
        let membership = membership.membership();
        let members = || membership.nodes().map(|(&id, _)| id).collect();
        membership.get_node(&id).cloned().ok_or_else(|| MembershipError::Unknown { id, members: members() })
    }

    /// Returns the initial members, and the cluster ID that they were already invited to, if any. Fails if any of them
    /// is unreachable or has a membership.
    pub(crate) async fn unformed_founders(&self) -> Outcome<(BTreeMap<u64, Member>, Option<ClusterId>)> {
        let own = self.identity();
        let (mut members, mut begun) = (BTreeMap::new(), own.cluster);
        for founder in &self.options.founders {
            let reply = self.probe_peer(&founder.peer).await?;
            let peer = founder.peer.clone();
            if reply.node != founder.id {
                return Err(MembershipError::OtherNode { peer, found: reply.node, wanted: founder.id });
            }
            if reply.formed || begun.is_some_and(|begun| reply.cluster.is_some_and(|cluster| cluster != begun)) {
                return Err(MembershipError::NotPristine { id: founder.id, peer });
            }
            begun = begun.or(reply.cluster);
            members.insert(founder.id, Member { api: founder.api.clone(), peer, disk: reply.disk });
        }
        self.must_not_be_expected().await?;
        match members.get(&self.options.id) {
            Some(member) if member.disk == own.disk => Ok((members, begun)),
            Some(_) => Err(MembershipError::OtherNode {
                peer: self.options.peer.clone(),
                found: self.options.id,
                wanted: self.options.id,
            }),
            None => Err(MembershipError::NotFounder),
        }
    }

    async fn probe_peer(&self, peer: &str) -> Outcome<ProbeReply> {
        let probed = self.probe(peer, PROBE_TIMEOUT).await;
        probed.map_err(|error| unreachable(peer.to_owned(), error))
    }

    async fn invite(&self, id: u64, member: &Member, invitation: Invitation) -> Outcome<()> {
        self.invite_as(&self.envelope(id, Some(member.disk)), member, invitation).await
    }

    pub(crate) async fn invite_as(&self, envelope: &Envelope, member: &Member, invitation: Invitation) -> Outcome<()> {
        let (id, line) = (envelope.to, self.peers.line(&member.peer, Purpose::Service));
        let invited: Result<(), CallError> =
            line.call(Topic::Invite, envelope.clone(), &invitation, PROBE_TIMEOUT).await;
        let peer = member.peer.clone();
        invited.map_err(|error| match error {
            CallError::Refused { refusal: PeerRefusal::OtherCluster, .. } => MembershipError::NotPristine { id, peer },
            error => unreachable(peer, error),
        })
    }

    /// Checks whether the initial members know this node's ID with another disk, which means that the disk was wiped or
    /// swapped.
    async fn look_for_old_self(&self) {
        let own = self.identity();
        for founder in self.options.founders.iter().filter(|founder| founder.id != own.node) {
            let Ok(reply) = self.probe(&founder.peer, PROBE_TIMEOUT).await else { continue };
            let (Some(cluster), Some(disk)) = (reply.cluster, reply.your_disk) else { continue };
            self.note_expected_member(&own, ExpectedMember { cluster, node: own.node, disk, at: Instant::now() });
        }
    }

    async fn add_learner(self: &Arc<Self>, wanted: Option<u64>, peer: &str) -> Outcome<u64> {
        let reply = self.probe_peer(peer).await?;
        if let Some(wanted) = wanted.filter(|wanted| *wanted != reply.node) {
            return Err(MembershipError::OtherNode { peer: peer.to_owned(), found: reply.node, wanted });
        }
        let (id, own) = (reply.node, self.identity());
        let member = Member { api: reply.api, peer: reply.peer, disk: reply.disk };
        match self.membership().membership().get_node(&id) {
            // The caller is retrying a request whose response was lost.
            Some(known) if *known == member => return Ok(id),
            Some(known) if known.disk == member.disk => return self.move_member(id, &known.peer, member.clone()).await,
            Some(_) => return Err(MembershipError::IdSpent { id }),
            None => {}
        }
        if self.is_spent(id) {
            return Err(MembershipError::IdSpent { id });
        }
        if reply.cluster.is_some() && reply.cluster != own.cluster {
            return Err(MembershipError::NotPristine { id, peer: peer.to_owned() });
        }
        self.must_be_reached_from(peer).await?;
        self.must_stay_closed_with(&member)?;
        let cluster = own.cluster.ok_or_else(|| MembershipError::Failed("no cluster is formed".to_owned()))?;
        self.invite(id, &member, Invitation { cluster }).await?;
        let change = ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        self.change(change, Instant::now() + ENTRY_TIMEOUT).await?;
        Ok(id)
    }

    /// Rejects a new node that cannot reach this process at the leader's address. Older versions cannot run this check
    /// and are accepted.
    async fn must_be_reached_from(&self, peer: &str) -> Outcome<()> {
        let own = &self.options.peer;
        let looked = self.introduce(peer, Look::At(own.clone())).await;
        let reason = match looked.ok().and_then(|answer| answer.found).map(|found| found.who) {
            Some(Err(error)) => error,
            Some(Ok(who)) if who.process != self.incarnation => format!("it reaches node {} there", who.node),
            Some(Ok(_)) | None => return Ok(()),
        };
        Err(MembershipError::LeaderUnreached {
            peer: peer.to_owned(),
            leader: self.options.id,
            own: own.clone(),
            reason,
        })
    }

    /// Records the new address of a member whose disk is unchanged, and redirects this leader's connections to that
    /// address.
    async fn move_member(&self, id: u64, from: &str, member: Member) -> Outcome<u64> {
        tracing::info!(node = id, from, to = %member.peer, api = %member.api, "a member has moved");
        self.peers.moved(from, &member.peer);
        let change = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        self.change(change, Instant::now() + ENTRY_TIMEOUT).await?;
        Ok(id)
    }

    /// Waits until learner `id` has caught up. In each round, the learner fetches the entries that existed when the
    /// round began, and a short round means that it has caught up (Raft dissertation, 4.2.1). The number of missing
    /// entries would be a poor measure, because entries vary in size and a snapshot may be needed first.
    pub(crate) async fn caught_up(&self, id: u64, deadline: Instant) -> Outcome<()> {
        loop {
            let (begun, last) = (Instant::now(), self.metrics().last_log_index);
            while self.matched(id) < last {
                self.pause_for(id, deadline).await?;
            }
            // A node that caught up may have died since.
            if begun.elapsed() <= ROUND_MAX && self.answers(id).await {
                return Ok(());
            }
            self.pause_for(id, deadline).await?;
        }
    }

    async fn pause_for(&self, id: u64, deadline: Instant) -> Outcome<()> {
        self.must_lead()?;
        if Instant::now() >= deadline {
            return Err(MembershipError::Behind { id });
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }

    /// The last entry that `id` is known to have. Only the leader knows it.
    pub(crate) fn matched(&self, id: u64) -> Option<u64> {
        let metrics = self.metrics();
        if id == self.options.id {
            return metrics.last_log_index;
        }
        metrics.replication.as_ref()?.get(&id)?.index()
    }

    async fn change(&self, change: ChangeMembers<u64, Member>, deadline: Instant) -> Outcome<()> {
        // A leader that has replaced itself remains the leader briefly, but Raft does not expect it to propose a
        // change.
        if self.membership().membership().get_node(&self.options.id).is_none() {
            return Err(MembershipError::NotLeader { leader: None });
        }
        self.share_vote(&change, deadline).await?;
        let changing = timeout_at(deadline, self.raft.change_membership(change, false)).await;
        self.written(changing.map_err(|_| MembershipError::Deadline("the change was not seen to be written"))?)
    }

    fn written(&self, outcome: Written) -> Outcome<()> {
        match outcome {
            Ok(_) => Ok(()),
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
                let leader = forward.leader_id.zip(forward.leader_node).map(|(id, member)| Leader { id, member });
                Err(MembershipError::NotLeader { leader })
            }
            // An earlier change has not finished: its caller gave up, or an earlier leader began it.
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)))) => {
                Err(self.voter_change().map_or(MembershipError::Busy, MembershipError::Unfinished))
            }
            // Another leader may still commit the entry.
            Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => {
                Err(MembershipError::Deadline("the leader changed, and the change was not seen to be written"))
            }
            Err(error) => Err(MembershipError::Failed(error.to_string())),
        }
    }

    pub(crate) async fn tell_removed(&self, id: u64, member: &Member) {
        let membership = self.membership().log_id().map_or(0, |log_id| log_id.index);
        let told: Result<(), _> = self.ask((id, member), Topic::Removed, &Removed { membership }, PROBE_TIMEOUT).await;
        if let Err(error) = told {
            tracing::info!(node = id, %error, "removed node not told; it will hear it when it asks for votes");
        }
    }
}

type Written = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn unreachable(peer: String, error: CallError) -> MembershipError {
    let reason = match error {
        CallError::Unreachable { reason, .. } => reason,
        error => error.to_string(),
    };
    MembershipError::Unreachable { peer, reason }
}
