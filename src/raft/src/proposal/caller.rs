//! Responds to the caller of a request that has been proposed, or continues the request if its entry ran out of budget
//! ([`raftq_types::remainder`]). A caller therefore never sees a partial response.

use std::sync::Arc;

use raftq_types::{applied::CommandResponse, codec, command::CommandRequest};

use crate::{
    memory::budget::MemoryPermit,
    proposal::{
        handle::{CommittedResponse, Proposal, ProposalResponder, ProposeError},
        queue::Postponed,
        stage::ProposalStage,
    },
    status::KnownLeader,
};

/// The part of a [`Proposal`] that stays behind while its request is in the log.
pub struct Caller {
    pub(super) stage: Arc<ProposalStage>,
    pub(super) responder: ProposalResponder,
    /// The response so far, if an earlier entry has postponed the request or a part of it.
    pub(super) partial: Option<CommandResponse>,
    /// Whether the request has an idempotency key.
    pub(super) has_key: bool,
    pub(super) memory: Arc<MemoryPermit>,
}

impl Caller {
    /// Sends the response, or returns the proposal that continues the request. `encoded` is what was proposed.
    pub fn respond(self, index: u64, response: CommandResponse, encoded: Vec<u8>) -> Option<Postponed> {
        let has_begun = !response.has_not_begun();
        let continuation = response.is_partial().then(|| self.next_request(&response, encoded));

        // The state machine stores the partial response of a request with a key, and completes that response itself.
        let response = match self.partial {
            Some(partial) if !self.has_key => partial.completed_by(response),
            _ => response,
        };

        let Some((request, encoded)) = continuation else {
            // Sending fails only if the caller is no longer waiting.
            drop(self.responder.send(Ok(CommittedResponse { index, answer: response })));
            return None;
        };

        let Self { stage, responder, memory, .. } = self;
        let request = Box::new(request);
        let proposal =
            Proposal { request, encoded, stage, responder, companions: Vec::new(), partial: Some(response), memory };
        Some(Postponed { proposal, has_begun })
    }

    /// Decoding the rare request that continues is cheaper than keeping a copy of every request.
    fn next_request(&self, response: &CommandResponse, encoded: Vec<u8>) -> (CommandRequest, Vec<u8>) {
        let mut request: CommandRequest = codec::decode_part(&encoded).expect("this process has encoded the request");
        if self.has_key {
            // The state machine finds the request's progress under its key.
            return (request, encoded);
        }

        request.command = request.command.remainder(response);
        let encoded = codec::encode_part(&request);
        (request, encoded)
    }

    /// Reports that this node did not write the request. An earlier entry may have applied a part of it.
    pub fn reject(self, leader: Option<KnownLeader>) {
        let error = match self.partial {
            Some(_) => ProposeError::OutcomeUnknown,
            None => ProposeError::NotLeader { leader },
        };
        drop(self.responder.send(Err(error)));
    }

    pub fn report_unknown_outcome(self) {
        drop(self.responder.send(Err(ProposeError::OutcomeUnknown)));
    }
}
