//! Typed scans over a range of keys.
//!
//! A scan is not an iterator, because the store lends its cursor only to a callback. It never reads ahead: apply pays
//! for every row that it reads, so the point at which a scan stops is part of the replicated behavior.

use crate::rows::{PrefixedKey, Row, RowChanges, RowKey, RowReader, ScanKey, TypedKey, typed::decode};

/// A range of rows in key order.
#[must_use = "a scan reads nothing until it is consumed"]
pub struct Scan<'a, K> {
    rows: &'a dyn RowReader,
    /// The pending changes that override `rows`, and whose meter the scan charges.
    changes: Option<&'a RowChanges>,
    first: K,
    /// The exclusive upper bound.
    end: Option<RowKey>,
    is_charged: bool,
}

impl<'a, K: TypedKey + ScanKey> Scan<'a, K> {
    pub(super) fn new(rows: &'a dyn RowReader, changes: Option<&'a RowChanges>, first: K) -> Self {
        Self { rows, changes, first, end: None, is_charged: true }
    }

    pub(super) fn within_prefix(self) -> Self
    where
        K: PrefixedKey,
    {
        Self { end: self.first.prefix_end(), ..self }
    }

    /// Excludes `end` and all later keys.
    pub fn before(self, end: K) -> Self {
        let end: RowKey = end.into();
        if self.end.as_ref().is_some_and(|earlier| *earlier < end) { self } else { Self { end: Some(end), ..self } }
    }

    /// Reads without charging the entry's budget, so the caller must limit the number of rows.
    pub(crate) fn uncharged(self) -> Self {
        Self { is_charged: false, ..self }
    }

    pub fn for_each(self, mut visit: impl FnMut(K, K::Value)) {
        self.run(&mut |key, value| {
            visit(key, value);
            true
        });
    }

    /// Visits rows for as long as `visit` returns true.
    pub fn visit_while(self, mut visit: impl FnMut(K, K::Value) -> bool) {
        self.run(&mut visit);
    }

    /// Stops at the first row for which `select` returns a result.
    pub fn find_map<T>(self, mut select: impl FnMut(K, K::Value) -> Option<T>) -> Option<T> {
        let mut found = None;
        self.run(&mut |key, value| {
            found = select(key, value);
            found.is_none()
        });
        found
    }

    pub fn first_key(self) -> Option<K> {
        self.find_map(|key, _| Some(key))
    }

    /// Converts the first `limit` rows.
    pub fn map_first<T>(self, limit: usize, mut convert: impl FnMut(K, K::Value) -> T) -> Vec<T> {
        let mut items = Vec::new();
        if limit > 0 {
            self.run(&mut |key, value| {
                items.push(convert(key, value));
                items.len() < limit
            });
        }
        items
    }

    pub fn map_all<T>(self, convert: impl FnMut(K, K::Value) -> T) -> Vec<T> {
        self.map_first(usize::MAX, convert)
    }

    fn run(self, visit: &mut dyn FnMut(K, K::Value) -> bool) {
        // Keys of one type are adjacent, so a key of another type ends the range.
        let mut visit_row =
            |key: RowKey, row: Row| K::from_row_key(key).is_some_and(|key| visit(key, decode::<K>(row)));

        let first: RowKey = self.first.into();
        match self.changes {
            Some(changes) if self.is_charged => changes.scan_rows(self.rows, &first, self.end.as_ref(), &mut visit_row),
            Some(changes) => changes.scan_merged(self.rows, &first, self.end.as_ref(), &mut |key, row| {
                row.is_none_or(|row| visit_row(key, row))
            }),
            None => self.rows.scan(&first, self.end.as_ref(), &mut visit_row),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::{feature_level::FeatureLevel, ids::JobId};

    use super::*;
    use crate::{
        rows::{Meter, TypedRows, keys},
        testing::MemoryRows,
    };

    /// Makes jobs 1 to 3 guests of batches 1 to 3.
    fn guests() -> RowChanges {
        let mut changes = RowChanges::default();
        for batch in 1..=3 {
            (1..=3).for_each(|id| changes.mark(keys::Guest(batch, JobId(id))));
        }
        changes
    }

    fn stored(changes: RowChanges) -> MemoryRows {
        let mut rows = MemoryRows::default();
        rows.store(changes);
        rows
    }

    fn parts(keys::Guest(batch, id): keys::Guest, (): ()) -> (u64, u64) {
        (batch, id.0)
    }

    #[test]
    fn scan_with_a_bound_stops_there() {
        let rows = stored(guests());
        let first = || keys::Guest(2, JobId(2));

        assert_eq!(rows.scan_all().map_all(parts).len(), 9);
        assert_eq!(rows.scan_prefix(first()).map_all(parts), [(2, 2), (2, 3)]);
        assert_eq!(rows.scan_from(first()).before(keys::Guest(3, JobId(2))).map_all(parts), [(2, 2), (2, 3), (3, 1)]);
        assert_eq!(rows.scan_prefix(first()).before(keys::Guest(3, JobId(2))).map_all(parts), [(2, 2), (2, 3)]);
        assert_eq!(rows.scan_prefix(first()).before(keys::Guest(2, JobId(3))).map_all(parts), [(2, 2)]);
        assert_eq!(rows.scan_prefix(keys::Guest(2, JobId(4))).first_key(), None);
        assert_eq!(rows.scan_from(first()).map_first(0, parts), []);
    }

    #[test]
    fn scan_of_stored_or_pending_rows_charges_only_what_it_reads() {
        for (rows, mut changes) in [(stored(guests()), RowChanges::default()), (MemoryRows::default(), guests())] {
            // Starting a scan costs one row. At level 14, the last scan also reads the first row of the next batch.
            for (level, limit, charged_rows) in [(14, 1, 2), (14, 3, 4), (14, 9, 5), (15, 1, 2), (15, 3, 4), (15, 9, 4)]
            {
                changes.meter = Meter::running(FeatureLevel(level).rules());
                let found = changes.scan_prefix(&rows, keys::Guest(2, JobId(0))).map_first(limit, parts);
                assert_eq!(found.len(), limit.min(3));
                assert_eq!(changes.meter.total().rows, charged_rows, "level {level}, limit {limit}");
            }
        }
    }

    #[test]
    fn scan_of_one_job_never_charges_for_the_next_job() {
        let mut holders = RowChanges::default();
        holders.put(keys::WasHeldBy(JobId(1), 7), "first".into());
        holders.put(keys::WasHeldBy(JobId(2), 8), "second".into());

        for (rows, mut changes) in [(stored(holders.clone()), RowChanges::default()), (MemoryRows::default(), holders)]
        {
            changes.meter = Meter::running(FeatureLevel(14).rules());
            let users = changes.scan_prefix(&rows, keys::WasHeldBy(JobId(1), 0)).map_all(|_, user| user.into_string());
            assert_eq!(users, ["first"]);
            assert_eq!(changes.meter.total().rows, 2, "the start of the scan, and one row");
        }
    }

    #[test]
    #[should_panic(expected = "Guest has a value of the wrong type")]
    fn scan_of_a_mistyped_row_panics() {
        let mut rows = MemoryRows::default();
        rows.rows.insert(RowKey::Guest(1, JobId(1)), Row::Count(1));
        rows.scan_all().map_all(parts);
    }
}
