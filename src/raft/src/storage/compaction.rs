//! Measures and rewrites the files of a key range, which frees the space of the rows that were deleted from it.

use std::ops::Range;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{
    error::StorageError,
    store::{ColumnFamilySpec, Store},
};

pub type KeyRange = Range<Vec<u8>>;

/// A position in the sequence of a store's writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct WritePosition(u64);

impl Store {
    pub fn write_position(&self) -> WritePosition {
        WritePosition(self.db().latest_sequence_number())
    }

    /// Whether a pinned view predates `position`. Such a view keeps the rows that were deleted in between.
    pub fn has_pin_before(&self, position: WritePosition) -> bool {
        let oldest = self.db().property_int_value("rocksdb.oldest-snapshot-sequence").ok().flatten();
        // RocksDB reports 0 if there is no pinned view.
        oldest.is_some_and(|oldest| oldest != 0 && oldest < position.0)
    }

    /// The space that these ranges take in files, including deleted rows. Each range is rounded to whole blocks.
    pub fn file_bytes_in(&self, family: ColumnFamilySpec, ranges: &[KeyRange]) -> u64 {
        let ranges: Vec<_> = ranges.iter().map(|keys| rocksdb::Range::new(&keys.start, &keys.end)).collect();
        self.db().get_approximate_sizes_cf(self.handle(family), &ranges).into_iter().sum()
    }

    /// The size of the files that [`Self::compact`] would read first. They remain until their replacements are complete.
    pub fn compaction_input_bytes(&self, family: ColumnFamilySpec, keys: &KeyRange) -> Result<u64, StorageError> {
        let mut bytes = 0;
        for file in self.db().live_files().map_err(|error| self.error(&error))? {
            let starts_before_end = file.start_key.is_none_or(|start| start < keys.end);
            let ends_after_start = file.end_key.is_none_or(|end| end >= keys.start);
            if file.column_family_name == family.name && starts_before_end && ends_after_start {
                bytes += file.size as u64;
            }
        }
        Ok(bytes)
    }

    /// Rewrites the files of a range without its deleted rows. Blocks until that is done, or until [`Self::quiesce`]. If
    /// the disk fails, the next write reports it.
    pub fn compact(&self, family: ColumnFamilySpec, keys: &KeyRange) {
        let mut options = CompactOptions::default();
        options.set_exclusive_manual_compaction(false);
        // A file of the last level can hold both a row and its tombstone, if a pinned view once needed the row.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db().compact_range_cf_opt(self.handle(family), Some(&keys.start), Some(&keys.end), &options);
    }
}
