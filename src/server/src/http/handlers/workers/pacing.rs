//! Gathers the periodic requests of idle workers, which would otherwise cost a round of consensus each.
//!
//! Heartbeats that are proposed together share a log entry, and claims that time out together share a confirmation of
//! leadership.

use std::time::Duration;

use raftq_common::sync::Mutex;
use tokio::time::Instant;

/// Clients look for another leader if a response takes 250 ms.
const INTERVAL: Duration = Duration::from_millis(150);
/// A shorter wait ends exactly when its client asked.
const LONG_WAIT_MIN: Duration = Duration::from_secs(5);

pub struct IdlePacing {
    origin: Instant,
    /// When the newest heartbeats were proposed, or will be.
    heartbeats_at: Mutex<Option<Instant>>,
}

impl Default for IdlePacing {
    fn default() -> Self {
        Self { origin: Instant::now(), heartbeats_at: Mutex::default() }
    }
}

impl IdlePacing {
    /// Returns when to propose an unchanged heartbeat. A heartbeat waits only if another has just been proposed.
    pub(super) fn heartbeat_time(&self, now: Instant) -> Instant {
        let mut newest = self.heartbeats_at.lock();
        let at = match *newest {
            Some(at) if now <= at => at,
            Some(at) => now.max(at + INTERVAL),
            None => now,
        };
        *newest.insert(at)
    }

    /// Returns when a claim stops waiting, which is never later than its client asked.
    pub(super) fn end_of_wait(&self, arrived_at: Instant, wait: Duration) -> Instant {
        let end = arrived_at + wait;
        if wait < LONG_WAIT_MIN {
            return end;
        }
        let excess_nanos = (end - self.origin).as_nanos() % INTERVAL.as_nanos();
        end - Duration::from_nanos(excess_nanos as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_wait_only_behind_a_recent_heartbeat() {
        let pacing = IdlePacing::default();
        let at = |ms| pacing.origin + Duration::from_millis(ms);
        for (arrival_ms, proposal_ms) in [(0, 0), (1, 150), (149, 150), (151, 300), (451, 451), (9000, 9000)] {
            assert_eq!(pacing.heartbeat_time(at(arrival_ms)), at(proposal_ms), "{arrival_ms}");
        }
    }

    #[test]
    fn long_waits_end_together_and_never_late() {
        let pacing = IdlePacing::default();
        let at = |ms| pacing.origin + Duration::from_millis(ms);
        for (arrival_ms, wait_ms, end_ms) in [(1, 15_000, 15_000), (149, 15_000, 15_000), (7, 4_000, 4_007)] {
            assert_eq!(pacing.end_of_wait(at(arrival_ms), Duration::from_millis(wait_ms)), at(end_ms));
        }
    }
}
