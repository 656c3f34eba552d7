//! Settles the race between the proposer, which takes a request, and its caller, who gives up on it.
//!
//! Exactly one of them wins. A request that was reported as never proposed therefore cannot enter the log later.

use std::sync::atomic::{AtomicU8, Ordering};

const WAITING: u8 = 0;
const PROPOSED: u8 = 1;
const ABANDONED: u8 = 2;

/// Whether a request is waiting, proposed or abandoned. It changes at most once.
pub struct ProposalStage(AtomicU8);

impl ProposalStage {
    pub fn waiting() -> Self {
        Self(AtomicU8::new(WAITING))
    }

    /// Takes the request for an entry. Returns false if it is no longer waiting.
    pub fn try_propose(&self) -> bool {
        self.0.compare_exchange(WAITING, PROPOSED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Keeps the request out of the log. Returns false if it has already been proposed.
    pub fn try_abandon(&self) -> bool {
        self.0.compare_exchange(WAITING, ABANDONED, Ordering::AcqRel, Ordering::Acquire) != Err(PROPOSED)
    }
}
