//! One budget for the bytes of all requests and responses (docs/internals/design-decisions.md, One budget of bytes).
//!
//! The owner of a buffer also owns the buffer's [`MemoryPermit`]. Each [`MemoryClass`] has a ceiling, which reserves
//! the remaining capacity for classes with a higher priority.

use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::SeqCst},
};

use tokio::sync::{Mutex, Notify, OwnedMutexGuard};

/// The size of the largest request, response or proposal that counts as small.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// The denominator of the ceilings, which are fractions of the budget.
const PARTS: usize = 32;
/// Reservations are capped at this fraction, so that an oversized request can eventually be admitted.
const PERMIT_PARTS_MAX: usize = 12;

/// The priority class of a permit. Small and large classes use separate pools, so that large transfers never block
/// small requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryClass {
    LargeRequest,
    LargeResponse,
    /// A large result, or a large response to a claim.
    LargeWorker,
    SmallSubmission,
    SmallControl,
    Renewal,
}

#[derive(Debug)]
pub struct RequestBudget {
    bytes: usize,
    large: AtomicUsize,
    small: AtomicUsize,
    /// One FIFO queue of waiting requests per class.
    turns: [Mutex<()>; 6],
    /// Held by the only permit that is allowed to exceed the ceiling.
    overdraft: Arc<Mutex<()>>,
    released: Notify,
    shortages: AtomicU64,
}

/// Bytes of the budget, which are released on drop.
#[derive(Debug)]
pub struct MemoryPermit {
    budget: Arc<RequestBudget>,
    class: MemoryClass,
    bytes: usize,
    overdraft: Option<OwnedMutexGuard<()>>,
}

impl MemoryClass {
    fn is_large(self) -> bool {
        matches!(self, Self::LargeRequest | Self::LargeResponse | Self::LargeWorker)
    }

    fn ceiling_parts(self) -> usize {
        match self {
            Self::LargeRequest => 16,
            Self::LargeResponse => 20,
            Self::LargeWorker => 28,
            Self::SmallSubmission => 2,
            Self::SmallControl => 3,
            Self::Renewal => 4,
        }
    }
}

impl RequestBudget {
    pub fn new(bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes,
            large: AtomicUsize::new(0),
            small: AtomicUsize::new(0),
            turns: Default::default(),
            overdraft: Arc::default(),
            released: Notify::new(),
            shortages: AtomicU64::new(0),
        })
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn used_bytes(&self) -> usize {
        self.large.load(SeqCst) + self.small.load(SeqCst)
    }

    /// The number of failed attempts to reserve memory since startup.
    pub fn shortages(&self) -> u64 {
        self.shortages.load(SeqCst)
    }

    /// Whether a request is waiting for a permit.
    pub fn has_waiters(&self) -> bool {
        self.turns.iter().any(|turn| turn.try_lock().is_err())
    }

    /// Returns a permit if capacity is available, bypassing the queue of waiting requests.
    pub fn try_reserve(self: &Arc<Self>, class: MemoryClass, bytes: usize) -> Option<MemoryPermit> {
        let bytes = self.clamp(bytes);
        self.try_add(class, bytes).then(|| self.permit(class, bytes))
    }

    /// Waits for a permit. To avoid a deadlock, the caller must hold no other permit.
    pub async fn reserve(self: &Arc<Self>, class: MemoryClass, bytes: usize) -> MemoryPermit {
        let bytes = self.clamp(bytes);
        let _turn = self.turns[class as usize].lock().await;
        self.add_when_free(class, bytes).await;
        self.permit(class, bytes)
    }

    /// Counts bytes that already exist, even beyond the ceiling.
    pub fn charge(self: &Arc<Self>, class: MemoryClass, bytes: usize) -> MemoryPermit {
        self.counter(class).fetch_add(bytes, SeqCst);
        self.permit(class, bytes)
    }

    async fn add_when_free(&self, class: MemoryClass, bytes: usize) {
        loop {
            let released = self.released.notified();
            if self.try_add(class, bytes) {
                return;
            }
            released.await;
        }
    }

    fn try_add(&self, class: MemoryClass, bytes: usize) -> bool {
        let ceiling = self.bytes / PARTS * class.ceiling_parts();
        let add = |used: usize| Some(used + bytes).filter(|sum| *sum <= ceiling);
        let has_room = self.counter(class).try_update(SeqCst, SeqCst, add).is_ok();
        if !has_room {
            self.shortages.fetch_add(1, SeqCst);
        }
        has_room
    }

    fn clamp(&self, bytes: usize) -> usize {
        bytes.min(self.bytes / PARTS * PERMIT_PARTS_MAX)
    }

    fn counter(&self, class: MemoryClass) -> &AtomicUsize {
        if class.is_large() { &self.large } else { &self.small }
    }

    fn permit(self: &Arc<Self>, class: MemoryClass, bytes: usize) -> MemoryPermit {
        MemoryPermit { budget: Arc::clone(self), class, bytes, overdraft: None }
    }
}

impl MemoryPermit {
    pub fn budget(&self) -> &Arc<RequestBudget> {
        &self.budget
    }

    pub fn covers(&self, bytes: usize) -> bool {
        self.bytes >= self.budget.clamp(bytes)
    }

    /// Resizes the permit once the actual size is known. To avoid a deadlock, one permit at a time can exceed the
    /// ceiling.
    pub async fn resize(&mut self, bytes: usize) {
        let budget = &self.budget;
        if bytes <= self.bytes {
            self.release(self.bytes - bytes);
            return;
        }

        tokio::select! {
            biased;
            () = budget.add_when_free(self.class, bytes - self.bytes) => {}
            overdraft = Arc::clone(&budget.overdraft).lock_owned() => {
                budget.counter(self.class).fetch_add(bytes - self.bytes, SeqCst);
                self.overdraft = Some(overdraft);
            }
        }
        self.bytes = bytes;
    }

    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.budget.counter(self.class).fetch_sub(bytes, SeqCst);
        // Small proposals are rejected instead of waiting.
        if self.class.is_large() {
            self.budget.released.notify_waiters();
        }
    }
}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{FutureExt, poll};

    use super::{MemoryClass::*, *};

    fn fill(budget: &Arc<RequestBudget>, class: MemoryClass) -> Vec<MemoryPermit> {
        std::iter::from_fn(|| budget.try_reserve(class, 1)).collect()
    }

    #[test]
    fn each_class_leaves_room_for_the_more_urgent_ones() {
        let budget = RequestBudget::new(PARTS);
        let classes = [LargeRequest, LargeResponse, LargeWorker, SmallSubmission, SmallControl, Renewal];

        let permits = classes.map(|class| fill(&budget, class));

        assert!(permits.iter().all(|permits| !permits.is_empty()));
        assert_eq!(budget.used_bytes(), budget.bytes());
        drop(permits);
        assert_eq!(budget.used_bytes(), 0);
    }

    #[tokio::test]
    async fn oversized_request_is_not_overtaken() {
        let budget = RequestBudget::new(PARTS);
        let mut held = fill(&budget, LargeRequest);
        let mut oversized = pin!(budget.reserve(LargeRequest, 10 * PARTS));
        assert!(poll!(&mut oversized).is_pending());

        held.pop();
        assert!(budget.reserve(LargeRequest, 1).now_or_never().is_none());
        assert!(budget.has_waiters());

        held.clear();
        assert!(oversized.await.covers(10 * PARTS));
    }

    #[tokio::test]
    async fn one_permit_at_a_time_grows_beyond_the_ceiling() {
        let budget = RequestBudget::new(PARTS);
        let mut first = budget.reserve(LargeRequest, 8).await;
        let mut second = budget.reserve(LargeRequest, 8).await;

        first.resize(100).await;
        let mut growing = pin!(second.resize(100));
        assert!(poll!(&mut growing).is_pending());

        drop(first);
        growing.await;
        assert_eq!(budget.used_bytes(), 100);
    }
}
