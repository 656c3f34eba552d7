//! The state store: a RocksDB database with families of ordered keys and atomic write batches.

use std::{
    collections::BTreeSet,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

use raftq_common::{os::disk::disk_space, sync::Mutex};
use rocksdb::{ColumnFamily, DB, FlushOptions, Options, ReadOptions, WriteBatch, WriteOptions};

use super::{
    bulk_load::BulkLoader,
    compaction::directory_bytes,
    error::StorageError,
    file_id::{FileId, verify_exists},
    options::{family_options, options},
    pins::Revocations,
    reserve::DiskReserve,
    snapshot::{self, StoreSnapshot},
};

/// The open file limit for a store that is opened read-only.
const READ_ONLY_FILES_MAX: i32 = 16;
/// The size of the key and the spec of a small job.
const TYPICAL_CHANGE_BYTES: usize = 320;
/// A batch with very many changes mostly deletes, which needs little space.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// Shared by all calls, because RocksDB allocates each set of options.
static POINT_READ: LazyLock<ReadOptions> = LazyLock::new(ReadOptions::default);
static UNLOGGED_WRITE: LazyLock<WriteOptions> = LazyLock::new(|| {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
});

/// A named, ordered key space of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColumnFamilySpec {
    pub name: &'static str,
    /// The length of the key prefix that identifies a run, if the keys form several append-only runs. `None` if they
    /// form a single sequence.
    pub(super) run_bytes: Option<usize>,
    /// Whether the files have Bloom filters, which speed up lookups of missing keys.
    pub(super) filtered: bool,
    /// Whether the family stores the history of jobs. See [`Self::with_history`].
    pub(super) has_history: bool,
}

pub struct Store {
    db: DB,
    options: Options,
    path: PathBuf,
    directory: FileId,
    pub(super) families: &'static [ColumnFamilySpec],
    pub(super) reserve: DiskReserve,
    /// The families in which RocksDB starts no automatic compaction. See [`Store::limit_compactions`].
    pub(super) paused: Mutex<BTreeSet<ColumnFamilySpec>>,
    pub(super) revocations: Revocations,
    // Declared after `db`: fields drop in this order, and the files may be removed only once the database is closed.
    superseded: RemoveOnDrop,
}

/// Memory and pending work of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Rows that are not in files yet.
    pub memtable_bytes: u64,
    /// Recently read blocks of files.
    pub cache_bytes: u64,
    /// Indexes and filters of the files.
    pub index_bytes: u64,
    /// The most files of one family that are not compacted yet. RocksDB throttles writes at 20 such files.
    pub level_0_files: u64,
    pub compaction_bytes_due: u64,
}

/// Set once another store has replaced this store. The directory is then removed when the store is dropped.
struct RemoveOnDrop {
    path: PathBuf,
    set: AtomicBool,
}

/// Changes that are written atomically.
#[derive(Default)]
pub struct Batch {
    changes: Vec<BatchChange>,
    /// The keys and values of all changes in one buffer, because a batch has thousands of them, mostly of a few bytes.
    bytes: Vec<u8>,
}

struct BatchChange {
    family: ColumnFamilySpec,
    kind: ChangeKind,
    /// The position of the key in `bytes`.
    key: Range<usize>,
    /// The position of the value or of the range's end in `bytes`. Empty for a deletion.
    value: Range<usize>,
}

enum ChangeKind {
    Put,
    Delete,
    DeleteRange,
}

impl ColumnFamilySpec {
    pub const fn new(name: &'static str) -> Self {
        Self { name, run_bytes: None, filtered: true, has_history: false }
    }

    /// Creates a family whose keys form several append-only runs, each identified by the first `run_bytes` of the key.
    /// An insert then starts its search at the previous insert of its run instead of at the top of the memtable.
    pub const fn with_key_runs(name: &'static str, run_bytes: usize) -> Self {
        Self { name, run_bytes: Some(run_bytes), filtered: true, has_history: false }
    }

    /// Disables filters, for keys that always exist when they are looked up. Every flush would build filters that never
    /// save a read.
    pub const fn without_filters(self) -> Self {
        Self { filtered: false, ..self }
    }

    /// Marks a large family that grows at the newest job while retention deletes the oldest. Each flushed file then
    /// spans the entire family, so it cannot move to the next level without being rewritten.
    pub const fn with_history(self) -> Self {
        Self { has_history: true, ..self }
    }
}

impl Store {
    /// Opens the store in directory `path`, creating it if necessary.
    ///
    /// # Errors
    /// The store is in use, corrupt or unreadable. Nothing is repaired or deleted.
    pub fn open(path: &Path, families: &'static [ColumnFamilySpec]) -> Result<Self, StorageError> {
        let disk = path.ancestors().find_map(|directory| disk_space(directory).ok());
        let reserve = DiskReserve::for_disk(disk.map_or(0, |disk| disk.total));
        let mut options = options(reserve);

        // RocksDB starts to compact while it opens the store, before anyone can check that the compaction fits.
        let starts_paused = disk.is_some_and(|disk| disk.free < 2 * directory_bytes(path));
        options.set_disable_auto_compactions(starts_paused);
        let paused = Mutex::new(families.iter().copied().filter(|_| starts_paused).collect());

        #[cfg(test)]
        let options = super::fault::apply_fault_options(path, options);
        let descriptors = families
            .iter()
            .map(|family| rocksdb::ColumnFamilyDescriptor::new(family.name, family_options(&options, *family)))
            .chain([rocksdb::ColumnFamilyDescriptor::new("default", options.clone())]);
        let db = DB::open_cf_descriptors(&options, path, descriptors)
            .map_err(|error| StorageError::from_rocksdb(path, &error))?;
        let superseded = RemoveOnDrop { path: path.to_path_buf(), set: AtomicBool::new(false) };
        let directory = FileId::from_path(path).map_err(|error| StorageError::from_io(path, &error))?;
        Ok(Self {
            db,
            options,
            path: path.to_path_buf(),
            directory,
            families,
            reserve,
            paused,
            revocations: Revocations::default(),
            superseded,
        })
    }

    /// Opens some families of an existing store read-only, without changing any file or locking out other processes.
    pub(super) fn open_read_only(path: &Path, families: &'static [ColumnFamilySpec]) -> Result<Self, StorageError> {
        let reserve = DiskReserve::STANDARD;
        let mut options = options(reserve);
        // Otherwise RocksDB would open all files, here and once more when the store is opened for use.
        options.set_max_open_files(READ_ONLY_FILES_MAX);

        let names = families.iter().map(|family| family.name).chain(["default"]);
        let descriptors = names.map(|name| rocksdb::ColumnFamilyDescriptor::new(name, options.clone()));
        let db = DB::open_cf_descriptors_read_only(&options, path, descriptors, false).map_err(|e| match e.kind() {
            // Every store is created with these families.
            rocksdb::ErrorKind::InvalidArgument => {
                StorageError::corrupt(&manifest(path), &format!("it is truncated: {e}"))
            }
            _ => StorageError::from_rocksdb(path, &e),
        })?;

        let superseded = RemoveOnDrop { path: path.to_path_buf(), set: AtomicBool::new(false) };
        let directory = FileId::from_path(path).map_err(|error| StorageError::from_io(path, &error))?;
        Ok(Self {
            db,
            options,
            path: path.to_path_buf(),
            directory,
            families,
            reserve,
            paused: Mutex::default(),
            revocations: Revocations::default(),
            superseded,
        })
    }

    /// Marks this store as permanently replaced. Its files are removed when the store is dropped.
    pub fn supersede(&self) {
        self.superseded.set.store(true, Ordering::Relaxed);
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that a restart would find the files of this store.
    ///
    /// # Errors
    /// The directory or one of its table files was deleted or replaced.
    pub fn verify_files(&self) -> Result<(), StorageError> {
        self.directory.verify(&self.path, 0)?;
        verify_exists(&self.path.join("CURRENT"))?;
        for table in self.table_files()? {
            // A compaction may have removed the file since it was listed.
            if let Err(error) = verify_exists(&table)
                && self.table_files()?.contains(&table)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    fn table_files(&self) -> Result<Vec<PathBuf>, StorageError> {
        let files = self.db.live_files().map_err(|error| self.error(&error))?;
        Ok(files.iter().map(|file| self.path.join(file.name.trim_start_matches('/'))).collect())
    }

    pub fn get(&self, family: ColumnFamilySpec, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.db.get_cf_opt(self.handle(family), key, &POINT_READ).map_err(|e| self.error(&e))
    }

    /// Writes the whole batch. It is durable after the next [`Store::flush`].
    ///
    /// # Errors
    /// The disk failed. Its contents are then unknown, so the caller must stop.
    pub fn write(&self, batch: Batch) -> Result<(), StorageError> {
        let mut write = WriteBatch::with_capacity_bytes(batch.encoded_bytes_max());
        // Adjacent changes usually belong to the same family, so its handle is looked up once per group.
        for run in batch.changes.chunk_by(|change, next| change.family == next.family) {
            self.append(&mut write, run, &batch.bytes);
        }
        #[cfg(test)]
        super::fault::count_write();
        self.db.write_opt(write, &UNLOGGED_WRITE).map_err(|e| self.error(&e))
    }

    /// Adds changes of one family.
    fn append(&self, write: &mut WriteBatch, changes: &[BatchChange], bytes: &[u8]) {
        let Some(first) = changes.first() else { return };
        let handle = self.handle(first.family);
        for BatchChange { kind, key, value, .. } in changes {
            let key = &bytes[key.clone()];
            let value = &bytes[value.clone()];
            match kind {
                ChangeKind::Put => write.put_cf(handle, key, value),
                ChangeKind::Delete => write.delete_cf(handle, key),
                ChangeKind::DeleteRange => write.delete_range_cf(handle, key, value),
            }
        }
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
        snapshot::walk(
            self.db.raw_iterator_cf_opt(self.handle(family), snapshot::prefix_read_options(prefix)),
            from,
            visit,
        )
        .map_err(|e| self.error(&e))
    }

    /// Passes the entries of `family` in `from..to` to `visit`, in order, until `visit` returns false.
    pub fn scan_to(
        &self,
        family: ColumnFamilySpec,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(to);
        snapshot::walk(self.db.raw_iterator_cf_opt(self.handle(family), options), from, visit)
            .map_err(|e| self.error(&e))
    }

    /// Passes the keys of `family` that start with any of `prefixes` to `visit`. The prefixes must be sorted and should
    /// be close together, because tombstones between the first and the last may be read too.
    pub fn scan_prefix_keys(
        &self,
        family: ColumnFamilySpec,
        prefixes: &[Vec<u8>],
        visit: &mut dyn FnMut(&[u8]),
    ) -> Result<(), StorageError> {
        let (Some(first), Some(last)) = (prefixes.first(), prefixes.last()) else { return Ok(()) };
        let entries = self.db.raw_iterator_cf_opt(self.handle(family), snapshot::range_read_options(first, last));
        snapshot::walk_prefixes(entries, prefixes, visit).map_err(|e| self.error(&e))
    }

    /// Returns whether `family` has a key from `start` up to, but not including, `end`.
    pub(crate) fn has_keys(&self, family: ColumnFamilySpec, start: &[u8], end: &[u8]) -> Result<bool, StorageError> {
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end);
        let mut entries = self.db.raw_iterator_cf_opt(self.handle(family), options);
        entries.seek(start);
        entries.status().map(|()| entries.valid()).map_err(|e| self.error(&e))
    }

    /// Like [`Store::scan_to`], but for all entries of `family` starting at `from`. The scan does not fill the cache, so
    /// it does not evict blocks that are in use.
    pub fn scan_all(
        &self,
        family: ColumnFamilySpec,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        snapshot::walk(self.db.raw_iterator_cf_opt(self.handle(family), snapshot::uncached_read_options()), from, visit)
            .map_err(|e| self.error(&e))
    }

    /// A view that later writes do not change.
    pub fn pin(self: &Arc<Self>) -> StoreSnapshot {
        StoreSnapshot::new(Arc::clone(self))
    }

    /// Returns a bulk loader for an empty store.
    pub fn loader(&self) -> BulkLoader<'_> {
        BulkLoader::new(self)
    }

    /// Makes all previous writes durable, atomically across all families.
    pub fn flush(&self) -> Result<(), StorageError> {
        #[cfg(test)]
        super::fault::count_write();
        let mut options = FlushOptions::default();
        options.set_wait(true);
        let handles: Vec<_> = self.families.iter().map(|&family| self.handle(family)).collect();
        self.db.flush_cfs_opt(&handles, &options).map_err(|e| self.error(&e))
    }

    /// The size of the files and the memtables. It includes deleted and overwritten rows until they are compacted.
    pub fn stored_bytes(&self) -> u64 {
        self.property_sum("rocksdb.live-sst-files-size") + self.unflushed_bytes()
    }

    /// The disk space that a flush would take.
    pub fn unflushed_bytes(&self) -> u64 {
        self.property_sum("rocksdb.cur-size-all-mem-tables")
    }

    pub(super) fn property(&self, family: ColumnFamilySpec, name: &str) -> u64 {
        self.db.property_int_value_cf(self.handle(family), name).ok().flatten().unwrap_or(0)
    }

    fn property_sum(&self, name: &str) -> u64 {
        self.families.iter().map(|family| self.property(*family, name)).sum()
    }

    /// The memory usage and the compaction backlog of the store.
    pub fn usage(&self) -> StoreUsage {
        let sum = |property| self.property_sum(property);
        let level_0_files = |family: &ColumnFamilySpec| self.property(*family, "rocksdb.num-files-at-level0");
        StoreUsage {
            memtable_bytes: sum("rocksdb.size-all-mem-tables"),
            // All families share one cache.
            cache_bytes: self.families.first().map_or(0, |family| self.property(*family, "rocksdb.block-cache-usage")),
            index_bytes: sum("rocksdb.estimate-table-readers-mem"),
            level_0_files: self.families.iter().map(level_0_files).max().unwrap_or(0),
            compaction_bytes_due: sum("rocksdb.estimate-pending-compaction-bytes"),
        }
    }

    /// Makes writes wait as if compactions were behind, until it is called with false.
    #[cfg(test)]
    pub fn stall_writes(&self, is_stalled: bool) {
        let level_0_files = if is_stalled { "0" } else { "36" };
        let options = [("level0_stop_writes_trigger", level_0_files)];
        self.db.set_options_cf(self.handle(self.families[0]), &options).expect("RocksDB knows its own option");
    }

    /// Stops the background threads, which would abort the process if they outlived the main thread. Nothing is flushed
    /// or compacted afterward.
    pub fn quiesce(&self) {
        self.db.cancel_all_background_work(true);
    }

    pub(super) fn options(&self) -> &Options {
        &self.options
    }

    pub(super) fn db(&self) -> &DB {
        &self.db
    }

    pub(super) fn handle(&self, family: ColumnFamilySpec) -> &ColumnFamily {
        self.db.cf_handle(family.name).expect("the store was opened with all of its families")
    }

    pub(super) fn error(&self, error: &rocksdb::Error) -> StorageError {
        StorageError::from_rocksdb(&self.path, error)
    }
}

/// The path of the MANIFEST, which lists the other files of a store.
pub(super) fn manifest(store: &Path) -> PathBuf {
    let named = std::fs::read_to_string(store.join("CURRENT"));
    named.map_or_else(|_| store.to_path_buf(), |name| store.join(name.trim()))
}

impl Drop for Store {
    fn drop(&mut self) {
        self.quiesce();
    }
}

impl Drop for RemoveOnDrop {
    fn drop(&mut self) {
        if self.set.load(Ordering::Relaxed)
            && let Err(error) = std::fs::remove_dir_all(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete a superseded store until the next start");
        }
    }
}

impl Batch {
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a batch with capacity for this many changes of a typical size.
    pub(crate) fn with_capacity(changes: usize) -> Self {
        let bytes = (changes * TYPICAL_CHANGE_BYTES).min(RESERVED_BYTES_MAX);
        Self { changes: Vec::with_capacity(changes), bytes: Vec::with_capacity(bytes) }
    }

    pub fn put(&mut self, family: ColumnFamilySpec, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.put_with(family, key, |bytes| bytes.extend_from_slice(value.as_ref()));
    }

    /// As [`Batch::put`], with a value that `write` appends to the given buffer.
    pub fn put_with(&mut self, family: ColumnFamilySpec, key: impl AsRef<[u8]>, write: impl FnOnce(&mut Vec<u8>)) {
        let key = self.append_bytes(key.as_ref());
        let start = self.bytes.len();
        write(&mut self.bytes);
        let value = start..self.bytes.len();
        self.changes.push(BatchChange { family, kind: ChangeKind::Put, key, value });
    }

    pub fn delete(&mut self, family: ColumnFamilySpec, key: impl AsRef<[u8]>) {
        let key = self.append_bytes(key.as_ref());
        self.changes.push(BatchChange { family, kind: ChangeKind::Delete, key, value: 0..0 });
    }

    /// Deletes the keys from `start` up to, but not including, `end`.
    pub(crate) fn delete_range(&mut self, family: ColumnFamilySpec, start: &[u8], end: &[u8]) {
        let key = self.append_bytes(start);
        let value = self.append_bytes(end);
        self.changes.push(BatchChange { family, kind: ChangeKind::DeleteRange, key, value });
    }

    fn append_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }

    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The number of keys that the batch deletes individually from these families.
    pub(crate) fn count_deleted_keys(&self, families: &[ColumnFamilySpec]) -> u64 {
        let deletions = self.changes.iter().filter(|change| matches!(change.kind, ChangeKind::Delete));
        deletions.filter(|change| families.contains(&change.family)).count() as u64
    }

    /// An upper bound on the size of the RocksDB batch: a header, plus the kind, family and two lengths for each
    /// change.
    fn encoded_bytes_max(&self) -> usize {
        const HEAD: usize = 12;
        const CHANGE: usize = 16;
        HEAD + self.bytes.len() + self.changes.len() * CHANGE
    }
}
