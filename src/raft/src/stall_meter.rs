//! Detects a stalled thread by measuring how long its current operation has been running.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Instant,
};

#[derive(Debug)]
pub struct StallMeter {
    origin: Instant,
    /// When the current operation began, in microseconds since `origin`, plus 1. Zero means that the thread is idle.
    since: AtomicU64,
}

impl Default for StallMeter {
    fn default() -> Self {
        Self { origin: Instant::now(), since: AtomicU64::new(0) }
    }
}

impl StallMeter {
    pub fn begin(&self) {
        self.since.store(self.now(), Ordering::Relaxed);
    }

    /// Returns how many microseconds the work has taken.
    pub fn end(&self) -> u64 {
        self.now().saturating_sub(self.since.swap(0, Ordering::Relaxed))
    }

    pub fn stalled_ms(&self) -> u64 {
        match self.since.load(Ordering::Relaxed) {
            0 => 0,
            since => self.now().saturating_sub(since) / 1000,
        }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_micros()).map_or(u64::MAX, |micros| micros + 1)
    }
}
