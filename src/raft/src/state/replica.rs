//! This node's copy of the replicated state: the state in memory, rows on disk, and the index of the last entry that
//! both include.
//!
//! ```text
//!      apply ──write lock──► CurrentState { state, store, applied } ◄──read lock + pinned rows── readers
//!        │  one batch: rows, position, membership, hash
//!        ▼
//!   state store
//! ```
//!
//! The apply thread holds the write lock while it applies a chunk of entries *and* writes the batch. A reader that pins
//! the rows under the read lock therefore sees state and rows at the same index, and never a partially applied entry.

use std::{
    cell::OnceCell,
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicU64, Ordering},
    },
};

use raftq_common::sync::Mutex;
use raftq_core::{
    State,
    rows::{Row, RowKey, RowReader, batches::GroupChange},
};
use raftq_types::{
    applied::{Activity, Effect},
    codec::{self, CodecError, Format},
    command::EntryClocks,
    feature_level::FeatureLevel,
    ids::JobId,
    job::Spec,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{broadcast, watch};

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    state::{
        finish_cache::FinishCache,
        garbage::DeletedJobs,
        listeners::BatchListeners,
        lock::StateLock,
        rows::{META, PinnedRows, with_rows},
        spec_cache::SpecCache,
        view::ReadCounters,
    },
    storage::{Batch, StorageError, Store, StoreSnapshot, WritePosition},
    types::{LogId, Membership, SnapshotMeta, StoredMembership},
};

pub const APPLIED_KEY: &[u8] = b"applied";
/// A listener that lags by more than this many chunks misses some of them and receives a lag error.
const BATCHES_MAX: usize = 1024;

/// The position of a replica. It is stored in the same batch as the rows that it describes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppliedPosition {
    pub log_id: Option<LogId>,
    pub membership: StoredMembership,
    /// The rolling state hash over all entries and their responses.
    pub hash: u128,
    /// The clocks of the last entry that had any.
    pub clocks: EntryClocks,
    /// The index of the last hash mark, and the hash at that index.
    pub mark: Option<(u64, u128)>,
    /// The IDs of removed members. They are never reused.
    pub spent: BTreeSet<u64>,
    pub feature_level: FeatureLevel,
}

/// The layout before there were feature levels.
#[derive(Serialize, Deserialize)]
pub(crate) struct AppliedPositionV1 {
    log_id: Option<LogId>,
    membership: StoredMembership,
    hash: u128,
    clocks: EntryClocks,
    mark: Option<(u64, u128)>,
    spent: BTreeSet<u64>,
}

impl From<AppliedPositionV1> for AppliedPosition {
    fn from(old: AppliedPositionV1) -> Self {
        let AppliedPositionV1 { log_id, membership, hash, clocks, mark, spent } = old;
        Self { log_id, membership, hash, clocks, mark, spent, feature_level: FeatureLevel::FIRST }
    }
}

impl AppliedPosition {
    /// Applies a new membership, and records the IDs of removed members as spent.
    pub fn change_members(&mut self, log_id: LogId, membership: Membership) {
        let old_members = self.membership.membership().nodes().map(|(&id, _)| id);
        self.spent.extend(old_members.filter(|id| membership.get_node(id).is_none()));
        self.membership = StoredMembership::new(Some(log_id), membership);
    }

    pub fn index(&self) -> u64 {
        self.log_id.map_or(0, |id| id.index)
    }

    /// Whether the last entry was a hash mark.
    pub fn is_hash_mark(&self) -> bool {
        self.mark.is_some_and(|(mark, _)| mark == self.index())
    }

    pub fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.log_id, last_membership: self.membership.clone() }
    }

    pub fn load(store: &Store) -> Result<Self, StorageError> {
        match store.get(META, APPLIED_KEY)? {
            None => Ok(Self::default()),
            Some(bytes) => Self::decode(&bytes).map_err(|error| StorageError::undecodable(store.path(), &error)),
        }
    }

    /// The last entry that the rows of a store include.
    pub fn stored_index(store: &Store) -> Result<Option<u64>, StorageError> {
        Ok(Self::load(store)?.log_id.map(|id| id.index))
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode_or_older::<Self, AppliedPositionV1>(Format::POSITION, bytes)
    }

    pub fn write_to(&self, batch: &mut Batch) {
        batch.put_with(META, APPLIED_KEY, |bytes| codec::encode_into(Format::POSITION, self, bytes));
    }
}

/// The effects of a chunk of entries. They are published after the chunk is stored and the responses are sent.
#[derive(Debug, Default)]
pub struct AppliedBatch {
    /// The index of the last entry of the chunk.
    pub index: u64,
    pub entries: Vec<AppliedEntry>,
    pub group_changes: Vec<GroupChange>,
    /// A snapshot replaced the state, so the effects of the entries up to `index` are not known.
    pub skipped: bool,
}

#[derive(Debug)]
pub struct AppliedEntry {
    pub index: u64,
    pub clocks: EntryClocks,
    pub effects: Vec<Effect>,
    pub activity: Vec<Activity>,
}

/// The state at the applied index, and the store with its rows. An installed snapshot replaces both.
pub struct CurrentState {
    pub state: State,
    pub store: Arc<Store>,
    pub applied: AppliedPosition,
    pub spec_cache: SpecCache,
    pub finish_cache: FinishCache,
}

/// The facts about the state that can be read without the state lock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateSummary {
    pub index: u64,
    pub log_id: Option<LogId>,
    pub hash: u128,
    pub mark: Option<(u64, u128)>,
    pub feature_level: FeatureLevel,
    /// The clocks of the last entry that contained requests.
    pub clocks: EntryClocks,
    /// How long a new leader waits before it restarts the jobs of the previous leader's pool.
    pub pool_timeout_ms: u64,
}

/// The rows as they were at a hash mark.
#[derive(Clone)]
pub struct MarkedRows {
    pub index: u64,
    pub rows: Arc<StoreSnapshot>,
}

/// A log index, and a subscription to all batches after it.
pub type BatchSubscription = (u64, broadcast::Receiver<Arc<AppliedBatch>>);

pub struct Replica {
    /// The newest feature level that this node supports.
    pub supported_level: FeatureLevel,
    current: StateLock<CurrentState>,
    pub read_counters: Arc<ReadCounters>,
    /// The store of `current`, for readers that must not wait for apply.
    store: Mutex<Arc<Store>>,
    marked_rows: Mutex<Option<MarkedRows>>,
    summary: Mutex<StateSummary>,
    index: watch::Sender<u64>,
    batches: broadcast::Sender<Arc<AppliedBatch>>,
    pub listeners: BatchListeners,
    startup_batches: Mutex<Option<BatchSubscription>>,
    fatal_error: FatalErrorSlot,
    /// Bytes of entries that were applied since the last snapshot.
    pub bytes_since_snapshot: AtomicU64,
    /// How long applying has taken since the last snapshot started, in microseconds. A restart would repeat that work.
    pub apply_micros_since_snapshot: AtomicU64,
    /// The number of finished jobs' rows that archiving or deletion has removed since the last snapshot started.
    pub deleted_since_snapshot: AtomicU64,
    /// The jobs that were deleted since the compaction task last looked.
    deleted_jobs: Mutex<DeletedJobs>,
    /// The last entry with a skipped piece ([`crate::state::panic_recovery`]).
    pub last_skipped_index: AtomicU64,
    /// A copy of the version in the state, for readers that must not wait for apply.
    common_version: Mutex<Option<Box<str>>>,
}

/// The state and rows at one index. No entry can be applied while a `ReadGuard` exists, so drop it promptly. The rows
/// can be retained.
pub struct ReadGuard<'a> {
    current: RwLockReadGuard<'a, CurrentState>,
    fatal_error: &'a FatalErrorSlot,
    /// Pinned on first use, because most readers need only the state.
    rows: OnceCell<Arc<PinnedRows>>,
    /// Counts the rows that are read after the lock is released.
    pub(super) counters: Option<&'a Arc<ReadCounters>>,
    /// Whether reads of the rows are aborted once the disk needs the space that they pin.
    pub(super) is_revocable: bool,
}

impl Replica {
    pub fn load(
        store: Arc<Store>,
        supported_level: FeatureLevel,
        fatal_error: FatalErrorSlot,
    ) -> Result<Self, StorageError> {
        let current = CurrentState::load(Arc::clone(&store), supported_level)?;
        let index = watch::Sender::new(current.applied.index());
        let summary = Mutex::new(current.summary());

        // The log is replayed before the server can subscribe, so this subscription keeps those batches for it.
        let batches = broadcast::Sender::new(BATCHES_MAX);
        let startup_batches = Mutex::new(Some((current.applied.index(), batches.subscribe())));

        let faults = current.state.faults();
        let last_skipped_index = AtomicU64::new(faults.last.0);
        let common_version = Mutex::new(faults.version.clone());

        Ok(Self {
            supported_level,
            current: StateLock::new(current),
            read_counters: Arc::default(),
            store: Mutex::new(store),
            marked_rows: Mutex::default(),
            summary,
            index,
            batches,
            listeners: BatchListeners::default(),
            startup_batches,
            fatal_error,
            bytes_since_snapshot: AtomicU64::new(0),
            apply_micros_since_snapshot: AtomicU64::new(0),
            deleted_since_snapshot: AtomicU64::new(0),
            deleted_jobs: Mutex::default(),
            last_skipped_index,
            common_version,
        })
    }

    /// The current state, under the read lock.
    pub fn read(&self) -> ReadGuard<'_> {
        ReadGuard {
            current: self.current(),
            fatal_error: &self.fatal_error,
            rows: OnceCell::new(),
            counters: None,
            is_revocable: false,
        }
    }

    /// Subscribes to changes of the last applied index.
    pub fn watch_index(&self) -> watch::Receiver<u64> {
        self.index.subscribe()
    }

    pub fn subscribe_batches(&self) -> broadcast::Receiver<Arc<AppliedBatch>> {
        self.batches.subscribe()
    }

    /// The first call returns the batches since the state was loaded. Later calls return the batches from now on.
    pub fn take_startup_batches(&self) -> BatchSubscription {
        let startup = self.startup_batches.lock().take();
        startup.unwrap_or_else(|| {
            // In this order, a concurrent batch can be reported twice, but cannot be missed.
            let batches = self.subscribe_batches();
            (*self.index.borrow(), batches)
        })
    }

    pub fn current(&self) -> RwLockReadGuard<'_, CurrentState> {
        self.current.read()
    }

    pub(crate) fn current_mut(&self) -> RwLockWriteGuard<'_, CurrentState> {
        self.current.write()
    }

    pub fn lock(&self) -> &StateLock<CurrentState> {
        &self.current
    }

    /// The rows at the last hash mark. Never waits for apply.
    pub fn rows_at_mark(&self) -> Option<MarkedRows> {
        self.marked_rows.lock().clone()
    }

    pub(crate) fn set_rows_at_mark(&self, marked_rows: Option<MarkedRows>) {
        *self.marked_rows.lock() = marked_rows;
    }

    /// Records jobs whose deletion was written to the store at `position`.
    pub(crate) fn record_deleted_jobs(&self, jobs: impl Iterator<Item = JobId>, position: WritePosition) {
        let mut deleted = self.deleted_jobs.lock();
        jobs.for_each(|job| deleted.add(job));
        deleted.written_at = position;
    }

    pub(crate) fn take_deleted_jobs(&self) -> DeletedJobs {
        std::mem::take(&mut self.deleted_jobs.lock())
    }

    /// The position after the last chunk. Unlike [`Replica::read`] this never waits, so it works even if apply is
    /// stuck.
    pub fn summary(&self) -> StateSummary {
        *self.summary.lock()
    }

    /// The current state store. Never waits for apply.
    pub fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store.lock())
    }

    /// Lets readers of pinned rows stop the node when a read fails.
    pub(crate) fn fatal_error_slot(&self) -> &FatalErrorSlot {
        &self.fatal_error
    }

    /// The version that all members run.
    pub fn common_version(&self) -> Option<Box<str>> {
        self.common_version.lock().clone()
    }

    pub(crate) fn set_common_version(&self, version: Option<Box<str>>) {
        *self.common_version.lock() = version;
    }

    /// Replaces the state and returns the old one.
    pub(crate) fn replace(&self, current: CurrentState) -> CurrentState {
        *self.store.lock() = Arc::clone(&current.store);
        // Pinned rows would keep the old store on disk.
        self.set_rows_at_mark(None);
        self.last_skipped_index.store(current.state.faults().last.0, Ordering::Relaxed);
        self.set_common_version(current.state.faults().version.clone());

        std::mem::replace(&mut *self.current_mut(), current)
    }

    pub(crate) fn set_summary(&self, summary: StateSummary) {
        // A task that the index wakes may read the summary next, so the summary changes first.
        *self.summary.lock() = summary;
        self.index.send_replace(summary.index);
    }

    /// Records that a snapshot now covers this many bytes of entries.
    pub(crate) fn record_snapshot_bytes(&self, bytes: u64) {
        let subtract = |total: u64| Some(total.saturating_sub(bytes));
        // The closure always returns a value, so the update cannot fail.
        _ = self.bytes_since_snapshot.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
    }

    /// The caller must not hold the state lock, because listeners can read the state.
    pub(crate) fn publish_batch(&self, batch: AppliedBatch) {
        let batch = Arc::new(batch);
        // An error means that there are no subscribers.
        drop(self.batches.send(Arc::clone(&batch)));

        // The state is intact after a listener's panic, so the node can stop without aborting.
        if catch_unwind(AssertUnwindSafe(|| self.listeners.notify(&batch))).is_err() {
            self.fatal_error.set(FatalError::TaskPanicked { part: "a listener for applied entries" });
        }
    }
}

impl CurrentState {
    pub fn load(store: Arc<Store>, supported_level: FeatureLevel) -> Result<Self, StorageError> {
        let applied = AppliedPosition::load(&store)?;
        if applied.feature_level > supported_level {
            let what =
                format!("feature level {}; this version supports up to {supported_level}", applied.feature_level);
            return Err(StorageError::NewerFormat { path: store.path().to_path_buf(), what });
        }

        let mut state = with_rows(&store, |rows| State::load(rows))?;
        state.set_level(applied.feature_level);
        let finish_cache = FinishCache::load(&store)?;
        Ok(Self { state, store, applied, spec_cache: SpecCache::default(), finish_cache })
    }

    pub fn summary(&self) -> StateSummary {
        let AppliedPosition { log_id, hash, mark, feature_level, clocks, .. } = self.applied;
        let pool_timeout_ms = self.state.pool().timeout_ms;
        StateSummary { index: self.applied.index(), log_id, hash, mark, feature_level, clocks, pool_timeout_ms }
    }

    /// Reloads the state from its rows.
    pub fn reload(&mut self, supported_level: FeatureLevel) -> Result<(), StorageError> {
        // Drop the old state first, because there may not be enough memory for both.
        self.state = State::default();
        *self = Self::load(Arc::clone(&self.store), supported_level)?;
        Ok(())
    }
}

impl ReadGuard<'_> {
    pub fn index(&self) -> u64 {
        self.current.applied.index()
    }

    /// The members of the last committed membership, including learners.
    pub fn members(&self) -> BTreeSet<u64> {
        self.current.applied.membership.membership().nodes().map(|(&id, _)| id).collect()
    }

    pub fn state(&self) -> &State {
        &self.current.state
    }

    /// The spec of a live job, if it is cached. Otherwise the caller must read it from the rows.
    pub fn recent_spec(&self, id: JobId) -> Option<Arc<Spec>> {
        self.current.spec_cache.get(id).cloned()
    }

    /// The rows at the same index. They can outlive this `ReadGuard`.
    pub fn rows(&self) -> &Arc<PinnedRows> {
        self.rows.get_or_init(|| {
            let mut rows = PinnedRows::new(self.current.store.pin(), self.fatal_error.clone());
            rows.is_revocable = self.is_revocable;
            Arc::new(rows.counted_in(self.counters.cloned()))
        })
    }
}

/// Reads from the rows at this index, which are pinned on first use.
impl RowReader for ReadGuard<'_> {
    fn get(&self, key: &RowKey) -> Option<Row> {
        self.rows().get(key)
    }

    fn scan(&self, from: &RowKey, end: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        self.rows().scan(from, end, each);
    }
}
