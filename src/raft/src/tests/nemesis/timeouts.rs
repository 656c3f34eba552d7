//! Timeouts that tolerate an overloaded machine.
//!
//! These timeouts count pauses instead of elapsed time. A process that is starved of CPU time sleeps longer, but its
//! nodes get no more time than is counted here. After a pause so long that members may have missed heartbeats, every
//! timeout is extended by the duration of an election. With a larger extension, no timeout would ever expire while
//! other clusters slow down the process.

use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use super::known::reverted_fix;

/// An operation that takes this long is considered hung.
pub const HANG_TIMEOUT: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(10);
/// Half of the nodes' minimum election timeout.
const MISSED: Duration = Duration::from_millis(250);
/// Two election rounds with the test timeouts.
const ELECTION: Duration = Duration::from_secs(4);
/// The machine has capacity for another cluster while pauses take no longer than this.
const PUNCTUAL: Duration = Duration::from_millis(30);
const PUNCTUAL_PAUSES: u32 = 5;
/// After this many pauses, the machine is considered permanently overloaded.
const PAUSES_MAX: u32 = 300;

/// How often members may have missed each other, in all clusters of this process.
static TIMES_MISSED: AtomicU64 = AtomicU64::new(0);

pub struct TimeBudget {
    whole: Duration,
    left: Duration,
    times_missed: u64,
}

impl TimeBudget {
    pub fn new() -> Self {
        // An expected failure also shows up with a shorter timeout.
        Self::of(Duration::from_secs(if reverted_fix().is_some() { 8 } else { 30 }))
    }

    pub fn of(whole: Duration) -> Self {
        Self { whole, left: whole, times_missed: TIMES_MISSED.load(Ordering::Relaxed) }
    }

    /// Pauses briefly. Returns false if the timeout has expired.
    pub async fn pause(&mut self) -> bool {
        self.pause_after(Duration::ZERO).await
    }

    /// Like `pause`, but also deducts the duration of an attempt, as measured by [`within`].
    pub async fn pause_after(&mut self, attempt: Duration) -> bool {
        let begun = Instant::now();
        tokio::time::sleep(PAUSE).await;
        note(begun);
        self.left = self.left.saturating_sub(PAUSE + attempt);
        if TIMES_MISSED.load(Ordering::Relaxed) != self.times_missed {
            *self = Self { left: self.whole.min(self.left + ELECTION), ..Self::of(self.whole) };
        }
        !self.left.is_zero()
    }
}

/// Returns the result of the attempt, or `None` if it exceeds `limit`, and the time that it took.
pub async fn within<T>(limit: Duration, attempt: impl Future<Output = T>) -> (Option<T>, Duration) {
    let mut attempt = pin!(attempt);
    let mut elapsed = Duration::ZERO;
    while elapsed < limit {
        let begun = Instant::now();
        match tokio::time::timeout(PAUSE, attempt.as_mut()).await {
            Ok(outcome) => return (Some(outcome), elapsed),
            Err(_) => elapsed += PAUSE,
        }
        note(begun);
    }
    (None, elapsed)
}

/// Returns the result of the attempt, or `None` if it exceeds `limit` while the machine is not overloaded. After an
/// overload, calls `is_overdue` and restarts the timeout.
pub async fn within_unless_overloaded<T>(
    limit: Duration,
    attempt: impl Future<Output = T>,
    is_overdue: impl Fn(),
) -> Option<T> {
    let mut attempt = pin!(attempt);
    loop {
        let times_missed = TIMES_MISSED.load(Ordering::Relaxed);
        let (outcome, _) = within(limit, attempt.as_mut()).await;
        if outcome.is_some() || TIMES_MISSED.load(Ordering::Relaxed) == times_missed {
            return outcome;
        }
        is_overdue();
    }
}

fn note(begun: Instant) {
    if begun.elapsed() > MISSED {
        TIMES_MISSED.fetch_add(1, Ordering::Relaxed);
    }
}

/// Waits until the machine has capacity for another cluster. Callers are admitted one at a time.
pub async fn wait_for_capacity() {
    static NEXT: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _next = NEXT.lock().await;
    let mut punctual = 0;
    for _ in 0..PAUSES_MAX {
        let begun = Instant::now();
        tokio::time::sleep(PAUSE).await;
        punctual = if begun.elapsed() <= PUNCTUAL { punctual + 1 } else { 0 };
        if punctual == PUNCTUAL_PAUSES {
            return;
        }
    }
}
