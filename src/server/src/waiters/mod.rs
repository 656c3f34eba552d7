//! Requests that wait for something, and how applied entries wake them.
//!
//! Every node applies every log entry and wakes its own waiters, so waiting for a job works on any node and survives a
//! failover. Claims wait only on the leader, because no other node can serve them. When the leader steps down, their
//! clients are redirected to the new leader.
//!
//! A wakeup is only a hint, and a woken request reads the state again. If batches were missed, all waiters are woken.
//!
//! The apply thread itself examines each batch, so an entry without waiters wakes no other thread.
//!
//! ```text
//!   applied batches ─┬─► ApplyHook, called first so that no request continues with a revoked permission
//!                    └─► claims, stop requests, jobs, groups, lists, events
//! ```

mod claims;
mod event_log;
mod group;
mod keyed;
mod lists;
mod lost_leases;
mod restart;

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, Ordering},
};

use tokio::{
    sync::{
        broadcast::{Receiver, error::TryRecvError},
        watch,
    },
    time::Instant,
};
use tokio_util::sync::CancellationToken;

pub use claims::{ClaimQueue, Offer, QueuedClaim, SharedAttempt, WakeReason};
pub use event_log::{Event, EventLog, EventPosition, EventSubject, PositionTooOld};
pub use group::GroupWaiter;
pub use keyed::{KeyedWaiter, KeyedWaiters};
pub use lists::{ListKey, ListWaiters};
pub use restart::ShutdownRecorder;

use raftq_core::rows::batches::GroupChange;
use raftq_raft::{AppliedBatch, Consistency, ListenerGuard, Node, NodeMemory, RaftRole};
use raftq_types::{applied::Effect, ids::JobId, job::Status, outbox::RowId};

use crate::removed_jobs::RemovedJobs;

#[derive(Default)]
pub struct Waiters {
    pub jobs: KeyedWaiters<JobId>,
    /// Woken only if the job is removed or [settled](is_settled), so that its steps and renewals cost them nothing.
    pub settled_jobs: KeyedWaiters<JobId>,
    /// Waits for groups, which also wait for one member in `jobs`.
    pub groups: KeyedWaiters<GroupChange>,
    pub lists: ListWaiters,
    pub outbox_rows: KeyedWaiters<RowId>,
    pub removed_jobs: Arc<RemovedJobs>,
    /// The workflow runs that give up their slot when one of these queues has a ready job.
    pub ready_queues: KeyedWaiters<Arc<str>>,
    pub claims: ClaimQueue,
    /// Changes when any worker may have a new stop request. That is rare, so all watchers then check their own jobs.
    pub stops: watch::Sender<()>,
    pub events: EventLog,
    is_shut_down: AtomicBool,
}

impl Waiters {
    /// Collects the events of the entries that the node has applied since it loaded its state. Call this before serving
    /// requests, and pass the result to [`run`]. `on_replay` receives the same batches.
    pub fn start(&self, node: &Node, on_replay: impl Fn(&Arc<AppliedBatch>)) -> Receiver<Arc<AppliedBatch>> {
        let (loaded_index, mut batches) = node.take_startup_batches();
        self.events.set_floor(restart::take_resume_index(node.data_dir(), loaded_index));
        self.removed_jobs.advance_to(loaded_index);

        loop {
            match batches.try_recv() {
                Ok(batch) => {
                    on_replay(&batch);
                    self.events.add(&batch);
                    self.removed_jobs.advance_to(batch.index);
                }
                Err(TryRecvError::Lagged(_)) => self.events.record_gap(),
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }

        self.events.reset_statistics();
        batches
    }

    /// Terminates all waits because the node is shutting down.
    pub fn shut_down(&self) {
        // The flag comes first, so that a woken request sees it and does not wait again.
        self.is_shut_down.store(true, Ordering::Release);

        self.claims.close_all();
        self.stops.send_replace(());
        self.jobs.wake_all();
        self.settled_jobs.wake_all();
        self.lists.wake_all();
        self.outbox_rows.wake_all();
        self.events.wake_all();
    }

    pub fn is_shut_down(&self) -> bool {
        self.is_shut_down.load(Ordering::Acquire)
    }
}

/// Returns whether a job with this status makes no further progress without intervention.
pub fn is_settled(status: Status) -> bool {
    status.is_final() || status == Status::Suspended
}

/// A notification that [`run`] delivers before it wakes requests for applied entries.
#[derive(Clone, Copy, Debug)]
pub enum ApplyHook<'a> {
    Applied(&'a Arc<AppliedBatch>),
    /// Entries were applied without being reported.
    Missed,
    /// This node is no longer the leader.
    Deposed,
}

/// Wakes waiters when entries are applied, until `stop`. `on_apply` must be quick, because it runs on the apply thread.
pub async fn run(
    node: Node,
    waiters: Arc<Waiters>,
    batches: Receiver<Arc<AppliedBatch>>,
    on_apply: impl Fn(ApplyHook<'_>) + Clone + Send + 'static,
    stop: CancellationToken,
) {
    let mut leadership = node.leadership();
    // The hook has not seen the entries that were applied during startup.
    on_apply(ApplyHook::Missed);
    let _listener = listen(&node, Arc::clone(&waiters), batches, on_apply.clone());
    let mut was_leader = leadership.borrow().role == RaftRole::Leader;
    let mut list_reader = std::pin::pin!(waiters.lists.read_changed_jobs(&node));

    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = &mut list_reader => return,
            () = waiters.claims.wait_for_dispatch() => dispatch_claims(&node, &waiters).await,
            changed = leadership.changed() => {
                if changed.is_err() {
                    return;
                }

                let is_leader = leadership.borrow().role == RaftRole::Leader;
                if was_leader && !is_leader {
                    waiters.claims.close_all();
                    waiters.stops.send_replace(());
                    on_apply(ApplyHook::Deposed);
                }
                was_leader = is_leader;
            }
        }
    }
}

/// Handles the batches that are already waiting, and then each new batch on the apply thread.
fn listen(
    node: &Node,
    waiters: Arc<Waiters>,
    batches: Receiver<Arc<AppliedBatch>>,
    on_apply: impl Fn(ApplyHook<'_>) + Clone + Send + 'static,
) -> ListenerGuard {
    // Both threads take their batches from the same subscription, so each batch is handled once and in order.
    let batches = Arc::new(Mutex::new(batches));
    let listeners = node.batch_listeners();
    let node = node.clone();
    let catch_up = move || {
        // The lock is poisoned only after a panic, which is stopping the node.
        if let Ok(mut batches) = batches.lock() {
            handle_batches(&node, &waiters, &mut batches, &on_apply);
        }
    };

    let listener = catch_up.clone();
    let guard = listeners.add(move |_| listener());
    catch_up();
    guard
}

fn handle_batches(
    node: &Node,
    waiters: &Waiters,
    batches: &mut Receiver<Arc<AppliedBatch>>,
    on_apply: &impl Fn(ApplyHook<'_>),
) {
    loop {
        match batches.try_recv() {
            Ok(batch) => {
                waiters.removed_jobs.add(&batch, NodeMemory::current().cache_bytes() / 16);
                on_apply(ApplyHook::Applied(&batch));
                lost_leases::withdraw_claims_of_holders(node, &waiters.claims, &batch);
                wake_affected(waiters, &batch);
            }
            Err(TryRecvError::Lagged(_)) => {
                on_apply(ApplyHook::Missed);
                waiters.events.record_gap();
                wake_all(waiters, node.with_state(|reading| reading.index()));
            }
            Err(TryRecvError::Empty | TryRecvError::Closed) => return,
        }
    }
}

fn wake_affected(waiters: &Waiters, batch: &AppliedBatch) {
    waiters.events.add(batch);
    if batch.skipped {
        // A snapshot has no effects, so anything may have changed.
        return wake_all(waiters, batch.index);
    }

    batch.group_changes.iter().for_each(|change| waiters.groups.wake(change));
    waiters.lists.wake_affected(batch);

    let mut have_settings_changed = false;
    let mut has_stops = false;

    for effect in batch.entries.iter().flat_map(|entry| &entry.effects) {
        match effect {
            Effect::Changed { job, status, .. } if !is_settled(*status) => waiters.jobs.wake(job),
            Effect::Changed { job, .. } | Effect::Removed { job, .. } => {
                waiters.jobs.wake(job);
                waiters.settled_jobs.wake(job);
            }
            Effect::Ready { queue } => {
                waiters.claims.record_change(queue, batch.index);
                waiters.ready_queues.wake(queue);
            }
            Effect::SettingsChanged => have_settings_changed = true,
            Effect::Stop { .. } | Effect::Recall { .. } => has_stops = true,
            Effect::Relayed(rows) => rows.iter().for_each(|row| waiters.outbox_rows.wake(row)),
            Effect::Posted { .. }
            | Effect::RemovedOnSuccess(_)
            | Effect::LeaseEnded { .. }
            | Effect::GivenUp { .. }
            | Effect::AccessChanged
            | Effect::Observed(_)
            | Effect::Schedule { .. } => {}
        }
    }

    // A pause recalls prefetched jobs.
    if has_stops || have_settings_changed {
        waiters.stops.send_replace(());
    }
    if have_settings_changed {
        waiters.claims.record_change_everywhere(batch.index);
    }
}

fn wake_all(waiters: &Waiters, index: u64) {
    waiters.removed_jobs.advance_to(index);
    waiters.jobs.wake_all();
    waiters.settled_jobs.wake_all();
    waiters.lists.wake_all();
    waiters.outbox_rows.wake_all();
    waiters.stops.send_replace(());
    waiters.claims.record_change_everywhere(index);
}

async fn dispatch_claims(node: &Node, waiters: &Waiters) {
    // Opening a view waits for the state lock without blocking the thread. It fails only if the node is stopping.
    if let Ok(view) = node.view(Consistency::Local, 0, Instant::now()).await {
        view.with_state(|reading| waiters.claims.dispatch(reading.state()));
    }
}
