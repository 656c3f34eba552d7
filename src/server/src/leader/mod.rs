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
pub mod schedule;
mod term;
pub mod test_clock;
#[cfg(test)]
mod tests;
mod tick;

use std::sync::Arc;

use raftq_common::{clock::Clock, task};
use raftq_types::job::LeaderTerm;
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
    drain_handle: PoolDrainHandle,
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
    pub fn start<Q: QueueHandle>(queue: Q, config: LeaderConfig) -> Self {
        let LeaderConfig { clock, runner, pool: options, seed, first_token } = config;
        let stop = CancellationToken::new();
        let (term_sender, term_receiver) = watch::channel(None);
        let (mode_sender, mode_receiver) = watch::channel(PoolMode::Running);
        let (progress_sender, progress_receiver) = watch::channel(DrainProgress::default());

        let live = LiveOutputTable::default();
        let waiters = Arc::default();
        let pool = Pool {
            queue: queue.clone(),
            runner: runner.clone(),
            live: live.clone(),
            waiters: Arc::clone(&waiters),
            options: options.clone(),
            mode: mode_receiver,
            condition: progress_sender,
            stop: stop.clone(),
        };

        let leadership_watcher = term::watch_leadership(queue.clone(), runner.clone(), term_sender, stop.clone());
        let test_clock = TestClock::default();
        let ticks = tick::run(queue.clone(), clock.clone(), test_clock.clone(), term_receiver.clone());
        let schedules = schedule::run(queue.clone(), clock, term_receiver.clone());
        let failure_hooks = failure_hooks::run(queue.clone(), term_receiver.clone());
        let token_gc = token_gc::run(queue.clone(), term_receiver.clone());
        let register = register::run(queue.clone(), options, term_receiver.clone());
        let bootstrap = bootstrap_cluster(queue.clone(), first_token, seed, term_receiver.clone());

        // The watcher renews the deadline of all commands, so it runs where a flood of requests cannot delay it.
        let mut tasks = JoinSet::new();
        tasks.spawn_on(
            queue.clone().supervise("the task that knows who leads", task::boxed(leadership_watcher)),
            runner.link_runtime(),
        );
        tasks.spawn(queue.clone().supervise("the leader's clock", task::boxed(ticks)));
        tasks.spawn(queue.clone().supervise("the leader's duty for schedules", task::boxed(schedules)));
        tasks.spawn(queue.clone().supervise("the leader's duty for notices of failures", task::boxed(failure_hooks)));
        tasks.spawn(queue.clone().supervise("the leader's duty for old tokens", task::boxed(token_gc)));
        tasks.spawn(queue.clone().supervise("the leader's register of pools", task::boxed(register)));
        tasks.spawn(queue.clone().supervise("the task that sets up a new cluster", task::boxed(bootstrap)));
        tasks.spawn(queue.clone().supervise("the pool", task::boxed(pool.run(term_receiver.clone()))));

        Self {
            stop,
            tasks,
            drain_handle: PoolDrainHandle::new(term_receiver, mode_sender, progress_receiver),
            live,
            waiters,
            test_clock,
        }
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
        self.drain_handle.clone()
    }

    /// Stops all duties. No command is running when this returns.
    pub async fn stop(mut self) {
        // The tasks are not aborted, because the pool must still stop its commands and report their outcomes.
        self.stop.cancel();
        while let Some(result) = self.tasks.join_next().await {
            if let Err(error) = result {
                tracing::error!(%error, "a duty of the leader ended badly");
            }
        }
    }
}

async fn bootstrap_cluster<Q: QueueHandle>(
    queue: Q,
    first_token: Option<BootstrapToken>,
    settings: InitialSettings,
    leader_term: watch::Receiver<Option<LeaderTerm>>,
) {
    // The token comes first, because the settings mark the cluster as bootstrapped.
    bootstrap_token::run(&queue, first_token, &leader_term).await;
    initial_settings::run(queue, settings, leader_term).await;
}
