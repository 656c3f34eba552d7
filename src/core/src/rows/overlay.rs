//! Overlays a batch's pending changes on the stored rows, so that apply reads its own writes.

use std::{mem::discriminant, sync::Arc};

use raftq_types::ids::{JobId, WallMs};

use crate::rows::{Row, RowChanges, RowKey, RowReader};

impl RowChanges {
    pub fn put(&mut self, key: RowKey, row: Row) {
        self.rows.insert(key, Some(row));
    }

    pub fn delete(&mut self, key: RowKey) {
        self.rows.insert(key, None);
    }

    /// Reads a row, preferring a pending change to the stored value.
    pub fn read(&self, rows: &dyn RowReader, key: &RowKey) -> Option<Row> {
        match self.rows.get(key) {
            Some(changed) => changed.clone(),
            None if self.is_dropped(key) => None,
            None => rows.get(key),
        }
    }

    fn is_dropped(&self, key: &RowKey) -> bool {
        match key {
            RowKey::KeySlot(principal, name, _) if !self.dropped_names.is_empty() => {
                self.dropped_names.contains(&(principal.clone(), name.clone()))
            }
            _ => key.job().is_some_and(|id| self.dropped_jobs.contains(&id)),
        }
    }

    /// Visits the rows of the same kind as `from` in key order, starting at `from`, until `each` returns false. Pending
    /// changes override stored rows.
    pub fn scan(&self, rows: &dyn RowReader, from: &RowKey, each: &mut dyn FnMut(&RowKey, &Row) -> bool) {
        let kind = discriminant(from);
        let mut changed = self.rows.range(from.clone()..).take_while(|(key, _)| discriminant(*key) == kind).peekable();
        let mut more = true;
        rows.scan(from, &mut |key, row| {
            while let Some((ahead, new)) = changed.next_if(|(ahead, _)| **ahead < key) {
                more = new.as_ref().is_none_or(|new| each(ahead, new));
                if !more {
                    return false;
                }
            }
            more = match changed.next_if(|(ahead, _)| **ahead == key) {
                Some((_, Some(new))) => each(&key, new),
                Some((_, None)) => true,
                None => self.is_dropped(&key) || each(&key, &row),
            };
            more
        });
        while let Some((key, new)) = changed.next().filter(|_| more) {
            more = new.as_ref().is_none_or(|new| each(key, new));
        }
    }

    /// Deletes every row whose key starts with the job's ID. The caller deletes the job's other rows.
    pub fn drop_job(&mut self, id: JobId) {
        RowKey::for_each_job_range(id, |first, last| {
            let gone: Vec<RowKey> = self.rows.range(first..=last).map(|(key, _)| key.clone()).collect();
            for key in gone {
                self.rows.remove(&key);
            }
        });
        self.dropped_jobs.insert(id);
    }

    /// Deletes an idempotency name and all of its responses.
    pub fn drop_key_name(&mut self, principal: &Arc<str>, name: &Arc<str>) {
        let first = RowKey::KeySlot(principal.clone(), name.clone(), 0);
        let last = RowKey::KeySlot(principal.clone(), name.clone(), u32::MAX);
        let gone: Vec<RowKey> = self.rows.range(first..=last).map(|(key, _)| key.clone()).collect();
        for key in gone {
            self.rows.remove(&key);
        }
        self.delete(RowKey::KeyName(principal.clone(), name.clone()));
        self.dropped_names.insert((principal.clone(), name.clone()));
    }

    /// Returns the first finish time in a finish-time index, starting at `from`.
    pub fn first_finish_time(&self, rows: &dyn RowReader, from: &RowKey) -> Option<WallMs> {
        let mut first = None;
        self.scan(rows, from, &mut |key, _| {
            if let RowKey::EndedAt(at, _) | RowKey::ArchivedAt(at, _) = key {
                first = Some(*at);
            }
            false
        });
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::MemoryRows;

    fn ended(at: u64) -> RowKey {
        RowKey::EndedAt(WallMs(at), 1)
    }

    fn scanned(changes: &RowChanges, rows: &MemoryRows, from: u64, max: usize) -> Vec<u64> {
        let mut seen = Vec::new();
        changes.scan(rows, &ended(from), &mut |key, _| {
            let RowKey::EndedAt(at, _) = key else { panic!("another kind: {key:?}") };
            seen.push(at.0);
            seen.len() < max
        });
        seen
    }

    #[test]
    fn scan_skips_rows_of_dropped_jobs() {
        let mut rows = MemoryRows::default();
        rows.rows.extend([1, 2, 3].map(|id| (RowKey::Ended(JobId(id)), Row::Mark)));
        let mut changes = RowChanges::default();
        changes.drop_job(JobId(2));
        let mut seen = Vec::new();
        changes.scan(&rows, &RowKey::Ended(JobId(0)), &mut |key, _| {
            seen.extend(key.job());
            true
        });
        assert_eq!(seen, [JobId(1), JobId(3)]);
    }

    #[test]
    fn scan_merges_stored_rows_with_changes() {
        let mut rows = MemoryRows::default();
        for at in [2, 4, 6] {
            rows.rows.insert(ended(at), Row::Mark);
        }
        rows.rows.insert(RowKey::ArchivedAt(WallMs(9), 1), Row::Mark);
        let mut changes = RowChanges::default();
        for at in [1, 3, 4, 7, 8] {
            changes.put(ended(at), Row::Mark);
        }
        changes.delete(ended(6));
        changes.delete(ended(7));
        changes.put(RowKey::ArchivedAt(WallMs(3), 1), Row::Mark);
        assert_eq!(scanned(&changes, &rows, 0, 99), [1, 2, 3, 4, 8]);
        assert_eq!(scanned(&changes, &rows, 3, 99), [3, 4, 8]);
        for max in 1..5 {
            assert_eq!(scanned(&changes, &rows, 0, max), [1, 2, 3, 4, 8][..max], "stopped after {max}");
        }
    }
}
