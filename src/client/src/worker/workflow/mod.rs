//! Durable steps (docs/reference/workflows.md).
//!
//! ```text
//!   the handler's task                                      the worker's thread
//!   driver ── polls ──► handler ── polls ──► steps
//!     │                                        │
//!     └──── when idle: advance ──► Run ◄───────┘
//!                                   ├──── outbox ──► record, suspend ──► commit ──► Run
//!                                   └──── open waits ──► replay (long poll) ──────► Run
//! ```
//!
//! A step never completes in its first poll. Whenever the handler is idle, the [`driver`] delivers one outcome, in the
//! order of the commits. A `select!` therefore sees only one ready branch, and the same branch in every replay.

mod cache;
mod driver;
mod error;
mod history;
mod options;
mod outbox;
mod replay;
mod run;
mod signal_wait;
mod steps;
mod undo;

use raftq_common::sync::Mutex;
use tokio::{sync::Notify, time::sleep_until};

use self::run::{Demand, Run, SlotState};
pub(super) use self::{
    cache::HistoryCache,
    driver::{block_on, drive, ignore_as_pending_work, run_handler},
    error::StepCause,
    history::HistoryPage,
    outbox::rejection,
    replay::{follow_waits, load_history, read_remaining_pages},
    run::{FinalRun, RunSettings},
};
pub use self::{
    error::{StepError, StepErrorKind},
    options::StepOptions,
    signal_wait::WaitFor,
    steps::ChildJob,
    undo::StepFuture,
};

/// The steps of one attempt, which the handler and the worker's thread share.
pub(super) struct Workflow {
    state: Mutex<State>,
    demand_changed: Notify,
}

struct State {
    run: Run,
    /// The run's demand after its latest change.
    demand: Demand,
}

impl Workflow {
    pub fn new(settings: RunSettings) -> Self {
        let run = Run::new(settings);
        Self { state: Mutex::new(State { demand: run.demand(), run }), demand_changed: Notify::new() }
    }

    /// Changes the run, and tells the worker's thread what the run needs now.
    pub fn change<T>(&self, edit: impl FnOnce(&mut Run) -> T) -> T {
        let mut state = self.state.lock();
        let result = edit(&mut state.run);
        let demand = state.run.demand();
        let has_changed = std::mem::replace(&mut state.demand, demand) != demand;
        drop(state);
        if has_changed {
            self.demand_changed.notify_waiters();
        }
        result
    }

    pub fn inspect<T>(&self, read: impl FnOnce(&Run) -> T) -> T {
        read(&self.state.lock().run)
    }

    /// Completes when the run needs anything from the worker's thread.
    pub async fn wait_for_demand(&self) {
        self.wait_until(|demand| {
            demand.has_call || demand.follow.is_some() || demand.slot != SlotState::Held || demand.timer.is_some()
        })
        .await;
    }

    /// Completes when a `record` call is due. This method is cancel safe.
    pub async fn wait_for_outbox(&self) {
        self.wait_until(|demand| demand.has_call).await;
    }

    /// Completes when a wait opens or ends, which restarts the job's time limit.
    pub async fn wait_for_time_limit_restart(&self) {
        let started_at = self.demand().time_limit_started_at;
        self.wait_until(|demand| demand.time_limit_started_at != started_at).await;
    }

    /// Completes when the run has lent its slot.
    pub async fn wait_for_loan(&self) {
        self.wait_until(|demand| demand.slot != SlotState::Held).await;
    }

    /// Completes when the run has a slot, which is immediately unless it has lent its slot.
    pub async fn wait_for_held_slot(&self) {
        self.wait_until(|demand| demand.slot == SlotState::Held).await;
    }

    /// Completes when the run needs a slot back.
    pub async fn wait_for_slot_request(&self) {
        self.wait_until(|demand| matches!(demand.slot, SlotState::WantedSince(_))).await;
    }

    /// Runs the run's timers, because a blocking handler has no runtime of its own.
    pub async fn run_timers(&self) -> ! {
        loop {
            let Some(due) = self.wait_until(|demand| demand.timer.is_some()).await.timer else { continue };
            tokio::select! {
                () = sleep_until(due.into()) => self.change(|run| run.fire_timers(due)),
                _ = self.wait_until(|demand| demand.timer != Some(due)) => {}
            }
        }
    }

    async fn wait_until(&self, mut condition: impl FnMut(&Demand) -> bool) -> Demand {
        loop {
            // The future receives every notification after its creation, even before its first poll.
            let changed = self.demand_changed.notified();
            let demand = self.demand();
            if condition(&demand) {
                return demand;
            }
            changed.await;
        }
    }

    fn demand(&self) -> Demand {
        self.state.lock().demand
    }
}
