//! Decides when the leader raises the feature level. [`raftq_types::feature_level`] describes each level.
//!
//! The active level is part of the replicated position. The leader raises it with a log entry once every member,
//! including learners, has reported support for the new level. An unreachable member delays the upgrade. A node that
//! encounters an unsupported level cannot interpret the entries that follow, so it stops and keeps its data.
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
use raftq_types::{command::EntryClocks, feature_level::FeatureLevel};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use crate::{
    node_core::NodeCore,
    rpc::{
        message::{LevelReply, LevelRequest, RpcKind, StatusReply},
        pool::CallError,
    },
    types::{EntryBody, LeaderId, Payload, ProposalCallback},
    upgrade::level_pin::LevelPin,
};

const REQUEST_TIMEOUT: Duration = Duration::from_millis(800);
/// How long the first write of a new cluster waits for the members to report their versions.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Whether the cluster is new and its initial feature level is undecided: no request has been applied, and the
    /// level can still rise.
    pub(crate) fn is_choosing_initial_level(&self) -> bool {
        let applied = self.replica.summary();
        applied.clocks == EntryClocks::default() && applied.feature_level < self.local_level().allowed_level()
    }

    /// Raises the level of a new cluster, and waits until the level is applied. The leader calls this before it
    /// proposes the first request, so that no job is created under the rules of the first release. If a member does not
    /// respond, its version is unknown and the level stays.
    ///
    /// Returns `None` if the level could not be written. The caller must then try again before it proposes anything.
    pub(crate) async fn choose_initial_level(&self, leader: LeaderId) -> Option<()> {
        if !self.is_choosing_initial_level() {
            return Some(());
        }
        let Some(level) = self.level_to_raise(&self.member_statuses(BOOTSTRAP_TIMEOUT).await) else { return Some(()) };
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

    /// Waits until the leader has chosen the level of a new cluster, or until `deadline`.
    pub(crate) async fn wait_for_initial_level(&self, deadline: Instant) {
        let mut applied = self.replica.watch_index();
        let chosen = applied.wait_for(|_| !self.is_choosing_initial_level());
        drop(timeout_at(deadline.min(Instant::now() + BOOTSTRAP_TIMEOUT), chosen).await);
    }

    /// The newest level that every member supports and allows, if that level is not active yet.
    pub(crate) fn level_to_raise(&self, replies: &BTreeMap<u64, StatusReply>) -> Option<FeatureLevel> {
        let membership = self.membership();
        // A leader that has replaced itself remains the leader briefly, and may not support the same levels as its
        // successors.
        membership.membership().get_node(&self.options.id)?;
        let known = membership.membership().nodes().map(|(id, _)| Some(replies.get(id)?.knows));
        let known_by_all = known.collect::<Option<Vec<_>>>()?.into_iter().min()?;
        (known_by_all > self.replica.summary().feature_level).then_some(known_by_all)
    }

    /// Queries the members in `replies` for the highest level that they allow. The remaining members keep their last
    /// reported values.
    pub(crate) async fn query_levels(&self, replies: &BTreeMap<u64, StatusReply>) {
        let membership = self.membership();
        let members = membership.membership().nodes().filter(|(id, _)| **id != self.options.id);
        let calls = members.filter_map(|(&id, member)| Some((id, member, replies.get(&id)?)));
        let calls = calls.map(|(id, member, reply)| async move {
            match self.call_member((id, member), RpcKind::Level, &LevelRequest, REQUEST_TIMEOUT).await {
                Ok(level) => Some((id, level)),
                // The member's version supports neither this request nor pinning.
                Err(CallError::Rejected { .. }) => Some((id, LevelReply { knows: reply.knows, max: None })),
                Err(_) => None,
            }
        });
        let level_replies: Vec<_> = join_all(calls).await.into_iter().flatten().collect();
        self.levels.send_modify(|levels| levels.extend(level_replies));
    }

    pub(crate) fn level_pin(&self) -> Option<LevelPin> {
        let membership = self.membership();
        let members: BTreeSet<u64> = membership.membership().nodes().map(|(&id, _)| id).collect();
        let mut levels = self.own_leadership().map(|_| self.levels.borrow().clone()).unwrap_or_default();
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
