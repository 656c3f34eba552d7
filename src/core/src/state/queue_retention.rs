//! The queues that have their own retention, indexed by the time of their next work.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::ids::WallMs;

use crate::rows::{RetentionRecord, RowChanges, RowReader, TypedRows, keys};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionTable {
    queues: BTreeMap<Arc<str>, RetentionRecord>,
    due: BTreeSet<(WallMs, Arc<str>)>,
}

impl RetentionTable {
    pub fn load(rows: &dyn RowReader) -> Self {
        let mut table = Self::default();
        rows.scan_all().for_each(|keys::QueueRetention(queue), record| {
            table.insert(queue, *record);
        });
        table
    }

    pub fn all(&self) -> &BTreeMap<Arc<str>, RetentionRecord> {
        &self.queues
    }

    /// Returns the default record for a queue without its own retention.
    pub fn get(&self, queue: &str) -> RetentionRecord {
        self.queues.get(queue).copied().unwrap_or_default()
    }

    /// Returns whether the queue's own setting, and not the cluster's, decides when its jobs are deleted.
    pub fn overrides_deletion(&self, queue: &str) -> bool {
        self.queues.get(queue).is_some_and(|record| record.settings.deletion.is_some())
    }

    /// Returns the queues that have work, earliest first.
    pub fn due(&self) -> impl Iterator<Item = &(WallMs, Arc<str>)> {
        self.due.iter()
    }

    /// Changes and stores a queue's record. A record without settings and work is deleted.
    pub(crate) fn edit(&mut self, changes: &mut RowChanges, queue: &Arc<str>, edit: impl FnOnce(&mut RetentionRecord)) {
        let old = self.get(queue);
        let mut new = old;
        edit(&mut new);
        if new == old {
            return;
        }

        if let Some(due) = old.due() {
            self.due.remove(&(due, queue.clone()));
        }
        if new == RetentionRecord::default() {
            self.queues.remove(queue);
            return changes.delete(keys::QueueRetention(queue.clone()));
        }
        changes.put(keys::QueueRetention(queue.clone()), Box::new(new));
        self.insert(queue.clone(), new);
    }

    fn insert(&mut self, queue: Arc<str>, record: RetentionRecord) {
        self.due.extend(record.due().map(|due| (due, queue.clone())));
        self.queues.insert(queue, record);
    }
}
