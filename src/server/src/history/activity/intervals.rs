//! Attempts by queue and job name, in the intervals of the last hour, day and week.
//!
//! Samples go into the current minute, which is added to all three ranges when it is over. Each interval separately
//! keeps its busiest queues and names, so a name that is no longer used occupies nothing.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use raftq_raft::cache_size::activity_series_count;
use serde::{Deserialize, Serialize};

use super::histogram::Histogram;

/// The current minute is reduced to the limits once it has this many times their series.
const CURRENT_SERIES_FACTOR: usize = 4;
const MINUTE_MS: u64 = 60_000;
/// How far the leader's clock can plausibly be ahead of this node's clock.
const CLOCK_SKEW_MAX_MS: u64 = 5 * MINUTE_MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActivityRange {
    Hour,
    Day,
    Week,
}

/// Identifies a series. `None` stands for all other queues or names, including jobs without a name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SeriesKey {
    pub queue: Option<Arc<str>>,
    pub name: Option<Arc<str>>,
}

/// The start or the end of an attempt.
#[derive(Clone, Copy, Debug)]
pub enum Sample {
    Started { waited_ms: u64 },
    Succeeded { run_ms: u64 },
    Failed { run_ms: u64 },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttemptStats {
    pub succeeded: u64,
    pub failed: u64,
    pub wait: Histogram,
    pub run: Histogram,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interval {
    /// In milliseconds since 1970.
    pub end: u64,
    pub series: BTreeMap<SeriesKey, AttemptStats>,
}

/// Cloning is cheap, because finished intervals are shared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intervals {
    current: Interval,
    /// By [`ActivityRange`], oldest first. Intervals without samples are omitted.
    ranges: [VecDeque<Arc<Interval>>; 3],
}

impl ActivityRange {
    const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Week];

    pub fn step_ms(self) -> u64 {
        match self {
            Self::Hour => MINUTE_MS,
            Self::Day => 15 * MINUTE_MS,
            Self::Week => 180 * MINUTE_MS,
        }
    }

    pub fn steps(self) -> usize {
        match self {
            Self::Hour => 60,
            Self::Day => 96,
            Self::Week => 56,
        }
    }

    /// Returns the end of the interval that contains `at`.
    pub fn interval_end(self, at: u64) -> u64 {
        at.next_multiple_of(self.step_ms())
    }
}

impl AttemptStats {
    pub fn merge(&mut self, other: &Self) {
        self.succeeded += other.succeeded;
        self.failed += other.failed;
        self.wait.merge(&other.wait);
        self.run.merge(&other.run);
    }

    /// Counts the attempts that started and those that ended.
    pub fn sample_count(&self) -> u64 {
        self.succeeded + self.failed + self.wait.count()
    }

    fn record(&mut self, sample: Sample) {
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

impl Intervals {
    /// Moves on to the time of a log entry, and returns that time. Using the entry's time instead of `now` gives all
    /// nodes the same intervals, even if they apply the entry late. A time in the future would stop the record until
    /// then, so it is not trusted.
    pub fn advance(&mut self, entry_time: u64, now: u64) -> u64 {
        let latest = now + CLOCK_SKEW_MAX_MS;
        if self.current.end > ActivityRange::Hour.interval_end(latest) {
            self.current = Interval::default();
            for range in ActivityRange::ALL {
                self.ranges[range as usize].retain(|interval| interval.end <= range.interval_end(now));
            }
        }
        let at = if entry_time > latest { now } else { entry_time };
        if at > self.current.end {
            self.finish_minute();
            self.current.end = ActivityRange::Hour.interval_end(at);
        }
        at
    }

    pub fn record(&mut self, key: &SeriesKey, sample: Sample) {
        self.current.series.entry(key.clone()).or_default().record(sample);
        if self.current.series.len() > CURRENT_SERIES_FACTOR * 2 * activity_series_count() {
            let earlier = self.last_hours();
            self.current.limit_size(&earlier);
        }
    }

    /// Counts a series' samples of the last three to six hours.
    pub fn recent_sample_count(&self, key: &SeriesKey) -> u64 {
        let earlier = self.ranges[ActivityRange::Week as usize].iter().rev().take(2);
        self.current.sample_count(key) + earlier.map(|interval| interval.sample_count(key)).sum::<u64>()
    }

    /// Returns the stored intervals of a range, followed by the current minute.
    pub fn in_range(&self, range: ActivityRange) -> impl Iterator<Item = &Interval> {
        self.ranges[range as usize].iter().map(|interval| &**interval).chain([&self.current])
    }

    fn last_hours(&self) -> Vec<Arc<Interval>> {
        self.ranges[ActivityRange::Week as usize].iter().rev().take(2).cloned().collect()
    }

    fn finish_minute(&mut self) {
        let mut minute = std::mem::take(&mut self.current);
        let earlier = self.last_hours();
        if minute.series.is_empty() {
            return;
        }

        minute.limit_size(&earlier);
        for range in ActivityRange::ALL {
            let intervals = &mut self.ranges[range as usize];
            let end = range.interval_end(minute.end);
            let unfinished = intervals.iter().position(|interval| interval.end == end);
            let unfinished = unfinished.and_then(|position| intervals.remove(position));
            let mut interval = unfinished.map_or(Interval { end, ..Interval::default() }, Arc::unwrap_or_clone);

            minute.series.iter().for_each(|(key, stats)| interval.add(key.clone(), stats));
            interval.limit_size(&earlier);
            // A clone has no spare capacity.
            intervals.push_back(Arc::new(interval.clone()));

            let duration = range.steps() as u64 * range.step_ms();
            intervals.retain(|interval| interval.end + duration > end);
        }
    }
}

impl Interval {
    fn sample_count(&self, key: &SeriesKey) -> u64 {
        self.series.get(key).map_or(0, AttemptStats::sample_count)
    }

    fn add(&mut self, key: SeriesKey, more: &AttemptStats) {
        let stats = self.series.entry(key).or_default();
        stats.merge(more);
        stats.wait.limit_size();
        stats.run.limit_size();
    }

    /// Moves the smallest queues and names beyond the limits into the remainders. Samples in `earlier` also count, so
    /// that a name that is used regularly outranks any number of one-off names.
    fn limit_size(&mut self, earlier: &[Arc<Interval>]) {
        // The limit for the queues, and also for the names in all of them together.
        let limit = activity_series_count();
        if self.series.len() <= limit {
            return;
        }

        let mut queues: BTreeMap<Arc<str>, Vec<(u64, SeriesKey)>> = BTreeMap::new();
        for (key, stats) in &self.series {
            let Some(queue) = &key.queue else { continue };
            let weight = stats.sample_count() + earlier.iter().map(|interval| interval.sample_count(key)).sum::<u64>();
            queues.entry(Arc::clone(queue)).or_default().push((weight, key.clone()));
        }

        let mut queues: Vec<_> = queues.into_values().collect();
        queues.sort_by_cached_key(|series| Reverse(series.iter().map(|(weight, _)| weight).sum::<u64>()));
        for (_, key) in queues.split_off(limit.min(queues.len())).into_iter().flatten() {
            self.move_series(&key, SeriesKey::default());
        }

        // Queues take turns, so that one queue cannot use up the names.
        let mut names = Vec::new();
        for mut series in queues {
            series.retain(|(_, key)| key.name.is_some());
            series.sort_by_key(|(weight, _)| Reverse(*weight));
            names.extend(series.into_iter().enumerate().map(|(rank, (weight, key))| (rank, Reverse(weight), key)));
        }
        names.sort_unstable();
        for (_, _, key) in names.into_iter().skip(limit) {
            self.move_series(&key, SeriesKey { queue: key.queue.clone(), name: None });
        }
    }

    fn move_series(&mut self, from: &SeriesKey, to: SeriesKey) {
        if let Some(stats) = self.series.remove(from) {
            self.add(to, &stats);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000_000;

    fn key(queue: &str, name: &str) -> SeriesKey {
        SeriesKey { queue: Some(queue.into()), name: Some(name.into()) }
    }

    fn succeed(intervals: &mut Intervals, at: u64, key: &SeriesKey) {
        intervals.advance(at, at);
        intervals.record(key, Sample::Succeeded { run_ms: 5 });
    }

    fn successes(intervals: &Intervals, range: ActivityRange, is_wanted: impl Fn(&SeriesKey) -> bool) -> u64 {
        let series = intervals.in_range(range).flat_map(|interval| &interval.series);
        series.filter(|(key, _)| is_wanted(key)).map(|(_, stats)| stats.succeeded).sum()
    }

    #[test]
    fn record_among_one_off_names_keeps_regular_names_and_totals() {
        let mut intervals = Intervals::default();
        let regular = [key("a", "zz-regular"), key("b", "rare")];
        (0..3).for_each(|_| succeed(&mut intervals, START, &regular[0]));

        for minute in 1..=3 {
            let at = START + minute * MINUTE_MS;
            for number in 0..2_000 {
                succeed(&mut intervals, at, &key("a", &format!("{minute}-{number}")));
                if number == 1_000 {
                    regular.iter().for_each(|key| succeed(&mut intervals, at, key));
                }
            }
        }

        intervals.finish_minute();
        for range in ActivityRange::ALL {
            assert_eq!(regular.each_ref().map(|wanted| successes(&intervals, range, |key| key == wanted)), [6, 3]);
            assert_eq!(successes(&intervals, range, |_| true), 6_009);
            assert!(intervals.in_range(range).all(|interval| interval.series.len() <= activity_series_count() + 2));
        }
    }

    #[test]
    fn record_in_too_many_queues_keeps_the_total() {
        let mut intervals = Intervals::default();
        (0..500).for_each(|number| succeed(&mut intervals, START, &key(&number.to_string(), "x")));
        intervals.finish_minute();
        let count = |is_wanted: fn(&SeriesKey) -> bool| successes(&intervals, ActivityRange::Day, is_wanted);
        assert_eq!(count(|key| key.queue.is_some()), 200);
        assert_eq!(count(|key| key.queue.is_none()), 300);
    }

    #[test]
    fn record_for_longer_than_a_week_keeps_each_range_bounded() {
        let mut intervals = Intervals::default();
        let key = key("a", "x");
        (0..11_000).for_each(|minute| succeed(&mut intervals, START + minute * MINUTE_MS, &key));
        assert_eq!(intervals.ranges.each_ref().map(VecDeque::len), ActivityRange::ALL.map(ActivityRange::steps));
    }

    #[test]
    fn advance_with_a_wrong_clock_does_not_stay_in_the_future() {
        let mut intervals = Intervals::default();
        let next_year = START + 365 * 1440 * MINUTE_MS;
        assert_eq!(intervals.advance(next_year, START), START, "the leader's clock is wrong");
        succeed(&mut intervals, next_year, &key("a", "x"));
        succeed(&mut intervals, START, &key("a", "x"));
        assert_eq!(intervals.current.end, START);
    }
}
