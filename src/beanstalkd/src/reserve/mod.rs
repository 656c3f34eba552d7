//! Assigns jobs to waiting sessions, oldest session first.
//!
//! ```text
//!   a session asks ──► claim at once, one for all that ask in the same moment for the same tubes ──► jobs
//!                                         │ none
//!                                         ▼
//!                      one long poll for all that wait for these tubes ──► jobs
//! ```
//!
//! Each claimed job goes to the session that has waited longest for the job's tube, regardless of which session
//! triggered the claim. A long poll claims jobs without starting them, and the receiving session starts its job. If no
//! session is waiting when a job arrives, the job is returned without incrementing its counters. A poll that is no
//! longer needed is canceled, and `orphaned_claims` recovers any jobs that were granted to it.

mod orphaned_claims;
mod wait_queue;
mod waiter;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use raftq_common::{os::abort_on_panic::abort_on_panic, sync::Mutex};
use tokio::sync::{mpsc, oneshot};

use self::{
    wait_queue::WaitQueue,
    waiter::{WaitMessage, Waiter},
};
use super::{PANIC_MESSAGE, backend::Backend, session::reservations::Reservations};

pub use self::waiter::{WaitDeadline, WaitHandle, WaitResult, WakeReason};

pub struct Waiters {
    sender: mpsc::UnboundedSender<WaitMessage>,
    next: AtomicU64,
}

impl Waiters {
    /// Must be called within a runtime.
    pub fn new(cluster: &Arc<Backend>, reservations: &Arc<Mutex<Reservations>>) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(abort_on_panic(PANIC_MESSAGE, WaitQueue::new(Arc::clone(cluster), reservations).run(receiver)));
        Self { sender, next: AtomicU64::new(0) }
    }

    pub fn join(&self, tubes: &[Arc<str>], limit: Option<WaitDeadline>) -> WaitHandle {
        let mut tubes = tubes.to_vec();
        tubes.sort_unstable();
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, answer) = oneshot::channel();
        let waiter = Waiter { tubes: tubes.into(), limit, answer: sender };
        drop(self.sender.send(WaitMessage::Joined(number, waiter)));
        WaitHandle { number, sender: self.sender.clone(), answer }
    }
}
