//! Converts the leader lease to a clock that keeps running during suspend.
//!
//! The lease is the period in which a leader can be sure that no other leader exists. Raft measures it on a monotonic
//! clock that stops while the machine is suspended. The leader's commands must stop in real time, so the lease is
//! converted to the boot-time clock. Each sample holds a reading of both clocks. A quorum acknowledgment is converted
//! with the sample taken before the request was sent, not with the newest sample.

use std::collections::VecDeque;

use raftq_common::{clock::Clock, sync::Mutex};
use tokio::time::Instant;

/// A sample is stored only after a suspend, so this limit is about the number of suspends that are remembered.
const SAMPLES_MAX: usize = 64;
/// Rounding makes the two clocks differ by up to this much.
const ROUNDING_MS: u64 = 2;

/// The samples, oldest first.
#[derive(Debug, Default)]
pub struct LeaderLeaseClock(Mutex<VecDeque<ClockSample>>);

/// One moment on both clocks.
#[derive(Debug)]
struct ClockSample {
    instant: Instant,
    boot_ms: u64,
}

impl LeaderLeaseClock {
    pub fn sample(&self, clock: &Clock) {
        // In this order, a delay between the two readings can only shorten a lease.
        let boot_ms = clock.monotonic_ms();
        let now = Instant::now();

        // Without a suspend, the previous sample still predicts the boot-time clock.
        if self.to_boot_ms(now).is_some_and(|expected_ms| boot_ms <= expected_ms + ROUNDING_MS) {
            return;
        }

        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(ClockSample { instant: now, boot_ms });
    }

    /// Converts a past instant to milliseconds of [`Clock::monotonic_ms`]. `None` if there is no sample from before it.
    pub fn to_boot_ms(&self, instant: Instant) -> Option<u64> {
        let samples = self.0.lock();
        let sample = samples.iter().rev().find(|sample| sample.instant <= instant)?;
        Some(sample.boot_ms.saturating_add((instant - sample.instant).as_millis() as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lease_end_after_suspend_uses_earlier_sample() {
        let lease = LeaderLeaseClock::default();
        let clock = Clock::manual(0);

        lease.sample(&clock);
        let sent_at = Instant::now();
        tokio::time::advance(std::time::Duration::from_millis(1)).await;

        // The machine sleeps: boot time moves, the monotonic clock does not.
        clock.advance_ms(60_000);
        lease.sample(&clock);

        let end = lease.to_boot_ms(sent_at).expect("sampled before it was asked");
        assert!(end < 60_000, "{end}");
    }

    /// Commands can run for up to an hour after the last acknowledgment.
    #[test]
    fn old_instant_can_still_be_converted_after_many_samples() {
        let lease = LeaderLeaseClock::default();
        let clock = Clock::manual(0);
        lease.sample(&clock);
        let sent_at = Instant::now();
        (0..SAMPLES_MAX * 10).for_each(|_| lease.sample(&clock));
        assert!(lease.to_boot_ms(sent_at).is_some());
    }

    #[test]
    fn lease_end_without_earlier_sample_is_unknown() {
        let lease = LeaderLeaseClock::default();
        let sent_at = Instant::now();
        lease.sample(&Clock::manual(0));
        assert_eq!(lease.to_boot_ms(sent_at), None);
    }
}
