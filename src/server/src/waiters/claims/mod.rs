//! The offers: claims that wait for work. Each queue serves them in the order of arrival.
//!
//! The leader checks its own state, and proposes a claim only if a runnable job fits. Idle workers and jobs that cannot
//! run therefore cost no log entries. A submission can also take a claim along in its own entry ([`sharing`]).
//! Each claim that is proposed carries the offers that compete with it for limit groups ([`rivals`]).
//!
//! ```text
//!   register ─► FirstAttempt ─ empty ─► Idle ─ a job fits ─► Woken ─ granted or disconnected ─► dropped
//!                                        ▲                     │
//!                                        └─────── empty ───────┘
//! ```
//!
//! The forecast is only a hint, so two rules make the result independent of its accuracy:
//!
//! - A queue is dispatched when jobs become ready, and again whenever a woken claim finishes its attempt. A job that
//!   this claim left behind therefore goes to the next claim.
//! - An empty claim is not woken again until its queue changes, so a forecast that is too high cannot cause a loop.
//!
//! A client that loses its connection retries its claim, possibly while the original is still waiting. All claims with
//! the same idempotency key get the same response, so when one of them may have taken jobs, the others are woken to
//! fetch that response.

mod idle_workers;
mod rivals;
mod sharing;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, Weak, atomic::AtomicBool},
    time::{Duration, Instant},
};

use raftq_common::sync::Mutex;
use raftq_core::State;
use raftq_types::{
    command::{Claim, ClaimTarget, CommandRequest},
    ids::WallMs,
};
use tokio::sync::Notify;

pub use sharing::SharedAttempt;

/// How many claims may wait on one node.
const WAITING_MAX: usize = 20_000;

#[derive(Default)]
pub struct ClaimQueue {
    // Never held across an await, or while acquiring the state lock.
    inner: Mutex<WaitingClaims>,
    dispatch_due: Notify,
    has_limited_jobs: AtomicBool,
}

/// A claim that waits, and what is needed to propose it.
pub struct Offer {
    pub claim: Claim,
    /// The claim with its sender and its idempotency key.
    pub request: CommandRequest,
    /// The time limit of each attempt.
    pub timeout: Duration,
}

impl Offer {
    fn key(&self) -> Option<KeyName> {
        self.request.key.as_ref().map(|key| KeyName { name: Arc::clone(&key.name), number: key.number })
    }

    /// Whether the offer becomes stale when a job of the same worker frees resources.
    pub fn lists_resources(&self) -> bool {
        self.claim.free.is_some() || !self.claim.named_resources.is_empty()
    }
}

/// A registered claim. Dropping it removes it from the queues that it waits for.
pub struct QueuedClaim<'a> {
    claims: &'a ClaimQueue,
    number: u64,
    notify: Arc<Notify>,
}

/// Why a waiting claim was woken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeReason {
    /// Jobs may be ready: propose the claim again.
    Retry,
    /// The claim must respond now.
    Withdrawn,
    /// This node is no longer the leader, or is shutting down.
    Closed,
}

/// The idempotency key `NAME/N`.
#[derive(PartialEq, Eq, Hash)]
struct KeyName {
    name: Arc<str>,
    number: u64,
}

/// The state of all waiting claims. Claims are identified by number, which is the order of arrival.
#[derive(Default)]
struct WaitingClaims {
    last_number: u64,
    claims: HashMap<u64, WaitingClaim>,
    queues: HashMap<Arc<str>, QueueWaiters>,
    by_key: HashMap<KeyName, BTreeSet<u64>>,
    by_worker: HashMap<Box<str>, BTreeSet<u64>>,
    /// The claims in [`Phase::Woken`].
    woken: BTreeSet<u64>,
    /// The queues that the next dispatch examines.
    due_queues: BTreeSet<Arc<str>>,
    /// The workers that have free slots but no waiting claim, by name.
    recent_offers: HashMap<Box<str>, rivals::RecentOffer>,
    /// The first heartbeat since the last claim, for each worker that holds no job ([`idle_workers`]).
    idle_since: BTreeMap<Box<str>, WallMs>,
    /// Only the newest such job is kept, because the regular dispatch finds any others.
    unclaimed_job: Weak<sharing::UnclaimedJob>,
}

#[derive(Default)]
struct QueueWaiters {
    claims: BTreeSet<u64>,
    /// The newest log index at which a job may have become claimable.
    changed_at: u64,
}

struct WaitingClaim {
    offer: Arc<Offer>,
    notify: Arc<Notify>,
    arrived_at: Instant,
    phase: Phase,
    /// A claim with the same key may have taken jobs after this claim's current attempt.
    has_stale_attempt: bool,
    /// The claim gets no further attempt.
    is_withdrawn: bool,
    /// The attempt that a submission has started for this claim.
    shared: Option<SharedAttempt>,
}

impl WaitingClaim {
    /// Returns whether the claim is idle and can be given a job.
    fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Idle { .. }) && !self.is_withdrawn
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The forecast ignores first attempts. Otherwise, a steady stream of them could keep older claims asleep.
    FirstAttempt,
    /// The last attempt found nothing at this log index.
    Idle {
        empty_at: u64,
    },
    /// Another attempt is in flight or about to start.
    Woken,
    Closed,
}

impl ClaimQueue {
    /// Registers a claim before its first attempt. Returns `None` if too many claims are waiting.
    pub fn register(&self, offer: Arc<Offer>) -> Option<QueuedClaim<'_>> {
        let mut waiting = self.inner.lock();
        if waiting.claims.len() >= WAITING_MAX {
            return None;
        }

        waiting.last_number += 1;
        let number = waiting.last_number;
        for queue in queues_of(&offer.claim) {
            waiting.queues.entry(Arc::clone(queue)).or_default().claims.insert(number);
        }
        if let Some(key) = offer.key() {
            waiting.by_key.entry(key).or_default().insert(number);
        }
        waiting.by_worker.entry(offer.claim.worker.clone()).or_default().insert(number);

        let notify = Arc::new(Notify::new());
        let entry = WaitingClaim {
            offer,
            notify: Arc::clone(&notify),
            arrived_at: Instant::now(),
            phase: Phase::FirstAttempt,
            has_stale_attempt: false,
            is_withdrawn: false,
            shared: None,
        };
        waiting.claims.insert(number, entry);
        Some(QueuedClaim { claims: self, number, notify })
    }

    /// Records that a job in `queue` may have become claimable at this log index.
    pub fn record_change(&self, queue: &Arc<str>, index: u64) {
        self.update(|waiting| {
            if let Some(waiters) = waiting.queues.get_mut(queue) {
                waiters.changed_at = waiters.changed_at.max(index);
                waiting.due_queues.insert(Arc::clone(queue));
            }
        });
    }

    /// Like [`Self::record_change`], for every queue.
    pub fn record_change_everywhere(&self, index: u64) {
        self.update(|waiting| {
            for (queue, waiters) in &mut waiting.queues {
                waiters.changed_at = waiters.changed_at.max(index);
                waiting.due_queues.insert(Arc::clone(queue));
            }
        });
    }

    /// Waits until [`Self::dispatch`] has work to do. This function is cancel-safe.
    pub async fn wait_for_dispatch(&self) {
        self.dispatch_due.notified().await;
    }

    /// Wakes the claims that would be granted jobs. `state` must include every change that was recorded.
    pub fn dispatch(&self, state: &State) {
        self.observe(state);

        let mut waiting = self.inner.lock();
        for queue in std::mem::take(&mut waiting.due_queues) {
            for number in waiting.claims_to_wake(&queue, state) {
                waiting.wake(number);
            }
        }
    }

    /// Makes the selected claims of a worker respond, and returns their number. An attempt in flight still completes.
    pub fn withdraw(&self, worker: &str, is_selected: impl Fn(&Offer) -> bool) -> usize {
        self.withdraw_where(worker, |entry| is_selected(&entry.offer))
    }

    /// Like [`Self::withdraw`], for all claims of the worker that have waited at least this long.
    pub fn withdraw_older_than(&self, worker: &str, age: Duration) {
        self.withdraw_where(worker, |entry| entry.arrived_at.elapsed() >= age);
    }

    fn withdraw_where(&self, worker: &str, is_selected: impl Fn(&WaitingClaim) -> bool) -> usize {
        let WaitingClaims { claims, by_worker, .. } = &mut *self.inner.lock();
        let mut withdrawn = 0;
        for number in by_worker.get(worker).into_iter().flatten() {
            if let Some(entry) = claims.get_mut(number).filter(|entry| is_selected(entry)) {
                entry.is_withdrawn = true;
                entry.notify.notify_one();
                withdrawn += 1;
            }
        }
        withdrawn
    }

    /// Wakes all claims because this node is no longer the leader or is shutting down.
    pub fn close_all(&self) {
        let mut waiting = self.inner.lock();
        waiting.woken.clear();
        waiting.recent_offers.clear();
        waiting.idle_since.clear();
        for entry in waiting.claims.values_mut() {
            entry.phase = Phase::Closed;
            entry.notify.notify_one();
        }
    }

    /// Returns the number of waiting claims.
    pub fn count(&self) -> usize {
        self.inner.lock().claims.len()
    }

    /// Applies a change, and requests a dispatch if any queue needs one.
    fn update(&self, change: impl FnOnce(&mut WaitingClaims)) {
        let mut waiting = self.inner.lock();
        change(&mut waiting);
        if !waiting.due_queues.is_empty() {
            self.dispatch_due.notify_one();
        }
    }
}

impl QueuedClaim<'_> {
    /// Waits until there may be work, or until the node stops serving claims.
    pub async fn woken(&self) -> WakeReason {
        loop {
            // `notify_one` stores a permit, so a wakeup between this check and the wait is not lost.
            let (phase, is_withdrawn) = self.with_entry(|entry| (entry.phase, entry.is_withdrawn));
            match phase {
                _ if is_withdrawn => return WakeReason::Withdrawn,
                Phase::Woken => return WakeReason::Retry,
                Phase::Closed => return WakeReason::Closed,
                Phase::FirstAttempt | Phase::Idle { .. } => self.notify.notified().await,
            }
        }
    }

    /// Returns the attempt that is already in flight, if a submission woke this claim.
    pub fn take_shared_attempt(&self) -> Option<SharedAttempt> {
        self.with_entry(|entry| entry.shared.take())
    }

    /// Prevents further attempts. Returns the attempt that a submission has started in the meantime, if any.
    pub fn stop_waiting(&self) -> Option<SharedAttempt> {
        // Withdraw first. Otherwise, a submission could start an attempt whose grants nobody would read.
        self.with_entry(|entry| entry.is_withdrawn = true);
        self.take_shared_attempt()
    }

    fn with_entry<T>(&self, access: impl FnOnce(&mut WaitingClaim) -> T) -> T {
        access(
            self.claims.inner.lock().claims.get_mut(&self.number).expect("a claim is registered until it is dropped"),
        )
    }

    /// Records that the attempt at this log index found nothing. The claim keeps its position.
    pub fn report_empty(&self, index: u64) {
        self.claims.update(|waiting| waiting.make_idle(self.number, index));
    }
}

impl Drop for QueuedClaim<'_> {
    fn drop(&mut self) {
        self.claims.update(|waiting| waiting.remove(self.number));
    }
}

impl WaitingClaims {
    /// Returns the oldest idle claims that would be granted jobs after the claims that are already woken.
    fn claims_to_wake(&self, queue: &str, state: &State) -> Vec<u64> {
        let Some(waiters) = self.queues.get(queue) else { return Vec::new() };

        // Each queue has its own forecast, so a claim never waits for the attempt of a claim on unrelated queues.
        let mut forecast = state.forecast();
        for number in self.woken.intersection(&waiters.claims) {
            forecast.expect(&self.claims[number].offer.claim);
        }

        let mut to_wake = Vec::new();
        let mut candidates = waiters.claims.iter().filter(|number| {
            let entry = &self.claims[*number];
            entry.is_open() && waiters.has_changed_for(entry.phase)
        });
        while forecast.has_jobs(queue)
            && let Some(number) = candidates.find(|number| forecast.expect(&self.claims[*number].offer.claim) > 0)
        {
            to_wake.push(*number);
        }
        to_wake
    }

    fn wake(&mut self, number: u64) {
        let entry = self.claims.get_mut(&number).expect("the indexes list only registered claims");
        match entry.phase {
            Phase::Idle { .. } => {
                entry.phase = Phase::Woken;
                entry.notify.notify_one();
                self.woken.insert(number);
            }
            Phase::FirstAttempt | Phase::Woken => entry.has_stale_attempt = true,
            Phase::Closed => {}
        }
    }

    fn make_idle(&mut self, number: u64, empty_at: u64) {
        let entry = self.claims.get_mut(&number).expect("a claim is registered until it is dropped");
        if entry.phase == Phase::Closed {
            return;
        }
        entry.phase = Phase::Idle { empty_at };

        // The forecast had counted on a woken claim to take jobs, which can now go to other claims.
        let was_woken = self.woken.remove(&number);
        for queue in queues_of(&entry.offer.claim) {
            if was_woken || self.queues[queue].has_changed_for(entry.phase) {
                self.due_queues.insert(Arc::clone(queue));
            }
        }

        if std::mem::take(&mut entry.has_stale_attempt) {
            self.wake(number);
        }
    }

    fn remove(&mut self, number: u64) {
        let entry = self.claims.remove(&number).expect("a claim is registered until it is dropped");
        let was_woken = self.woken.remove(&number);

        for queue in queues_of(&entry.offer.claim) {
            // A claim can list a queue twice.
            let Some(waiters) = self.queues.get_mut(queue) else { continue };
            waiters.claims.remove(&number);
            if waiters.claims.is_empty() {
                self.queues.remove(queue);
            } else if was_woken {
                self.due_queues.insert(Arc::clone(queue));
            }
        }

        let worker = &entry.offer.claim.worker;
        if self.by_worker.get_mut(worker).is_some_and(|numbers| numbers.remove(&number) && numbers.is_empty()) {
            self.by_worker.remove(worker);
        }

        if let Some(key) = entry.offer.key() {
            self.remove_from_key(key, number, entry.phase);
        }
    }

    /// Removes a claim from its key's list, and wakes the duplicate claims if a response may be available.
    fn remove_from_key(&mut self, key: KeyName, number: u64, last_phase: Phase) {
        let mut duplicates = self.by_key.remove(&key).unwrap_or_default();
        duplicates.remove(&number);

        // The attempt took jobs, or its outcome is unknown.
        if matches!(last_phase, Phase::FirstAttempt | Phase::Woken) {
            for duplicate in &duplicates {
                self.wake(*duplicate);
            }
        }

        if !duplicates.is_empty() {
            self.by_key.insert(key, duplicates);
        }
    }
}

impl QueueWaiters {
    /// Returns whether a claim is idle and the queue may have changed since its last attempt. An entry carries many
    /// requests, so a change at the same index can come after the attempt.
    fn has_changed_for(&self, phase: Phase) -> bool {
        matches!(phase, Phase::Idle { empty_at } if empty_at <= self.changed_at)
    }
}

fn queues_of(claim: &Claim) -> &[Arc<str>] {
    match &claim.wanted {
        ClaimTarget::Queues(queues) => queues,
        ClaimTarget::Ids(_) | ClaimTarget::AnyState(_) | ClaimTarget::Ahead { .. } => &[],
    }
}
