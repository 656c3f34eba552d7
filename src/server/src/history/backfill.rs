//! Uses other nodes' histories to fill the gaps from when this node was down or partitioned.

use std::collections::BTreeMap;

use raftq_api::HistoryResponse;

use super::{History, HistoryPoint, HistoryRange, Series};

impl History {
    /// Returns whether there is a gap that has not been requested from other nodes yet.
    pub fn has_gaps(&self, range: HistoryRange) -> bool {
        self.inner.lock().series(range).has_gaps()
    }

    /// Fills the gaps from other nodes' responses.
    pub fn backfill(&self, range: HistoryRange, others: &[HistoryResponse]) {
        if others.is_empty() {
            return;
        }
        let mut history = self.inner.lock();
        history.since = others.iter().filter_map(|other| other.since).chain(history.since).min();
        history.series(range).backfill(others.iter().flat_map(response_points));
    }
}

fn response_points(response: &HistoryResponse) -> impl Iterator<Item = HistoryPoint> {
    let value = |values: &[u64], point: usize| values.get(point).copied().unwrap_or_default();
    response.at.iter().enumerate().map(move |(point, at)| HistoryPoint {
        at: *at,
        submitted: value(&response.submitted, point),
        succeeded: value(&response.succeeded, point),
        failed: value(&response.failed, point),
        waiting: value(&response.waiting, point),
        oldest_ms: value(&response.oldest_ms, point),
        last_job: value(&response.last_job, point),
    })
}

impl Series {
    fn has_gaps(&self) -> bool {
        let mut before = self.filled_until;
        self.points.iter().filter(|point| point.at > self.filled_until).any(|point| {
            let is_late = point.at > before + 3 * self.step_ms;
            before = point.at;
            is_late
        })
    }

    /// Adds points for missing steps. Steps after the newest local point are skipped, because this node may still
    /// record them.
    fn backfill(&mut self, others: impl Iterator<Item = HistoryPoint>) {
        let Some(newest) = self.points.back().map(|point| point.at) else { return };
        let step_ms = self.step_ms;
        let with_step = |point: HistoryPoint| (point.at.next_multiple_of(step_ms), point);
        let older = others.map(with_step).filter(|(end, _)| *end < newest.next_multiple_of(step_ms));
        let mut by_step: BTreeMap<u64, HistoryPoint> = older.collect();
        by_step.extend(self.points.iter().copied().map(with_step));
        let surplus = by_step.len().saturating_sub(self.max);
        self.points = by_step.into_values().skip(surplus).collect();
        self.filled_until = newest;
    }
}

#[cfg(test)]
mod tests {
    use super::{super::STEP_MS, *};

    #[test]
    fn gap_is_backfilled_from_other_members() {
        let data = tempfile::tempdir().unwrap();
        let own = History::open(data.path(), 0);
        let other = History::open(data.path(), 0);
        let add = |history: &History, steps: &[u64], submitted: u64| {
            let point = |step: &u64| HistoryPoint { at: step * STEP_MS + 5, submitted, ..HistoryPoint::default() };
            steps.iter().map(point).for_each(|point| history.add(point));
        };
        add(&own, &[10, 11, 16], 1);
        add(&other, &[9, 10, 11, 12, 13, 14, 15, 16, 17], 2);
        other.begin(7);
        assert!(own.has_gaps(HistoryRange::Hour));

        own.backfill(HistoryRange::Hour, &[]);
        assert!(own.has_gaps(HistoryRange::Hour), "nobody has answered");

        own.backfill(HistoryRange::Hour, &[other.range(HistoryRange::Hour)]);
        let filled = own.range(HistoryRange::Hour);
        assert_eq!(filled.submitted, vec![2, 1, 1, 2, 2, 2, 2, 1]);
        assert_eq!(filled.since, Some(7));

        add(&own, &[17], 1);
        assert!(!own.has_gaps(HistoryRange::Hour));
        add(&own, &[22], 1);
        assert!(own.has_gaps(HistoryRange::Hour), "there is a new gap");
    }
}
