//! Schedules the end of a worker with `--max-time`, so that each job's grace period is over when the worker must exit.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::LeaseId;
use tokio::time::Instant;

use super::DEFAULT_GRACE;

/// An offer states the time that is left at its end, so it lasts for at most this fraction of the remaining time.
const WAIT_DIVISOR: u32 = 20;
const WAIT_MIN: Duration = Duration::from_millis(500);

pub struct Lifetime {
    ends_at: Option<Instant>,
    /// When to interrupt the jobs whose grace period is longer than the default.
    interruptions: BTreeMap<LeaseId, Instant>,
    is_ending: bool,
}

impl Lifetime {
    pub fn new(ends_at: Option<Instant>) -> Self {
        Self { ends_at, interruptions: BTreeMap::new(), is_ending: false }
    }

    /// How long a job that starts at `start` can run before the shutdown begins.
    pub fn time_for_jobs(&self, start: Instant) -> Option<Duration> {
        self.ends_at.map(|at| at.saturating_duration_since(start + DEFAULT_GRACE))
    }

    /// The longest wait of an offer.
    pub fn longest_wait(&self, now: Instant) -> Option<Duration> {
        self.time_for_jobs(now).map(|left| (left / WAIT_DIVISOR).max(WAIT_MIN))
    }

    /// Whether a job was interrupted ahead of the shutdown. The worker must not claim that job again.
    pub fn is_ending(&self) -> bool {
        self.is_ending
    }

    /// The grace period takes at most half of the remaining time. Otherwise, a job might never get to run.
    pub fn record_start(&mut self, lease: LeaseId, grace: Duration, now: Instant) {
        if let Some(ends_at) = self.ends_at.filter(|_| grace > DEFAULT_GRACE) {
            let half = ends_at.saturating_duration_since(now) / 2;
            let at = ends_at.checked_sub(grace.min(half.max(DEFAULT_GRACE)));
            self.interruptions.insert(lease, at.unwrap_or(now));
        }
    }

    pub fn record_exit(&mut self, lease: LeaseId) {
        self.interruptions.remove(&lease);
    }

    pub fn next_interruption_at(&self) -> Option<Instant> {
        self.interruptions.values().min().copied()
    }

    /// When the next job is interrupted, either ahead of the shutdown or by it.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.next_interruption_at().or_else(|| self.ends_at?.checked_sub(DEFAULT_GRACE))
    }

    /// Postpones the end, but not beyond `latest`. The interruptions move with it.
    pub fn extend(&mut self, extension: Duration, latest: Instant) {
        let Some(ends_at) = &mut self.ends_at else { return };
        let extension = extension.min(latest.saturating_duration_since(*ends_at));
        *ends_at += extension;
        self.interruptions.values_mut().for_each(|at| *at += extension);
    }

    /// Returns the jobs to interrupt now, each with the time that it has left.
    pub fn take_interruptions(&mut self, now: Instant) -> Vec<(LeaseId, Duration)> {
        let left = self.ends_at.map_or_default(|at| at.saturating_duration_since(now));
        let due: Vec<_> =
            self.interruptions.iter().filter(|(_, at)| **at <= now).map(|(lease, _)| (*lease, left)).collect();
        self.interruptions.retain(|_, at| *at > now);
        self.is_ending |= !due.is_empty();
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_grace_period_begins_early_but_leaves_half_of_the_time() {
        let now = Instant::now();
        let seconds = Duration::from_secs;
        let mut lifetime = Lifetime::new(Some(now + seconds(100)));
        for (lease, grace) in [(1, 5), (2, 30), (3, 500)] {
            lifetime.record_start(LeaseId(lease), seconds(grace), now);
        }

        assert_eq!(lifetime.take_interruptions(now + seconds(49)), []);
        assert!(!lifetime.is_ending());

        assert_eq!(lifetime.take_interruptions(now + seconds(50)), [(LeaseId(3), seconds(50))]);
        assert_eq!(lifetime.take_interruptions(now + seconds(70)), [(LeaseId(2), seconds(30))]);
        assert_eq!(lifetime.next_interruption_at(), None);
        assert!(lifetime.is_ending());

        assert_eq!(lifetime.time_for_jobs(now + seconds(20)), Some(seconds(75)));
    }
}
