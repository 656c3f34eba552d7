//! Keeps a node from serving below [`FeatureLevel::OLDEST_SERVED`].
//!
//! The state has an older level while a node replays the data of an old release, after the restore of an old backup,
//! and before a new cluster's first entry. Such a node applies entries and votes, but it proposes only the level, and
//! requests fail as if there were no leader. The code outside the state machine can therefore ignore the old rules.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_types::{command::EntryClocks, feature_level::FeatureLevel};
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    leadership::read_index::ReadError, membership::joint_config::NodeList, node_core::NodeCore,
    state::replica::StateSummary, status::RaftRole,
};

/// How long a request waits for the level. The leader needs one round of status requests and one entry.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(100);

impl StateSummary {
    /// Whether no request has ever been applied. A restored cluster inherits the clocks of its backup.
    pub(crate) fn is_new_cluster(&self) -> bool {
        self.clocks == EntryClocks::default()
    }
}

impl NodeCore {
    /// Whether this node's state has a level at which it serves requests.
    pub(crate) fn is_serving(&self) -> bool {
        self.replica.summary().feature_level >= FeatureLevel::OLDEST_SERVED
    }

    /// Waits briefly for a served level, if a leader can be about to raise it.
    pub(crate) async fn wait_until_serving(&self, deadline: Instant) -> Result<(), ReadError> {
        if !self.is_serving() && self.leader().is_some() && self.outdated_members.borrow().is_empty() {
            let mut applied = self.replica.watch_index();
            let serving = applied.wait_for(|_| self.is_serving());
            drop(timeout_at(deadline.min(Instant::now() + LEVEL_TIMEOUT), serving).await);
        }
        if self.is_serving() { Ok(()) } else { Err(ReadError::NoLeader) }
    }

    /// Raises the level to a served one whenever this node leads a cluster below it. Runs until the task is dropped.
    pub(crate) async fn raise_to_served_level(self: Arc<Self>) {
        // A restore or a recovery can lower the level, but either one is followed by an election.
        let mut leadership = self.leadership.subscribe();
        loop {
            // The role changes before the vote is stored, and nothing announces the latter, so that is retried too.
            while leadership.borrow_and_update().role == RaftRole::Leader && !self.is_serving() {
                let raised = match self.own_leadership() {
                    Some(leader) => self.try_raise_level(leader).await,
                    None => None,
                };
                if raised.is_none() {
                    sleep(RETRY_DELAY).await;
                }
            }
            if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    /// Explains why a node that has a leader serves nothing. A new cluster needs no explanation for its first moment.
    pub(crate) fn level_problem(&self) -> Option<String> {
        let applied = self.replica.summary();
        let (level, served) = (applied.feature_level, FeatureLevel::OLDEST_SERVED);
        if level >= served || self.leader().is_none() {
            return None;
        }

        let remedy = match self.outdated_members_remedy() {
            Some(remedy) => remedy,
            None if applied.is_new_cluster() => return None,
            None => "the leader is about to raise it".to_owned(),
        };
        Some(format!(
            "the feature level is {level}, but this version serves requests only from level {served}; {remedy}"
        ))
    }

    /// Warns about members that have returned with an old release after the cluster raised the level without them.
    pub(crate) fn level_warnings(&self) -> Vec<String> {
        let remedy = self.outdated_members_remedy().filter(|_| self.is_serving());
        remedy.map(|remedy| format!("not all members can apply the log; {remedy}")).into_iter().collect()
    }

    fn outdated_members_remedy(&self) -> Option<String> {
        let members: BTreeSet<u64> = self.outdated_members.borrow().clone();
        let served = FeatureLevel::OLDEST_SERVED;
        (!members.is_empty()).then(|| {
            format!(
                "upgrade or stop {}, whose version or feature_level_max does not allow level {served}",
                NodeList(&members)
            )
        })
    }
}
