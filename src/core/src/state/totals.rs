//! Finished-job counts per queue since the cluster was bootstrapped. A requeued job that finishes again is counted
//! again.
//!
//! An empty queue can fill again, so its name cannot be dropped automatically. At most [`limits::QUEUES_MAX`] queues
//! are counted individually. An operator frees a name by forgetting the queue, which moves its counts to the combined
//! total of all other queues.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{job::Status, limits, totals::Ends};

use crate::rows::{RowChanges, RowReader, TypedRows, keys};

/// The name for all queues beyond the limit and for forgotten ones, so that the totals add up and stay bounded. No
/// queue has this name.
const OTHERS: &str = "";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TotalsByQueue {
    by_queue: BTreeMap<Arc<str>, Ends>,
    /// Queues whose counts have changed since their row was written.
    touched: BTreeSet<Arc<str>>,
}

impl TotalsByQueue {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut totals = TotalsByQueue::default();
        rows.scan_all().for_each(|keys::QueueEnds(queue), ends| {
            totals.by_queue.insert(queue, ends);
        });
        totals
    }

    /// Counts a finished job of this queue.
    pub fn count(&mut self, queue: &Arc<str>, status: Status) {
        if let Some(ends) = self.by_queue.get_mut(queue) {
            ends.count(status);
            // Check first, because an entry finishes many jobs in few queues and `clone` costs more than the lookup.
            if !self.touched.contains(queue) {
                self.touched.insert(queue.clone());
            }
            return;
        }

        let named_queues = self.by_queue.len() - usize::from(self.by_queue.contains_key(OTHERS));
        let name = if named_queues >= limits::QUEUES_MAX { Arc::from(OTHERS) } else { queue.clone() };
        self.by_queue.entry(name.clone()).or_default().count(status);
        self.touched.insert(name);
    }

    /// Reclassifies the queue's last counted cancellation as an error, because that job had already failed.
    pub fn reclassify_as_failed(&mut self, queue: &Arc<str>) {
        let name = if self.by_queue.contains_key(queue) { &**queue } else { OTHERS };
        self.by_queue.get_mut(name).expect("the finished job was counted").had_failed();
    }

    /// Moves this queue's counts to the combined total, which frees its name. Returns false if the queue had no counts.
    pub fn forget(&mut self, queue: &Arc<str>) -> bool {
        let Some(ends) = self.by_queue.remove(queue) else { return false };
        let others: Arc<str> = OTHERS.into();
        self.by_queue.entry(others.clone()).or_default().add(ends);
        self.touched.extend([queue.clone(), others]);
        true
    }

    pub fn store(&mut self, changes: &mut RowChanges) {
        for queue in std::mem::take(&mut self.touched) {
            match self.by_queue.get(&queue) {
                Some(ends) => changes.put(keys::QueueEnds(queue), *ends),
                None => changes.delete(keys::QueueEnds(queue)),
            }
        }
    }

    pub fn contains(&self, queue: &str) -> bool {
        self.by_queue.contains_key(queue)
    }

    /// Returns the queues that are counted individually.
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, Ends)> {
        self.by_queue.iter().filter(|(queue, _)| &***queue != OTHERS).map(|(queue, ends)| (queue, *ends))
    }

    /// Returns the combined counts of forgotten queues and of queues beyond [`limits::QUEUES_MAX`].
    pub fn others(&self) -> Option<Ends> {
        self.by_queue.get(OTHERS).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryRows;

    fn changes_of(totals: &mut TotalsByQueue) -> RowChanges {
        let mut changes = RowChanges::default();
        totals.store(&mut changes);
        changes
    }

    #[test]
    fn queues_beyond_the_limit_are_counted_together() {
        let mut totals = TotalsByQueue::default();
        for number in 0..limits::QUEUES_MAX + 2 {
            totals.count(&number.to_string().into(), Status::Success);
        }
        totals.count(&"7".into(), Status::Error);
        assert_eq!(totals.queues().count(), limits::QUEUES_MAX);
        assert_eq!(totals.others(), Some(Ends { success: 2, ..Ends::default() }));
        assert_eq!(totals.by_queue["7"], Ends { success: 1, error: 1, canceled: 0 });
    }

    #[test]
    fn canceled_job_after_failure_counts_as_failed() {
        let mut totals = TotalsByQueue::default();
        let names: Vec<Arc<str>> = (0..=limits::QUEUES_MAX).map(|number| number.to_string().into()).collect();
        names.iter().for_each(|name| totals.count(name, Status::Canceled));

        for name in [&names[0], &names[limits::QUEUES_MAX]] {
            totals.reclassify_as_failed(name);
        }

        let failed = Ends { error: 1, ..Ends::default() };
        assert_eq!(totals.by_queue["0"], failed);
        assert_eq!(totals.others(), Some(failed));
        assert_eq!(totals.by_queue["1"].canceled, 1);
    }

    #[test]
    fn evicted_queue_frees_capacity_and_stays_in_total() {
        let mut totals = TotalsByQueue::default();
        for number in 0..=limits::QUEUES_MAX {
            totals.count(&number.to_string().into(), Status::Success);
        }
        let mut rows = MemoryRows::default();
        rows.store(changes_of(&mut totals));
        assert!(totals.forget(&"7".into()));
        assert!(!totals.forget(&"7".into()));
        totals.count(&"new".into(), Status::Error);
        totals.count(&"7".into(), Status::Error);
        assert_eq!(totals.by_queue["new"], Ends { error: 1, ..Ends::default() });
        assert_eq!(totals.others(), Some(Ends { success: 2, error: 1, canceled: 0 }), "full again");

        rows.store(changes_of(&mut totals));
        assert_eq!(TotalsByQueue::load(&rows).by_queue, totals.by_queue);
    }
}
