//! Gathers the waiting requests into log entries, and proposes them.
//!
//! If the followers are close, one entry is in flight at a time. Otherwise entries overlap, and the leader's disk sets
//! the pace: the requests that arrive during one sync form the next entry.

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
    leadership::wall_clock::ClockConsensus,
    node_core::NodeCore,
    proposal::{
        caller::Caller,
        handle::Proposal,
        queue::{Postponed, ProposalQueue},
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
    cluster_ms: u64,
    elapsed_ms: u64,
    /// The wall time of the last entry, and when it was stamped.
    wall_ms: u64,
    wall_at_ms: u64,
}

impl Proposer {
    pub fn new(core: Arc<NodeCore>, queue: Arc<ProposalQueue>) -> Self {
        Self { core, queue, term_clock: None }
    }

    /// Runs until it is canceled.
    pub async fn run(mut self) {
        let (newest, mut durable) = (self.core.log.watch_last_index(), self.core.log.watch_durable_index());
        loop {
            self.queue.wait_for_request().await;
            let overlaps = self.core.followers.favor_pipelining(self.core.membership().membership().voter_ids());
            let window = &self.core.in_flight;
            let slots = if overlaps { window.reserve_one().await } else { window.reserve_all().await };
            let Some(term_clock) = self.term_clock().await else {
                self.reject_all();
                continue;
            };
            let group = self.queue.take_entry();
            if group.is_empty() {
                continue;
            }
            let (clocks, previous) = (self.next_clocks(term_clock), *newest.borrow());
            let decided = self.propose(group, (term_clock.leader, clocks), slots).await;
            if overlaps {
                // The followers can commit an entry without the leader's disk, and a rejected entry is never written.
                tokio::select! {
                    _ = durable.wait_for(|&durable| durable > previous) => {}
                    _ = decided => {}
                }
            }
        }
    }

    fn reject_all(&self) {
        let leader = self.core.leader().filter(|leader| leader.id != self.core.options.id);
        for proposal in self.queue.take_all() {
            let (_, _, caller) = proposal.into_parts();
            caller.reject(leader.clone());
        }
    }

    /// Passes an entry to Raft. The returned channel closes when the entry's callers have their responses.
    async fn propose(
        &self,
        group: Vec<Proposal>,
        (leader, clocks): (LeaderId, EntryClocks),
        mut slots: WindowSlots,
    ) -> oneshot::Receiver<()> {
        slots.grow_for(group.iter().map(|proposal| proposal.encoded.len()).sum());
        self.core.proposed.entries.fetch_add(1, Ordering::Relaxed);
        self.core.proposed.requests.fetch_add(group.len() as u64, Ordering::Relaxed);
        let (requests, encoded, callers): (Vec<_>, Vec<_>, Vec<_>) =
            group.into_iter().map(Proposal::into_parts).collect();
        let entry = QueueEntry { clocks, leader_term: self.leader_term(leader), requests };
        let payload = Payload::from_requests(entry, &encoded);
        let core = Arc::clone(&self.core);
        let queue = Arc::clone(&self.queue);
        let (undecided, decided) = oneshot::channel();
        let callback = ProposalCallback::new(move |result| {
            // This comes before the slots are free, so that the next entry includes the postponed requests.
            queue.resume(send_responses(callers, encoded, result, &core));
            drop((slots, undecided));
        });
        if let Err(error) = self.core.raft.write(payload).responder(callback).with_leader(leader).await {
            // The callback is dropped with the entry, so its callers learn that the outcome is unknown.
            tracing::warn!(%error, "proposal lost");
        }
        decided
    }

    /// The clocks of the next entry.
    fn next_clocks(&mut self, term_clock: TermClock) -> EntryClocks {
        let TermClock { cluster_ms, elapsed_ms, wall_ms, wall_at_ms, .. } = term_clock;
        let clock = &self.core.options.clock;
        let (now_ms, since) = (clock.elapsed_ms(), |at_ms: u64| clock.elapsed_ms().saturating_sub(at_ms));
        let (last, uptime) = ((wall_ms, since(wall_at_ms)), self.core.opened.elapsed());
        let wall_ms = self.core.wall_clock.borrow().next_timestamp(clock.wall_ms(), last, uptime);
        self.term_clock = Some(TermClock { wall_ms, wall_at_ms: now_ms, ..term_clock });
        EntryClocks { cluster: ClusterMs(cluster_ms + since(elapsed_ms)), wall: WallMs(wall_ms) }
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
        let elapsed_ms = self.core.options.clock.elapsed_ms();
        let EntryClocks { cluster, wall } = self.last_logged_clocks(leader).await?;
        self.core.choose_initial_level(leader).await?;
        self.wait_for_clock_comparison().await;
        let (cluster_ms, wall_ms) = (cluster.0, wall.0);
        self.term_clock = Some(TermClock { leader, cluster_ms, elapsed_ms, wall_ms, wall_at_ms: elapsed_ms });
        self.term_clock
    }

    /// Waits until this node has compared its clock with the members' clocks. Only a node that just started has to
    /// wait.
    async fn wait_for_clock_comparison(&self) {
        let mut wall_clock = self.core.wall_clock.subscribe();
        drop(timeout(COMPARISON_TIMEOUT, wall_clock.wait_for(ClockConsensus::is_known)).await);
    }

    /// Waits for the last clock reading in the log. A new leader starts with an empty entry. Once that entry is
    /// applied, all earlier entries have been applied too.
    async fn last_logged_clocks(&self, leader: LeaderId) -> Option<EntryClocks> {
        let mut index = self.core.replica.watch_index();
        let mut metrics = self.core.raft.server_metrics();
        loop {
            let applied = self.core.replica.summary();
            if applied.log_id.is_some_and(|id| id.leader_id >= leader) {
                return Some(applied.clocks);
            }
            if self.core.own_leadership() != Some(leader) {
                return None;
            }
            tokio::select! {
                changed = index.changed() => changed.ok()?,
                changed = openraft::async_runtime::WatchReceiver::changed(&mut metrics) => changed.ok()?,
            }
        }
    }
}

/// Returns the requests that the entry has postponed.
fn send_responses(
    callers: Vec<Caller>,
    encoded: Vec<Vec<u8>>,
    result: ClientWriteResult<TypeConfig>,
    core: &NodeCore,
) -> Vec<Postponed> {
    let mut postponed = Vec::new();
    match result {
        Ok(response) => {
            let index = response.log_id.index;
            for ((caller, answer), encoded) in callers.into_iter().zip(response.data.0).zip(encoded) {
                postponed.extend(caller.respond(index, answer, encoded));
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
