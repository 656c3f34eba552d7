//! The replicated queue as the duties see it: implements [`QueueHandle`] for a Raft node.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use raftq_core::{State, rows::Rows};
use raftq_raft::{AppliedBatch, Committed, Node, ProposeError};
use raftq_types::{
    applied::Answer,
    command::{Command, Request},
    refusal::Refusal,
};
use tokio::{sync::broadcast, time::Instant};

use super::queue_handle::{Leadership, Proposed, QueueHandle};

/// After this timeout the outcome is unknown, and the caller must look it up in the state.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for a proposal to another node. If that node has crashed, a new leader is elected soon.
const ELSEWHERE_TIMEOUT: Duration = Duration::from_secs(1);
/// The principal of all requests that the duties propose.
const PRINCIPAL: &str = "raftq";

impl QueueHandle for Node {
    async fn propose(&self, command: Command) -> Proposed {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        fate(Node::propose(self, request(command), deadline).await)
    }

    async fn propose_anywhere(&self, command: Command) -> Proposed {
        let deadline = Instant::now() + ELSEWHERE_TIMEOUT;
        fate(Node::propose_anywhere(self, request(command), deadline).await)
    }

    async fn is_on_another_machine(&self, paths: Vec<String>) -> bool {
        Node::is_on_another_machine(self, paths).await
    }

    fn look<T>(&self, look: impl FnOnce(&State, &dyn Rows) -> T) -> T {
        Node::look(self, |reading| look(reading.state(), reading))
    }

    fn members(&self) -> BTreeSet<u64> {
        Node::look(self, |reading| reading.members())
    }

    fn applied(&self) -> broadcast::Receiver<Arc<AppliedBatch>> {
        self.applied_batches()
    }

    fn leadership(&self) -> Option<Leadership> {
        if !self.has_taken_over() {
            return None;
        }
        Some(Leadership { leader_term: self.leader_term()?, permit: self.command_permit()? })
    }

    fn is_wall_clock_off(&self) -> bool {
        Node::is_wall_clock_off(self)
    }

    fn watch_over(
        self,
        duty: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> impl Future<Output = ()> + Send + 'static {
        Node::watch_over(&self, duty, task)
    }
}

fn request(command: Command) -> Request {
    Request { principal: PRINCIPAL.into(), key: None, command }
}

fn fate(outcome: Result<Committed, ProposeError>) -> Proposed {
    match outcome {
        Ok(Committed { index, answer }) => Proposed::Answered { index, answer },
        Err(ProposeError::Unknown) => Proposed::Unknown,
        Err(error @ ProposeError::TooLarge) => {
            let refusal = Refusal::TooLarge { message: error.to_string().into() };
            Proposed::Answered { index: 0, answer: Answer::Refused(refusal) }
        }
        Err(ProposeError::NotLeader { .. } | ProposeError::Deadline | ProposeError::Busy | ProposeError::NoSpace) => {
            Proposed::Never
        }
    }
}
