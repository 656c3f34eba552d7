//! The latest attempts of each queue and of each of its functions, from which the health check decides what is failing.
//!
//! A busy queue is judged by its last few seconds. A quiet queue is judged by its last few attempts, however old they
//! are, because failed jobs in a long backoff make no attempts at all.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftq_api::function_name;
use raftq_types::ids::JobId;
use serde::{Deserialize, Serialize};

/// How many attempts are kept for each queue. A queue with at least this many attempts in the window is busy.
pub const ATTEMPTS_MAX: usize = 20;
const WINDOW_SECONDS: u64 = 15;
/// A success this much older than the latest attempt says nothing about the present, and neither do earlier attempts.
const SUCCESS_LIFETIME_MS: u64 = 15 * 60_000;
/// At this number of queues and functions, the half that has gone the longest without a failure is dropped.
const SOURCES_MAX: usize = 4_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecentAttempts(BTreeMap<AttemptSource, QueueAttempts>);

/// The layout of the file's first version, which has no functions.
#[derive(Default, Serialize, Deserialize)]
pub struct RecentAttemptsV1(BTreeMap<Arc<str>, QueueAttempts>);

/// A whole queue, or one function of a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AttemptSource {
    pub queue: Arc<str>,
    pub kind: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedAttempt {
    /// In milliseconds since 1970.
    pub at: u64,
    pub job: JobId,
    pub has_failed: bool,
}

/// A queue or function of which at least half of the recent attempts failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureRatio {
    pub source: AttemptSource,
    pub failed: u64,
    pub attempts: u64,
    /// The latest failed attempt of some of the jobs, newest first.
    pub examples: Vec<EndedAttempt>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct QueueAttempts {
    /// Both lists are sorted oldest first.
    latest: VecDeque<EndedAttempt>,
    seconds: VecDeque<SecondCounts>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SecondCounts {
    second: u64,
    attempts: u64,
    failed: u64,
}

impl AttemptSource {
    /// Returns the sources that count an attempt of this kind.
    pub fn all_of(queue: &Arc<str>, kind: &Arc<str>) -> impl Iterator<Item = Self> {
        let function = function_name(kind).map(|_| Self { queue: Arc::clone(queue), kind: Some(Arc::clone(kind)) });
        [Self { queue: Arc::clone(queue), kind: None }].into_iter().chain(function)
    }
}

impl From<RecentAttemptsV1> for RecentAttempts {
    fn from(old: RecentAttemptsV1) -> Self {
        Self(old.0.into_iter().map(|(queue, attempts)| (AttemptSource { queue, kind: None }, attempts)).collect())
    }
}

impl RecentAttempts {
    pub fn record(&mut self, source: AttemptSource, attempt: EndedAttempt) {
        self.0.entry(source).or_default().record(attempt);
        self.limit_size();
    }

    /// Adds attempts that this node may have missed.
    pub fn restore(&mut self, source: AttemptSource, mut attempts: Vec<EndedAttempt>) {
        let latest = &mut self.0.entry(source).or_default().latest;
        attempts.retain(|attempt| !latest.contains(attempt));
        attempts.extend(latest.iter());
        attempts.sort_by_key(|attempt| attempt.at);
        *latest = attempts.split_off(attempts.len().saturating_sub(ATTEMPTS_MAX)).into();
        self.limit_size();
    }

    pub fn high_failure_ratios(&self, now: u64) -> Vec<FailureRatio> {
        self.0.iter().filter_map(|(source, attempts)| attempts.high_failure_ratio(source, now)).collect()
    }

    fn limit_size(&mut self) {
        if self.0.len() < SOURCES_MAX {
            return;
        }
        let mut queues: Vec<_> = std::mem::take(&mut self.0).into_iter().collect();
        queues.sort_by_cached_key(|(_, QueueAttempts { latest, .. })| {
            let last_failure = latest.iter().rfind(|attempt| attempt.has_failed);
            Reverse([last_failure, latest.back()].map(|attempt| attempt.map(|attempt| attempt.at)))
        });
        self.0 = queues.into_iter().take(SOURCES_MAX / 2).collect();
    }
}

impl QueueAttempts {
    fn record(&mut self, attempt: EndedAttempt) {
        if self.latest.len() >= ATTEMPTS_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(attempt);
        let second = attempt.at / 1000;
        let failed = u64::from(attempt.has_failed);
        if let Some(counts) = self.seconds.back_mut().filter(|counts| counts.second == second) {
            counts.attempts += 1;
            counts.failed += failed;
            return;
        }
        self.seconds.retain(|counts| counts.second < second && counts.second + WINDOW_SECONDS > second);
        self.seconds.push_back(SecondCounts { second, attempts: 1, failed });
    }

    fn high_failure_ratio(&self, source: &AttemptSource, now: u64) -> Option<FailureRatio> {
        let newest = self.latest.back()?.at;
        let is_relevant = |attempt: &&EndedAttempt| attempt.has_failed || attempt.at + SUCCESS_LIFETIME_MS > newest;
        let relevant = self.latest.iter().rev().take_while(is_relevant);
        let failures = relevant.clone().filter(|attempt| attempt.has_failed);

        let window = self.seconds.iter().filter(|counts| counts.second + WINDOW_SECONDS > now / 1000);
        let attempts_in_window: u64 = window.clone().map(|counts| counts.attempts).sum();
        let (failed, attempts) = if attempts_in_window >= ATTEMPTS_MAX as u64 {
            (window.map(|counts| counts.failed).sum::<u64>(), attempts_in_window)
        } else {
            (failures.clone().count() as u64, relevant.count() as u64)
        };

        // A full list of successes ends an outage without waiting for the window to pass.
        if 2 * failed < attempts || failures.clone().next().is_none() {
            return None;
        }

        let mut examples: Vec<EndedAttempt> = Vec::new();
        for failure in failures {
            if examples.iter().all(|example| example.job != failure.job) {
                examples.push(*failure);
            }
        }
        Some(FailureRatio { source: source.clone(), failed, attempts, examples })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn queue(name: &str) -> AttemptSource {
        AttemptSource { queue: name.into(), kind: None }
    }

    fn attempts(at: u64, jobs: Range<u64>, has_failed: bool) -> Vec<EndedAttempt> {
        jobs.map(|job| EndedAttempt { at, job: JobId(job), has_failed }).collect()
    }

    fn record(recent: &mut RecentAttempts, attempts: Vec<EndedAttempt>) {
        attempts.into_iter().for_each(|attempt| recent.record(queue("q"), attempt));
    }

    fn ratio(recent: &RecentAttempts, now: u64) -> Option<(u64, u64)> {
        recent.high_failure_ratios(now).first().map(|ratio| (ratio.failed, ratio.attempts))
    }

    #[test]
    fn ratio_after_outage_rises_within_the_window_and_stays_until_successes() {
        let mut recent = RecentAttempts::default();
        record(&mut recent, attempts(0, 0..1000, false));
        record(&mut recent, attempts(0, 1000..1040, true));

        assert_eq!(ratio(&recent, 1_000), None, "a short burst in a busy queue");
        assert_eq!(ratio(&recent, WINDOW_SECONDS * 1000), Some((20, 20)));
        assert_eq!(ratio(&recent, 5 * HOUR_MS), Some((20, 20)));

        record(&mut recent, attempts(5 * HOUR_MS, 1000..1001, true));
        assert_eq!(ratio(&recent, 5 * HOUR_MS), Some((20, 20)), "the first retry after a long backoff");

        record(&mut recent, attempts(5 * HOUR_MS, 1001..1012, false));
        assert_eq!(ratio(&recent, 5 * HOUR_MS), None);
    }

    #[test]
    fn ratio_in_a_quiet_queue_ignores_old_successes() {
        let mut recent = RecentAttempts::default();
        record(&mut recent, attempts(0, 0..17, false));
        record(&mut recent, attempts(24 * HOUR_MS, 17..20, true));
        assert_eq!(ratio(&recent, 24 * HOUR_MS), Some((3, 3)));
    }

    #[test]
    fn restore_known_attempts_counts_them_once() {
        let mut recent = RecentAttempts::default();
        record(&mut recent, attempts(5, 0..3, true));
        recent.restore(queue("q"), attempts(5, 0..4, true));
        assert_eq!(ratio(&recent, HOUR_MS), Some((4, 4)));
    }

    #[test]
    fn record_in_too_many_queues_keeps_the_failing_queue() {
        let mut recent = RecentAttempts::default();
        record(&mut recent, attempts(0, 0..3, true));
        for at in 1..5_000 {
            recent.record(queue(&at.to_string()), EndedAttempt { at, job: JobId(at), has_failed: false });
        }
        assert!(recent.0.len() < SOURCES_MAX);
        assert_eq!(ratio(&recent, HOUR_MS), Some((3, 3)));
    }
}
