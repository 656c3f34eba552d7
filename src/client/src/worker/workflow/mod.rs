//! Durable steps (docs/reference/workflows.md).
//!
//! ```text
//!   the handler's task                                      the worker's thread
//!   driver ── polls ──► handler ── polls ──► steps
//!     │                                        │
//!     └──── when idle: advance ──► Run ◄───────┘
//!                                   └──── outbox ──► record, suspend ──► commit ──► Run
//! ```
//!
//! A step never completes in its first poll. Whenever the handler is idle, the [`driver`] delivers one outcome, in the
//! order of the commits. A `select!` therefore sees only one ready branch, and the same branch in every replay.

mod driver;
mod error;
mod outbox;
mod replay;
mod run;
mod signal_wait;
mod steps;

use std::sync::{Mutex, MutexGuard};

use tokio::sync::Notify;

use self::run::Run;
pub(super) use self::{driver::drive, error::StepCause, outbox::rejection, replay::load_replay};
pub use self::{error::StepError, signal_wait::WaitFor, steps::ChildJob};

/// The steps of one attempt, which the handler and the worker's thread share.
pub(super) struct Workflow {
    run: Mutex<Run>,
    outbox_filled: Notify,
}

impl Workflow {
    pub fn new(is_supported: bool) -> Self {
        Self { run: Mutex::new(Run::new(is_supported)), outbox_filled: Notify::new() }
    }

    /// Changes the run, and tells the worker's thread about any steps to record.
    pub fn change<T>(&self, edit: impl FnOnce(&mut Run) -> T) -> T {
        let mut run = self.lock();
        let result = edit(&mut run);
        if !run.outbox.is_empty() {
            self.outbox_filled.notify_one();
        }
        result
    }

    /// Returns whether a step precedes this attempt's outcome, which resets the job's count of failures.
    pub fn has_recorded(&self) -> bool {
        self.lock().outbox.was_used()
    }

    /// Completes when there are steps to record. This method is cancel safe.
    pub async fn wait_for_outbox(&self) {
        while self.lock().outbox.is_empty() {
            self.outbox_filled.notified().await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Run> {
        self.run.lock().expect("nothing panics under this lock")
    }
}
