//! Measures and rewrites the files of a key range, which frees the space of the rows that were deleted from it.
//!
//! The [reserve](super::reserve) normally holds any compaction. But other files can take that space, and releases up to
//! 0.14.0 left larger levels. RocksDB would then fill the disk, and the next flush or log file would stop the node, so a
//! compaction starts only if it fits.

use std::{collections::BTreeMap, fs, ops::Range, path::Path};

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::{
    error::StorageError,
    reserve::space_for_compaction,
    store::{ColumnFamilySpec, Store},
};

pub type KeyRange = Range<Vec<u8>>;

impl Store {
    /// The space that these ranges take in files, including deleted rows. Each range is rounded to whole blocks.
    pub fn file_bytes_in(&self, family: ColumnFamilySpec, ranges: &[KeyRange]) -> u64 {
        let ranges: Vec<_> = ranges.iter().map(|keys| rocksdb::Range::new(&keys.start, &keys.end)).collect();
        self.db().get_approximate_sizes_cf(self.handle(family), &ranges).into_iter().sum()
    }

    /// Whether one tombstone may delete these rows. RocksDB compacts a range tombstone together with all the files that
    /// it covers, whatever the limit for a compaction is. If a pinned view still needs the rows, it writes them again.
    pub fn fits_range_tombstone(&self, family: ColumnFamilySpec, keys: &KeyRange) -> bool {
        self.file_bytes_in(family, std::slice::from_ref(keys)) <= self.reserve.memtable_bytes()
    }

    /// The first key of each of a family's files, in order.
    pub fn file_starts(&self, family: ColumnFamilySpec) -> Result<Vec<Vec<u8>>, StorageError> {
        let files = self.live_files()?.into_iter().filter(|file| file.column_family_name == family.name);
        let mut starts: Vec<_> = files.filter_map(|file| file.start_key).collect();
        starts.sort_unstable();
        Ok(starts)
    }

    /// The free space that suffices for any compaction of a family that holds `garbage_bytes` of deleted rows.
    pub fn space_to_compact(&self, family: ColumnFamilySpec, garbage_bytes: u64) -> Result<u64, StorageError> {
        let output_bytes = self.largest_output(family, &self.live_files()?, garbage_bytes);
        Ok(space_for_compaction(output_bytes, self.unflushed_bytes()))
    }

    /// Pauses RocksDB's own compactions in the families where one might not fit into `free_bytes`, and resumes them in
    /// the others. A paused family never stalls writes, so deletions still reach the disk. Returns how many more bytes
    /// the paused families need.
    pub fn limit_compactions(&self, free_bytes: u64) -> Result<Option<u64>, StorageError> {
        let unflushed_bytes = self.unflushed_bytes();
        // Listing the files is unnecessary while even a copy of the store would fit.
        let is_ample = free_bytes >= space_for_compaction(self.stored_bytes(), unflushed_bytes);
        let files = if is_ample { Vec::new() } else { self.live_files()? };

        let mut shortage = None;
        for &family in self.families {
            let needed_bytes = space_for_compaction(self.largest_output(family, &files, 0), unflushed_bytes);
            let missing_bytes = needed_bytes.checked_sub(free_bytes).filter(|bytes| *bytes > 0);
            self.set_paused(family, missing_bytes.is_some());
            shortage = shortage.max(missing_bytes);
        }
        Ok(shortage)
    }

    /// Whether a compaction occupies disk space that it is about to return.
    pub fn is_compacting(&self) -> bool {
        self.db().property_int_value("rocksdb.num-running-compactions").ok().flatten().is_some_and(|count| count > 0)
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

    fn live_files(&self) -> Result<Vec<LiveFile>, StorageError> {
        self.db().live_files().map_err(|error| self.error(&error))
    }

    /// An upper bound on what the next compaction of a family writes.
    fn largest_output(&self, family: ColumnFamilySpec, files: &[LiveFile], garbage_bytes: u64) -> u64 {
        let mut levels = BTreeMap::<u64, Vec<&LiveFile>>::new();
        for file in files.iter().filter(|file| file.column_family_name == family.name) {
            levels.entry(file.level.unsigned_abs().into()).or_default().push(file);
        }
        levels.values_mut().for_each(|files| files.sort_by(|file, other| file.start_key.cmp(&other.start_key)));
        let level = |number: u64| levels.get(&number).map_or(&[][..], Vec::as_slice);

        // Level 0 is merged all at once, and its tombstones may cover only rows that are deeper than its inputs.
        let first_bytes = merged_bytes(level(0), level(self.property(family, "rocksdb.base-level")));

        // A deeper file overlaps much of the next level only if it is old, or if it deletes those rows.
        let deeper = levels.range(1..).flat_map(|(number, files)| files.iter().map(move |file| (number + 1, *file)));
        let deeper_bytes = deeper.map(|(next, file)| merged_bytes(&[file], level(next))).max().unwrap_or(0);

        let largest = first_bytes.max(deeper_bytes.saturating_sub(garbage_bytes)).max(self.reserve.level_bytes());
        let family_bytes: u64 = levels.values().map(|files| total_bytes(files)).sum();
        largest.min(family_bytes.saturating_sub(garbage_bytes))
    }

    fn set_paused(&self, family: ColumnFamilySpec, is_paused: bool) {
        let mut paused = self.paused.lock();
        let has_changed = if is_paused { paused.insert(family) } else { paused.remove(&family) };
        if !has_changed {
            return;
        }

        let option = [("disable_auto_compactions", if is_paused { "true" } else { "false" })];
        // RocksDB applies the option before it records it in a file, which can fail on a full disk.
        if let Err(error) = self.db().set_options_cf(self.handle(family), &option) {
            tracing::debug!(%error, "cannot record the store's options");
        }
    }
}

/// The size of a store that is not open, or 0 if there is none.
pub(super) fn directory_bytes(path: &Path) -> u64 {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.metadata().ok()).map(|file| file.len()).sum()
}

/// The size of `files`, and of the files that they overlap in the next level, which must be sorted.
fn merged_bytes(files: &[&LiveFile], next_level: &[&LiveFile]) -> u64 {
    let start = files.iter().map(|file| &file.start_key).min();
    let end = files.iter().map(|file| &file.end_key).max();
    let Some((start, end)) = start.zip(end) else { return 0 };

    let rest = &next_level[next_level.partition_point(|file| file.end_key < *start)..];
    total_bytes(files) + total_bytes(&rest[..rest.partition_point(|file| file.start_key <= *end)])
}

fn total_bytes(files: &[&LiveFile]) -> u64 {
    files.iter().map(|file| file.size as u64).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Batch;

    const ROWS: ColumnFamilySpec = ColumnFamilySpec::new("rows");
    const ROW_BYTES: u64 = 100_000;

    /// More files than make RocksDB stop all writes.
    const FILES: u8 = 40;

    #[test]
    fn limit_compactions_without_room_pauses_them_and_stalls_no_flush() {
        let directory = tempfile::tempdir().unwrap();
        let store = Store::open(directory.path(), &[ROWS]).unwrap();
        for number in 0..FILES {
            let mut batch = Batch::new();
            batch.put(ROWS, [0], [number]);
            batch.put(ROWS, [1, number], vec![7; ROW_BYTES as usize]);
            store.write(batch).unwrap();
            store.flush().unwrap();
            assert!(store.limit_compactions(ROW_BYTES).expect("lists the files").is_some());
        }
        assert_eq!(store.usage().level_0_files, u64::from(FILES));

        let missing_bytes = store.limit_compactions(0).expect("lists the files").expect("nothing is free");
        assert!(missing_bytes > u64::from(FILES) * ROW_BYTES, "{missing_bytes}");

        assert_eq!(store.limit_compactions(missing_bytes).expect("lists the files"), None);
        store.db().wait_for_compact(&rocksdb::WaitForCompactOptions::default()).unwrap();
        assert_eq!(store.usage().level_0_files, 0);
    }
}
