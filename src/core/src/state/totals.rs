//! How the jobs of each queue have ended since the cluster was formed. A job that was kicked and ends again counts
//! again.
//!
//! An empty queue may fill again, so its name cannot be dropped automatically. Only [`limits::QUEUES_MAX`] names are
//! counted each. An operator frees a name by forgetting the queue: its counts stay in the sum of all others.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{job::Status, limits, totals::Ends};

use crate::rows::{Changes, Row, RowKey, Rows, load};

/// The name for all queues beyond the limit and for forgotten ones, so that the totals add up and stay bounded. No
/// queue has this name.
const OTHERS: &str = "";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    of: BTreeMap<Arc<str>, Ends>,
    /// Queues whose counts have changed since their row was written.
    touched: BTreeSet<Arc<str>>,
}

impl Totals {
    pub fn load(rows: &dyn Rows) -> Self {
        let mut totals = Totals::default();
        load!(
            rows,
            RowKey::QueueEnds("".into()),
            RowKey::QueueEnds(queue), Row::Ends(ends) => totals.of.insert(queue, ends),
        );
        totals
    }

    /// Counts one more job of this queue that has ended.
    pub fn count(&mut self, queue: &Arc<str>, status: Status) {
        if let Some(ends) = self.of.get_mut(queue) {
            ends.count(status);
            // Checked first, because an entry ends many jobs of few queues and `clone` costs more.
            if !self.touched.contains(queue) {
                self.touched.insert(queue.clone());
            }
            return;
        }
        let names = self.of.len() - usize::from(self.of.contains_key(OTHERS));
        let others = names >= limits::QUEUES_MAX;
        let name = if others { Arc::from(OTHERS) } else { queue.clone() };
        self.of.entry(name.clone()).or_default().count(status);
        self.touched.insert(name);
    }

    /// The canceled job that was counted last for this queue had failed before.
    pub fn had_failed(&mut self, queue: &Arc<str>) {
        let name = if self.of.contains_key(queue) { &**queue } else { OTHERS };
        self.of.get_mut(name).expect("its end was counted").had_failed();
    }

    /// Moves the counts of this queue to the others, which frees its name. Returns false if it had none.
    pub fn forget(&mut self, queue: &Arc<str>) -> bool {
        let Some(ends) = self.of.remove(queue) else { return false };
        let others: Arc<str> = OTHERS.into();
        self.of.entry(others.clone()).or_default().add(ends);
        self.touched.extend([queue.clone(), others]);
        true
    }

    pub fn store(&mut self, changes: &mut Changes) {
        for queue in std::mem::take(&mut self.touched) {
            match self.of.get(&queue) {
                Some(ends) => changes.put(RowKey::QueueEnds(queue), Row::Ends(*ends)),
                None => changes.delete(RowKey::QueueEnds(queue)),
            }
        }
    }

    /// Queues that are counted each.
    pub fn queues(&self) -> impl Iterator<Item = (&Arc<str>, Ends)> {
        self.of.iter().filter(|(queue, _)| &***queue != OTHERS).map(|(queue, ends)| (queue, *ends))
    }

    /// The counts of forgotten queues, and of those that came when [`limits::QUEUES_MAX`] were counted.
    pub fn others(&self) -> Option<Ends> {
        self.of.get(OTHERS).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Memory;

    fn changes_of(totals: &mut Totals) -> Changes {
        let mut changes = Changes::default();
        totals.store(&mut changes);
        changes
    }

    #[test]
    fn queues_beyond_the_limit_are_counted_together() {
        let mut totals = Totals::default();
        for number in 0..limits::QUEUES_MAX + 2 {
            totals.count(&number.to_string().into(), Status::Success);
        }
        totals.count(&"7".into(), Status::Error);
        assert_eq!(totals.queues().count(), limits::QUEUES_MAX);
        assert_eq!(totals.others(), Some(Ends { success: 2, ..Ends::default() }));
        assert_eq!(totals.of["7"], Ends { success: 1, error: 1, canceled: 0 });
    }

    #[test]
    fn canceled_job_that_had_failed_counts_as_failed() {
        let mut totals = Totals::default();
        let names: Vec<Arc<str>> = (0..=limits::QUEUES_MAX).map(|number| number.to_string().into()).collect();
        names.iter().for_each(|name| totals.count(name, Status::Canceled));
        for name in [&names[0], &names[limits::QUEUES_MAX]] {
            totals.had_failed(name);
        }
        let failed = Ends { error: 1, ..Ends::default() };
        assert_eq!((totals.of["0"], totals.others(), totals.of["1"].canceled), (failed, Some(failed), 1));
    }

    #[test]
    fn forgotten_queue_makes_room_and_stays_in_the_sum() {
        let mut totals = Totals::default();
        for number in 0..=limits::QUEUES_MAX {
            totals.count(&number.to_string().into(), Status::Success);
        }
        let mut rows = Memory::default();
        rows.store(changes_of(&mut totals));
        assert!(totals.forget(&"7".into()) && !totals.forget(&"7".into()));
        totals.count(&"new".into(), Status::Error);
        totals.count(&"7".into(), Status::Error);
        assert_eq!(totals.of["new"], Ends { error: 1, ..Ends::default() });
        assert_eq!(totals.others(), Some(Ends { success: 2, error: 1, canceled: 0 }), "full again");

        rows.store(changes_of(&mut totals));
        assert_eq!(Totals::load(&rows).of, totals.of);
    }
}
