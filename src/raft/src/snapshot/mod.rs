//! Snapshots are built by flushing the state store, sent as a stream of all rows, and loaded into a new state store
//! next to the old store.
//!
//! Raft needs snapshots in order to purge its log, and a flushed state store is sufficient for that. A file of all rows
//! is created only for a follower or a backup. The cost of a snapshot therefore depends on the changes since the last
//! snapshot, not on the number of archived jobs, and nothing is written to disk twice.

pub mod file;
pub mod receiver;
mod report_delay;
pub mod retention;
pub mod sender;
pub mod size;
pub mod staged;
pub mod state_machine;
pub mod throttled_file;

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt, Stream, StreamExt, TryStreamExt,
    future::ok,
    stream::{self, BoxStream},
};
use openraft::storage::RaftSnapshotBuilder;
use raftq_common::sync::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    fatal::{FatalError, shutdown_error},
    snapshot::{
        file::{SnapshotDecoder, SnapshotError},
        retention::{LogRetention, LogRetentionGuard},
        sender::{CHUNK_BYTES, STALL_TIMEOUT},
        size::Measurement,
        staged::StagedState,
        throttled_file::ThrottledFile,
    },
    state::{apply::Applier, replica::Replica, rows::FAMILIES},
    storage::{DataDir, DiskIdentity, PinRevoked, StorageError, Store, StoreGeneration, StoreSnapshot},
    types::{LogId, SnapshotMeta, TypeConfig},
};

/// A file is truncated in steps of this size before removal. On a disk that discards each freed block, removing
/// gigabytes in one step would delay every fsync.
const TRUNCATE_STEP_BYTES: u64 = 64 << 20;
const TRUNCATE_STEP_DELAY: Duration = Duration::from_millis(20);
/// The maximum number of concurrent backups per node. Each backup occupies a blocking thread.
const BACKUPS_MAX: usize = 8;

/// A complete snapshot in a dedicated file. The file is removed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    file: Arc<File>,
    pub bytes: u64,
    temp_file: Arc<TempSnapshotFile>,
}

/// Where the content of a snapshot comes from.
pub enum SnapshotSource {
    /// The state of this node.
    Pinned(PinnedSnapshot),
    /// The first state of a restored or recovered cluster.
    File(SnapshotFile),
    /// The state of another node, complete and verified.
    Staged(Arc<StagedState>),
}

/// The state of this node as it was at one index.
#[derive(Clone)]
pub struct PinnedSnapshot {
    snapshots: Arc<SnapshotManager>,
    rows: Arc<StoreSnapshot>,
    /// Counts a backup toward [`BACKUPS_MAX`] for as long as its rows are pinned.
    _backup_slot: Option<Arc<OwnedSemaphorePermit>>,
}

pub type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotSource>;

/// The node's snapshots, and the state store that they are installed into.
pub struct SnapshotManager {
    data: DataDir,
    identity: Arc<Mutex<DiskIdentity>>,
    pub(crate) replica: Arc<Replica>,
    applier: Applier,
    /// The number of the newest state store, which may have been discarded.
    last_generation: AtomicU64,
    /// The latest measurement of the size of a snapshot.
    measurement: tokio::sync::Mutex<Option<Measurement>>,
    /// The last entry whose effects are known to be durable. The log can be purged up to this entry.
    flushed: Mutex<Option<LogId>>,
    pub(crate) log_retention: LogRetention,
    next_temp_file: AtomicU64,
    backup_slots: Arc<Semaphore>,
    /// The builds and installations that are running, and the signal that stops them with the node.
    tasks: TaskTracker,
    stopping: CancellationToken,
}

/// A temporary file for one snapshot. The file is removed on drop.
#[derive(Debug)]
pub struct TempSnapshotFile(PathBuf);

pub struct SnapshotBuildTask {
    snapshot: Option<(SnapshotMeta, PinnedSnapshot)>,
    /// The bytes of entries that this snapshot covers. Entries applied during the flush count toward the next one.
    covered_bytes: u64,
}

impl SnapshotFile {
    /// Streams the file's content. Reads run on blocking threads.
    pub fn chunks(self) -> impl Stream<Item = io::Result<Bytes>> + use<> {
        stream::try_unfold(0, move |offset| {
            let file = self.clone();
            async move {
                if offset >= file.bytes {
                    return Ok(None);
                }
                let chunk =
                    tokio::task::spawn_blocking(move || file.chunk(offset)).await.map_err(io::Error::other)??;
                let next = offset + chunk.len() as u64;
                Ok::<_, io::Error>(Some((chunk, next)))
            }
        })
    }

    fn chunk(&self, offset: u64) -> io::Result<Bytes> {
        use std::os::unix::fs::FileExt;
        let remaining = usize::try_from(self.bytes - offset).unwrap_or(usize::MAX);
        let mut chunk = vec![0; remaining.min(CHUNK_BYTES)];
        self.file.read_exact_at(&mut chunk, offset)?;
        Ok(Bytes::from(chunk))
    }

    pub(crate) fn path(&self) -> &Path {
        self.temp_file.path()
    }
}

impl SnapshotSource {
    /// Retains the log entries after this snapshot until the returned guard is dropped. The receiver needs these
    /// entries once it has installed the snapshot.
    pub fn retain_log(&self, meta: &SnapshotMeta) -> Option<LogRetentionGuard> {
        match self {
            SnapshotSource::File(_) | SnapshotSource::Staged(_) => None,
            SnapshotSource::Pinned(pinned) => Some(pinned.snapshots.log_retention.add(meta.last_log_id?.index)),
        }
    }

    /// The snapshot as a stream of chunks, to send it.
    pub fn chunks(self) -> BoxStream<'static, io::Result<Bytes>> {
        match self {
            SnapshotSource::File(file) => file.chunks().boxed(),
            SnapshotSource::Pinned(pinned) => pinned.chunks().boxed(),
            SnapshotSource::Staged(_) => stream::iter([Err(staged_error())]).boxed(),
        }
    }

    /// The snapshot as a file, to install it.
    pub async fn into_file(self) -> io::Result<SnapshotFile> {
        match self {
            SnapshotSource::File(file) => Ok(file),
            SnapshotSource::Pinned(pinned) => pinned.into_file().await,
            SnapshotSource::Staged(_) => Err(staged_error()),
        }
    }
}

impl PinnedSnapshot {
    /// Encodes the snapshot while the stream is read.
    pub fn chunks(self) -> impl Stream<Item = io::Result<Bytes>> {
        self.chunks_with(|revoked| tracing::warn!(cause = %revoked, "aborting a snapshot"))
    }

    /// Like [`Self::chunks`], but calls `on_revoked` if the stream ends for that reason, even if nobody reads it.
    pub fn chunks_with(
        self,
        on_revoked: impl FnOnce(&PinRevoked) + Send + 'static,
    ) -> impl Stream<Item = io::Result<Bytes>> {
        let tasks = self.snapshots.tasks.clone();
        let stopping = self.snapshots.stopping.clone();
        let revoked = self.rows.revoked().inspect(on_revoked);
        sender::chunks(&tasks, stopping, revoked, STALL_TIMEOUT, move |out| self.write(out))
    }

    pub fn is_revoked(&self) -> bool {
        self.rows.is_revoked()
    }

    /// Returns the exact size of the snapshot. This reads every row, so it also detects corruption.
    pub async fn encoded_size(&self) -> io::Result<u64> {
        self.clone().chunks().try_fold(0_u64, |bytes, chunk| ok(bytes + chunk.len() as u64)).await
    }

    /// Writes the snapshot to a file. Dropping the future stops the write.
    pub async fn into_file(self) -> io::Result<SnapshotFile> {
        let temp_file = self.snapshots.new_temp_file();
        let mut file = self.snapshots.open_for_receive(&temp_file)?;

        let mut chunks = std::pin::pin!(self.chunks());
        while let Some(chunk) = chunks.next().await {
            file = file.write_chunk(chunk?).await?;
        }
        temp_file.open()
    }

    /// Stops the node if its own rows are unreadable, as every other read of the state does.
    fn write(&self, out: impl Write) -> io::Result<()> {
        let Err(error) = file::write(out, self.snapshots.cluster(), &self.rows) else { return Ok(()) };
        if let SnapshotError::Io(error) = &error
            && let Some(error) = error.get_ref().and_then(|source| source.downcast_ref::<StorageError>())
        {
            self.snapshots.replica.fatal_error_slot().set(FatalError::from_storage_error(error));
        }
        Err(io::Error::other(error))
    }
}

impl SnapshotManager {
    pub fn new(
        data: DataDir,
        identity: Arc<Mutex<DiskIdentity>>,
        replica: Arc<Replica>,
        applier: Applier,
        generation: StoreGeneration,
    ) -> Self {
        let flushed = replica.current().applied.log_id;
        Self {
            data,
            identity,
            replica,
            applier,
            last_generation: AtomicU64::new(generation.0),
            measurement: tokio::sync::Mutex::default(),
            // The state that was loaded at startup is already durable.
            flushed: Mutex::new(flushed),
            log_retention: LogRetention::default(),
            next_temp_file: AtomicU64::new(0),
            backup_slots: Arc::new(Semaphore::new(BACKUPS_MAX)),
            tasks: TaskTracker::new(),
            stopping: CancellationToken::new(),
        }
    }

    /// Stops builds and installations, and returns once none of them uses a store any longer.
    pub async fn shutdown(&self) {
        self.stopping.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Pins the current state. openraft calls this between two chunks of apply.
    pub fn builder(self: &Arc<Self>) -> SnapshotBuildTask {
        let covered_bytes = self.replica.bytes_since_snapshot.load(Ordering::Relaxed);
        self.replica.apply_micros_since_snapshot.store(0, Ordering::Relaxed);
        SnapshotBuildTask { snapshot: Some(self.pin_state()), covered_bytes }
    }

    /// The current state, to be sent or written to a file. `None` if nothing was applied yet.
    pub fn current(self: &Arc<Self>) -> Option<Snapshot> {
        let (meta, pinned) = self.pin_state();
        meta.last_log_id?;
        Some(Snapshot { meta, snapshot: SnapshotSource::Pinned(pinned) })
    }

    /// Pins the current state for a backup. Returns `None` if too many backups are in progress.
    pub fn pin_for_backup(self: &Arc<Self>) -> Option<(SnapshotMeta, PinnedSnapshot)> {
        let slot = Arc::clone(&self.backup_slots).try_acquire_owned().ok()?;
        let (meta, pinned) = self.pin_state();
        Some((meta, PinnedSnapshot { _backup_slot: Some(Arc::new(slot)), ..pinned }))
    }

    /// Pins the current state, even if it is empty.
    pub fn pin_state(self: &Arc<Self>) -> (SnapshotMeta, PinnedSnapshot) {
        // One read lock covers the rows and the position, so that both describe the same entry.
        let current = self.replica.current();
        let rows = Arc::new(current.store.pin());
        (current.applied.meta(), PinnedSnapshot { snapshots: Arc::clone(self), rows, _backup_slot: None })
    }

    /// The last entry whose effects are known to be durable. The log is never purged beyond it, which is why the state
    /// store is safe without a write-ahead log.
    pub fn last_flushed(&self) -> Option<LogId> {
        *self.flushed.lock()
    }

    /// A new file for a backup that is received, or a snapshot that is written.
    pub fn new_temp_file(&self) -> TempSnapshotFile {
        let number = self.next_temp_file.fetch_add(1, Ordering::Relaxed);
        TempSnapshotFile(self.data.snapshots().join(format!("incoming-{}-{number}", std::process::id())))
    }

    /// Opens a temporary file for writing.
    pub fn open_for_receive(&self, temp_file: &TempSnapshotFile) -> io::Result<ThrottledFile> {
        Ok(ThrottledFile::new(File::create(temp_file.path())?, self.stopping.clone()))
    }

    fn set_flushed(&self, log_id: Option<LogId>) {
        let mut flushed = self.flushed.lock();
        // A newer state may have been installed during the flush.
        *flushed = (*flushed).max(log_id);
    }

    /// Loads the rows that follow a snapshot's header into an empty store. Calls `before_row` with the size of each row.
    pub(crate) fn load_rows(
        &self,
        store: &Store,
        input: &mut SnapshotDecoder<impl Read>,
        before_row: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<(), SnapshotError> {
        let mut loader = store.loader();
        input.rows(&mut |family, key, value| {
            if self.stopping.is_cancelled() {
                return Err(shutdown_error().into());
            }
            before_row((key.len() + value.len()) as u64)?;
            loader.put(family, key, value).map_err(io_error)
        })?;
        loader.finish().map_err(io_error)
    }

    /// Creates an empty state store that never becomes the current store. The next startup removes a leftover store.
    pub(crate) fn scratch_store(&self) -> Result<Store, StorageError> {
        let identity = self.identity.lock().clone();
        self.data.create_state(StoreGeneration::SCRATCH, &identity, FAMILIES)
    }

    fn cluster(&self) -> crate::storage::ClusterId {
        self.identity.lock().cluster.unwrap_or_default()
    }

    /// Removes files that a crash left behind.
    pub fn remove_unfinished(&self) {
        let Ok(entries) = fs::read_dir(self.data.snapshots()) else { return };
        for entry in entries.flatten() {
            if entry.file_name().to_string_lossy().starts_with("incoming-") {
                drop(fs::remove_file(entry.path()));
            }
        }
    }
}

impl TempSnapshotFile {
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Opens the written file for reading.
    pub fn open(self) -> io::Result<SnapshotFile> {
        let file = File::open(&self.0)?;
        let bytes = file.metadata()?.len();
        Ok(SnapshotFile { file: Arc::new(file), bytes, temp_file: Arc::new(self) })
    }
}

impl Drop for TempSnapshotFile {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        // The snapshot has been installed, sent or abandoned. If the removal fails, the next startup removes the file.
        let remove = move || drop(remove_in_chunks(&path));
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

fn remove_in_chunks(path: &Path) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    let mut bytes = file.metadata()?.len();
    while bytes > TRUNCATE_STEP_BYTES {
        bytes -= TRUNCATE_STEP_BYTES;
        file.set_len(bytes)?;
        std::thread::sleep(TRUNCATE_STEP_DELAY);
    }
    fs::remove_file(path)
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuildTask {
    type SnapshotData = SnapshotSource;

    /// Flushes the state store, so that everything that was pinned is in its files.
    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (meta, pinned) = self.snapshot.take().ok_or_else(|| io::Error::other("a builder builds once"))?;
        let snapshots = Arc::clone(&pinned.snapshots);

        let flushing = snapshots.tasks.spawn_blocking(move || pinned.rows.store().flush().map(|()| pinned));
        let pinned = flushing.await.map_err(io::Error::other)?.inspect_err(|error| {
            tracing::error!(%error, "cannot flush the state");
        })?;

        // This allows purging the log, so it must follow the flush. Until then, only the log had these entries on disk.
        snapshots.set_flushed(meta.last_log_id);
        snapshots.replica.record_snapshot_bytes(self.covered_bytes);
        tracing::debug!(%meta, "state flushed");
        Ok(Snapshot { meta, snapshot: SnapshotSource::Pinned(pinned) })
    }
}

fn io_error(error: StorageError) -> SnapshotError {
    SnapshotError::Io(error.into())
}

fn staged_error() -> io::Error {
    io::Error::other("a received snapshot can only be installed")
}
