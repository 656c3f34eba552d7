//! Coordinates node shutdowns, because a leader that loses its majority also loses its running jobs.
//!
//! ```text
//!   follower is told to stop ──► may I stop? ──► leader ──┬── the rest is a majority ──► yes
//!                                    ▲                    ├── no jobs run here ─────────► yes
//!                                    └── a little later ──┴── else: not yet, and the leader lets its jobs end
//! ```
//!
//! If three nodes are stopped together, one follower stops immediately. The other follower waits until the leader has
//! stopped or the leader's jobs have finished. A leader whose version does not support this request never delays a
//! shutdown.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use openraft::Instant as _;

use crate::{
    membership::quorum::is_majority,
    node_core::NodeCore,
    rpc::{
        message::{RpcKind, StopRequest},
        pool::CallError,
    },
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl NodeCore {
    /// Requests the leader's permission to stop.
    pub async fn request_stop_permission(&self) -> bool {
        let Some(leader) = self.leader().filter(|leader| leader.id != self.options.id) else { return true };
        let response =
            self.call_member((leader.id, &leader.member), RpcKind::Leave, &StopRequest, REQUEST_TIMEOUT).await;
        // A leader that is gone needs no followers. After a timeout the leader may still be running, so this node must
        // retry.
        response.unwrap_or_else(|error| !matches!(error, CallError::Timeout { .. }))
    }

    /// Decides whether member `id` can stop now.
    pub(crate) fn permits_stop(&self, id: u64) -> bool {
        let Some(mut silences) = self.time_since_contact().filter(|_| self.own_leadership().is_some()) else {
            return true;
        };
        silences.retain(|_, silent| *silent <= self.contact_timeout());
        let membership = self.membership();
        let lists = membership.membership().get_joint_config();
        self.stop_requests.decide(id, &silences, |staying| lists.iter().all(|voters| is_majority(voters, staying)))
    }

    /// Whether another reachable voter that is not shutting down could become the leader.
    pub fn has_successor(&self) -> bool {
        self.best_successor(None).is_some()
    }

    /// The time since each member last responded to this leader, with zero for the leader itself. `None` on other
    /// nodes.
    pub(crate) fn time_since_contact(&self) -> Option<BTreeMap<u64, Duration>> {
        let metrics = self.metrics();
        let others = metrics.heartbeat.as_ref()?.iter().filter_map(|(&id, at)| Some((id, at.as_ref()?.elapsed())));
        Some(others.chain([(self.options.id, Duration::ZERO)]).collect())
    }

    /// The members that have responded to this leader recently.
    pub(crate) fn recently_responsive(&self) -> Option<BTreeSet<u64>> {
        let silences = self.time_since_contact()?;
        Some(silences.into_iter().filter(|(_, silent)| *silent <= self.contact_timeout()).map(|(id, _)| id).collect())
    }

    pub(super) fn contact_timeout(&self) -> Duration {
        Duration::from_millis(self.options.raft.timers.election_max_ms * 2)
    }
}
