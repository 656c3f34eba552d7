//! How long to wait on a machine that others keep busy.
//!
//! All of this counts pauses, and not what a clock shows: a process that gets no processor time sleeps longer, and its
//! nodes have no more time than this counts. After a pause that was so long that members may have missed each other, all
//! patience gets back the time of an election. Not more, or no limit would be reached beside clusters that hold up the process.

use std::{
    pin::pin,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use crate::raft::undone::Repair;

/// What takes as long blocks for ever.
pub const EVER: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(10);
/// Half of what the nodes wait for their leader, at least.
const MISSED: Duration = Duration::from_millis(250);
/// Two rounds with the timers of tests.
const ELECTION: Duration = Duration::from_secs(4);
/// While pauses take no longer, the machine can carry one more cluster.
const PUNCTUAL: Duration = Duration::from_millis(30);
const PUNCTUAL_PAUSES: u32 = 5;
/// After so many pauses the machine counts as one that is always late.
const PAUSES_MAX: u32 = 300;

/// How often members may have missed each other, in all clusters of this process.
static TIMES_MISSED: AtomicU64 = AtomicU64::new(0);

pub struct Patience {
    whole: Duration,
    left: Duration,
    times_missed: u64,
}

impl Patience {
    pub fn new() -> Self {
        // A fault that is expected shows after less time as well.
        Self::of(Duration::from_secs(if Repair::undone().is_some() { 8 } else { 30 }))
    }

    pub fn of(whole: Duration) -> Self {
        Self { whole, left: whole, times_missed: TIMES_MISSED.load(Ordering::Relaxed) }
    }

    /// False if it has run out.
    pub async fn pause(&mut self) -> bool {
        self.pause_after(Duration::ZERO).await
    }

    /// The same after an attempt that took so long, as [`within`] counts.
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

/// What came of the attempt, unless it took longer, and how long it took.
pub async fn within<T>(limit: Duration, attempt: impl Future<Output = T>) -> (Option<T>, Duration) {
    let (mut attempt, mut took) = (pin!(attempt), Duration::ZERO);
    while took < limit {
        let begun = Instant::now();
        match tokio::time::timeout(PAUSE, attempt.as_mut()).await {
            Ok(outcome) => return (Some(outcome), took),
            Err(_) => took += PAUSE,
        }
        note(begun);
    }
    (None, took)
}

/// What comes of it. `None` if it takes longer, though the machine was never late meanwhile. If it was,
/// `is_overdue` is called, and the time begins anew.
pub async fn ever<T>(limit: Duration, attempt: impl Future<Output = T>, is_overdue: impl Fn()) -> Option<T> {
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

/// Waits until the machine can carry one more cluster. Whoever waits does so alone.
pub async fn until_there_is_room() {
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
