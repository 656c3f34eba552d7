//! Counts the finished jobs that are not archived, by queue.
//!
//! The counts summarize the search index ([`crate::rows::search`]), so they need no rows. Loading reads about two rows
//! per 64 of these jobs.
//!
//! Queue names are unlimited, so beyond [`QUEUES_MAX`], the smallest queues without totals are counted together. The
//! sum stays exact. Which queues those are depends on when the node started, so `apply` must not read the counts.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use raftq_types::{
    job::{JobState, StateCounts, Status},
    limits,
};

use crate::{
    rows::{RowReader, TypedRows, keys, search::SearchTerm},
    state::totals::TotalsByQueue,
};

const QUEUES_MAX: usize = 2 * limits::QUEUES_MAX;
/// Fits all queues with totals, and leaves enough room that merging is rare.
const QUEUES_AFTER_MERGE: usize = QUEUES_MAX / 4 * 3;
const FINAL: [(Status, JobState); 3] =
    [(Status::Success, JobState::Succeeded), (Status::Error, JobState::Failed), (Status::Canceled, JobState::Canceled)];

#[derive(Clone, Debug, Default)]
pub struct FinishedCounts {
    by_queue: BTreeMap<Arc<str>, StateCounts>,
    /// The jobs that `by_queue` omits.
    others: StateCounts,
}

impl FinishedCounts {
    pub fn load(rows: &dyn RowReader, totals: &TotalsByQueue) -> Self {
        let spans = load_spans(rows);
        let mut counts = Self::default();
        let Some(&first_span) = spans.keys().next() else { return counts };

        let mut next = Some(keys::Search(SearchTerm::Queue("".into()), first_span));
        while let Some(from) = next.take() {
            rows.scan_from(from).visit_while(|keys::Search(term, span), bits| {
                let SearchTerm::Queue(queue) = term else { return false };
                // Skip the queue's archived history.
                if span < first_span {
                    next = Some(keys::Search(SearchTerm::Queue(queue), first_span));
                    return false;
                }

                for ((_, state), finished) in FINAL.into_iter().zip(spans.get(&span).copied().unwrap_or_default()) {
                    counts.add(&queue, state, (bits & finished).count_ones().into(), totals);
                }
                true
            });
        }
        counts
    }

    pub fn by_queue(&self) -> &BTreeMap<Arc<str>, StateCounts> {
        &self.by_queue
    }

    pub fn others(&self) -> StateCounts {
        self.others
    }

    pub fn add(&mut self, queue: &Arc<str>, state: JobState, jobs: u64, totals: &TotalsByQueue) {
        if let Some(counts) = self.by_queue.get_mut(queue) {
            counts[state] += jobs;
        } else if jobs > 0 {
            if self.by_queue.len() >= QUEUES_MAX {
                self.merge_smallest(totals);
            }
            self.by_queue.entry(queue.clone()).or_default()[state] = jobs;
        }
    }

    pub fn remove(&mut self, queue: &str, state: JobState, jobs: u64) {
        let Some(counts) = self.by_queue.get_mut(queue) else {
            self.others[state] -= jobs;
            return;
        };

        // The queue's earlier jobs may have been merged.
        let own_jobs = jobs.min(counts[state]);
        counts[state] -= own_jobs;
        self.others[state] -= jobs - own_jobs;
        if *counts == StateCounts::default() {
            self.by_queue.remove(queue);
        }
    }

    /// Returns whether two replicas can have these counts for the same jobs.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let is_merged = [self, other].iter().any(|counts| counts.others != StateCounts::default());
        if is_merged { self.sum() == other.sum() } else { self.by_queue == other.by_queue }
    }

    fn sum(&self) -> StateCounts {
        let mut sum = self.others;
        self.by_queue.values().for_each(|counts| sum.add(counts));
        sum
    }

    fn merge_smallest(&mut self, totals: &TotalsByQueue) {
        let mut queues: Vec<_> = std::mem::take(&mut self.by_queue).into_iter().collect();
        queues.sort_by_cached_key(|(queue, counts)| {
            Reverse((totals.contains(queue), counts.iter().map(|(_, jobs)| jobs).sum::<u64>()))
        });
        queues.drain(QUEUES_AFTER_MERGE..).for_each(|(_, counts)| self.others.add(&counts));
        self.by_queue = queues.into_iter().collect();
    }
}

/// Returns the bitmaps of the finished jobs in each span, in the order of [`FINAL`].
fn load_spans(rows: &dyn RowReader) -> BTreeMap<u64, [u64; FINAL.len()]> {
    let mut spans: BTreeMap<u64, [u64; FINAL.len()]> = BTreeMap::new();
    for (status_index, (status, _)) in FINAL.into_iter().enumerate() {
        rows.scan_prefix(keys::Search(SearchTerm::Finished(status), 0)).for_each(|keys::Search(_, span), bits| {
            spans.entry(span).or_default()[status_index] = bits;
        });
    }
    spans
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_OFF_QUEUES: u64 = 3 * QUEUES_MAX as u64;

    /// Counts five jobs in the queue `large`, and one in `with-totals` and in each numbered queue.
    fn flooded() -> FinishedCounts {
        let mut totals = TotalsByQueue::default();
        totals.count(&"with-totals".into(), Status::Canceled);

        let mut counts = FinishedCounts::default();
        counts.add(&"large".into(), JobState::Canceled, 5, &totals);
        counts.add(&"with-totals".into(), JobState::Canceled, 1, &totals);
        (0..ONE_OFF_QUEUES).for_each(|number| counts.add(&number.to_string().into(), JobState::Canceled, 1, &totals));
        counts
    }

    #[test]
    fn add_beyond_the_limit_merges_small_queues_without_totals() {
        let counts = flooded();

        assert!(counts.by_queue.len() <= QUEUES_MAX, "{}", counts.by_queue.len());
        assert_eq!(counts.sum()[JobState::Canceled], ONE_OFF_QUEUES + 6);
        assert_eq!(counts.by_queue["large"][JobState::Canceled], 5);
        assert_eq!(counts.by_queue["with-totals"][JobState::Canceled], 1);
    }

    #[test]
    fn remove_from_merged_and_reused_queues_keeps_the_sum() {
        let mut counts = flooded();

        for queue in (0..ONE_OFF_QUEUES).map(|number| Arc::from(number.to_string())) {
            counts.add(&queue, JobState::Canceled, 2, &TotalsByQueue::default());
            counts.remove(&queue, JobState::Canceled, 3);
        }

        assert_eq!(counts.others(), StateCounts::default());
        assert_eq!(counts.sum()[JobState::Canceled], 6);
    }
}
