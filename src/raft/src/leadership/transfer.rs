//! Transfers leadership to another voter.
//!
//! The leader briefly pauses proposals so that the target has the entire log, and then tells the target to start an
//! election. If the transfer fails, the leader resumes and proposes the waiting requests. openraft's built-in transfer
//! is not used, because it makes the leader reject writes until another leader is elected, which may never happen.

use std::{cmp::Reverse, pin::pin, time::Duration};

use futures::future::maybe_done;
use tokio::time::{Instant, timeout};

use crate::{
    membership::error::{MembershipError, MembershipResult},
    node_core::NodeCore,
    rpc::{
        message::RpcKind,
        raft_message::{TransferRequest, TransferResponse},
    },
    types::{LogId, Vote},
};

/// How long a new leader waits for a voter to respond before it reports that there is no successor.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A voter that lags by more entries than this must catch up first, while writes continue.
const LAG_MAX: u64 = 256;

/// What a transfer does about the entries that are proposed but not yet applied.
#[derive(Clone, Copy)]
pub enum InFlight {
    /// Waits for them, so that their clients learn the outcome.
    Drain,
    /// Leaves them to the successor, because this leader cannot finish them.
    Abandon,
}

impl NodeCore {
    /// Transfers leadership to voter `to`, or to the voter with the least lag. Returns the ID of the resulting leader.
    pub async fn transfer_leadership(&self, to: Option<u64>, deadline: Instant) -> MembershipResult<u64> {
        self.transfer_with(InFlight::Drain, to, deadline).await
    }

    pub(crate) async fn transfer_with(
        &self,
        entries: InFlight,
        to: Option<u64>,
        deadline: Instant,
    ) -> MembershipResult<u64> {
        self.ensure_leader()?;

        // Stop retrying once this node has stepped down, however long it takes to learn of the next leader.
        while self.own_leadership().is_some() && Instant::now() < deadline {
            let successor = self.wait_for_successor(to, deadline).await?;
            if successor == self.options.id {
                return Ok(successor);
            }
            if let Some(leader) = self.trigger_election_on(successor, self.metrics().vote, entries).await? {
                return Ok(leader);
            }
        }

        let remaining = deadline.saturating_duration_since(Instant::now());
        self.wait_for_other_leader(remaining).await.ok_or(MembershipError::Deadline("no other node became the leader"))
    }

    /// Selects a reachable voter as the successor, and waits until it has nearly all entries.
    async fn wait_for_successor(&self, to: Option<u64>, deadline: Instant) -> MembershipResult<u64> {
        self.check_transfer_target(to)?;
        if to == Some(self.options.id) {
            return Ok(self.options.id);
        }

        // A newly elected leader may not have heard from any voter yet.
        let wait = self.raft.wait(Some(RESPONSE_TIMEOUT.min(deadline.saturating_duration_since(Instant::now()))));
        drop(wait.metrics(|_| self.best_successor(to).is_some(), "a voter that answers").await);
        let successor = self.best_successor(to).ok_or(MembershipError::NoSuccessor { wanted: to })?;

        // The transfer pauses writes, so most of the catching up must happen before it.
        if self.match_index(successor).unwrap_or(0) + LAG_MAX < self.metrics().last_log_index.unwrap_or(0) {
            self.wait_for_catch_up(successor, deadline).await?;
        }
        Ok(successor)
    }

    fn check_transfer_target(&self, to: Option<u64>) -> MembershipResult<()> {
        let voters = self.voters();
        match to {
            Some(id) => {
                self.require_member(id)?;
                if voters.contains(&id) { Ok(()) } else { Err(MembershipError::Learner { id }) }
            }
            None if voters.len() < 2 => Err(MembershipError::LastVoter { id: self.options.id }),
            None => Ok(()),
        }
    }

    /// The reachable voter with the least lag. If `wanted` is set, it is the only candidate. Otherwise, voters that are
    /// shutting down are excluded.
    pub(crate) fn best_successor(&self, wanted: Option<u64>) -> Option<u64> {
        let responsive = self.recently_responsive()?;
        let may_lead = |id: &u64| match wanted {
            Some(wanted) => *id == wanted,
            None => *id != self.options.id && !self.stop_requests.wants_to_stop(*id),
        };
        let voters = self.voters().into_iter().filter(|id| responsive.contains(id) && may_lead(id));
        voters.min_by_key(|&id| Reverse(self.match_index(id)))
    }

    /// Tells `successor` to start an election if its leader has `vote`, and waits briefly. Returns the new leader,
    /// if another node took over.
    pub(crate) async fn trigger_election_on(
        &self,
        successor: u64,
        vote: Vote,
        entries: InFlight,
    ) -> MembershipResult<Option<u64>> {
        let lease = Duration::from_millis(self.options.raft.timers.election_max_ms);

        // Proposals pause until this function returns, because voters reject a candidate whose log is behind theirs.
        // The reservation holds back new entries even while it is incomplete.
        let mut pause = pin!(maybe_done(self.in_flight.reserve_all()));
        let drain_timeout = match entries {
            InFlight::Drain => lease,
            InFlight::Abandon => Duration::ZERO,
        };
        drop(timeout(drain_timeout, pause.as_mut()).await);

        let Some(leader_id) = self.own_leadership() else { return Ok(None) };
        let member = self.require_member(successor)?;

        // A leader starts its term by appending an entry, so the last entry always belongs to this leader.
        let last = self.metrics().last_log_index.map(|index| LogId { leader_id, index });
        let request = TransferRequest { from_leader: vote, to: successor, last_log_id: last };
        let response: Result<TransferResponse, _> =
            self.call_member((successor, &member), RpcKind::Transfer, &request, lease).await;

        let failure = match response {
            Ok(outcome) => outcome.err().map(|error| error.to_string()),
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = failure {
            tracing::info!(to = successor, %error, "the leadership transfer failed");
            tokio::time::sleep(RETRY_DELAY).await;
            return Ok(None);
        }

        Ok(self.wait_for_other_leader(lease * 2).await)
    }

    async fn wait_for_other_leader(&self, time_limit: Duration) -> Option<u64> {
        let other = |leader: Option<u64>| leader.filter(|id| *id != self.options.id);
        let wait = self.raft.wait(Some(time_limit));
        let metrics = wait.metrics(|metrics| other(metrics.current_leader).is_some(), "another leader").await.ok()?;
        other(metrics.current_leader)
    }
}
