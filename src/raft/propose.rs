//! Group propose: one log entry carries many requests. This module is the callers' side, [`crate::raft::proposer`] the
//! other.
//!
//! ```text
//!  callers ──► bounded queue ──► proposer: takes a permit, then all that waits, stamps both clocks ──► Raft
//!     ▲                                                                                                 │
//!     └───────────── one answer each, or why there is none ◄────────── apply ◄── committed ◄────────────┘
//! ```
//!
//! There is no timer: while one entry is being committed, requests gather for the next. An entry is written only in the
//! leader term that it was stamped in, so an entry of a deposed leader never is. A request is handed to Raft at most
//! once. If it has no answer, it either was never proposed or its outcome is unknown; an unknown outcome is never
//! reported as a failure.

use std::sync::{
    Arc,
    atomic::{AtomicU8, AtomicU64, Ordering},
};

use futures::{
    FutureExt,
    future::{Either, ready},
};
use serde::{Deserialize, Serialize};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    time::{Instant, timeout_at},
};

use crate::{
    codec,
    queue::{applied::Answer, command::Request},
    raft::status::Leader,
};

/// Limits on the requests that wait: their number, and their memory. Further requests are refused as busy.
const WAITING_MAX: usize = 16_384;
const WAITING_KIB_MAX: usize = 256 << 10;
/// The largest encoded request. A body of 16 MiB fits, with the environments that are written into its jobs. Released
/// versions refuse to read an entry of more than 64 MiB, and every member has to read it.
pub const REQUEST_BYTES_MAX: usize = 48 << 20;
/// A larger request is encoded on a blocking thread, so that other requests don't wait for it.
const ENCODED_AT_ONCE_BYTES_MAX: usize = 1 << 20;

/// The answer to a request that is committed and applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Committed {
    pub index: u64,
    pub answer: Answer,
}

/// Why a request has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The request was never proposed. `leader` is the node to ask, if known.
    #[error("this node does not lead")]
    NotLeader { leader: Option<Leader> },
    /// The request was never proposed: its deadline passed while it waited.
    #[error("the request was not proposed before its deadline")]
    Deadline,
    /// The request was never proposed: too many requests wait.
    #[error("too many requests wait")]
    Busy,
    /// The request was never proposed: too little disk space is left on a majority of the members.
    #[error("too little disk space is left on a majority of the members")]
    NoSpace,
    /// The request was never proposed, and never will be.
    #[error("the request takes more than {} MiB in the log", REQUEST_BYTES_MAX >> 20)]
    TooLarge,
    /// The request may have been committed, or may be later. The caller learns the outcome by repeating it under the
    /// same idempotency key.
    #[error("the outcome is unknown; repeat the request under the same idempotency key")]
    Unknown,
}

/// Counts of what this node has proposed since its start. Requests divided by entries show how well grouping works.
#[derive(Debug, Default)]
pub struct Proposed {
    pub entries: AtomicU64,
    pub requests: AtomicU64,
}

const WAITING: u8 = 0;
const PROPOSED: u8 = 1;
const ABANDONED: u8 = 2;

pub struct Proposal {
    pub request: Request,
    /// The encoded request. The caller encodes it, because there are many callers but only one proposer.
    pub encoded: Vec<u8>,
    fate: Arc<AtomicU8>,
    pub reply: Reply,
}

pub type Reply = oneshot::Sender<Result<Committed, ProposeError>>;

/// What a caller holds until its request is answered.
pub struct Asked {
    answer: oneshot::Receiver<Result<Committed, ProposeError>>,
    fate: Arc<AtomicU8>,
    /// Held until the outcome is known, so that requests in flight count towards the limit as well.
    memory: OwnedSemaphorePermit,
}

/// The callers' handle on the queue of requests.
#[derive(Clone)]
pub struct Proposals {
    waiting: mpsc::Sender<Proposal>,
    memory: Arc<Semaphore>,
}

/// Makes the callers' handle, and the receiver for the proposer.
pub fn channel() -> (Proposals, mpsc::Receiver<Proposal>) {
    let (sender, waiting) = mpsc::channel(WAITING_MAX);
    (Proposals { waiting: sender, memory: Arc::new(Semaphore::new(WAITING_KIB_MAX)) }, waiting)
}

impl Proposals {
    /// Queues a request, and waits until it is applied or until `deadline`. A request that is not large is queued
    /// before this returns. The returned future is small, however large the request was.
    pub fn propose(
        &self,
        request: Request,
        deadline: Instant,
    ) -> impl Future<Output = Result<Committed, ProposeError>> + use<> {
        let asked = match codec::encode_part_within(&request, ENCODED_AT_ONCE_BYTES_MAX) {
            Some(encoded) => self.ask(request, encoded),
            None => return Either::Right(self.clone().propose_large(request, deadline).boxed()),
        };
        Either::Left(match asked {
            Ok(asked) => Either::Left(asked.answered_by(deadline)),
            Err(error) => Either::Right(ready(Err(error))),
        })
    }

    async fn propose_large(self, request: Request, deadline: Instant) -> Result<Committed, ProposeError> {
        let (request, encoded) = encode(request).await?;
        self.ask(request, encoded)?.answered_by(deadline).await
    }

    fn ask(&self, request: Request, encoded: Vec<u8>) -> Result<Asked, ProposeError> {
        let kib = u32::try_from(encoded.len() / 1024).unwrap_or(u32::MAX) + 1;
        let memory = Arc::clone(&self.memory).try_acquire_many_owned(kib).map_err(|_| ProposeError::Busy)?;
        let fate = Arc::new(AtomicU8::new(WAITING));
        let (reply, answer) = oneshot::channel();
        let proposal = Proposal { request, encoded, fate: Arc::clone(&fate), reply };
        self.waiting.try_send(proposal).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Busy,
            mpsc::error::TrySendError::Closed(_) => ProposeError::NotLeader { leader: None },
        })?;
        Ok(Asked { answer, fate, memory })
    }
}

/// Encodes a large request on a blocking thread, and gives it back.
///
/// # Errors
/// [`ProposeError::TooLarge`]
pub async fn encode(request: Request) -> Result<(Request, Vec<u8>), ProposeError> {
    let most = REQUEST_BYTES_MAX;
    #[cfg(test)]
    let most = if crate::raft::undone::Repair::LimitOfRequests.is_undone() { usize::MAX } else { most };
    let encoding = tokio::task::spawn_blocking(move || {
        let encoded = codec::encode_part_within(&request, most);
        encoded.map(|encoded| (request, encoded)).ok_or(ProposeError::TooLarge)
    });
    // It ends without a result only if the node stops.
    encoding.await.unwrap_or(Err(ProposeError::NotLeader { leader: None }))
}

impl Asked {
    /// Waits until the request is applied, or until `deadline`.
    pub fn answered_by(self, deadline: Instant) -> impl Future<Output = Result<Committed, ProposeError>> {
        let Self { answer, fate, memory } = self;
        timeout_at(deadline, answer).map(move |answered| {
            drop(memory);
            answered.ok().and_then(Result::ok).unwrap_or_else(|| Err(fate_of(&fate)))
        })
    }
}

/// What to report for a request without an answer. If it was not proposed yet, it never will be.
fn fate_of(fate: &AtomicU8) -> ProposeError {
    match fate.compare_exchange(WAITING, ABANDONED, Ordering::AcqRel, Ordering::Acquire) {
        Ok(_) | Err(ABANDONED) => ProposeError::Deadline,
        Err(_) => ProposeError::Unknown,
    }
}

impl Proposal {
    /// Marks the request as proposed. False if its caller's deadline passed first.
    pub fn claim(&self) -> bool {
        self.fate.compare_exchange(WAITING, PROPOSED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}
