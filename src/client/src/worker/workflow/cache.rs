//! Keeps the histories of recent jobs between their runs, so that a replay fetches only the new steps.

use std::collections::{BTreeMap, HashMap};

use raftq_api::JobId;

use super::history::History;

/// Evicts the least recently used history first. A run removes its job's history, and returns it afterward.
#[derive(Default)]
pub(in crate::worker) struct HistoryCache {
    entries: HashMap<JobId, Entry>,
    by_age: BTreeMap<u64, JobId>,
    insertions: u64,
    bytes: usize,
    bytes_max: usize,
}

struct Entry {
    history: History,
    bytes: usize,
    /// The key in `by_age`.
    insertion: u64,
}

impl HistoryCache {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub fn remove(&mut self, job: JobId) -> Option<History> {
        let entry = self.entries.remove(&job)?;
        self.by_age.remove(&entry.insertion);
        self.bytes -= entry.bytes;
        Some(entry.history)
    }

    pub fn insert(&mut self, job: JobId, history: History) {
        self.remove(job);
        let bytes = history.bytes();
        if history.version.is_none() || history.is_empty() || bytes > self.bytes_max {
            return;
        }

        self.insertions += 1;
        self.bytes += bytes;
        self.by_age.insert(self.insertions, job);
        self.entries.insert(job, Entry { history, bytes, insertion: self.insertions });

        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.by_age.pop_first()
        {
            self.remove(oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_api::StepRecord;

    use super::*;
    use crate::worker::workflow::HistoryPage;

    fn history(steps: usize) -> History {
        let steps = (0..steps).map(|index| StepRecord { name: index.to_string().into(), ..StepRecord::default() });
        let mut history = History::default();
        history.apply(HistoryPage { steps: steps.collect(), version: Some("1".into()), ..HistoryPage::default() });
        history
    }

    #[test]
    fn insert_beyond_limit_evicts_least_recently_used_and_skips_oversized() {
        let mut cache = HistoryCache::new(history(2).bytes());
        for (job, steps) in [(1, 1), (2, 1), (1, 1), (3, 1), (4, 3)] {
            cache.insert(JobId(job), history(steps));
        }
        assert_eq!([1, 2, 3, 4].map(|job| cache.remove(JobId(job)).is_some()), [true, false, true, false]);
        assert_eq!(cache.bytes, 0);
        assert_eq!(cache.by_age.len(), 0);
    }
}
