//! A view of a store that later writes do not change.

use std::sync::Arc;

use rocksdb::{DB, DBRawIteratorWithThreadMode, ReadOptions, Snapshot};

use super::{
    error::StorageError,
    key::prefix_upper_bound,
    pins::{PinRevoked, WritePosition},
    store::{ColumnFamilySpec, Store},
};

/// The readahead size for scans of an entire family.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// A scan checks whether the family's files have changed after this many bytes or rows.
const CHECK_BYTES: usize = 1 << 20;
const CHECK_ROWS: usize = 1024;

#[derive(Clone, Copy)]
enum Order<'a> {
    AscendingFrom(&'a [u8]),
    Descending,
}

/// A point-in-time view of a store.
pub struct StoreSnapshot {
    // Declared before `store`: fields drop in this order, and the snapshot must go before the database that it points
    // into.
    snapshot: Snapshot<'static>,
    store: Arc<Store>,
    pinned_at: WritePosition,
}

impl StoreSnapshot {
    pub(super) fn new(store: Arc<Store>) -> Self {
        let pinned_at = store.write_position();
        let snapshot = store.db().snapshot();
        // SAFETY: the snapshot borrows the `DB` inside the `Arc`, whose address never changes and which this value
        // keeps alive; `snapshot` is never handed out and drops before `store`.
        let snapshot = unsafe { std::mem::transmute::<Snapshot<'_>, Snapshot<'static>>(snapshot) };
        Self { snapshot, store, pinned_at }
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Whether the store needs the space of deleted rows that this view keeps. The reader should then drop it.
    pub fn is_revoked(&self) -> bool {
        self.store.is_pin_revoked(self.pinned_at)
    }

    /// Waits until [`Self::is_revoked`], without keeping the view.
    pub fn revoked(&self) -> impl Future<Output = PinRevoked> + use<> {
        Arc::clone(&self.store).pin_revoked(self.pinned_at)
    }

    pub fn get(&self, family: ColumnFamilySpec, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.snapshot.get_cf(self.store.handle(family), key).map_err(|e| self.store.error(&e))
    }

    /// Passes all entries of `family` to `visit`, in order, until `visit` returns false. The scan does not fill the
    /// cache, so it does not evict blocks that are in use.
    pub fn scan_all(
        &self,
        family: ColumnFamilySpec,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.walk(family, &uncached_read_options, Order::AscendingFrom(&[]), visit)
    }

    /// Like [`StoreSnapshot::scan_all`], but starts at `from`.
    pub fn scan_from(
        &self,
        family: ColumnFamilySpec,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let options = || {
            let mut options = ReadOptions::default();
            options.fill_cache(false);
            options
        };
        self.walk(family, &options, Order::AscendingFrom(from), visit)
    }

    /// Passes the entries of `family` in `from..to` to `visit`, in order, until `visit` returns false. Tombstones at or
    /// after `to` are not read.
    pub fn scan_to(
        &self,
        family: ColumnFamilySpec,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let options = || {
            let mut options = ReadOptions::default();
            options.set_iterate_upper_bound(to);
            options
        };
        self.walk(family, &options, Order::AscendingFrom(from), visit)
    }

    /// Like [`StoreSnapshot::scan_to`], but in descending order.
    pub fn scan_reverse(
        &self,
        family: ColumnFamilySpec,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let options = || {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound(from);
            options.set_iterate_upper_bound(to);
            options
        };
        self.walk(family, &options, Order::Descending, visit)
    }

    /// Passes the entries of `family` whose key starts with `prefix` to `visit`, in order and starting at `from`, until
    /// `visit` returns false.
    #[cfg(test)]
    pub fn scan(
        &self,
        family: ColumnFamilySpec,
        prefix: &[u8],
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.walk(family, &|| prefix_read_options(prefix), Order::AscendingFrom(from), visit)
    }

    /// An iterator keeps every file that compactions replace while it exists, which can fill the disk. A long scan
    /// therefore continues with a new iterator once the files have changed.
    fn walk(
        &self,
        family: ColumnFamilySpec,
        options: &dyn Fn() -> ReadOptions,
        order: Order<'_>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let open = || self.snapshot.raw_iterator_cf_opt(self.store.handle(family), options());
        let mut entries = open();
        match order {
            Order::AscendingFrom(key) => entries.seek(key),
            Order::Descending => entries.seek_to_last(),
        }

        // The version is unknown at first, so that short scans need not ask for it.
        let mut version = None;
        let mut rows = 0;
        let mut bytes = 0;
        while let Some((key, value)) = entries.item() {
            if rows >= CHECK_ROWS || bytes >= CHECK_BYTES {
                rows = 0;
                bytes = 0;
                let current = self.store.property(family, "rocksdb.current-super-version-number");
                if version.replace(current) != Some(current) {
                    let mut successor = open();
                    successor.seek(key);
                    entries = successor;
                    continue;
                }
            }

            if !visit(key, value) {
                return Ok(());
            }
            rows += 1;
            bytes += value.len();
            match order {
                Order::AscendingFrom(_) => entries.next(),
                Order::Descending => entries.prev(),
            }
        }
        entries.status().map_err(|e| self.store.error(&e))
    }
}

/// Options to read a whole family once.
pub(super) fn uncached_read_options() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_readahead_size(READ_AHEAD_BYTES);
    options
}

/// Options for an iterator that stops at the end of `prefix`. Without the bound, the iterator would step over all
/// uncompacted tombstones after the prefix before the caller could stop it.
pub(super) fn prefix_read_options(prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(end) = prefix_upper_bound(prefix) {
        options.set_iterate_upper_bound(end);
    }
    options
}

/// Options for an iterator from the first of two prefixes to the end of the last.
pub(super) fn range_read_options(first: &[u8], last: &[u8]) -> ReadOptions {
    let mut options = prefix_read_options(last);
    options.set_iterate_lower_bound(first);
    options
}

pub(super) fn walk(
    mut entries: DBRawIteratorWithThreadMode<'_, DB>,
    from: &[u8],
    visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
) -> Result<(), rocksdb::Error> {
    entries.seek(from);
    while let Some((key, value)) = entries.item() {
        if !visit(key, value) {
            return Ok(());
        }
        entries.next();
    }
    entries.status()
}

/// Passes the keys that start with any of the sorted `prefixes` to `visit`. The iterator seeks only if it has not
/// reached the next prefix yet.
pub(super) fn walk_prefixes(
    mut entries: DBRawIteratorWithThreadMode<'_, DB>,
    prefixes: &[Vec<u8>],
    visit: &mut dyn FnMut(&[u8]),
) -> Result<(), rocksdb::Error> {
    entries.seek_to_first();
    for prefix in prefixes {
        if entries.key().is_some_and(|key| key < prefix.as_slice()) {
            entries.seek(prefix);
        }
        while let Some(key) = entries.key().filter(|key| key.starts_with(prefix)) {
            visit(key);
            entries.next();
        }
    }
    entries.status()
}

#[cfg(test)]
mod tests {
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    use super::*;
    use crate::storage::Batch;

    const ROWS: ColumnFamilySpec = ColumnFamilySpec::new("rows");
    const DELETED: u32 = 20_000;

    /// Retention leaves uncompacted tombstones after a prefix. A scan of the prefix must not step over them to find its
    /// end.
    #[test]
    fn prefix_scan_skips_later_tombstones() {
        let directory = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::open(directory.path(), &[ROWS]).unwrap());
        let mut batch = Batch::new();
        batch.put(ROWS, b"a1", b"kept");
        for number in 0..DELETED {
            batch.put(ROWS, [b"b", &number.to_be_bytes()[..]].concat(), b"gone soon");
        }
        store.write(batch).unwrap();
        let mut batch = Batch::new();
        for number in 0..DELETED {
            batch.delete(ROWS, [b"b", &number.to_be_bytes()[..]].concat());
        }
        store.write(batch).unwrap();

        let pinned = store.pin();
        assert_eq!(skipped(|visit| pinned.scan(ROWS, b"a", b"a", visit)), (1, 0));
        assert_eq!(skipped(|visit| store.scan(ROWS, b"a", b"a1", visit)), (1, 0));
        assert_eq!(skipped(|visit| pinned.scan_to(ROWS, b"a", b"b", visit)), (1, 0));
        let (rows, read) = skipped(|visit| store.scan(ROWS, b"", b"a", visit));
        assert_eq!(rows, 1);
        assert!(read >= u64::from(DELETED), "nothing was there to wade through: {read}");
    }

    /// A full scan, as at startup, must not fill the cache with blocks that are never read again.
    #[test]
    fn full_scan_does_not_evict_cache() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Arc::new(Store::open(directory.path(), &[ROWS]).unwrap());
        let store = open();
        let mut batch = Batch::new();
        (0..10_000_u32).for_each(|number| batch.put(ROWS, number.to_be_bytes(), [7; 400]));
        store.write(batch).unwrap();
        store.flush().unwrap();
        drop(store);

        let store = open();
        let mut rows = 0;
        let before = store.usage().cache_bytes;
        let mut count = |_: &[u8], _: &[u8]| {
            rows += 1;
            true
        };
        store.scan_all(ROWS, &5_000_u32.to_be_bytes(), &mut count).unwrap();
        store.pin().scan_all(ROWS, &mut count).unwrap();
        let cached_bytes = store.usage().cache_bytes - before;
        store.scan(ROWS, &[], &[], &mut count).unwrap();
        assert_eq!(rows, 5_000 + 10_000 + 10_000);
        assert!(cached_bytes < 100_000, "{cached_bytes} bytes of what was read once are kept");
        assert!(store.usage().cache_bytes - before > 2_000_000, "another scan would have filled it");
    }

    #[test]
    fn long_scan_releases_compacted_files_and_keeps_its_view() {
        const COUNT: u8 = 100;
        for is_ascending in [true, false] {
            let directory = tempfile::tempdir().unwrap();
            let store = Arc::new(Store::open(directory.path(), &[ROWS]).unwrap());
            let write_all = |value: &[u8]| {
                let mut batch = Batch::new();
                (0..COUNT).for_each(|number| batch.put(ROWS, [number], value));
                store.write(batch).unwrap();
                store.flush().unwrap();
            };
            let old_value = vec![7; CHECK_BYTES / 10];
            write_all(&old_value);
            let files = store.db().live_files().unwrap();
            let old_file = directory.path().join(files[0].name.trim_start_matches('/'));

            let pinned = store.pin();
            let mut keys = Vec::new();
            let mut is_kept = true;
            let mut visit = |key: &[u8], value: &[u8]| {
                keys.push(key[0]);
                assert!(value == old_value, "row {key:?} has changed");
                if keys.len() == usize::from(COUNT / 2) {
                    write_all(b"new");
                    store.compact(ROWS, &(vec![0]..vec![COUNT]));
                    assert!(old_file.exists());
                }
                is_kept = old_file.exists();
                true
            };
            if is_ascending {
                pinned.scan_all(ROWS, &mut visit).unwrap();
            } else {
                pinned.scan_reverse(ROWS, &[0], &[COUNT], &mut visit).unwrap();
                keys.reverse();
            }

            assert_eq!(keys, Vec::from_iter(0..COUNT));
            assert!(!is_kept, "the scan kept the compacted file to its end");
        }
    }

    /// The number of rows that a scan returned, and of deleted entries that it read past.
    fn skipped(scan: impl FnOnce(&mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), StorageError>) -> (usize, u64) {
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();
        let mut rows = 0;
        let scanned = scan(&mut |_, _| {
            rows += 1;
            true
        });
        scanned.unwrap();
        (rows, context.metric(PerfMetric::InternalDeleteSkippedCount))
    }
}
