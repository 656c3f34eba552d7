//! Decides how many jobs a holder prefetches: enough to keep its slots busy for about 50 ms, and none while commands
//! are slow.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use raftq_types::ids::LeaseId;

/// How long the prefetched jobs should keep the slots busy. They must last until the response to the next claim
/// arrives. A higher-priority job can be delayed by the same amount.
const PREFETCH_WINDOW: Duration = Duration::from_millis(48);
/// The threshold for prefetching. Longer commands lose little throughput while their slot waits for the log.
const SHORT_JOB_THRESHOLD: Duration = Duration::from_millis(16);
/// The maximum number of prefetched jobs per slot.
const PER_SLOT_MAX: u32 = 48;
/// Prefetched jobs are released if no job has started for this long.
const STALL_TIMEOUT: Duration = Duration::from_millis(50);
/// Prefetched jobs are also released if one has waited this long, because commands are then slower than estimated at
/// the time of the claim.
const WAIT_MAX: Duration = Duration::from_millis(200);

pub struct PrefetchWindow {
    /// The start time of each running command.
    began: BTreeMap<LeaseId, Instant>,
    /// The exponential moving average of command durations. Each sample is capped at [`STALL_TIMEOUT`].
    usual: Duration,
    /// When a job last started or was prefetched.
    moved_at: Instant,
    /// When each job was prefetched.
    came_at: BTreeMap<LeaseId, Instant>,
}

impl Default for PrefetchWindow {
    fn default() -> Self {
        Self { began: BTreeMap::new(), usual: STALL_TIMEOUT, moved_at: Instant::now(), came_at: BTreeMap::new() }
    }
}

impl PrefetchWindow {
    pub fn record_start(&mut self, lease: LeaseId) {
        self.moved_at = Instant::now();
        self.began.insert(lease, self.moved_at);
    }

    pub fn record_finish(&mut self, lease: LeaseId) {
        if let Some(began) = self.began.remove(&lease) {
            self.record_duration(began.elapsed());
        }
    }

    fn record_duration(&mut self, time: Duration) {
        self.usual = (self.usual * 7 + time.min(STALL_TIMEOUT)) / 8;
    }

    pub fn record_prefetch(&mut self, lease: LeaseId) {
        self.moved_at = Instant::now();
        self.came_at.insert(lease, self.moved_at);
    }

    /// Whether the oldest prefetched job has waited too long.
    pub fn is_overdue(&mut self, first: LeaseId) -> bool {
        self.came_at = self.came_at.split_off(&first);
        self.came_at.values().next().is_some_and(|came| came.elapsed() >= WAIT_MAX)
    }

    /// When to release the prefetched jobs, unless a job starts before then.
    pub fn release_deadline(&self) -> Instant {
        self.moved_at + STALL_TIMEOUT
    }

    /// Whether the slots are occupied by long commands. If so, this also resets the duration estimate.
    pub fn is_stuck(&mut self) -> bool {
        let is_stuck = self.moved_at.elapsed() >= STALL_TIMEOUT;
        if is_stuck {
            self.usual = STALL_TIMEOUT;
        }
        is_stuck
    }

    /// Returns how many jobs to prefetch for `slots` slots. Slots that run a long command are excluded.
    pub fn target_count(&self, slots: u32) -> u32 {
        if self.usual > SHORT_JOB_THRESHOLD {
            return 0;
        }
        let for_each = PREFETCH_WINDOW.as_micros() / self.usual.as_micros().max(1);
        let busy = self.began.values().filter(|began| began.elapsed() > STALL_TIMEOUT).count();
        slots.saturating_sub(busy as u32).saturating_mul(PER_SLOT_MAX.min(for_each as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_requires_short_commands_and_slot_turnover() {
        let mut ahead = PrefetchWindow::default();
        assert_eq!(ahead.target_count(2), 0, "at the beginning nobody knows how long commands take");
        (0..40).for_each(|_| ahead.record_duration(Duration::from_millis(2)));
        assert_eq!(ahead.target_count(2), 42);
        (0..40).for_each(|_| ahead.record_duration(Duration::ZERO));
        assert_eq!(ahead.target_count(2), 2 * PER_SLOT_MAX);
        let long_ago = Instant::now().checked_sub(2 * STALL_TIMEOUT).expect("the machine has run for longer");
        ahead.began.insert(LeaseId(1), long_ago);
        assert_eq!(ahead.target_count(2), PER_SLOT_MAX, "one slot has a long command");
        ahead.record_finish(LeaseId(1));
        (0..10).for_each(|_| ahead.record_duration(Duration::from_secs(1)));
        assert_eq!(ahead.target_count(2), 0);
        ahead.usual = SHORT_JOB_THRESHOLD;
        assert_eq!(ahead.target_count(2), 6);
        ahead.record_duration(2 * SHORT_JOB_THRESHOLD);
        assert_eq!(ahead.target_count(2), 0);
    }

    #[test]
    fn only_first_waiting_claim_can_be_overdue() {
        let mut ahead = PrefetchWindow::default();
        let long_ago = Instant::now().checked_sub(WAIT_MAX).expect("the machine has run for longer");
        // The second one is not overdue however slowly this test runs.
        ahead.came_at.extend([(LeaseId(5), long_ago), (LeaseId(9), Instant::now() + Duration::from_secs(3600))]);
        assert_eq!([1, 5, 6, 10].map(|first| ahead.is_overdue(LeaseId(first))), [true, true, false, false]);
    }
}
