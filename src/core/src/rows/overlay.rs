//! Overlays a batch's pending changes on the stored rows, so that apply reads its own writes.

use std::sync::Arc;

use raftq_types::ids::JobId;

use crate::rows::{
    Cost, PrefixedKey, Row, RowChanges, RowKey, RowReader, Scan, ScanKey, TypedKey, keys, successor::Successor,
    typed::decode,
};

/// A scan passes over the rows of at most this many other jobs to reach the next job.
const RUN_GAP_MAX: u64 = 4;
/// Starting a scan costs about as much as this many point reads.
const SCAN_JOBS_MIN: usize = 3;

impl RowChanges {
    pub fn put<K: TypedKey>(&mut self, key: K, value: K::Value) {
        self.set_row(key.into(), Some(K::encode(value)));
    }

    /// Writes a row that has no value.
    pub fn mark(&mut self, key: impl TypedKey<Value = ()>) {
        self.put(key, ());
    }

    pub fn delete(&mut self, key: impl Into<RowKey>) {
        self.set_row(key.into(), None);
    }

    /// Writes a row, or deletes it if there is no value.
    pub(crate) fn set<K: TypedKey>(&mut self, key: K, value: Option<K::Value>) {
        self.set_row(key.into(), value.map(K::encode));
    }

    /// Changes a row of a bitmap index with one lookup, and returns the bits that have changed.
    pub(crate) fn update_bits<K: TypedKey<Value = u64>>(
        &mut self,
        rows: &dyn RowReader,
        key: K,
        change: impl FnOnce(u64) -> u64,
    ) -> u64 {
        let row = self.rows.entry(key.into()).or_insert_with_key(|key| rows.get(key));
        let old_bits = row.take().map_or(0, decode::<K>);
        let new_bits = change(old_bits);

        *row = (new_bits != 0).then(|| K::encode(new_bits));
        self.meter.charge_row(row.as_ref());
        new_bits ^ old_bits
    }

    /// Reads a row, preferring a pending change to the stored value.
    pub fn read<K: TypedKey>(&self, rows: &dyn RowReader, key: K) -> Option<K::Value> {
        self.read_row(rows, &key.into()).map(decode::<K>)
    }

    /// Reads one row for each of the sorted IDs, in no particular order. Adjacent IDs share a scan, which costs much
    /// less per row than a point read. The keys must sort like the IDs.
    pub fn read_each<K: TypedKey>(
        &self,
        rows: &dyn RowReader,
        ids: &[JobId],
        key_of: impl Fn(JobId) -> K,
        mut visit: impl FnMut(JobId, K::Value),
    ) {
        self.read_rows(rows, ids, &|id| key_of(id).into(), &mut |id, row| visit(id, decode::<K>(row)));
    }

    /// Selects the rows with keys of this type, starting at `first`. Pending changes override stored rows.
    pub fn scan_from<'a, K: TypedKey + ScanKey>(&'a self, rows: &'a dyn RowReader, first: K) -> Scan<'a, K> {
        Scan::new(rows, Some(self), first)
    }

    /// Like [`Self::scan_from`], for the rows that have the same prefix as `first`.
    pub fn scan_prefix<'a, K: TypedKey + PrefixedKey>(&'a self, rows: &'a dyn RowReader, first: K) -> Scan<'a, K> {
        self.scan_from(rows, first).within_prefix()
    }

    /// Deletes every row whose key starts with one of the sorted IDs. The caller deletes the jobs' other rows.
    pub fn drop_jobs(&mut self, ids: &[JobId]) {
        self.meter.charge(Cost::rows(ids.len() as u64));

        // The store drops jobs before it writes the pending rows, which would otherwise outlive their jobs.
        for run in runs(ids) {
            RowKey::for_each_job_range(run[0], run[run.len() - 1], |first, last| {
                let keys = self.rows.range(first..=last).map(|(key, _)| key);
                let is_dropped = |key: &&RowKey| key.job().is_some_and(|id| run.binary_search(&id).is_ok());
                for key in keys.filter(is_dropped).cloned().collect::<Vec<_>>() {
                    self.rows.remove(&key);
                }
            });
        }
        self.dropped_jobs.extend(ids);
    }

    /// Deletes an idempotency name and all of its responses.
    pub fn drop_key_name(&mut self, principal: &Arc<str>, name: &Arc<str>) {
        let first = RowKey::KeySlot(principal.clone(), name.clone(), 0);
        let last = RowKey::KeySlot(principal.clone(), name.clone(), u32::MAX);
        let pending_slots: Vec<RowKey> = self.rows.range(first..=last).map(|(key, _)| key.clone()).collect();
        for key in pending_slots {
            self.rows.remove(&key);
        }

        self.delete(keys::KeyName(principal.clone(), name.clone()));
        self.dropped_names.insert((principal.clone(), name.clone()));
    }

    fn set_row(&mut self, key: RowKey, row: Option<Row>) {
        self.meter.charge_row(row.as_ref());
        self.rows.insert(key, row);
    }

    fn read_row(&self, rows: &dyn RowReader, key: &RowKey) -> Option<Row> {
        let row = match self.rows.get(key) {
            Some(pending) => pending.clone(),
            None if self.is_dropped(key) => None,
            None => rows.get(key),
        };
        self.meter.charge_row(row.as_ref());
        row
    }

    fn read_rows(
        &self,
        rows: &dyn RowReader,
        ids: &[JobId],
        key_of: &dyn Fn(JobId) -> RowKey,
        visit: &mut dyn FnMut(JobId, Row),
    ) {
        let is_pending = |key: RowKey| self.rows.contains_key(&key) || self.is_dropped(&key);
        let (mut point_reads, stored): (Vec<JobId>, Vec<JobId>) = ids.iter().partition(|id| is_pending(key_of(**id)));

        for run in runs(&stored) {
            if run.len() < SCAN_JOBS_MIN {
                point_reads.extend(run);
                continue;
            }

            // A scan must cost as much as the point reads that a member with other pending changes makes instead.
            self.meter.charge(Cost::rows(run.len() as u64));
            let mut wanted = run.iter().map(|id| (*id, key_of(*id))).peekable();
            let end = run[run.len() - 1].successor().map(key_of);
            rows.scan(&key_of(run[0]), end.as_ref(), &mut |key, row| {
                while wanted.next_if(|(_, missing)| *missing < key).is_some() {}
                if let Some((id, _)) = wanted.next_if(|(_, next)| *next == key) {
                    self.meter.charge_bytes(&row);
                    visit(id, row);
                }
                wanted.peek().is_some()
            });
        }

        for id in point_reads {
            if let Some(row) = self.read_row(rows, &key_of(id)) {
                visit(id, row);
            }
        }
    }

    /// Visits and charges for the rows from `first` to just before `end`, in key order, until `visit` returns false.
    pub(super) fn scan_rows(
        &self,
        rows: &dyn RowReader,
        first: &RowKey,
        end: Option<&RowKey>,
        visit: &mut dyn FnMut(RowKey, Row) -> bool,
    ) {
        self.meter.charge(Cost::rows(1));
        let read_end = end.filter(|_| !self.meter.charges_row_after_scan);
        self.scan_merged(rows, first, read_end, &mut |key, row| {
            let Some(row) = row else { return true };
            self.meter.charge_row(Some(&row));
            end.is_none_or(|end| key < *end) && visit(key, row)
        });
    }

    /// Merges the stored and the pending rows, which are both sorted. `visit` receives `None` for a deleted row.
    pub(super) fn scan_merged(
        &self,
        rows: &dyn RowReader,
        first: &RowKey,
        end: Option<&RowKey>,
        visit: &mut dyn FnMut(RowKey, Option<Row>) -> bool,
    ) {
        // The pending rows must end where the store ends a scan. Otherwise, a member that has not stored a row yet would
        // pay for it while the others do not, and the members would run out of budget at different points.
        let mut pending = self.rows.range(first..).take_while(|(key, _)| first.scan_reaches(key, end)).peekable();
        let mut wants_more = true;

        rows.scan(first, end, &mut |stored_key, stored_row| {
            while let Some((key, row)) = pending.next_if(|(key, _)| **key < stored_key) {
                wants_more = visit(key.clone(), row.clone());
                if !wants_more {
                    return false;
                }
            }

            let row = match pending.next_if(|(key, _)| **key == stored_key) {
                Some((_, row)) => row.clone(),
                None if self.is_dropped(&stored_key) => None,
                None => Some(stored_row),
            };
            wants_more = visit(stored_key, row);
            wants_more
        });

        // The remaining pending rows sort after the last stored row.
        while wants_more && let Some((key, row)) = pending.next() {
            wants_more = visit(key.clone(), row.clone());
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
}

/// Splits sorted IDs wherever they are far apart.
fn runs(ids: &[JobId]) -> impl Iterator<Item = &[JobId]> {
    ids.chunk_by(|id, next| next.0 - id.0 <= RUN_GAP_MAX + 1)
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::WallMs;

    use super::*;
    use crate::testing::MemoryRows;

    fn ended(at: u64) -> RowKey {
        RowKey::EndedAt(WallMs(at), 1)
    }

    fn scanned(changes: &RowChanges, rows: &MemoryRows, from: u64, max: usize) -> Vec<u64> {
        let mut visited = Vec::new();
        changes.scan_rows(rows, &ended(from), None, &mut |key, _| {
            let RowKey::EndedAt(at, _) = key else { panic!("another kind: {key:?}") };
            visited.push(at.0);
            visited.len() < max
        });
        visited
    }

    #[test]
    fn scan_skips_rows_of_dropped_jobs() {
        let mut rows = MemoryRows::default();
        rows.rows.extend([1, 2, 3].map(|id| (RowKey::Ended(JobId(id)), Row::Mark)));
        let mut changes = RowChanges::default();
        changes.drop_jobs(&[JobId(2)]);

        let mut visited = Vec::new();
        changes.scan_rows(&rows, &RowKey::Ended(JobId(0)), None, &mut |key, _| {
            visited.extend(key.job());
            true
        });

        assert_eq!(visited, [JobId(1), JobId(3)]);
    }

    #[test]
    fn read_each_with_gaps_and_pending_changes_matches_point_reads() {
        let mut rows = MemoryRows::default();
        let mut changes = RowChanges::default();
        rows.rows.extend((1..40).filter(|id| id % 7 > 0).map(|id| (RowKey::Ended(JobId(id)), Row::Count(id))));
        [3, 5, 7, 50].into_iter().for_each(|id| changes.set_row(RowKey::Ended(JobId(id)), Some(Row::Mark)));
        changes.delete(RowKey::Ended(JobId(4)));
        changes.drop_jobs(&[JobId(2), JobId(5)]);

        let ids = [1, 2, 3, 4, 5, 7, 8, 11, 14, 15, 25, 37, 39, 41, 50].map(JobId);
        let mut found = Vec::new();
        changes.read_rows(&rows, &ids, &RowKey::Ended, &mut |id, row| found.push((id, row)));
        found.sort_by_key(|(id, _)| *id);

        let expected = ids.into_iter().filter_map(|id| Some((id, changes.read_row(&rows, &RowKey::Ended(id))?)));
        assert_eq!(found, expected.collect::<Vec<_>>());
        assert_eq!(found.iter().map(|(id, _)| id.0).collect::<Vec<_>>(), [1, 3, 7, 8, 11, 15, 25, 37, 39, 50]);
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
            changes.set_row(ended(at), Some(Row::Mark));
        }
        changes.delete(ended(6));
        changes.delete(ended(7));
        changes.set_row(RowKey::ArchivedAt(WallMs(3), 1), Some(Row::Mark));

        assert_eq!(scanned(&changes, &rows, 0, 99), [1, 2, 3, 4, 8]);
        assert_eq!(scanned(&changes, &rows, 3, 99), [3, 4, 8]);
        for max in 1..5 {
            assert_eq!(scanned(&changes, &rows, 0, max), [1, 2, 3, 4, 8][..max], "stopped after {max}");
        }
    }
}
