//! The replicated queue as the duties see it: implements [`QueueHandle`] for a Raft node.

use std::{collections::BTreeSet, time::Duration};

use raftq_core::{State, rows::RowReader};
use raftq_raft::{BatchListeners, CommittedResponse, Node, ProposeError};
use raftq_types::{
    applied::CommandResponse,
    command::{Command, CommandRequest},
    refusal::Refusal,
};
use tokio::time::Instant;

use super::queue_handle::{Leadership, ProposalOutcome, QueueHandle};

/// After this timeout the outcome is unknown, and the caller must look it up in the state.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a proposal to another node. If that node has crashed, a new leader is elected soon.
const REMOTE_PROPOSE_TIMEOUT: Duration = Duration::from_secs(1);

impl QueueHandle for Node {
    async fn propose(&self, command: Command) -> ProposalOutcome {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        proposal_outcome(Node::propose(self, request(command), deadline).await)
    }

    async fn propose_to_leader(&self, command: Command) -> ProposalOutcome {
        let deadline = Instant::now() + REMOTE_PROPOSE_TIMEOUT;
        proposal_outcome(Node::propose_or_forward(self, request(command), deadline).await)
    }

    async fn exists_on_peer(&self, paths: Vec<String>) -> bool {
        Node::exists_on_peer(self, paths).await
    }

    fn with_state<T>(&self, read: impl FnOnce(&State, &dyn RowReader) -> T) -> T {
        Node::with_state(self, |reading| read(reading.state(), reading))
    }

    fn members(&self) -> BTreeSet<u64> {
        Node::with_state(self, |reading| reading.members())
    }

    fn cluster_id(&self) -> Option<String> {
        Some(self.cluster()?.to_string())
    }

    fn batch_listeners(&self) -> &BatchListeners {
        Node::batch_listeners(self)
    }

    fn leadership(&self) -> Option<Leadership> {
        if !self.has_taken_over() {
            return None;
        }
        Some(Leadership { leader_term: self.leader_term()?, permit: self.command_permit()? })
    }

    fn is_wall_clock_untrusted(&self) -> bool {
        Node::is_wall_clock_untrusted(self)
    }

    fn supervise(
        self,
        duty: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        Node::supervise(&self, duty, task)
    }
}

fn request(command: Command) -> CommandRequest {
    CommandRequest { principal: raftq_types::access::grant::LEADER_USER.into(), key: None, command }
}

fn proposal_outcome(outcome: Result<CommittedResponse, ProposeError>) -> ProposalOutcome {
    match outcome {
        Ok(CommittedResponse { index, answer: response }) => ProposalOutcome::Applied { index, answer: response },
        Err(ProposeError::OutcomeUnknown) => ProposalOutcome::Unknown,
        Err(error @ ProposeError::TooLarge) => {
            let refusal = Refusal::TooLarge { message: error.to_string().into() };
            ProposalOutcome::Applied { index: 0, answer: CommandResponse::Refused(refusal) }
        }
        Err(ProposeError::NotLeader { .. } | ProposeError::Deadline | ProposeError::Busy | ProposeError::NoSpace) => {
            ProposalOutcome::NotApplied
        }
    }
}
