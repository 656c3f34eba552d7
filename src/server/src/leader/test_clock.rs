//! The test clock, with which an application's tests skip time (docs/clients/testing.md, `Skipping time`).
//!
//! A skip moves both timestamps of all later entries, so the state machine sees only that time has passed. That would
//! also expire the lease and the registration of every worker, which had no chance to renew them. The leader therefore
//! renews them on the workers' behalf before the next tick.
//!
//! Only a tick expires anything, so the task that proposes ticks also performs the skips. No tick can then fall
//! between a skip and its renewals, and a client that disconnects cannot leave a skip half done.

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use raftq_common::{clock::Clock, sync::Mutex};
use raftq_core::{State, rows::WorkerRecord};
use raftq_types::{
    command::{
        Command, IdempotencyKey, LeaseAction, LeaseItem, WorkerChange, WorkerRegistration, panic_record::BackgroundTask,
    },
    ids::JobId,
    job::Job,
    limits,
    refusal::Refusal,
};
use tokio::{sync::oneshot, time::sleep};

use super::{
    queue_handle::{ProposalOutcome, QueueHandle},
    schedule,
};

/// The limit for all skips together, about 100 years. Stored times overflow long after that.
const SKIPPED_MS_MAX: u64 = 10 * limits::DELAY_MS_MAX;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Passes skips from the HTTP API to the task that proposes ticks.
#[derive(Clone, Default)]
pub struct TestClock(Arc<Mutex<SkipQueue>>);

#[derive(Default)]
struct SkipQueue {
    waiting: VecDeque<Skip>,
    /// The idempotency keys of the skips that have happened. The state machine cannot store them, because a skip
    /// expires its keys.
    performed: BTreeSet<(Arc<str>, u64, u128)>,
}

struct Skip {
    duration_ms: u64,
    key: Option<IdempotencyKey>,
    reply: oneshot::Sender<Result<(), Refusal>>,
}

impl TestClock {
    /// Requests a skip. The result arrives once everything that became due has happened.
    pub fn skip(&self, duration_ms: u64, key: Option<IdempotencyKey>) -> oneshot::Receiver<Result<(), Refusal>> {
        let (reply, result) = oneshot::channel();
        self.0.lock().waiting.push_back(Skip { duration_ms, key, reply });
        result
    }

    /// Performs the requested skips. The caller must not propose a tick concurrently.
    pub(super) async fn perform_skips<Q: QueueHandle>(&self, queue: &Q, clock: &Clock) {
        while let Some(skip) = self.next_skip() {
            // A schedule that was just defined must get its first occurrence from the time before the skip.
            settle(queue).await;
            let moved = self.move_clock(clock, &skip);
            if moved.is_ok() {
                renew_for_workers(queue).await;
                settle(queue).await;
            }
            // Sending fails only if the client is no longer waiting.
            drop(skip.reply.send(moved));
        }
    }

    fn next_skip(&self) -> Option<Skip> {
        self.0.lock().waiting.pop_front()
    }

    /// Moves the clock, unless the request is a retry.
    fn move_clock(&self, clock: &Clock, skip: &Skip) -> Result<(), Refusal> {
        let key = skip.key.as_ref().map(|key| (Arc::clone(&key.name), key.number, key.digest));
        let performed = &mut self.0.lock().performed;
        if key.as_ref().is_some_and(|key| performed.contains(key)) {
            return Ok(());
        }
        limits::check_range("advance_ms", skip.duration_ms, 0, SKIPPED_MS_MAX - clock.skipped_ms())?;
        clock.skip_ms(skip.duration_ms);
        performed.extend(key);
        Ok(())
    }
}

/// Whether the leader has nothing left to do for the time of the newest entry.
pub fn is_settled(state: &State) -> bool {
    !is_tick_due(state) && !is_schedule_due(state)
}

fn is_tick_due(state: &State) -> bool {
    let now = state.position().clocks;
    let next = state.next_deadline();
    next.cluster.is_some_and(|at| at <= now.cluster) || next.wall.is_some_and(|at| at <= now.wall)
}

fn is_schedule_due(state: &State) -> bool {
    let due = schedule::to_advance(state, state.position().clocks.wall, limits::SCHEDULES_MAX);
    due.into_iter().any(|(name, _)| !state.faults().is_suspended(&BackgroundTask::Schedule(name)))
}

/// Proposes ticks until no deadline is due, and waits for the duty that advances the schedules.
async fn settle<Q: QueueHandle>(queue: &Q) {
    loop {
        propose_until_applied(queue, Command::Tick { hold_wall: false }).await;
        while queue.with_state(|state, _| is_schedule_due(state) && !is_tick_due(state)) {
            sleep(POLL_INTERVAL).await;
        }
        if queue.with_state(|state, _| is_settled(state)) {
            return;
        }
    }
}

/// Renews the leases and registrations of all remote workers. Those of the pool do not expire.
async fn renew_for_workers<Q: QueueHandle>(queue: &Q) {
    // An entry from before the skip may still be in flight, and may grant a lease. This empty command follows it.
    propose_until_applied(queue, Command::Leases { items: Vec::new(), claim: None }).await;
    let touches: Vec<LeaseItem> = queue.with_state(|state, _| state.jobs_after(JobId(0)).filter_map(touch).collect());
    for items in touches.chunks(limits::JOBS_PER_REQUEST_MAX) {
        propose_until_applied(queue, Command::Leases { items: items.to_vec(), claim: None }).await;
    }
    let workers: Vec<Arc<str>> = queue.with_state(|state, _| state.workers().keys().cloned().collect());
    for id in workers {
        if let Some(registration) = queue.with_state(|state, _| heartbeat(state, id)) {
            propose_until_applied(queue, Command::Worker(WorkerChange::Register(Box::new(registration)))).await;
        }
    }
}

fn touch(job: &Job) -> Option<LeaseItem> {
    let lease = job.lease().filter(|lease| lease.deadline.is_some())?;
    let action = LeaseAction::Touch { log: Vec::new(), log_seq: None, progress: None, checkpoint: None };
    Some(LeaseItem { job: job.id, lease: lease.id, action })
}

/// Returns a repetition of a remote worker's last registration.
fn heartbeat(state: &State, id: Arc<str>) -> Option<WorkerRegistration> {
    let worker: &WorkerRecord = state.workers().get(&id).filter(|worker| !worker.is_pool())?;
    // The registry stores the two ends of the registration instead of its length.
    let expires_in_ms = i128::from(worker.expires.0) - i128::from(state.position().clocks.cluster.0);
    let age_ms = i128::from(state.position().clocks.wall.0) - i128::from(worker.seen_at.0);
    let ttl_ms = u64::try_from(age_ms + expires_in_ms).unwrap_or(0);

    Some(WorkerRegistration {
        id,
        info: worker.info.clone(),
        ttl_ms: Some(ttl_ms.clamp(1, limits::WORKER_TTL_MS_MAX)),
        resources: worker.resources,
        queues: worker.more.queues.clone(),
        capabilities: worker.capabilities.clone(),
        gpu_ids: worker.more.gpu_ids.clone(),
        claims: worker.more.claims.clone(),
        gpu_host: worker.more.gpu_host.clone(),
    })
}

/// The command must be idempotent. A rejection is final: it means, for example, that a job has just finished.
async fn propose_until_applied<Q: QueueHandle>(queue: &Q, command: Command) {
    while !matches!(queue.propose(command.clone()).await, ProposalOutcome::Applied { .. }) {
        sleep(POLL_INTERVAL).await;
    }
}
