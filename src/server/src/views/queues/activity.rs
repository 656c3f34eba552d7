//! Attempts over time, in total and by job name or queue.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use raftq_api::{ActivityResponse, ActivitySeries, ActivitySummary, PercentileSeries, Percentiles};

use crate::{
    history::activity::{ActivityRange, AttemptStats, Histogram, Intervals, SeriesKey},
    views::read_scope::ReadScope,
};

/// A response lists the busiest names, and then the other names with the most failed attempts.
const BUSIEST_MAX: usize = 40;
const LISTED_MAX: usize = 50;

/// What a response breaks the total down by.
#[derive(Clone, Copy, Debug)]
pub enum Breakdown {
    Name,
    Queue,
}

pub struct ActivitySelector {
    pub range: ActivityRange,
    pub queue: Option<String>,
    pub breakdown: Breakdown,
    pub scope: Option<ReadScope>,
}

/// The stored values of one series and interval, with the interval's position in the response.
struct Point<'a> {
    step: usize,
    name: Option<&'a str>,
    stats: &'a AttemptStats,
}

impl ActivitySelector {
    fn includes(&self, key: &SeriesKey) -> bool {
        // The remainder of the queues can contain any queue.
        let Some(queue) = key.queue.as_deref() else { return self.queue.is_none() && self.scope.is_none() };
        self.queue.as_deref().is_none_or(|wanted| wanted == queue)
            && self.scope.as_ref().is_none_or(|scope| scope.includes_queue(queue))
    }

    fn name<'a>(&self, key: &'a SeriesKey) -> Option<&'a str> {
        match self.breakdown {
            Breakdown::Name => key.name.as_deref(),
            Breakdown::Queue => key.queue.as_deref(),
        }
    }
}

/// The cost grows with the number of names, so call this on a blocking thread.
pub fn activity(intervals: &Intervals, selector: &ActivitySelector, now: u64) -> ActivityResponse {
    let range = selector.range;
    let step_ms = range.step_ms();
    let steps = range.steps();
    // The leader's clock, which defines the intervals, can be slightly ahead.
    let end = range.interval_end(intervals.in_range(range).map(|interval| interval.end).fold(now, u64::max));
    let start = end.saturating_sub(steps as u64 * step_ms);

    let mut points = Vec::new();
    for interval in intervals.in_range(range).filter(|interval| interval.end > start) {
        let step = ((interval.end - start - 1) / step_ms) as usize;
        let selected = interval.series.iter().filter(|(key, _)| selector.includes(key));
        points.extend(selected.map(|(key, stats)| Point { step, name: selector.name(key), stats }));
    }

    let listed = listed_names(&points);
    let mut total = vec![AttemptStats::default(); steps];
    let mut by_name: BTreeMap<Option<&str>, Vec<AttemptStats>> = BTreeMap::new();
    for Point { step, name, stats } in points {
        total[step].merge(stats);
        let name = name.filter(|name| listed.contains(name));
        by_name.entry(name).or_insert_with(|| vec![AttemptStats::default(); steps])[step].merge(stats);
    }

    let mut names: Vec<_> = by_name.into_iter().map(|(name, values)| series(name, &values)).collect();
    sort_names(&mut names);
    let at = (0..steps as u64).map(|step| start + step * step_ms).collect();
    ActivityResponse { step_ms, at, total: series(None, &total), names }
}

/// Combines the responses of two nodes that may each have missed attempts. Each interval comes from the node that
/// counted more attempts in it. Percentiles cannot be merged, so those of the summaries come from the node that counted
/// more attempts overall.
pub fn fill_gaps(own: ActivityResponse, other: ActivityResponse) -> ActivityResponse {
    let is_more_complete = attempt_count(&other.total) > attempt_count(&own.total);
    let (mut filled, other) = if is_more_complete { (other, own) } else { (own, other) };
    let steps = filled.at.len();
    let no_attempts = ActivitySeries::default();

    for (from, at) in other.at.iter().enumerate() {
        let Ok(to) = filled.at.binary_search(at) else { continue };
        if attempts_at(&other.total, from) <= attempts_at(&filled.total, to) {
            continue;
        }

        copy_step(&other.total, from, &mut filled.total, to);
        for missing in other.names.iter().filter(|series| attempts_at(series, from) > 0) {
            if filled.names.iter().all(|series| series.name != missing.name) {
                let empty = series(missing.name.as_deref(), &vec![AttemptStats::default(); steps]);
                filled.names.push(ActivitySeries { summary: missing.summary, ..empty });
            }
        }
        for target in &mut filled.names {
            let source = other.names.iter().find(|series| series.name == target.name).unwrap_or(&no_attempts);
            copy_step(source, from, target, to);
        }
    }

    sort_names(&mut filled.names);
    filled
}

fn listed_names<'a>(points: &[Point<'a>]) -> BTreeSet<&'a str> {
    let mut counts: BTreeMap<&str, (u64, u64)> = BTreeMap::new();
    for point in points {
        let Some(name) = point.name else { continue };
        let (samples, failed) = counts.entry(name).or_default();
        *samples += point.stats.sample_count();
        *failed += point.stats.failed;
    }
    let mut ranked: Vec<_> = counts.into_iter().collect();
    ranked.sort_by_key(|(_, (samples, _))| Reverse(*samples));
    if let Some(rest) = ranked.get_mut(BUSIEST_MAX..) {
        rest.sort_by_key(|(_, (_, failed))| Reverse(*failed));
    }
    ranked.into_iter().take(LISTED_MAX).map(|(name, _)| name).collect()
}

fn sort_names(names: &mut [ActivitySeries]) {
    names.sort_by_key(|series| (series.name.is_none(), Reverse(attempt_count(series))));
}

fn series(name: Option<&str>, steps: &[AttemptStats]) -> ActivitySeries {
    let mut all = AttemptStats::default();
    steps.iter().for_each(|step| all.merge(step));
    ActivitySeries {
        name: name.map(str::to_owned),
        succeeded: steps.iter().map(|step| step.succeeded).collect(),
        failed_attempts: steps.iter().map(|step| step.failed).collect(),
        wait_ms: percentile_series(steps.iter().map(|step| &step.wait)),
        run_ms: percentile_series(steps.iter().map(|step| &step.run)),
        summary: ActivitySummary {
            succeeded: all.succeeded,
            failed_attempts: all.failed,
            wait_ms: percentiles(&all.wait),
            run_ms: percentiles(&all.run),
        },
    }
}

fn percentiles(histogram: &Histogram) -> Percentiles {
    Percentiles { p50: histogram.percentile(50), p95: histogram.percentile(95), p99: histogram.percentile(99) }
}

fn percentile_series<'a>(histograms: impl Iterator<Item = &'a Histogram>) -> PercentileSeries {
    let mut series = PercentileSeries::default();
    for Percentiles { p50, p95, p99 } in histograms.map(percentiles) {
        series.p50.push(p50);
        series.p95.push(p95);
        series.p99.push(p99);
    }
    series
}

fn attempt_count(series: &ActivitySeries) -> u64 {
    series.summary.succeeded + series.summary.failed_attempts
}

fn attempts_at(series: &ActivitySeries, step: usize) -> u64 {
    [&series.succeeded, &series.failed_attempts].into_iter().filter_map(|counts| counts.get(step)).sum()
}

fn copy_step(source: &ActivitySeries, from: usize, target: &mut ActivitySeries, to: usize) {
    copy_value(&source.succeeded, from, &mut target.succeeded, to);
    copy_value(&source.failed_attempts, from, &mut target.failed_attempts, to);
    for (source, target) in [(&source.wait_ms, &mut target.wait_ms), (&source.run_ms, &mut target.run_ms)] {
        copy_value(&source.p50, from, &mut target.p50, to);
        copy_value(&source.p95, from, &mut target.p95, to);
        copy_value(&source.p99, from, &mut target.p99, to);
    }
    target.summary.succeeded = target.succeeded.iter().sum();
    target.summary.failed_attempts = target.failed_attempts.iter().sum();
}

fn copy_value<T: Copy + Default>(source: &[T], from: usize, target: &mut [T], to: usize) {
    if let Some(value) = target.get_mut(to) {
        *value = source.get(from).copied().unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{history::activity::Sample, views::testing::reader_scope};

    const NOW: u64 = 1_800_000_030_000;
    const SUCCESS: Sample = Sample::Succeeded { run_ms: 10 };

    /// Records samples by minutes before now, queue and name.
    fn intervals<'a>(samples: impl IntoIterator<Item = (u64, &'a str, &'a str, Sample)>) -> Intervals {
        let mut intervals = Intervals::default();
        for (minutes_ago, queue, name, sample) in samples {
            intervals.advance(NOW - minutes_ago * 60_000, NOW);
            intervals.record(&SeriesKey { queue: Some(queue.into()), name: Some(name.into()) }, sample);
        }
        intervals
    }

    fn everything(range: ActivityRange) -> ActivitySelector {
        ActivitySelector { range, queue: None, breakdown: Breakdown::Name, scope: None }
    }

    fn successes(response: &ActivityResponse) -> Vec<(Option<&str>, u64)> {
        response.names.iter().map(|series| (series.name.as_deref(), series.summary.succeeded)).collect()
    }

    #[test]
    fn activity_shows_when_a_name_became_slow() {
        let slow = Sample::Failed { run_ms: 9_000 };
        let intervals = intervals([(90, "q", "send", SUCCESS), (2, "q", "send", SUCCESS), (0, "q", "send", slow)]);

        let hour = activity(&intervals, &everything(ActivityRange::Hour), NOW);

        assert_eq!(hour.at.len(), 60);
        assert_eq!(hour.at[59], NOW - 30_000);
        assert_eq!(hour.names[0].run_ms.p95[57..], [Some(10), None, Some(9_000)]);
        assert_eq!(hour.total.summary.succeeded, 1);
        assert_eq!(hour.total.failed_attempts[57..], [0, 0, 1]);

        for range in [ActivityRange::Day, ActivityRange::Week] {
            assert_eq!(attempt_count(&activity(&intervals, &everything(range), NOW).total), 3);
        }
    }

    #[test]
    fn activity_with_scope_omits_other_queues() {
        let intervals = intervals([(0, "mine", "a", SUCCESS), (0, "secret", "b", SUCCESS)]);
        let scoped = || ActivitySelector { scope: Some(reader_scope("mine")), ..everything(ActivityRange::Hour) };

        assert_eq!(successes(&activity(&intervals, &scoped(), NOW)), [(Some("a"), 1)]);

        let by_queue = ActivitySelector { breakdown: Breakdown::Queue, ..scoped() };
        assert_eq!(successes(&activity(&intervals, &by_queue, NOW)), [(Some("mine"), 1)]);

        let hidden = activity(&intervals, &ActivitySelector { queue: Some("secret".into()), ..scoped() }, NOW);
        assert_eq!(hidden.names.len(), 0);
        assert_eq!(hidden.total.summary, ActivitySummary::default());
    }

    #[test]
    fn activity_with_many_names_lists_a_rare_failing_name() {
        let names: Vec<String> = (0..100).map(|number| number.to_string()).collect();
        let busy = names.iter().chain(&names).map(|name| (0, "q", name.as_str(), SUCCESS));
        let intervals = intervals(busy.chain([(0, "q", "rare", Sample::Failed { run_ms: 1 })]));
        let response = activity(&intervals, &everything(ActivityRange::Hour), NOW);
        assert_eq!(successes(&response)[LISTED_MAX - 1..], [(Some("rare"), 0), (None, 102)]);
    }

    #[test]
    fn fill_gaps_takes_each_interval_from_the_node_that_saw_it() {
        let samples = [(2, "q", "a", SUCCESS), (1, "q", "b", SUCCESS), (0, "q", "c", SUCCESS)];
        let seen = |part: &[_]| activity(&intervals(part.iter().copied()), &everything(ActivityRange::Hour), NOW);
        assert_eq!(fill_gaps(seen(&samples[..2]), seen(&samples[1..])), seen(&samples));
    }
}
