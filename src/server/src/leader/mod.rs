//! The leader's duties: background tasks that run only on the leader. The duties start when this node has confirmed its
//! leadership. They stop together when another node becomes the leader, this node is partitioned, or it transfers
//! leadership.
//!
//! ```text
//!   Node ──► term: does a majority still confirm this node as the leader?
//!             │
//!             ├──► tick               advances time in the log, and performs the skips of a test clock
//!             ├──► schedule           submits scheduled jobs
//!             ├──► failure_hooks      submits failure notification jobs
//!             ├──► pool               runs the jobs of its queues
//!             ├──► token_gc           removes expired and revoked tokens
//!             ├──► initial_settings   proposes the settings of a new cluster
//!             ├──► register           maintains the pools in the worker registry
//!             └──► supervisor         receives the deadline for its commands
//! ```
//!
//! Each duty derives its work from the state when a leader term begins. The effects of applied entries only signal when
//! to read the state again. A new leader therefore needs only the log, and losing an effect is harmless.
//!
//! The duties only propose commands. The state machine ([`raftq_core`]) decides what happens to a job.

mod bootstrap_token;
mod failure_hooks;
mod handover;
pub mod queue_handle;
mod token_gc;

mod initial_settings;
mod node;
pub mod pool;
mod register;
mod schedule;
mod term;
pub mod test_clock;
#[cfg(test)]
mod tests;
mod tick;

use std::sync::Arc;

use raftq_common::clock::Clock;
use raftq_worker::Runner;
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

use self::{
    pool::{DrainProgress, LiveOutputTable, Pool, PoolMode, PoolOptions},
    queue_handle::QueueHandle,
    test_clock::TestClock,
};
use crate::waiters::Waiters;

pub use bootstrap_token::BootstrapToken;
pub use handover::{DrainOutcome, PoolDrainHandle};
pub use initial_settings::InitialSettings;

/// All duties of one node. They are idle while the node is not the leader.
pub struct LeaderTasks {
    stop: CancellationToken,
    tasks: JoinSet<()>,
    handover: PoolDrainHandle,
    live: LiveOutputTable,
    waiters: Arc<Waiters>,
    test_clock: TestClock,
}

/// The dependencies and settings of the duties.
pub struct LeaderConfig {
    pub clock: Clock,
    pub runner: Runner,
    pub pool: PoolOptions,
    /// The pool settings of a cluster that has none yet.
    pub seed: InitialSettings,
    /// The administrator token that a new cluster starts with.
    pub first_token: Option<BootstrapToken>,
}

impl LeaderTasks {
    /// Must be called within a tokio runtime.
    pub fn start<Q: QueueHandle>(queue: Q, setup: LeaderConfig) -> Self {
        let LeaderConfig { clock, runner, pool: options, seed, first_token } = setup;
        let stop = CancellationToken::new();
        let (leader_term, term_now) = watch::channel(None);
        let (mode, mode_now) = watch::channel(PoolMode::Running);
        let (condition, condition_now) = watch::channel(DrainProgress::default());
        let (live, waiters) = (LiveOutputTable::default(), Arc::default());
        let pool = Pool {
            queue: queue.clone(),
            runner: runner.clone(),
            live: live.clone(),
            waiters: Arc::clone(&waiters),
            options: options.clone(),
            mode: mode_now,
            condition,
            stop: stop.clone(),
        };
        let leading = term::watch_leadership(queue.clone(), runner.clone(), leader_term, stop.clone());
        let test_clock = TestClock::default();
        let ticks = tick::run(queue.clone(), clock.clone(), test_clock.clone(), term_now.clone());
        let schedules = schedule::run(queue.clone(), clock, term_now.clone());
        let notices = failure_hooks::run(queue.clone(), term_now.clone());
        let old_tokens = token_gc::run(queue.clone(), term_now.clone());
        let register = register::run(queue.clone(), options, term_now.clone());
        let (leader_terms, founding) = (term_now.clone(), queue.clone());
        let beginning = async move {
            bootstrap_token::run(&founding, first_token, &leader_terms).await;
            initial_settings::run(founding, seed, leader_terms).await;
        };
        let mut tasks = JoinSet::new();
        tasks.spawn_on(queue.clone().supervise("the task that knows who leads", leading), runner.link_runtime());
        tasks.spawn(queue.clone().supervise("the leader's clock", ticks));
        tasks.spawn(queue.clone().supervise("the leader's duty for schedules", schedules));
        tasks.spawn(queue.clone().supervise("the leader's duty for notices of failures", notices));
        tasks.spawn(queue.clone().supervise("the leader's duty for old tokens", old_tokens));
        tasks.spawn(queue.clone().supervise("the leader's register of pools", register));
        tasks.spawn(queue.clone().supervise("the task that sets up a new cluster", beginning));
        tasks.spawn(queue.clone().supervise("the pool", pool.run(term_now.clone())));
        Self { stop, tasks, handover: PoolDrainHandle::new(term_now, mode, condition_now), live, waiters, test_clock }
    }

    /// Returns the waiting requests that the pool knows of. The HTTP server must register its requests there.
    pub fn waiters(&self) -> Arc<Waiters> {
        Arc::clone(&self.waiters)
    }

    /// Live output of the jobs that run in this node's pool.
    pub fn live_output(&self) -> LiveOutputTable {
        self.live.clone()
    }

    /// Returns the handle for skipping time. Only a node that was started for tests may use it.
    pub fn test_clock(&self) -> TestClock {
        self.test_clock.clone()
    }

    pub fn drain_handle(&self) -> PoolDrainHandle {
        self.handover.clone()
    }

    /// Stops all duties. No command is running when this returns.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a duty of the leader ended badly");
            }
        }
    }
}
