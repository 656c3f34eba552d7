//! Replaces a leader whose disk or state machine is stuck. Heartbeats continue in both cases, so no election starts.
//!
//! A failover interrupts the pool's commands, so it is worthwhile only if other voters are making progress. When shared
//! storage stalls or an entry is expensive for every node, a successor would be just as slow.

use std::{collections::BTreeMap, sync::atomic::Ordering, time::Duration};

use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use openraft::LogIdOptionExt;
use tokio::time::{Instant, sleep, timeout_at};

use crate::{
    fatal::FatalError,
    leadership::transfer::InFlight,
    node_core::NodeCore,
    rpc::message::{ReadIndexRequest, RpcKind, StatusReply},
};

/// A transfer can take this many election timeouts, which allows for a second election.
const TRANSFER_ELECTIONS: u64 = 3;
const TRANSFER_TIMEOUT_MIN: Duration = Duration::from_secs(2);
const SUCCESSOR_POLL_INTERVAL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The state machine can lag this many times longer than the log. A log write is always small, but one bulk request or
/// one query on a cold disk can take seconds on a healthy node.
const APPLY_FACTOR: u64 = 6;
/// How long a leader can be stuck if no other voter is ahead of it.
const COMMON_STALL_MS: u64 = 120_000;

#[derive(Default)]
pub struct StallCheck {
    log: LagTimer,
    apply: LagTimer,
}

/// The time at which this leader fell behind other voters.
#[derive(Default)]
struct LagTimer(Option<Instant>);

impl StallCheck {
    /// Records whether another voter has applied more entries than this leader.
    pub fn compare_applied(&mut self, core: &NodeCore, replies: &BTreeMap<u64, StatusReply>) {
        let own_index = core.replica.summary().index;
        self.apply
            .record(core.voters().iter().any(|id| replies.get(id).is_some_and(|reply| reply.applied > own_index)));
    }

    /// Transfers leadership if this leader is stuck, and stops the node if the transfer fails.
    pub async fn check(&mut self, core: &NodeCore) {
        let Some(leadership) = core.own_leadership() else {
            *self = Self::default();
            return;
        };

        // If a committed entry is not yet on this disk, the other voters can form a majority without this node.
        self.log.record(core.metrics().cluster_committed.index().is_some_and(|index| !core.log.is_durable(index)));
        let Some(stalled_ms) = self.stuck_for_ms(core) else { return };

        tracing::error!(stalled_ms, "this leader is making no progress; transferring leadership");
        let elections = Duration::from_millis(core.options.raft.timers.election_max_ms * TRANSFER_ELECTIONS);
        let deadline = Instant::now() + elections.max(TRANSFER_TIMEOUT_MIN);
        let successor = tokio::select! {
            transfer = timeout_at(deadline, core.transfer_with(InFlight::Abandon, None, deadline)) => match transfer {
                Ok(Ok(_)) => return,
                Ok(Err(_)) | Err(_) => find_successor(core).await,
            },
            successor = wait_for_successor(core) => Some(successor),
        };

        if let Some(successor) = successor {
            tracing::warn!(successor, "another node has taken over; this node rejoins when its disk responds");
            core.deposed_term.store(leadership.term, Ordering::Relaxed);
        } else if core.own_leadership().is_some()
            && let Some(stalled_ms) = self.stuck_for_ms(core)
        {
            core.fatal_error.set(FatalError::Stalled { stalled_ms });
        }
    }

    /// How long the current log write or chunk of entries has taken, if that is too long.
    fn stuck_for_ms(&self, core: &NodeCore) -> Option<u64> {
        let limit_ms = core.options.raft.stall_ms;
        let log_ms = core.log.sync_latency().writes.stalled_ms();
        let apply_ms = core.applier.stall_meter().stalled_ms();
        let is_stuck = log_ms.min(self.log.elapsed_ms()) >= limit_ms
            || apply_ms.min(self.apply.elapsed_ms()) >= limit_ms * APPLY_FACTOR
            || log_ms.max(apply_ms) >= COMMON_STALL_MS;
        is_stuck.then_some(log_ms.max(apply_ms))
    }
}

async fn wait_for_successor(core: &NodeCore) -> u64 {
    loop {
        sleep(SUCCESSOR_POLL_INTERVAL).await;
        if let Some(successor) = find_successor(core).await {
            return successor;
        }
    }
}

/// Asks the other voters whether one of them leads. Raft reports a new leader only after it has stored the new vote,
/// which a stuck disk prevents. Only a leader that a majority confirms returns a read index.
async fn find_successor(core: &NodeCore) -> Option<u64> {
    let membership = core.membership();
    let others = membership.membership().nodes().filter(|(id, _)| **id != core.options.id);
    let mut responses: FuturesUnordered<_> = others
        .map(|(&id, member)| {
            core.call_member::<_, u64>((id, member), RpcKind::ReadIndex, &ReadIndexRequest, REQUEST_TIMEOUT)
                .map(move |index| index.is_ok().then_some(id))
        })
        .collect();
    while let Some(response) = responses.next().await {
        if response.is_some() {
            return response;
        }
    }
    None
}

impl LagTimer {
    fn record(&mut self, is_behind: bool) {
        self.0 = is_behind.then(|| self.0.unwrap_or_else(Instant::now));
    }

    fn elapsed_ms(&self) -> u64 {
        self.0.map_or(0, |since| since.elapsed().as_millis() as u64)
    }
}
