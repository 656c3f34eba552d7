//! Counts the finished jobs that are not archived, by queue.
//!
//! The counts summarize the search index ([`crate::rows::search`]), so they need no rows and always agree with a list.
//! Loading reads about two rows per 64 of these jobs.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::job::{JobState, StateCounts, Status};

use crate::rows::{RowReader, TypedRows, keys, search::SearchTerm};

const FINAL: [(Status, JobState); 3] =
    [(Status::Success, JobState::Succeeded), (Status::Error, JobState::Failed), (Status::Canceled, JobState::Canceled)];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinishedCounts(BTreeMap<Arc<str>, StateCounts>);

impl FinishedCounts {
    pub fn load(rows: &dyn RowReader) -> Self {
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
                    counts.add(&queue, state, (bits & finished).count_ones().into());
                }
                true
            });
        }
        counts
    }

    pub fn by_queue(&self) -> &BTreeMap<Arc<str>, StateCounts> {
        &self.0
    }

    pub fn add(&mut self, queue: &Arc<str>, state: JobState, jobs: u64) {
        match self.0.get_mut(queue) {
            Some(counts) => counts[state] += jobs,
            None if jobs > 0 => self.0.entry(queue.clone()).or_default()[state] = jobs,
            None => {}
        }
    }

    pub fn remove(&mut self, queue: &str, state: JobState, jobs: u64) {
        let Some(counts) = self.0.get_mut(queue) else { return };
        counts[state] -= jobs;
        if *counts == StateCounts::default() {
            self.0.remove(queue);
        }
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
