//! Measures the rows that one entry reads and writes.

use std::cell::Cell;

use raftq_types::codec;

use crate::rows::{Row, RowChanges, RowKey, RowReader};

#[derive(Clone, Copy, Debug, Default)]
pub struct EntryCost {
    pub rows: usize,
    pub bytes: usize,
}

/// Counts what is read through it.
pub struct MeteredRows<'a> {
    rows: &'a dyn RowReader,
    cost: Cell<EntryCost>,
}

impl<'a> MeteredRows<'a> {
    pub fn new(rows: &'a dyn RowReader) -> Self {
        Self { rows, cost: Cell::default() }
    }

    /// Returns the cost of the reads so far, plus the cost of these writes.
    pub fn total_with(self, changes: &RowChanges) -> EntryCost {
        changes.rows.values().for_each(|row| self.count(row.as_ref()));
        self.cost.get()
    }

    fn count(&self, row: Option<&Row>) {
        let EntryCost { rows, bytes } = self.cost.get();
        let row_bytes = row.map_or(0, |row| codec::encode_part(row).len());
        self.cost.set(EntryCost { rows: rows + 1, bytes: bytes + row_bytes });
    }
}

impl RowReader for MeteredRows<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        let row = self.rows.get(key);
        self.count(row.as_ref());
        row
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.rows.scan(from, end, &mut |key, row| {
            self.count(Some(&row));
            each(key, row)
        });
    }
}
