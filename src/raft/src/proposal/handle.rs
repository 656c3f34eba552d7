//! Batched proposals: one log entry carries many requests. This module is the callers' side, and
//! [`crate::proposal::batcher`] consumes the queue.
//!
//! ```text
//!  callers ──► two lanes ──► batcher: waits for the window, takes an entry, stamps both clocks ──► Raft
//!     ▲                                                                                              │
//!     └──────────── one answer each, or why there is none ◄───────── apply ◄── committed ◄───────────┘
//! ```
//!
//! Requests accumulate while the previous entry is being written ([`crate::proposal::group_commit`]). An entry is
//! written only in the leader term that it was stamped in, so a deposed leader's entry is never written. A request is
//! passed to Raft again only if its entry has postponed it ([`crate::proposal::caller`]).
//! A request without a response either was never proposed or has an unknown outcome. An
//! unknown outcome is never reported as a failure.

use std::sync::{Arc, atomic::AtomicU64};

use futures::{
    FutureExt,
    future::{Either, ready},
};
use raftq_types::{
    applied::CommandResponse,
    codec,
    command::{Command, CommandRequest},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout_at},
};

use crate::{
    memory::budget::{MemoryClass, MemoryPermit, RequestBudget, SMALL_BYTES_MAX},
    proposal::{
        admission::{Lane, inner_command},
        caller::Caller,
        queue::ProposalQueue,
        renewal::renewal_for,
        stage::ProposalStage,
    },
    status::KnownLeader,
};

/// The memory of a waiting request, apart from its decoded and its encoded form.
const OVERHEAD_BYTES: usize = 1 << 10;
/// The maximum size of an encoded request. A 16 MiB body fits, including the environments that are copied into its
/// jobs. Every member has to read the entry, and released versions reject entries larger than 64 MiB.
pub const REQUEST_BYTES_MAX: usize = 48 << 20;
/// A larger request is encoded on a blocking thread, so that other requests don't wait for it.
const INLINE_ENCODE_BYTES_MAX: usize = 1 << 20;

/// The size of the largest request that can accompany another request.
const COMPANION_BYTES_MAX: usize = 16 << 10;

/// The response to a request that has been committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedResponse {
    pub index: u64,
    pub answer: CommandResponse,
}

/// The reason why a request did not produce a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The request was never proposed. `leader` is the node to retry on, if known.
    #[error("this node is not the leader")]
    NotLeader { leader: Option<KnownLeader> },
    /// The request was never proposed: its deadline passed while it waited.
    #[error("the request was not proposed before its deadline")]
    Deadline,
    /// The request was never proposed: too many requests are waiting.
    #[error("too many requests are pending")]
    Busy,
    /// The request was never proposed: too little disk space is left on a majority of the members.
    #[error("too little disk space is left on a majority of the members")]
    NoSpace,
    /// The request was never proposed, and never will be.
    #[error("the request takes more than {} MiB in the log", REQUEST_BYTES_MAX >> 20)]
    TooLarge,
    /// The request may have been committed, or may be committed later. The caller learns the outcome by retrying with
    /// the same idempotency key.
    #[error("the outcome is unknown; retry the request with the same idempotency key")]
    OutcomeUnknown,
}

/// Counts this node's proposals since startup. The ratio of requests to entries shows how effective batching is.
#[derive(Debug, Default)]
pub struct ProposalStats {
    pub entries: AtomicU64,
    pub requests: AtomicU64,
}

/// A request that waits for a log entry.
pub struct Proposal {
    /// Boxed, because it is large and the queue moves a proposal many times.
    pub request: Box<CommandRequest>,
    /// The encoded request. The caller encodes it, because there are many callers but only one proposer.
    pub encoded: Vec<u8>,
    pub(super) stage: Arc<ProposalStage>,
    pub responder: ProposalResponder,
    /// The requests that follow this request in the same entry.
    pub companions: Vec<Companion>,
    /// The response so far, if an earlier entry has postponed the request or a part of it.
    pub partial: Option<CommandResponse>,
    /// Held until the request is applied or dropped, even if its caller has given up.
    pub(super) memory: Arc<MemoryPermit>,
}

/// What a caller can pass along with a request.
#[derive(Default)]
pub struct ProposalExtras {
    /// Requests to append to the same entry.
    pub companions: Vec<Companion>,
    /// The memory that the caller has reserved for a large request.
    pub memory: Option<Arc<MemoryPermit>>,
}

/// A [`Proposal`], split into what enters the log and what is needed to respond.
pub struct ProposalParts {
    pub request: Box<CommandRequest>,
    pub encoded: Vec<u8>,
    pub caller: Caller,
}

/// A request that enters the log only together with another request, and after it in the same entry. If the other request
/// is never proposed, the companion fails with [`ProposeError::Deadline`].
pub struct Companion(pub(crate) Proposal);

pub type ProposalResponder = oneshot::Sender<Result<CommittedResponse, ProposeError>>;

/// The caller's side of a [`Proposal`].
pub struct PendingResponse {
    receiver: oneshot::Receiver<Result<CommittedResponse, ProposeError>>,
    stage: Arc<ProposalStage>,
}

/// The callers' handle on the queue of requests.
#[derive(Clone)]
pub struct ProposalSender {
    pub queue: Arc<ProposalQueue>,
}

impl ProposalSender {
    /// Queues a request, and waits until it is applied or until `deadline`. A request that is not large is queued
    /// before this returns. The returned future is small, however large the request was.
    pub fn propose(
        &self,
        request: CommandRequest,
        extras: ProposalExtras,
        deadline: Instant,
    ) -> impl Future<Output = Result<CommittedResponse, ProposeError>> + use<> {
        let Some(encoded) = codec::encode_part_within(&request, INLINE_ENCODE_BYTES_MAX) else {
            return Either::Right(self.clone().propose_large(request, extras.memory, deadline).boxed());
        };

        Either::Left(match self.enqueue(request, encoded, extras) {
            Ok(pending) => Either::Left(pending.wait_until(deadline)),
            Err(error) => Either::Right(ready(Err(error))),
        })
    }

    /// Returns the request as a companion, and its response. Returns `None` if the request is large, or if it would
    /// have to wait behind a backlog.
    pub fn prepare_companion(
        &self,
        request: CommandRequest,
        deadline: Instant,
    ) -> Option<(Companion, impl Future<Output = Result<CommittedResponse, ProposeError>> + use<>)> {
        let encoded = codec::encode_part_within(&request, COMPANION_BYTES_MAX).filter(|_| !self.queue.has_backlog())?;
        let memory = reserve_memory(&self.queue.budget, Lane::Control, &encoded)?;

        let (proposal, response) = Proposal::new(request, encoded, memory);
        Some((Companion(proposal), response.wait_until(deadline)))
    }

    async fn propose_large(
        self,
        request: CommandRequest,
        memory: Option<Arc<MemoryPermit>>,
        deadline: Instant,
    ) -> Result<CommittedResponse, ProposeError> {
        let (request, encoded) = encode(request).await?;
        self.enqueue(request, encoded, ProposalExtras { memory, companions: Vec::new() })?.wait_until(deadline).await
    }

    fn enqueue(
        &self,
        request: CommandRequest,
        encoded: Vec<u8>,
        ProposalExtras { companions, memory }: ProposalExtras,
    ) -> Result<PendingResponse, ProposeError> {
        let lane = Lane::of(&request.command);
        let memory = match memory.filter(|memory| memory.covers(held_bytes(&encoded))) {
            Some(memory) => (lane != Lane::Control || !self.must_give_way()).then_some(memory),
            None => reserve_memory(&self.queue.budget, lane, &encoded),
        };
        let Some(memory) = memory else {
            self.queue.push_renewal_for(&request);
            return Err(ProposeError::Busy);
        };

        let (proposal, response) = Proposal::new(request, encoded, memory);
        self.queue.push(lane, Proposal { companions, ..proposal })?;
        Ok(response)
    }

    /// Whether a large result must be rejected, so that memory remains for reading other results. A rejection renews
    /// the leases of its request, which is impossible for a request that the node cannot read.
    fn must_give_way(&self) -> bool {
        self.queue.budget.try_reserve(MemoryClass::LargeResponse, 0).is_none() && self.queue.has_control_backlog()
    }
}

fn held_bytes(encoded: &[u8]) -> usize {
    2 * encoded.len() + OVERHEAD_BYTES
}

fn reserve_memory(budget: &Arc<RequestBudget>, lane: Lane, encoded: &[u8]) -> Option<Arc<MemoryPermit>> {
    let is_large = encoded.len() > SMALL_BYTES_MAX;
    let class = match lane {
        Lane::Submission if is_large => MemoryClass::LargeRequest,
        Lane::Control | Lane::Renewal if is_large => MemoryClass::LargeWorker,
        Lane::Submission => MemoryClass::SmallSubmission,
        Lane::Control => MemoryClass::SmallControl,
        Lane::Renewal => MemoryClass::Renewal,
    };
    budget.try_reserve(class, held_bytes(encoded)).map(Arc::new)
}

/// Encodes a large request on a blocking thread. Returns the request together with its encoding.
///
/// # Errors
/// [`ProposeError::TooLarge`]
pub async fn encode(request: CommandRequest) -> Result<(CommandRequest, Vec<u8>), ProposeError> {
    let encoding = tokio::task::spawn_blocking(move || {
        let encoded = codec::encode_part_within(&request, REQUEST_BYTES_MAX);
        encoded.map(|encoded| (request, encoded)).ok_or(ProposeError::TooLarge)
    });
    // The task fails to return a result only if the node is stopping.
    encoding.await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
}

impl PendingResponse {
    /// Waits until the request is applied, or until `deadline`.
    fn wait_until(self, deadline: Instant) -> impl Future<Output = Result<CommittedResponse, ProposeError>> {
        let Self { receiver, stage } = self;
        timeout_at(deadline, receiver).map(move |received| {
            if let Ok(Ok(outcome)) = received {
                return outcome;
            }

            // The deadline has passed, or the proposal was dropped. That is a definite failure only if the request can
            // still be kept out of the log.
            Err(if stage.try_abandon() { ProposeError::Deadline } else { ProposeError::OutcomeUnknown })
        })
    }
}

impl Proposal {
    pub fn new(request: CommandRequest, encoded: Vec<u8>, memory: Arc<MemoryPermit>) -> (Self, PendingResponse) {
        let stage = Arc::new(ProposalStage::waiting());
        let (responder, receiver) = oneshot::channel();
        let response = PendingResponse { receiver, stage: Arc::clone(&stage) };
        let request = Box::new(request);
        (Self { request, encoded, stage, responder, companions: Vec::new(), partial: None, memory }, response)
    }

    /// Returns a proposal that renews the leases of a rejected request, and for which nobody waits.
    pub fn renewal_for(request: &CommandRequest, budget: &Arc<RequestBudget>) -> Option<Self> {
        let renewal = renewal_for(request)?;
        let encoded = codec::encode_part_within(&renewal, INLINE_ENCODE_BYTES_MAX)?;
        let memory = budget.charge(MemoryClass::Renewal, held_bytes(&encoded));
        Some(Self::new(renewal, encoded, Arc::new(memory)).0)
    }

    /// Returns the encoded size, including the companions.
    pub fn bytes(&self) -> usize {
        self.encoded.len() + self.companions.iter().map(|companion| companion.0.bytes()).sum::<usize>()
    }

    /// Returns how many calls a client can have merged into the request, plus the companions.
    pub fn calls(&self) -> usize {
        let own = match inner_command(&self.request.command) {
            Command::Submit { jobs, .. } => jobs.len(),
            Command::Leases { items, .. } => items.len(),
            _ => 1,
        };
        own.max(1) + self.companions.len()
    }

    /// Marks the request as proposed. Returns false if the caller is gone or its deadline has already passed.
    pub fn try_mark_proposed(&self) -> bool {
        // A postponed request was already marked for its first entry.
        !self.responder.is_closed() && (self.partial.is_some() || self.stage.try_propose())
    }

    pub fn into_parts(self) -> ProposalParts {
        let Self { request, encoded, stage, responder, partial, memory, .. } = self;
        let has_key = request.key.is_some();
        ProposalParts { request, encoded, caller: Caller { stage, responder, partial, has_key, memory } }
    }
}
