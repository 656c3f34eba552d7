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
    started_at: BTreeMap<LeaseId, Instant>,
    /// The exponential moving average of command durations. Each sample is capped at [`STALL_TIMEOUT`].
    mean_duration: Duration,
    /// When a job last started or was prefetched.
    last_progress_at: Instant,
    /// When each job was prefetched.
    prefetched_at: BTreeMap<LeaseId, Instant>,
}

impl Default for PrefetchWindow {
    fn default() -> Self {
        Self {
            started_at: BTreeMap::new(),
            mean_duration: STALL_TIMEOUT,
            last_progress_at: Instant::now(),
            prefetched_at: BTreeMap::new(),
        }
    }
}

impl PrefetchWindow {
    pub fn record_start(&mut self, lease: LeaseId) {
        self.last_progress_at = Instant::now();
        self.started_at.insert(lease, self.last_progress_at);
    }

    pub fn record_finish(&mut self, lease: LeaseId) {
        if let Some(started_at) = self.started_at.remove(&lease) {
            self.record_duration(started_at.elapsed());
        }
    }

    fn record_duration(&mut self, time: Duration) {
        self.mean_duration = (self.mean_duration * 7 + time.min(STALL_TIMEOUT)) / 8;
    }

    pub fn record_prefetch(&mut self, lease: LeaseId) {
        self.last_progress_at = Instant::now();
        self.prefetched_at.insert(lease, self.last_progress_at);
    }

    /// Whether the oldest prefetched job has waited too long.
    pub fn is_overdue(&mut self, first: LeaseId) -> bool {
        // Jobs start in the order of their leases, so the earlier ones no longer wait.
        self.prefetched_at = self.prefetched_at.split_off(&first);
        self.prefetched_at.values().next().is_some_and(|prefetched_at| prefetched_at.elapsed() >= WAIT_MAX)
    }

    /// When to release the prefetched jobs, unless a job starts before then.
    pub fn release_deadline(&self) -> Instant {
        self.last_progress_at + STALL_TIMEOUT
    }

    /// Whether the slots are occupied by long commands. If so, this also resets the duration estimate.
    pub fn is_stuck(&mut self) -> bool {
        let is_stuck = self.last_progress_at.elapsed() >= STALL_TIMEOUT;
        if is_stuck {
            self.mean_duration = STALL_TIMEOUT;
        }
        is_stuck
    }

    /// Returns how many jobs to prefetch for `slots` slots. Slots that run a long command are excluded.
    pub fn target_count(&self, slots: u32) -> u32 {
        if self.mean_duration > SHORT_JOB_THRESHOLD {
            return 0;
        }

        let jobs_per_slot = PREFETCH_WINDOW.as_micros() / self.mean_duration.as_micros().max(1);
        let slow_commands = self.started_at.values().filter(|started_at| started_at.elapsed() > STALL_TIMEOUT).count();
        slots.saturating_sub(slow_commands as u32).saturating_mul(PER_SLOT_MAX.min(jobs_per_slot as u32))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefetch_requires_short_commands_and_slot_turnover() {
        let mut window = PrefetchWindow::default();
        assert_eq!(window.target_count(2), 0, "at the beginning nobody knows how long commands take");

        (0..40).for_each(|_| window.record_duration(Duration::from_millis(2)));
        assert_eq!(window.target_count(2), 42);
        (0..40).for_each(|_| window.record_duration(Duration::ZERO));
        assert_eq!(window.target_count(2), 2 * PER_SLOT_MAX);

        let long_ago = Instant::now().checked_sub(2 * STALL_TIMEOUT).expect("the machine has run for longer");
        window.started_at.insert(LeaseId(1), long_ago);
        assert_eq!(window.target_count(2), PER_SLOT_MAX, "one slot has a long command");

        window.record_finish(LeaseId(1));
        (0..10).for_each(|_| window.record_duration(Duration::from_secs(1)));
        assert_eq!(window.target_count(2), 0);

        window.mean_duration = SHORT_JOB_THRESHOLD;
        assert_eq!(window.target_count(2), 6);
        window.record_duration(2 * SHORT_JOB_THRESHOLD);
        assert_eq!(window.target_count(2), 0);
    }

    #[test]
    fn only_first_waiting_claim_can_be_overdue() {
        let mut window = PrefetchWindow::default();
        let long_ago = Instant::now().checked_sub(WAIT_MAX).expect("the machine has run for longer");
        // The second one is not overdue however slowly this test runs.
        window.prefetched_at.extend([(LeaseId(5), long_ago), (LeaseId(9), Instant::now() + Duration::from_secs(3600))]);
        assert_eq!([1, 5, 6, 10].map(|first| window.is_overdue(LeaseId(first))), [true, true, false, false]);
    }
}
