//! Schedules when a stopping worker interrupts the commands that have not finished.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::LeaseId;
use raftq_common::clock::boottime::Boottime;
use tokio::time::Instant;

use super::DEFAULT_GRACE;
use crate::runner::shutdown_detection::SKEW_MS;

#[derive(Default)]
pub struct Drain {
    /// The commands that can still finish, and until when.
    interruptions: BTreeMap<LeaseId, Instant>,
    started_at: Option<Boottime>,
    /// How long after the start the last grace period ends.
    length: Duration,
}

impl Drain {
    /// Gives each job `period` to finish. A longer grace period than the default is subtracted from that, so that the
    /// worker's total time does not depend on its jobs, and fits the fixed timeout of a pod.
    pub fn new(period: Duration, jobs: impl Iterator<Item = (LeaseId, Duration)>, now: Instant) -> Self {
        let mut drain = Self { started_at: Some(Boottime::now()), ..Self::default() };
        for (lease, grace) in jobs {
            let delay = period.saturating_sub(grace.saturating_sub(DEFAULT_GRACE));
            drain.interruptions.insert(lease, now + delay);
            drain.length = drain.length.max(delay + grace);
        }
        drain
    }

    pub fn length(&self) -> Duration {
        self.length
    }

    /// Whether any command can still finish.
    pub fn is_waiting(&self) -> bool {
        !self.interruptions.is_empty()
    }

    /// Whether a signal at this time arrived with the worker's own signal, or later.
    pub fn covers(&self, signaled_at: Boottime) -> bool {
        self.started_at.is_some_and(|at| at.ms_since(signaled_at) <= SKEW_MS)
    }

    pub fn record_exit(&mut self, lease: LeaseId) {
        self.interruptions.remove(&lease);
    }

    pub fn take_due(&mut self, now: Instant) -> Vec<LeaseId> {
        self.interruptions.extract_if(.., |_, at| *at <= now).map(|(lease, _)| lease).collect()
    }

    pub fn take_all(&mut self) -> Vec<LeaseId> {
        std::mem::take(&mut self.interruptions).into_keys().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_grace_period_begins_early_and_is_never_shortened() {
        let now = Instant::now();
        let seconds = Duration::from_secs;
        let jobs = [(1, 0), (2, 5), (3, 30), (4, 120)].map(|(lease, grace)| (LeaseId(lease), seconds(grace)));

        let mut drain = Drain::new(seconds(45), jobs.into_iter(), now);

        assert_eq!(drain.length(), seconds(120));
        assert_eq!(drain.take_due(now), [LeaseId(4)]);
        assert_eq!(drain.take_due(now + seconds(19)), []);
        assert_eq!(drain.take_due(now + seconds(20)), [LeaseId(3)]);
        assert_eq!(drain.take_due(now + seconds(44)), []);
        assert_eq!(drain.take_due(now + seconds(45)), [LeaseId(1), LeaseId(2)]);
    }
}
