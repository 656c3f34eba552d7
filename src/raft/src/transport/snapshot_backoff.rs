//! Delays the next snapshot for a node after a failed transfer. A node that crashes during each transfer would otherwise
//! keep the leader's disk and network busy indefinitely.

use std::time::Duration;

use tokio::time::Instant;

/// The first delay grows with the wasted work, so a small state or an early failure is retried quickly.
const DELAY_PER_MIB: Duration = Duration::from_millis(20);
const DELAY_MAX: Duration = Duration::from_secs(120);

#[derive(Default)]
pub struct SnapshotBackoff {
    delay: Duration,
    retry_at: Option<Instant>,
}

#[derive(Debug, thiserror::Error)]
#[error("the last snapshot failed too recently")]
pub struct BackingOff;

impl SnapshotBackoff {
    pub fn check(&self, now: Instant) -> Result<(), BackingOff> {
        if self.retry_at.is_some_and(|at| now < at) { Err(BackingOff) } else { Ok(()) }
    }

    /// Returns the delay until the next attempt.
    pub fn record_failure(&mut self, sent_bytes: u64, now: Instant) -> Duration {
        let first = DELAY_PER_MIB * u32::try_from(sent_bytes.div_ceil(1 << 20)).unwrap_or(u32::MAX);
        self.delay = (self.delay * 2).max(first).min(DELAY_MAX);
        self.retry_at = Some(now + self.delay);
        self.delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delay_after_repeated_failures_doubles_up_to_the_limit() {
        let mut backoff = SnapshotBackoff::default();
        let now = Instant::now();
        assert!(backoff.check(now).is_ok());
        let delays = [1_000, 1, 1_000, 1_000, 1_000].map(|mib| backoff.record_failure(mib << 20, now).as_secs());
        assert_eq!(delays, [20, 40, 80, 120, 120]);
        assert!(backoff.check(now + DELAY_MAX / 2).is_err());
        assert!(backoff.check(now + DELAY_MAX).is_ok());
    }
}
