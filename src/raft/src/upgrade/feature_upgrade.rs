//! Decides when the leader raises the feature level. [`raftq_types::feature_level`] describes each level.
//!
//! The active level is part of the replicated position. The leader raises it with a log entry once every member,
//! including learners, has reported support for the new level. An unreachable member delays the upgrade. A node that
//! encounters an unsupported level cannot interpret the entries that follow, so it stops and keeps its data.
//!
//! A cluster [serves nothing](super::serving) below [`FeatureLevel::OLDEST_SERVED`], so it cannot wait for a member that
//! may be gone. To leave such a level, a majority is enough, as long as it includes every reachable member. An absent
//! member that returns with an old release stops at the new level's entry, and catches up once it is upgraded.
//!
//! An operator can pin (hold) the level on a node. The node then reports at most the pinned level, so leaders of every
//! version wait for it. Pinning does not change what the node can read. A command in the log was rejected as an
//! alternative: the previous release could not read it, and the purpose of pinning is to allow a rollback to that
//! release.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::join_all;
use raftq_types::feature_level::FeatureLevel;
use tokio::sync::oneshot;

use crate::{
    membership::quorum::is_majority,
    node_core::NodeCore,
    rpc::message::{LevelReply, LevelRequest, RpcKind, StatusReply},
    types::{EntryBody, LeaderId, Payload, ProposalCallback},
    upgrade::level_pin::LevelPin,
};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);

impl LevelReply {
    /// The newest level that the member both knows and allows.
    pub fn allowed_level(self) -> FeatureLevel {
        self.max.map_or(self.knows, |max| max.min(self.knows))
    }
}

/// The effect of the feature level pin on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalPinEffect {
    Active(FeatureLevel),
    /// The cluster was already past the pinned level.
    TooLate(FeatureLevel),
}

impl NodeCore {
    /// Raises an unserved level, and waits until the new level is applied. Returns `None` if that is not possible yet.
    pub(super) async fn try_raise_level(&self, leader: LeaderId) -> Option<()> {
        // Until the inherited log is applied, an old cluster can look like a new one.
        self.wait_for_inherited_log(leader).await?;
        if self.is_serving() {
            return Some(());
        }

        let level = self.level_to_raise(&self.member_statuses(REQUEST_TIMEOUT).await)?;
        let (done, result) = oneshot::channel();
        let responder = ProposalCallback::new(move |result| drop(done.send(result)));
        self.raft
            .write(Payload::new(EntryBody::FeatureLevel(level)))
            .responder(responder)
            .with_leader(leader)
            .await
            .ok()?;
        result.await.ok()?.ok().map(drop)
    }

    /// The level that the members' `replies` allow, if that level is served and not active yet.
    pub(crate) fn level_to_raise(&self, replies: &BTreeMap<u64, StatusReply>) -> Option<FeatureLevel> {
        let stored = self.membership();
        let membership = stored.membership();
        // A leader that has replaced itself remains the leader briefly, and may not support the same levels as its
        // successors.
        membership.get_node(&self.options.id)?;

        let applied = self.replica.summary();
        let (present, absent): (BTreeSet<u64>, BTreeSet<u64>) =
            membership.nodes().map(|(&id, _)| id).partition(|id| replies.contains_key(id));
        let mut level = present.iter().map(|id| replies[id].knows).min()?;

        if !absent.is_empty() {
            let has_majority = membership.get_joint_config().iter().all(|voters| is_majority(voters, &present));
            // A member that answers heartbeats is only slow, and may run an old release.
            let has_all_reachable = self.recently_responsive()?.is_disjoint(&absent);
            if applied.feature_level >= FeatureLevel::OLDEST_SERVED || !has_majority || !has_all_reachable {
                return None;
            }
            // Existing data goes no further than it must, so that it can still be rolled back.
            if !applied.is_new_cluster() {
                level = level.min(FeatureLevel::OLDEST_SERVED);
            }
        }
        (level >= FeatureLevel::OLDEST_SERVED && level > applied.feature_level).then_some(level)
    }

    /// Queries the members in `replies` for the highest level that they allow. The remaining members keep their last
    /// reported values.
    pub(crate) async fn query_levels(&self, replies: &BTreeMap<u64, StatusReply>) {
        let membership = self.membership();
        let members = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let calls = members.filter(|(id, _)| replies.contains_key(id)).map(|(&id, member)| async move {
            let level = self.call_member((id, member), RpcKind::Level, &LevelRequest, REQUEST_TIMEOUT).await;
            level.ok().map(|level: LevelReply| (id, level))
        });
        let level_replies: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
        self.levels.send_modify(|levels| levels.extend(level_replies));
    }

    pub(crate) fn level_pin(&self) -> Option<LevelPin> {
        let membership = self.membership();
        let members: BTreeSet<u64> = membership.membership().nodes().map(|(&id, _)| id).collect();
        let mut levels = self.own_leadership().map_or_default(|_| self.levels.borrow().clone());
        levels.retain(|id, _| members.contains(id));
        levels.insert(self.options.id, self.local_level());
        let holders = levels.iter().filter_map(|(&id, level)| Some((id, level.max?)));
        let max = holders.clone().map(|(_, max)| max).min()?;
        let nodes = holders.map(|(id, _)| id).collect();
        let is_complete = members.iter().all(|id| levels.contains_key(id));
        let possible = levels.values().map(|level| level.knows).min().filter(|_| is_complete);
        Some(LevelPin { max, nodes, possible })
    }

    /// Logs the effect of this node's pin whenever it changes.
    pub(crate) fn log_local_pin(&self, logged: &mut Option<LocalPinEffect>) {
        let in_force = self.replica.summary().feature_level;
        let pin = self.options.level_max.get();
        let effect =
            pin.map(|max| if max < in_force { LocalPinEffect::TooLate(max) } else { LocalPinEffect::Active(max) });
        if *logged == effect {
            return;
        }

        match effect {
            Some(LocalPinEffect::Active(max)) => {
                tracing::info!(%max, "this node pins the cluster's feature level (docs/operations/upgrades.md, `Pin the feature level`)");
            }
            Some(LocalPinEffect::TooLate(max)) => tracing::warn!(
                %max, %in_force,
                "feature_level_max was set too late: a newer feature level is already active and cannot be lowered; \
                 this node blocks only later levels"
            ),
            None => tracing::info!("this node no longer pins the feature level"),
        }
        *logged = effect;
    }
}
