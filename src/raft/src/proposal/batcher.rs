//! Gathers the waiting requests into log entries, and proposes them.
//!
//! If the followers are close, one entry is in flight at a time, and the next entry can wait briefly for its callers
//! ([`super::group_commit`]). Otherwise entries overlap, and the leader's disk sets the pace: the requests that arrive
//! during one sync form the next entry.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{errors::ClientWriteError, raft::ClientWriteResult};
use raftq_types::{
    command::{EntryClocks, QueueEntry},
    ids::{ClusterMs, WallMs},
    job::LeaderTerm,
};
use tokio::{sync::oneshot, time::timeout};

use crate::{
    leadership::wall_clock::{ClockConsensus, PreviousTimestamp},
    node_core::NodeCore,
    proposal::{
        caller::Caller,
        handle::Proposal,
        queue::{Postponed, ProposalQueue},
        timer::PreciseTimer,
        window::WindowSlots,
    },
    status::KnownLeader,
    types::{LeaderId, Payload, ProposalCallback, TypeConfig},
};

/// How long a new leader waits for the clock comparison before it falls back to its own clock. The leader has just
/// heard from a majority, so the comparison normally completes quickly.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

/// The task that proposes entries. Dropping it closes the queue.
pub struct Proposer {
    core: Arc<NodeCore>,
    queue: Arc<ProposalQueue>,
    timer: PreciseTimer,
    term_clock: Option<TermClock>,
}

impl Drop for Proposer {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// This node's leader term, and the clock readings from which the cluster clock advances in that term.
#[derive(Clone, Copy)]
struct TermClock {
    leader: LeaderId,
    /// The cluster clock at the end of the inherited log.
    start_cluster_ms: u64,
    /// This node's elapsed time when it took over the cluster clock.
    start_elapsed_ms: u64,
    /// The wall time of the last entry.
    last_wall_ms: u64,
    /// This node's elapsed time when that entry was stamped.
    last_elapsed_ms: u64,
}

impl Proposer {
    pub fn new(core: Arc<NodeCore>, queue: Arc<ProposalQueue>, timer: PreciseTimer) -> Self {
        Self { core, queue, timer, term_clock: None }
    }

    /// Runs until it is canceled.
    pub async fn run(mut self) {
        let last_index = self.core.log.watch_last_index();
        let mut durable_index = self.core.log.watch_durable_index();
        loop {
            self.queue.wait_for_request().await;

            // The requests stay queued until the window has room, so that later arrivals can join the same entry.
            let overlaps = self.should_overlap_entries();
            let window = &self.core.in_flight;
            let slots = if overlaps { window.reserve_one().await } else { window.reserve_all().await };
            if !overlaps {
                self.queue.wait_for_group(&mut self.timer).await;
            }

            let Some(term_clock) = self.term_clock().await else {
                self.reject_all();
                continue;
            };

            let proposals = self.queue.take_entry();
            if proposals.is_empty() {
                // Every caller has given up in the meantime.
                continue;
            }

            let clocks = self.next_clocks(term_clock);
            let previous_index = *last_index.borrow();
            let decided = self.propose(proposals, term_clock.leader, clocks, slots).await;

            // The next entry gathers requests until this one is synced. The outcome also ends the wait, because the
            // followers can commit an entry without the leader's disk, and a rejected entry is never written.
            if overlaps {
                tokio::select! {
                    _ = durable_index.wait_for(|&index| index > previous_index) => {}
                    _ = decided => {}
                }
            }
        }
    }

    fn should_overlap_entries(&self) -> bool {
        // `voter_ids` would build a set for every entry, and a voter that appears twice makes no difference.
        let stored = self.core.membership();
        self.core.followers.favor_pipelining(stored.membership().get_joint_config().iter().flatten().copied())
    }

    fn reject_all(&self) {
        let leader = self.core.leader().filter(|leader| leader.id != self.core.options.id);
        for proposal in self.queue.take_all() {
            proposal.into_parts().caller.reject(leader.clone());
        }
    }

    /// Passes an entry to Raft. The returned channel closes when the entry's callers have their responses.
    async fn propose(
        &self,
        proposals: Vec<Proposal>,
        leader: LeaderId,
        clocks: EntryClocks,
        mut slots: WindowSlots,
    ) -> oneshot::Receiver<()> {
        slots.grow_for(proposals.iter().map(|proposal| proposal.encoded.len()).sum());
        self.core.proposal_stats.entries.fetch_add(1, Ordering::Relaxed);
        self.core.proposal_stats.requests.fetch_add(proposals.len() as u64, Ordering::Relaxed);

        // The three lists keep the same order, because responses are matched to callers by position.
        let mut requests = Vec::with_capacity(proposals.len());
        let mut encoded = Vec::with_capacity(proposals.len());
        let mut callers = Vec::with_capacity(proposals.len());
        for parts in proposals.into_iter().map(Proposal::into_parts) {
            requests.push(*parts.request);
            encoded.push(parts.encoded);
            callers.push(parts.caller);
        }

        let entry = QueueEntry { clocks, leader_term: self.leader_term(leader), requests };
        let payload = Payload::from_requests(entry, &encoded);

        let core = Arc::clone(&self.core);
        let queue = Arc::clone(&self.queue);
        let (undecided, decided) = oneshot::channel();
        let callback = ProposalCallback::new(move |result| {
            // A quick caller could otherwise be back in time to count as both answered and waiting.
            queue.end_entry();

            // This comes before the slots are free, so that the next entry includes the postponed requests.
            queue.resume(send_responses(callers, encoded, result, &core));
            drop((slots, undecided));
        });

        // The clocks are valid only in this term, so `with_leader` makes Raft reject the entry in any other.
        if let Err(error) = self.core.raft.write(payload).responder(callback).with_leader(leader).await {
            // The callback is dropped with the entry, so its callers learn that the outcome is unknown.
            tracing::warn!(%error, "proposal lost");
        }
        decided
    }

    /// The clocks of the next entry.
    fn next_clocks(&mut self, term_clock: TermClock) -> EntryClocks {
        let clock = &self.core.options.clock;
        let now_ms = clock.elapsed_ms();

        let previous = PreviousTimestamp {
            wall_ms: term_clock.last_wall_ms,
            age_ms: clock.elapsed_ms().saturating_sub(term_clock.last_elapsed_ms),
        };
        let uptime = self.core.opened_at.elapsed();
        let wall_ms = self.core.wall_clock.borrow().next_timestamp(clock.wall_ms(), previous, uptime);
        self.term_clock = Some(TermClock { last_wall_ms: wall_ms, last_elapsed_ms: now_ms, ..term_clock });

        // The cluster clock advances only while there is a leader, so an election uses up no time of a lease.
        let term_age_ms = clock.elapsed_ms().saturating_sub(term_clock.start_elapsed_ms);
        EntryClocks { cluster: ClusterMs(term_clock.start_cluster_ms + term_age_ms), wall: WallMs(wall_ms) }
    }

    fn leader_term(&self, leader: LeaderId) -> LeaderTerm {
        LeaderTerm { term: leader.term, node: leader.node_id, incarnation: self.core.incarnation }
    }

    /// Returns the clock for this node's leader term, after applying the last clock reading in the inherited log.
    async fn term_clock(&mut self) -> Option<TermClock> {
        let leader = self.core.own_leadership()?;
        if let Some(term_clock) = self.term_clock.filter(|term_clock| term_clock.leader == leader) {
            return Some(term_clock);
        }

        // A new term continues from its predecessor's last entry, so that the cluster clock never goes backward.
        let elapsed_ms = self.core.options.clock.elapsed_ms();
        let EntryClocks { cluster, wall } = self.core.wait_for_inherited_log(leader).await?.clocks;
        // The requests can have been queued before a restore replaced the state with one of an old level.
        if !self.core.is_serving() {
            return None;
        }
        self.wait_for_clock_comparison().await;

        self.term_clock = Some(TermClock {
            leader,
            start_cluster_ms: cluster.0,
            start_elapsed_ms: elapsed_ms,
            last_wall_ms: wall.0,
            last_elapsed_ms: elapsed_ms,
        });
        self.term_clock
    }

    /// Waits until this node has compared its clock with the members' clocks. Only a node that just started has to
    /// wait.
    async fn wait_for_clock_comparison(&self) {
        let mut wall_clock = self.core.wall_clock.subscribe();
        drop(timeout(COMPARISON_TIMEOUT, wall_clock.wait_for(ClockConsensus::is_known)).await);
    }
}

/// Passes the outcome of an entry to its callers, and returns the requests that the entry has postponed.
fn send_responses(
    callers: Vec<Caller>,
    encoded: Vec<Vec<u8>>,
    result: ClientWriteResult<TypeConfig>,
    core: &NodeCore,
) -> Vec<Postponed> {
    let mut postponed = Vec::new();
    match result {
        Ok(applied) => {
            let index = applied.log_id.index;
            for ((caller, response), encoded) in callers.into_iter().zip(applied.data.0).zip(encoded) {
                postponed.extend(caller.respond(index, response, encoded));
            }
        }
        Err(ClientWriteError::ForwardToLeader(forward)) => {
            let leader = forward.leader_id.zip(forward.leader_node).map(|(id, member)| KnownLeader { id, member });
            let leader = leader.filter(|leader| leader.id != core.options.id);
            for caller in callers {
                caller.reject(leader.clone());
            }
        }
        Err(error) => {
            tracing::info!(%error, requests = callers.len(), "the outcome of proposals is unknown");
            callers.into_iter().for_each(Caller::report_unknown_outcome);
        }
    }
    postponed
}
