//! Exponential backoff for retries.

use std::time::Duration;

use tokio::time::Instant;

const INITIAL_DELAY: Duration = Duration::from_secs(15);
const DELAY_MAX: Duration = Duration::from_secs(300);

/// Tracks the consecutive failures of one operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backoff {
    failures: u32,
    until: Option<Instant>,
}

impl Backoff {
    /// Records a failure and returns the delay before the next attempt.
    pub fn record_failure(&mut self) -> Duration {
        let pause = INITIAL_DELAY.saturating_mul(1 << self.failures.min(10)).min(DELAY_MAX);
        self.failures += 1;
        self.until = Some(Instant::now() + pause);
        pause
    }

    pub fn has_elapsed(&self) -> bool {
        self.until.is_none_or(|until| until <= Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn delay_doubles_up_to_five_minutes() {
        let mut backoff = Backoff::default();
        assert!(backoff.has_elapsed());
        let pauses: Vec<u64> = (0..6).map(|_| backoff.record_failure().as_secs()).collect();
        assert_eq!(pauses, [15, 30, 60, 120, 240, 300]);
        assert!(!backoff.has_elapsed());
        tokio::time::advance(DELAY_MAX).await;
        assert!(backoff.has_elapsed());
    }
}
