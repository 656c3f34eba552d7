//! Cumulative counters of attempts by queue and job name, for Prometheus.
//!
//! A collector retains each series for weeks, so the number of series is limited. A series is evicted only if it is
//! idle and a new series needs the space.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::intervals::{Sample, SeriesKey};

/// The upper bounds of the histograms' buckets, from 10 ms to one day.
pub const BOUNDS_MS: [u64; 14] =
    [10, 50, 100, 250, 500, 1_000, 2_500, 10_000, 30_000, 120_000, 600_000, 3_600_000, 21_600_000, 86_400_000];
const QUEUES_MAX: usize = 100;
const NAMES_MAX: usize = 100;
/// Below this number of series, any name gets a series. The remaining series are reserved for names in regular use.
const UNPROVEN_NAMES_MAX: usize = NAMES_MAX / 2;
/// A name is in regular use after this many recent samples, which is five attempts.
const REGULAR_SAMPLES_MIN: u64 = 10;
const IDLE_MS: u64 = 3_600_000;
const EXPIRY_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
pub struct AttemptCounters {
    series: BTreeMap<SeriesKey, SeriesCounters>,
    /// The queues and the number of names in `series`.
    queues: BTreeSet<Arc<str>>,
    names: usize,
    expired_at: u64,
}

#[derive(Clone, Debug, Default)]
pub struct SeriesCounters {
    pub succeeded: u64,
    pub failed: u64,
    pub wait: BucketCounters,
    pub run: BucketCounters,
    updated_at: u64,
}

#[derive(Clone, Debug, Default)]
pub struct BucketCounters {
    /// The samples in each bucket of [`BOUNDS_MS`], followed by the longer ones.
    pub counts: [u64; BOUNDS_MS.len() + 1],
    pub sum_ms: u64,
}

impl AttemptCounters {
    /// `recent_samples` counts the recent samples of `key`. It is called only if the key competes for a series.
    pub fn record(&mut self, key: &SeriesKey, sample: Sample, at: u64, recent_samples: impl FnOnce() -> u64) {
        if let Some(counters) = self.series.get_mut(key) {
            return counters.record(sample, at);
        }
        self.expire_if_full(at);
        let key = self.admit(key, recent_samples);
        self.series.entry(key).or_default().record(sample, at);
    }

    pub fn series(&self) -> &BTreeMap<SeriesKey, SeriesCounters> {
        &self.series
    }

    /// Returns the series in which to count a key that has none yet.
    fn admit(&mut self, key: &SeriesKey, recent_samples: impl FnOnce() -> u64) -> SeriesKey {
        let has_room = |queue: &&Arc<str>| self.queues.len() < QUEUES_MAX || self.queues.contains(*queue);
        let Some(queue) = key.queue.as_ref().filter(has_room) else { return SeriesKey::default() };
        self.queues.insert(Arc::clone(queue));
        let admits_name = key.name.is_some()
            && (self.names < UNPROVEN_NAMES_MAX || self.names < NAMES_MAX && recent_samples() >= REGULAR_SAMPLES_MIN);
        self.names += usize::from(admits_name);
        SeriesKey { queue: Some(Arc::clone(queue)), name: key.name.clone().filter(|_| admits_name) }
    }

    fn expire_if_full(&mut self, at: u64) {
        let is_full = self.names >= NAMES_MAX || self.queues.len() >= QUEUES_MAX;
        if !is_full || at.abs_diff(self.expired_at) < EXPIRY_INTERVAL_MS {
            return;
        }
        self.expired_at = at;
        self.series.retain(|_, counters| at.abs_diff(counters.updated_at) < IDLE_MS);
        self.queues = self.series.keys().filter_map(|key| key.queue.clone()).collect();
        self.names = self.series.keys().filter(|key| key.name.is_some()).count();
    }
}

impl SeriesCounters {
    pub fn merge(&mut self, other: &Self) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.wait.merge(&other.wait);
        self.run.merge(&other.run);
    }

    fn record(&mut self, sample: Sample, at: u64) {
        self.updated_at = at;
        match sample {
            Sample::Started { waited_ms } => self.wait.record(waited_ms),
            Sample::Succeeded { run_ms } => {
                self.succeeded += 1;
                self.run.record(run_ms);
            }
            Sample::Failed { run_ms } => {
                self.failed += 1;
                self.run.record(run_ms);
            }
        }
    }
}

impl BucketCounters {
    fn record(&mut self, ms: u64) {
        self.counts[BOUNDS_MS.partition_point(|bound| *bound < ms)] += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }

    fn merge(&mut self, other: &Self) {
        self.counts.iter_mut().zip(other.counts).for_each(|(count, more)| *count += more);
        self.sum_ms = self.sum_ms.saturating_add(other.sum_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records a success, and returns whether the key has its own series.
    fn record(counters: &mut AttemptCounters, queue: &str, name: &str, at: u64, recent_samples: u64) -> bool {
        let key = SeriesKey { queue: Some(queue.into()), name: Some(name.into()) };
        counters.record(&key, Sample::Succeeded { run_ms: 1 }, at, || recent_samples);
        counters.series.contains_key(&key)
    }

    #[test]
    fn record_after_one_off_names_has_room_for_regular_names() {
        let mut counters = AttemptCounters::default();
        let one_off = (0..500).filter(|number| record(&mut counters, "q", &format!("once-{number}"), 0, 1)).count();
        let regular = (0..500).filter(|number| record(&mut counters, "q", &number.to_string(), 0, 10)).count();
        assert_eq!(one_off, 50);
        assert_eq!(regular, 50);
        assert_eq!(counters.series.values().map(|series| series.succeeded).sum::<u64>(), 1000);
        assert!(record(&mut counters, "q", "later", IDLE_MS, 1), "idle series make room");
    }

    #[test]
    fn record_in_too_many_queues_counts_the_rest_together() {
        let mut counters = AttemptCounters::default();
        (0..150).for_each(|number| _ = record(&mut counters, &number.to_string(), "x", 0, 1));
        assert_eq!(counters.series.len(), 101);
        assert_eq!(counters.series[&SeriesKey::default()].succeeded, 50);
    }
}
