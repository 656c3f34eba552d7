//! The interface between the duties and the replicated queue. [`raftq_raft::Node`] implements it in production
//! ([`super::node`]). Tests implement it on the state machine alone.

use std::{collections::BTreeSet, future::Future};

use raftq_core::{State, rows::RowReader};
use raftq_raft::{BatchListeners, CommandPermit};
use raftq_types::{applied::CommandResponse, command::Command, job::LeaderTerm};

/// The outcome of a proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The command was committed and applied locally at `index`. The index is 0 if the command was rejected as too
    /// large for the log, which a retry cannot change.
    Applied { index: u64, answer: CommandResponse },
    /// The command is not in the log and never will be.
    NotApplied,
    /// The command may have been applied, or may still be.
    Unknown,
}

/// Proof that this node was the leader when it last checked.
#[derive(Debug)]
pub struct Leadership {
    pub leader_term: LeaderTerm,
    pub permit: CommandPermit,
}

pub trait QueueHandle: Clone + Send + Sync + 'static {
    /// Proposes on this node, which must be the leader. The implementation enforces a timeout.
    fn propose(&self, command: Command) -> impl Future<Output = ProposalOutcome> + Send;

    /// Proposes to the current leader, whichever node that is.
    fn propose_to_leader(&self, command: Command) -> impl Future<Output = ProposalOutcome> + Send;

    /// Whether another member's machine has one of these files or directories.
    fn exists_on_peer(&self, paths: Vec<String>) -> impl Future<Output = bool> + Send;

    /// Reads the state as far as this node has applied the log.
    fn with_state<T>(&self, read: impl FnOnce(&State, &dyn RowReader) -> T) -> T;

    /// The members of the cluster, as far as this node has applied the log. The id of a removed node is never used
    /// again.
    fn members(&self) -> BTreeSet<u64>;

    /// The cluster's ID, as the API reports it. A state machine without a log has none.
    fn cluster_id(&self) -> Option<String> {
        None
    }

    /// The listeners for applied entries.
    fn batch_listeners(&self) -> &BatchListeners;

    /// Returns `None` if this node is not the leader, cannot confirm its leadership, or has not yet applied the entries
    /// of earlier leaders.
    fn leadership(&self) -> Option<Leadership>;

    /// True while no majority of the members agrees on the time. Then nothing that depends on wall time may happen.
    fn is_wall_clock_untrusted(&self) -> bool;

    /// Runs a duty and stops the node if the duty panics. Otherwise, the failure would go unnoticed on the leader.
    fn supervise(
        self,
        duty: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static;
}
