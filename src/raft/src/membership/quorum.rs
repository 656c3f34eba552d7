//! Checks that a majority of the voters is reachable, and finishes interrupted voter changes.
//!
//! ```text
//!   {1,2,3} ──► {1,3}
//!   {1,2,3} ──► {1,2,3} and {1,3,4} ──► {1,3,4}
//!               an entry needs a majority of both lists
//! ```
//!
//! Raft uses a new voter set as soon as it is in the log, whether or not it is committed. Without a reachable majority
//! of that set, the change could not even be undone, so it is rejected before it begins. Voters can still fail during a
//! change. In a change of two steps, both sets then stay active until a majority of each is reachable, and the leader at
//! that time finishes the change.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use tokio::time::timeout;

use crate::{
    membership::{
        error::{MembershipError, MembershipResult},
        joint_config::{JointConfig, QuorumShortfall},
    },
    node_core::NodeCore,
    rpc::message::{RpcKind, StatusReply, StatusRequest},
    types::{ChangeMembers, Member},
};

/// A healthy voter responds within this time. A slower voter cannot currently help to form a majority.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the second half of a change, which is one entry.
const FINISH_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether more than half of `voters` are in `answering`.
pub fn is_majority(voters: &BTreeSet<u64>, answering: &BTreeSet<u64>) -> bool {
    voters.intersection(answering).count() > voters.len() / 2
}

impl NodeCore {
    /// The voter change in progress, if any.
    pub fn voter_change(&self) -> Option<JointConfig> {
        let membership = self.membership();
        let [from, .., to] = membership.membership().get_joint_config().as_slice() else { return None };
        let lacking = |answering: &BTreeSet<u64>| {
            let lists = [from, to].into_iter().filter(|voters| !is_majority(voters, answering));
            lists.flat_map(|voters| voters.difference(answering).copied()).collect()
        };
        let awaited = self.awaited_members();
        let waits_for = self.recently_responsive().map_or_default(|answering| lacking(&(&answering | &awaited)));
        Some(JointConfig { from: from.clone(), to: to.clone(), waits_for })
    }

    /// Like [`NodeCore::voter_change`], but works without a leader. Only a leader tracks which voters are reachable, so
    /// this node queries them directly.
    pub(crate) async fn probe_voter_change(&self) -> Option<JointConfig> {
        let change = self.voter_change()?;
        let mut waits_for = BTreeSet::new();
        for voters in [&change.from, &change.to] {
            if let Err(MembershipError::NoMajority(shortage)) = self.ensure_quorum(voters.clone(), None).await {
                waits_for.extend(shortage.silent);
            }
        }
        Some(JointConfig { waits_for, ..change })
    }

    /// Rejects a voter set unless a majority of it responds.
    pub(crate) async fn ensure_quorum(&self, voters: BTreeSet<u64>, without: Option<u64>) -> MembershipResult<()> {
        let probes = voters.iter().map(|&id| async move { self.is_responsive(id).await.then_some(id) });
        let answering: BTreeSet<u64> = join_all(probes).await.into_iter().flatten().collect();
        if is_majority(&voters, &answering) {
            return Ok(());
        }
        let silent: BTreeSet<u64> = voters.difference(&answering).copied().collect();
        let instead = match silent.first() {
            Some(id) if silent.len() == 1 && self.has_quorum_with_removed_voter(&answering, without).await => Some(*id),
            _ => None,
        };
        Err(MembershipError::NoMajority(QuorumShortfall { without, answering, silent, instead }))
    }

    /// Whether the nodes in `answering`, together with the voter that was to be removed, are a majority of the current
    /// voters.
    async fn has_quorum_with_removed_voter(&self, answering: &BTreeSet<u64>, staying: Option<u64>) -> bool {
        let mut answering = answering.clone();
        if let Some(id) = staying
            && self.is_responsive(id).await
        {
            answering.insert(id);
        }
        is_majority(&self.voters(), &answering)
    }

    pub(crate) async fn is_responsive(&self, id: u64) -> bool {
        if id == self.options.id {
            return true;
        }
        let Some(member) = self.membership().membership().get_node(&id).cloned() else { return false };
        let reply: Result<StatusReply, _> =
            self.call_member((id, &member), RpcKind::Status, &StatusRequest, REQUEST_TIMEOUT).await;
        reply.is_ok()
    }

    /// Finishes an interrupted change before another one begins.
    pub(crate) async fn finish_previous_change(&self) -> MembershipResult<()> {
        if self.voter_change().is_some() {
            self.finish_voter_change().await;
        }
        self.voter_change().map_or(Ok(()), |change| Err(MembershipError::Unfinished(change)))
    }

    /// Like [`NodeCore::finish_previous_change`], for the leader's periodic checks. Does nothing during another
    /// membership change.
    pub(crate) async fn finish_interrupted_change(&self) {
        if self.voter_change().is_none() {
            return;
        }
        if let Ok(_changing) = self.membership_change.try_lock() {
            self.finish_voter_change().await;
        }
    }

    /// Writes the second half of a change whose first half is committed. Raft commits a pending first half
    /// automatically once both majorities are reachable.
    async fn finish_voter_change(&self) {
        let metrics = self.metrics();
        let [_, .., to] = metrics.committed_membership_config.membership().get_joint_config().as_slice() else {
            return;
        };
        if metrics.committed_membership_config != metrics.membership_config {
            return;
        }

        let removed_voters: Vec<(u64, Member)> = self.removed_voters(to);
        // An empty change makes Raft leave the joint configuration for the new voter set.
        let change = self.write_membership(ChangeMembers::AddVoterIds(BTreeSet::new()));
        match timeout(FINISH_TIMEOUT, change).await {
            Ok(Ok(_)) => tracing::info!(voters = ?to, "completed an interrupted membership change"),
            Ok(Err(error)) => {
                tracing::debug!(%error, "a membership change is still incomplete");
                return;
            }
            Err(_) => return,
        }

        for (id, member) in removed_voters {
            self.notify_removed(id, &member).await;
        }
    }

    fn removed_voters(&self, to: &BTreeSet<u64>) -> Vec<(u64, Member)> {
        let membership = self.membership();
        let removed = membership.membership().voter_ids().filter(|id| !to.contains(id) && *id != self.options.id);
        removed.filter_map(|id| Some((id, membership.membership().get_node(&id)?.clone()))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[u64]) -> BTreeSet<u64> {
        ids.iter().copied().collect()
    }

    #[test]
    fn quorum_error_lists_responding_members_and_hint() {
        for (without, answering, silent, instead, expect) in [
            (
                Some(2),
                &[1][..],
                &[3][..],
                Some(3),
                "without node 2, only node 1 of the remaining two responds; start node 3 first, or remove that node instead: \
                 raftq cluster remove 3",
            ),
            (
                Some(2),
                &[1],
                &[3],
                None,
                "without node 2, only node 1 of the remaining two responds; start node 3 first",
            ),
            (Some(1), &[], &[2], None, "without node 1, no voter responds; start node 2 first"),
            (
                Some(2),
                &[1, 3],
                &[4, 5],
                None,
                "without node 2, only nodes 1 and 3 of the remaining four respond; start nodes 4 and 5 first",
            ),
            (
                None,
                &[1],
                &[2, 3],
                None,
                "of the three resulting voters, only node 1 responds; start nodes 2 and 3 first",
            ),
        ] {
            let shortage = QuorumShortfall { without, answering: set(answering), silent: set(silent), instead };
            assert_eq!(shortage.to_string(), expect);
        }
    }

    #[test]
    fn majority_counts_voters_only() {
        assert!(is_majority(&set(&[1, 2, 3]), &set(&[1, 3])));
        assert!(!is_majority(&set(&[1, 2, 3]), &set(&[1, 4, 5])));
        assert!(!is_majority(&set(&[1, 2]), &set(&[1])));
    }

    #[test]
    fn unfinished_change_lists_awaited_members() {
        let change = JointConfig { from: set(&[1, 2, 3]), to: set(&[1, 3]), waits_for: set(&[3]) };
        let description = change.to_string();
        assert!(description.contains("from nodes 1, 2 and 3 to nodes 1 and 3 is incomplete"), "{description}");
        assert!(description.contains("node 3 does not respond. Restart node 3"), "{description}");
    }
}
