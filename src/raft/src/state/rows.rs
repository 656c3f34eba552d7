//! Stores the queue's typed rows as bytes: the family, key and value of each row.
//!
//! | family | keys | reason for a separate family |
//! |---|---|---|
//! | live | live jobs | read completely at startup |
//! | ended, archived | finished jobs | listings scan them |
//! | jobs | other rows of a job: kind, job, rest | read one job at a time |
//! | index | kind, sorted text or time, job | listings and retention scan them |
//! | keys | idempotency keys and stored responses (single keys are in the index, by time) | many, short-lived |
//! | settings | single values and small tables | read completely at startup |
//!
//! Within a family a key begins with the row's kind, so a scan of one kind never reads another.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use raftq_core::{
    query::read_budget,
    row_keys,
    rows::{Row, RowChanges, RowKey, RowReader, search::SearchTerm},
};
use raftq_types::{
    access::TokenId,
    codec::{self, Format},
    ids::{Index, JobId, WallMs},
    job::Status,
    notice::NoticeId,
};

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    state::{
        job_deletion::{delete_job_rows, delete_prefixes},
        view::ReadCounters,
    },
    storage::{
        Batch, ColumnFamilySpec, PinRevoked, StorageError, Store, StoreSnapshot,
        key::{KeyDecoder, KeyEncoder, prefix_upper_bound},
    },
};

pub const LIVE: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("live", KIND_BYTES);
pub const ENDED: ColumnFamilySpec = ColumnFamilySpec::new("ended").with_history();
pub const ARCHIVED: ColumnFamilySpec = ColumnFamilySpec::new("archived").with_history();
pub const JOBS: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("jobs", KIND_BYTES).with_history();
pub const INDEX: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("index", INDEX_RUN_BYTES);
/// This family needs no filters: a stored response is read only if it is known to exist, and other keys are scanned.
pub const KEYS: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("keys", KEY_RUN_BYTES).without_filters();
pub const SETTINGS: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("settings", KIND_BYTES);
pub const META: ColumnFamilySpec = ColumnFamilySpec::with_key_runs("meta", KIND_BYTES);
pub const FAMILIES: &[ColumnFamilySpec] = &[LIVE, ENDED, ARCHIVED, JOBS, INDEX, KEYS, SETTINGS, META];

/// Keys of one kind grow in the order of job ids, or of time, so the kind identifies the run. The versions of a key
/// that every batch overwrites are a run too.
const KIND_BYTES: usize = 1;
/// A finish writes search terms of two types, whose tag follows the kind.
const INDEX_RUN_BYTES: usize = KIND_BYTES + 1;
/// The slots of an idempotency key increase, so each key is a run. A prefix of this length distinguishes most keys: it
/// covers the kind, the principal and most of the name.
const KEY_RUN_BYTES: usize = 24;

/// The store's current rows. See [`with_rows`].
pub struct StoredRows(Arc<Store>);

/// A point-in-time view of the rows, for readers.
pub struct PinnedRows {
    pinned: StoreSnapshot,
    fatal_error: FatalErrorSlot,
    counters: Option<Arc<ReadCounters>>,
    loaded_bytes: AtomicU64,
    /// Whether a read unwinds with [`PinRevoked`] once the view is revoked.
    pub(super) is_revocable: bool,
}

/// Measures the bytes that one page, or one of its sources, has loaded from [`PinnedRows`].
#[derive(Clone, Copy)]
pub struct LoadBudget<'a> {
    loaded_bytes: &'a AtomicU64,
    end: u64,
}

impl LoadBudget<'_> {
    pub fn is_spent(self) -> bool {
        self.loaded_bytes.load(Ordering::Relaxed) >= self.end
    }
}

/// Runs `work` on the store's current rows.
///
/// # Errors
/// Fails if a row is unreadable. `work` is aborted at that point, so its changes must be discarded.
pub fn with_rows<T>(store: &Arc<Store>, work: impl FnOnce(&StoredRows) -> T) -> Result<T, StorageError> {
    let rows = StoredRows(Arc::clone(store));
    // The core treats row access as infallible, so unwinding is the only way to abort it.
    let outcome = catch_unwind(AssertUnwindSafe(|| work(&rows)));
    outcome.map_err(|panic| panic.downcast::<StorageError>().map_or_else(|other| resume_unwind(other), |error| *error))
}

/// Unwinds to [`with_rows`] if a row is unreadable.
fn unwind_on_error<T>(result: Result<T, StorageError>) -> T {
    result.unwrap_or_else(|error| resume_unwind(Box::new(error)))
}

impl PinnedRows {
    pub fn new(pinned: StoreSnapshot, fatal_error: FatalErrorSlot) -> Self {
        Self { pinned, fatal_error, counters: None, loaded_bytes: AtomicU64::new(0), is_revocable: false }
    }

    pub(crate) fn counted_in(self, counters: Option<Arc<ReadCounters>>) -> Self {
        Self { counters, ..self }
    }

    pub fn pinned(&self) -> &StoreSnapshot {
        &self.pinned
    }

    /// Starts a budget for the rows that are read from now on.
    pub fn load_budget(&self) -> LoadBudget<'_> {
        let end = self.loaded_bytes.load(Ordering::Relaxed) + read_budget::PAGE_BYTES;
        LoadBudget { loaded_bytes: &self.loaded_bytes, end }
    }

    /// Like [`RowReader::scan`], but continues through the rows of other jobs until `to`.
    pub fn scan_to(&self, from: &RowKey, to: &RowKey, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        let (_, end) = encode_key(to);
        self.charged_scan(from, visit, &mut |family, from, visit| {
            self.stop_on_error(self.pinned.scan_to(family, from, &end, visit))
        });
    }

    /// Like [`PinnedRows::scan_to`], but in descending order.
    pub fn scan_reverse(&self, from: &RowKey, to: &RowKey, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        let (_, end) = encode_key(to);
        self.charged_scan(from, visit, &mut |family, from, visit| {
            self.stop_on_error(self.pinned.scan_reverse(family, from, &end, visit))
        });
    }

    /// Every read of a row passes through here.
    fn charge_row(&self, bytes: usize) {
        if self.is_revocable && self.pinned.is_revoked() {
            tracing::warn!(cause = %PinRevoked, "aborting a read");
            resume_unwind(Box::new(PinRevoked));
        }
        self.loaded_bytes.fetch_add(bytes as u64, Ordering::Relaxed);

        let work = read_budget::ROW + bytes as u64 / read_budget::BYTES_PER_UNIT;
        match &self.counters {
            Some(counters) if !read_budget::is_running() => counters.add(work),
            _ => read_budget::charge(work),
        }
    }

    fn charged_scan(&self, from: &RowKey, visit: &mut dyn FnMut(RowKey, Row) -> bool, scan_bytes: ScanFn<'_>) {
        self.charge_row(0);
        expect_readable(scan(from, visit, &mut |family, start, visit| {
            scan_bytes(family, start, &mut |key, value| {
                self.charge_row(value.len());
                visit(key, value)
            })
        }));
    }

    /// Stops the node if a read failed, because a reader's panic would terminate only its own task.
    fn stop_on_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.inspect_err(|error| self.fatal_error.set(FatalError::from_storage_error(error)))
    }
}

impl RowReader for StoredRows {
    fn get(&self, key: &RowKey) -> Option<Row> {
        let (family, bytes) = encode_key(key);
        unwind_on_error(self.0.get(family, &bytes)).map(|bytes| decode_row(&bytes))
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        unwind_on_error(scan(from, visit, &mut |family, start, visit| {
            self.0.scan_to(family, start, &upper_bound(&start[..scan_prefix_len(from)], end), visit)
        }));
    }
}

impl RowReader for PinnedRows {
    fn get(&self, key: &RowKey) -> Option<Row> {
        let (family, bytes) = encode_key(key);
        let value = expect_readable(self.stop_on_error(self.pinned.get(family, &bytes)));
        self.charge_row(value.as_ref().map_or(0, |value| value.len()));
        value.map(|value| decode_row(&value))
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, visit: &mut dyn FnMut(RowKey, Row) -> bool) {
        let pinned = &self.pinned;
        self.charged_scan(from, visit, &mut |family, start, visit| {
            self.stop_on_error(pinned.scan_to(family, start, &upper_bound(&start[..scan_prefix_len(from)], end), visit))
        });
    }
}

/// Adds the changes of apply to the batch that stores them.
///
/// # Errors
/// The rows of a deleted job cannot be listed.
pub fn put_changes(changes: &RowChanges, store: &Store, batch: &mut Batch) -> Result<(), StorageError> {
    // Bulk deletions come first, so that they do not remove rows that were written again afterward.
    let deleted_jobs: Vec<JobId> = changes.dropped_jobs.iter().copied().collect();
    delete_job_rows(&deleted_jobs, store, batch)?;
    for (principal, name) in &changes.dropped_names {
        // Without its slot number, the key is a prefix of all slots with this name.
        let (family, mut slot_prefix) = encode_key(&RowKey::KeySlot(Arc::clone(principal), Arc::clone(name), 0));
        slot_prefix.truncate(slot_prefix.len() - size_of::<u32>());
        delete_prefixes(family, &[slot_prefix], store, batch)?;
        batch.delete(KEYS, encode_key(&RowKey::KeyName(Arc::clone(principal), Arc::clone(name))).1);
    }

    let mut encoder = KeyEncoder::new();
    for (key, row) in &changes.rows {
        let (family, key) = encode_key_with(encoder, key);
        match row {
            Some(row) => batch.put_with(family, &key, |bytes| codec::encode_into(Format::ROW, row, bytes)),
            None => batch.delete(family, &key),
        }
        encoder = KeyEncoder::reusing(key);
    }
    Ok(())
}

/// The family and key of a row.
pub fn encode_key(key: &RowKey) -> (ColumnFamilySpec, Vec<u8>) {
    encode_key_with(KeyEncoder::new(), key)
}

/// How many rows of a kind are deleted with their job.
#[derive(Clone, Copy)]
pub(super) enum RowOwnership {
    One,
    Several,
    Independent,
}

/// Generates key encoding and decoding from the table in `src/core/src/rows/keys.rs`. A kind's number is the first byte
/// of its keys.
macro_rules! key_codec {
    ($($(#[$doc:meta])* $name:ident $(($($part:ident: $type:ty),+))? = $family:ident $kind:literal $own:ident;)*) => {
        /// Family, number and owner of each kind.
        pub(super) const KINDS: &[(ColumnFamilySpec, u8, RowOwnership)] = &[$(($family, $kind, RowOwnership::$own)),*];

        fn encode_key_with(encoder: KeyEncoder, key: &RowKey) -> (ColumnFamilySpec, Vec<u8>) {
            match key {
                $(RowKey::$name $(($($part),+))? => {
                    let bytes = encoder.byte($kind);
                    $($(let bytes = $part.put(bytes);)+)?
                    ($family, bytes.finish())
                })*
            }
        }

        /// Decodes a key. Returns `None` if the bytes are not a valid key in this layout.
        pub fn decode_key(family: ColumnFamilySpec, key: &[u8]) -> Option<RowKey> {
            let mut parts = KeyDecoder(key);
            match (parts.byte()?, family) {
                $(($kind, $family) => Some(RowKey::$name $(($(<$type>::take(&mut parts)?),+))?),)*
                _ => None,
            }
        }

        /// The length of the prefix that all keys of a scan share with the start key: the kind, plus the job ID if a
        /// job can have several rows of that kind.
        fn scan_prefix_len(from: &RowKey) -> usize {
            match from {
                $(RowKey::$name { .. } => match RowOwnership::$own {
                    RowOwnership::Several => KIND_BYTES + size_of::<u64>(),
                    RowOwnership::One | RowOwnership::Independent => KIND_BYTES,
                },)*
            }
        }

        /// A key of each kind.
        #[cfg(test)]
        pub fn every_kind() -> Vec<RowKey> {
            vec![$(RowKey::$name $(($(<$type>::sample()),+))?),*]
        }
    };
}

row_keys!(key_codec);

/// A part of a key.
trait KeyPart: Sized {
    fn put(&self, key: KeyEncoder) -> KeyEncoder;
    fn take(key: &mut KeyDecoder<'_>) -> Option<Self>;
    #[cfg(test)]
    fn sample() -> Self;
}

macro_rules! part {
    ($type:ty, $self:ident, $key:ident, $put:expr, $take:expr, $sample:expr) => {
        impl KeyPart for $type {
            fn put(&$self, $key: KeyEncoder) -> KeyEncoder {
                $put
            }

            fn take($key: &mut KeyDecoder<'_>) -> Option<Self> {
                $take
            }

            #[cfg(test)]
            fn sample() -> Self {
                $sample
            }
        }
    };
}

part!(u32, self, key, key.u32(*self), key.u32(), 5);
part!(u64, self, key, key.u64(*self), key.u64(), 7);
part!(u128, self, key, key.u128(*self), key.u128(), u128::MAX);
part!(JobId, self, key, key.u64(self.0), key.u64().map(JobId), JobId(7));
part!(WallMs, self, key, key.u64(self.0), key.u64().map(WallMs), WallMs(9));
part!(Arc<str>, self, key, key.text(self), key.text().map(Arc::from), "a\0b".into());
part!(
    NoticeId,
    self,
    key,
    key.u64(self.index.0).u32(self.number),
    Some(NoticeId { index: Index(key.u64()?), number: key.u32()? }),
    NoticeId { index: Index(5), number: 1 }
);

/// The tags follow the order of the variants, so that encoded terms sort like the values.
impl KeyPart for SearchTerm {
    fn put(&self, key: KeyEncoder) -> KeyEncoder {
        match self {
            Self::Name(name) => key.byte(0).text(name),
            Self::Queue(queue) => key.byte(1).text(queue),
            Self::Finished(status) => key.byte(2).byte(*status as u8),
            Self::Archived(status) => key.byte(3).byte(*status as u8),
            Self::Label(label) => key.byte(4).text(label),
        }
    }

    fn take(key: &mut KeyDecoder<'_>) -> Option<Self> {
        let status = |byte: u8| Status::ALL.into_iter().find(|status| *status as u8 == byte);
        Some(match key.byte()? {
            0 => Self::Name(key.text()?.into()),
            1 => Self::Queue(key.text()?.into()),
            2 => Self::Finished(status(key.byte()?)?),
            3 => Self::Archived(status(key.byte()?)?),
            4 => Self::Label(key.text()?.into()),
            _ => return None,
        })
    }

    #[cfg(test)]
    fn sample() -> Self {
        Self::Finished(Status::Success)
    }
}

type RawRowVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> bool;
/// Takes a family and the first key.
type ScanFn<'a> = &'a mut dyn FnMut(ColumnFamilySpec, &[u8], RawRowVisitor<'_>) -> Result<(), StorageError>;

fn scan(from: &RowKey, visit: &mut dyn FnMut(RowKey, Row) -> bool, scan_bytes: ScanFn<'_>) -> Result<(), StorageError> {
    let (family, start) = encode_key(from);
    scan_bytes(family, &start, &mut |key, value| {
        let key = decode_key(family, key).expect("every key in the store was made by `encode_key`");
        visit(key, decode_row(value))
    })
}

/// Returns the first key that is outside `prefix` or not before `end`.
fn upper_bound(prefix: &[u8], end: Option<&RowKey>) -> Vec<u8> {
    let prefix_end = prefix_upper_bound(prefix).expect("no kind has the number 255");
    match end {
        Some(end) => prefix_end.min(encode_key(end).1),
        None => prefix_end,
    }
}

/// Panics if rows are unreadable, because the reader cannot continue. The node stops and leaves its data intact.
fn expect_readable<T>(result: Result<T, StorageError>) -> T {
    result.unwrap_or_else(|error| panic!("the state store cannot be read: {error}"))
}

/// Decodes a row. A corrupt row is handled like a failed read, so that recovery does not mistake it for a bug in the
/// core and skip part of the entry.
fn decode_row(bytes: &[u8]) -> Row {
    codec::decode(Format::ROW, bytes).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot read a row of the state store");
        unwind_on_error(Err(StorageError::undecodable(Path::new("state"), &error)))
    })
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::{Scan, TypedRows, keys};
    use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

    use super::*;

    const DELETED: u64 = 1_000;

    /// Job 1 has the unique key `a`. The deleted jobs had keys that start with it.
    fn store_with_deleted_keys(directory: &Path) -> Arc<Store> {
        let store = Store::open(directory, FAMILIES).unwrap();
        let mut submitted = RowChanges::default();
        let mut deleted = RowChanges::default();
        submitted.mark(keys::Succeeded("a".into(), JobId(1)));
        for id in 2..DELETED + 2 {
            let key = keys::Succeeded(format!("a{id}").into(), JobId(id));
            submitted.mark(key.clone());
            deleted.delete(key);
        }

        for changes in [submitted, deleted] {
            let mut batch = Batch::new();
            put_changes(&changes, &store, &mut batch).unwrap();
            store.write(batch).unwrap();
        }
        Arc::new(store)
    }

    /// Returns the jobs that a scan finds, and the number of deleted keys that RocksDB steps over.
    fn found_and_skipped(scan: Scan<'_, keys::Succeeded>) -> (Vec<u64>, u64) {
        set_perf_stats(PerfStatsLevel::EnableCount);
        let mut context = PerfContext::default();
        context.reset();
        let found = scan.map_all(|keys::Succeeded(_, id), ()| id.0);
        (found, context.metric(PerfMetric::InternalDeleteSkippedCount))
    }

    #[test]
    fn scan_before_deleted_keys_skips_none_of_them() {
        let directory = tempfile::tempdir().unwrap();
        let store = store_with_deleted_keys(directory.path());
        let pinned = PinnedRows::new(store.pin(), FatalErrorSlot::new());
        let stored = StoredRows(store);
        let changes = RowChanges::default();
        let first = |unique: &str| keys::Succeeded(unique.into(), JobId(0));

        for rows in [stored.as_reader(), pinned.as_reader()] {
            assert_eq!(found_and_skipped(rows.scan_from(first("a"))), (vec![1], DELETED), "without a bound");
            assert_eq!(found_and_skipped(rows.scan_prefix(first("a"))), (vec![1], 0));
            assert_eq!(found_and_skipped(changes.scan_prefix(rows, first("a"))), (vec![1], 0));
            assert_eq!(found_and_skipped(changes.scan_prefix(rows, first("a2"))), (vec![], 1), "its own key");
            assert_eq!(found_and_skipped(rows.scan_from(first("a")).before(first("a0"))), (vec![1], 0));
            assert_eq!(found_and_skipped(rows.scan_from(first("a2")).before(first("a"))), (vec![], 0));
        }
    }

    #[test]
    fn identify_decodes_every_key_kind() {
        for key in every_kind() {
            let (family, bytes) = encode_key(&key);
            assert_eq!(decode_key(family, &bytes), Some(key));
        }
    }

    #[test]
    fn locate_maps_each_key_to_unique_location() {
        let places: std::collections::BTreeSet<_> = every_kind().iter().map(encode_key).collect();
        assert_eq!(places.len(), every_kind().len());
    }

    #[test]
    fn search_keys_round_trip_in_order() {
        let texts = [SearchTerm::Name("a".into()), SearchTerm::Name("ab".into()), SearchTerm::Queue("a".into())];
        let terms = texts.into_iter().chain(Status::ALL.map(SearchTerm::Finished));
        let terms = terms.chain(Status::ALL.map(SearchTerm::Archived));
        let terms = terms.chain([SearchTerm::labeled(), SearchTerm::index(0), SearchTerm::key("a")]);
        let mut keys: Vec<_> = terms.flat_map(|term| [1, 256].map(|span| RowKey::Search(term.clone(), span))).collect();

        keys.sort();

        assert!(keys.iter().map(|key| encode_key(key).1).is_sorted());
        for key in keys {
            let (family, bytes) = encode_key(&key);
            assert_eq!(decode_key(family, &bytes), Some(key));
        }
    }

    #[test]
    fn locate_preserves_key_order() {
        let logs: Vec<_> =
            [(1, 300), (2, 1), (256, 0)].map(|(job, serial)| encode_key(&RowKey::Log(JobId(job), serial)).1).into();
        assert!(logs.is_sorted());
    }
}
