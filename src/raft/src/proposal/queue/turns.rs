//! The submissions that wait for a log entry. Users take turns by bytes (start-time fair queuing), so that small
//! requests pass another user's backlog of large requests. Each user's requests keep their order.

use std::{collections::BTreeMap, sync::Arc};

use crate::proposal::handle::Proposal;

#[derive(Default)]
pub struct SubmissionTurns {
    proposals: BTreeMap<QueuePosition, Proposal>,
    users: BTreeMap<Arc<str>, UserBacklog>,
    /// The turn of a user who has no request waiting.
    current_turn: u64,
    arrivals: u64,
    bytes: usize,
}

/// Orders requests by turn, and then by arrival.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct QueuePosition {
    turn: u64,
    arrival: u64,
}

#[derive(Default)]
struct UserBacklog {
    requests: usize,
    bytes: usize,
    next_turn: u64,
}

impl SubmissionTurns {
    pub fn push(&mut self, proposal: Proposal) {
        let bytes = proposal.bytes();
        let user = self.users.entry(Arc::clone(&proposal.request.principal)).or_default();

        // A request delays its user's next turn by its size. Idle time earns no earlier turn.
        let turn = user.next_turn.max(self.current_turn);
        user.next_turn = turn + bytes as u64;
        user.requests += 1;
        user.bytes += bytes;

        self.bytes += bytes;
        self.arrivals += 1;
        self.proposals.insert(QueuePosition { turn, arrival: self.arrivals }, proposal);
    }

    pub fn first(&self) -> Option<&Proposal> {
        self.proposals.values().next()
    }

    pub fn pop_if(&mut self, is_wanted: impl Fn(&Proposal) -> bool) -> Option<Proposal> {
        let first = self.proposals.first_entry().filter(|first| is_wanted(first.get()))?;
        let (position, proposal) = first.remove_entry();
        self.current_turn = self.current_turn.max(position.turn);
        self.bytes -= proposal.bytes();

        match self.users.get_mut(&proposal.request.principal) {
            Some(user) if user.requests > 1 => {
                user.requests -= 1;
                user.bytes -= proposal.bytes();
            }
            _ => {
                // Otherwise, users who send one request at a time would always get the current turn, and starve the rest.
                self.current_turn += (proposal.bytes() / self.users.len()) as u64;
                self.users.remove(&proposal.request.principal);
            }
        }
        Some(proposal)
    }

    pub fn into_proposals(self) -> impl Iterator<Item = Proposal> {
        self.proposals.into_values()
    }

    pub fn count(&self) -> usize {
        self.proposals.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Estimates how many bytes are taken until this user's waiting requests are.
    pub fn bytes_to_drain(&self, user: &str) -> usize {
        let own_bytes = self.users.get(user).map_or(0, |user| user.bytes);
        self.bytes.min(own_bytes * self.users.len())
    }

    /// Estimates how many bytes are taken while each other user has one turn.
    pub fn bytes_per_round(&self, user: &str) -> usize {
        let others = self.users.len() - usize::from(self.users.contains_key(user));
        self.bytes / self.count().max(1) * others
    }
}
