//! Gathers the waiting requests into one log entry, and proposes it.

use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use openraft::{errors::ClientWriteError, raft::ClientWriteResult};
use raftq_types::{
    command::{EntryClocks, QueueEntry},
    ids::{ClusterMs, WallMs},
    job::LeaderTerm,
};
use tokio::{
    sync::{OwnedSemaphorePermit, mpsc},
    time::timeout,
};

use crate::{
    leadership::wall_clock::ClockConsensus,
    node_core::NodeCore,
    proposal::handle::{CommittedResponse, Proposal, ProposalResponder, ProposeError},
    status::KnownLeader,
    types::{LeaderId, Payload, ProposalCallback, TypeConfig},
};

/// The maximum number of entries in flight. With a single entry, requests that arrive during its commit form the next
/// entry, and larger entries cost less per request.
pub const IN_FLIGHT_MAX: usize = 1;
const REQUESTS_MAX: usize = 2048;
/// An entry is closed once its requests are larger than this. A single request may be larger.
const BYTES_MAX: usize = 1 << 20;
/// How long a new leader waits for the clock comparison before it falls back to its own clock. The leader has just
/// heard from a majority, so the comparison normally completes quickly.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(1);

/// The task that proposes entries. It exits when every [`ProposalSender`](crate::proposal::handle::ProposalSender) is
/// dropped.
pub struct Proposer {
    core: Arc<NodeCore>,
    waiting: mpsc::Receiver<Proposal>,
    gathered: VecDeque<Proposal>,
    term_clock: Option<TermClock>,
}

/// This node's leader term, and the clock readings from which the cluster clock advances in that term.
#[derive(Clone, Copy)]
struct TermClock {
    leader: LeaderId,
    cluster_ms: u64,
    monotonic_ms: u64,
    /// The wall time of the last entry, and when it was stamped.
    wall_ms: u64,
    wall_at_ms: u64,
}

impl Proposer {
    pub fn new(core: Arc<NodeCore>, waiting: mpsc::Receiver<Proposal>) -> Self {
        Self { core, waiting, gathered: VecDeque::new(), term_clock: None }
    }

    /// Runs until every [`ProposalSender`](crate::proposal::handle::ProposalSender) is dropped.
    pub async fn run(mut self) {
        while self.collect_batch().await {
            let Ok(permit) = Arc::clone(&self.core.in_flight).acquire_owned().await else { return };
            self.collect_queued();
            let Some(term_clock) = self.term_clock().await else {
                self.reject_all();
                continue;
            };
            let group = self.take_batch();
            if !group.is_empty() {
                let clocks = self.next_clocks(term_clock);
                self.propose(group, (term_clock.leader, clocks), permit).await;
            }
        }
    }

    async fn collect_batch(&mut self) -> bool {
        if !self.gathered.is_empty() {
            return true;
        }
        let Some(first) = self.waiting.recv().await else { return false };
        self.gathered.push_back(first);
        true
    }

    fn collect_queued(&mut self) {
        while self.gathered.len() < REQUESTS_MAX
            && let Ok(proposal) = self.waiting.try_recv()
        {
            self.gathered.push_back(proposal);
        }
    }

    fn reject_all(&mut self) {
        let leader = self.core.leader().filter(|leader| leader.id != self.core.options.id);
        for proposal in self.gathered.drain(..) {
            // Sending fails only if the caller is no longer waiting.
            drop(proposal.reply.send(Err(ProposeError::NotLeader { leader: leader.clone() })));
        }
    }

    /// Takes the requests for the next entry. Abandoned requests are dropped, and no request is taken twice.
    fn take_batch(&mut self) -> Vec<Proposal> {
        let (mut group, mut bytes) = (Vec::new(), 0);
        while bytes < BYTES_MAX
            && let Some(proposal) = self.gathered.pop_front()
        {
            if proposal.reply.is_closed() || !proposal.try_mark_proposed() {
                continue;
            }
            bytes += proposal.encoded.len();
            group.push(proposal);
        }
        group
    }

    async fn propose(
        &self,
        group: Vec<Proposal>,
        (leader, clocks): (LeaderId, EntryClocks),
        permit: OwnedSemaphorePermit,
    ) {
        self.core.proposed.entries.fetch_add(1, Ordering::Relaxed);
        self.core.proposed.requests.fetch_add(group.len() as u64, Ordering::Relaxed);
        let (mut requests, mut encoded, mut replies) = (Vec::new(), Vec::new(), Vec::new());
        for proposal in group {
            requests.push(proposal.request);
            encoded.push(proposal.encoded);
            replies.push(proposal.reply);
        }
        let entry = QueueEntry { clocks, leader_term: self.leader_term(leader), requests };
        let payload = Payload::from_requests(entry, &encoded);
        let core = Arc::clone(&self.core);
        let callback = ProposalCallback::new(move |result| {
            send_responses(replies, result, &core);
            drop(permit);
        });
        if let Err(error) = self.core.raft.write(payload).responder(callback).with_leader(leader).await {
            // The callback is dropped with the entry, so its callers learn that the outcome is unknown.
            tracing::warn!(%error, "proposal lost");
        }
    }

    /// The clocks of the next entry.
    fn next_clocks(&mut self, term_clock: TermClock) -> EntryClocks {
        let TermClock { cluster_ms, monotonic_ms, wall_ms, wall_at_ms, .. } = term_clock;
        let clock = &self.core.options.clock;
        let (now_ms, since) = (clock.monotonic_ms(), |at_ms: u64| clock.monotonic_ms().saturating_sub(at_ms));
        let (last, uptime) = ((wall_ms, since(wall_at_ms)), self.core.opened.elapsed());
        let wall_ms = self.core.wall_clock.borrow().next_timestamp(clock.wall_ms(), last, uptime);
        #[cfg(test)]
        let wall_ms = match crate::reverted_fixes::BugFix::StampsOfWrongClocks.is_disabled() {
            true => clock.local_wall_ms(),
            false => wall_ms,
        };
        self.term_clock = Some(TermClock { wall_ms, wall_at_ms: now_ms, ..term_clock });
        EntryClocks { cluster: ClusterMs(cluster_ms + since(monotonic_ms)), wall: WallMs(wall_ms) }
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
        let monotonic_ms = self.core.options.clock.monotonic_ms();
        let EntryClocks { cluster, wall } = self.last_logged_clocks(leader).await?;
        self.core.choose_initial_level(leader).await?;
        self.wait_for_clock_comparison().await;
        let (cluster_ms, wall_ms) = (cluster.0, wall.0);
        self.term_clock = Some(TermClock { leader, cluster_ms, monotonic_ms, wall_ms, wall_at_ms: monotonic_ms });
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

fn send_responses(replies: Vec<ProposalResponder>, result: ClientWriteResult<TypeConfig>, core: &NodeCore) {
    match result {
        Ok(response) => {
            let index = response.log_id.index;
            for (reply, answer) in replies.into_iter().zip(response.data.0) {
                drop(reply.send(Ok(CommittedResponse { index, answer })));
            }
        }
        Err(ClientWriteError::ForwardToLeader(forward)) => {
            let leader = forward.leader_id.zip(forward.leader_node).map(|(id, member)| KnownLeader { id, member });
            let leader = leader.filter(|leader| leader.id != core.options.id);
            for reply in replies {
                drop(reply.send(Err(ProposeError::NotLeader { leader: leader.clone() })));
            }
        }
        Err(error) => {
            tracing::info!(%error, requests = replies.len(), "the outcome of proposals is unknown");
            for reply in replies {
                drop(reply.send(Err(ProposeError::OutcomeUnknown)));
            }
        }
    }
}
