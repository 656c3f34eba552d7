//! Loads a snapshot from a peer into a new store while it arrives, without filling the disk.
//!
//! The leader sends a snapshot only if it should fit, but the disk can fill for other reasons. The receiver therefore
//! watches the free space, evicts command output if necessary, and gives up while the log still has room. It then
//! pauses, and the leader waits for the end of the pause before it sends the whole state again.

use std::{
    io::{self, Read},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::{Buf, Bytes};
use futures::{Stream, TryStreamExt};
use raftq_common::{os::disk::disk_space, sync::Mutex};
use raftq_output::OutputStore;
use tokio::{
    sync::{Semaphore, SemaphorePermit, mpsc},
    time::Instant,
};

use super::{SnapshotManager, SnapshotSource, file::SnapshotError, size::margin, staged::StagedState};
use crate::{fatal::shutdown_error, storage::StorageError, types::SnapshotMeta};

/// The free space is checked whenever this many bytes have been loaded.
const CHECK_BYTES: u64 = 1 << 20;
/// The pause after a failure. It doubles with each further failure, and ends early if the disk gains space.
const PAUSE_MIN: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_secs(300);

pub struct SnapshotReceiver {
    snapshots: Arc<SnapshotManager>,
    disk: Arc<ReceiverDisk>,
    /// Admits one snapshot at a time, because a former leader may still be sending.
    slot: Semaphore,
    failure: Mutex<Option<LoadFailure>>,
}

/// A staged snapshot. No other snapshot is received until it is released.
pub struct ReceivedSnapshot<'a> {
    staged: Arc<StagedState>,
    _slot: SemaphorePermit<'a>,
}

#[derive(Clone)]
struct LoadFailure {
    cause: String,
    /// The available space before the failed attempt.
    available: u64,
    at: Instant,
    pause: Duration,
}

struct ReceiverDisk {
    snapshots: Arc<SnapshotManager>,
    outputs: Arc<OutputStore>,
}

/// Passes chunks to the blocking thread that loads them.
struct ChunkReader {
    chunks: mpsc::Receiver<Bytes>,
    chunk: Bytes,
}

impl SnapshotReceiver {
    pub fn new(snapshots: Arc<SnapshotManager>, outputs: Arc<OutputStore>) -> Self {
        let disk = Arc::new(ReceiverDisk { snapshots: Arc::clone(&snapshots), outputs });
        Self { snapshots, disk, slot: Semaphore::new(1), failure: Mutex::default() }
    }

    pub fn is_receiving(&self) -> bool {
        self.slot.available_permits() == 0
    }

    /// The space that a snapshot could use. This blocks on the disk.
    pub fn available_bytes(&self) -> u64 {
        self.disk.available_bytes()
    }

    /// Why the last snapshot could not be loaded, for as long as the pause after it lasts. This blocks on the disk.
    pub fn recent_failure(&self) -> Option<String> {
        let failure = self.failure.lock().clone()?;
        failure.blocks_retry(self.available_bytes()).then_some(failure.cause)
    }

    /// Stages the snapshot in `chunks`. This never blocks, so it can run on the consensus thread.
    ///
    /// # Errors
    /// Nothing was changed or left behind. The rest of `chunks` may be unread.
    pub async fn receive(
        &self,
        meta: SnapshotMeta,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> io::Result<ReceivedSnapshot<'_>> {
        let slot = self.slot.acquire().await.map_err(io::Error::other)?;
        let disk = Arc::clone(&self.disk);
        let available = self.snapshots.tasks.spawn_blocking(move || disk.available_bytes()).await?;

        let previous = self.failure.lock().clone();
        if let Some(failure) = previous.as_ref().filter(|failure| failure.blocks_retry(available)) {
            return Err(io::Error::other(failure.cause.clone()));
        }

        match self.load(meta, chunks).await? {
            Ok(staged) => {
                *self.failure.lock() = None;
                Ok(ReceivedSnapshot { staged: Arc::new(staged), _slot: slot })
            }
            Err(error) => Err(self.record_failure(&error, available, previous)),
        }
    }

    /// Starts a pause, and returns the error for the sender.
    fn record_failure(&self, error: &SnapshotError, available: u64, previous: Option<LoadFailure>) -> io::Error {
        let cause = describe(error, available);
        let pause = previous.map_or(PAUSE_MIN, |previous| (previous.pause * 2).min(PAUSE_MAX));
        tracing::warn!(%cause, retry_in = ?pause, "cannot catch up");

        *self.failure.lock() = Some(LoadFailure { cause: cause.clone(), available, at: Instant::now(), pause });
        io::Error::other(cause)
    }

    /// The outer error means that the transfer was interrupted, which is not a failure of this node.
    async fn load(
        &self,
        meta: SnapshotMeta,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> io::Result<Result<StagedState, SnapshotError>> {
        let (sender, receiver) = mpsc::channel(1);
        let disk = Arc::clone(&self.disk);
        let input = ChunkReader { chunks: receiver, chunk: Bytes::new() };
        let loading = self.snapshots.tasks.spawn_blocking(move || disk.stage(&meta, input));

        // Forwarding drops the sender on every exit path. The loader then sees the end of its input, and returns.
        let forwarded = self.snapshots.stopping.run_until_cancelled(forward(chunks, sender)).await;
        let staged = loading.await?;

        match forwarded.unwrap_or_else(|| Err(shutdown_error())) {
            Ok(()) => Ok(staged),
            Err(error) => {
                // Dropping a staged state removes its store, which must not happen on the consensus thread.
                self.snapshots.tasks.spawn_blocking(move || drop(staged)).await?;
                Err(error)
            }
        }
    }
}

impl ReceivedSnapshot<'_> {
    pub fn source(&self) -> SnapshotSource {
        SnapshotSource::Staged(Arc::clone(&self.staged))
    }

    /// Removes the store if Raft ignored the snapshot. Without this reference, Raft would remove it on the consensus
    /// thread.
    pub async fn release(self) {
        let Self { staged, _slot } = self;
        // If the task fails, the next start removes the store.
        drop(tokio::task::spawn_blocking(move || drop(staged)).await);
    }
}

impl LoadFailure {
    fn blocks_retry(&self, available: u64) -> bool {
        self.at.elapsed() < self.pause && available <= self.available.saturating_add(margin(self.available))
    }
}

impl ReceiverDisk {
    fn stage(&self, meta: &SnapshotMeta, input: ChunkReader) -> Result<StagedState, SnapshotError> {
        let mut loaded_bytes = 0;
        let mut checked_bytes = 0;
        self.ensure_disk_space(loaded_bytes)?;

        let staged = self.snapshots.stage(meta, input, &mut |row_bytes| {
            loaded_bytes += row_bytes;
            if loaded_bytes >= checked_bytes + CHECK_BYTES {
                checked_bytes = loaded_bytes;
                self.ensure_disk_space(loaded_bytes)?;
            }
            Ok(())
        })?;

        tracing::info!(%meta, bytes = loaded_bytes, "snapshot received");
        Ok(staged)
    }

    /// Checks that half of the margin is still free. The rest of the margin absorbs errors in the leader's estimate.
    fn ensure_disk_space(&self, loaded_bytes: u64) -> io::Result<()> {
        let missing = (margin(loaded_bytes) / 2).saturating_sub(self.free_bytes());
        if missing > 0 && self.outputs.evict_bytes(self.snapshots.data.path(), missing) < missing {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    fn available_bytes(&self) -> u64 {
        self.free_bytes().saturating_add(self.outputs.evictable_bytes(self.snapshots.data.path()))
    }

    /// Unlimited if the file system reports no size.
    fn free_bytes(&self) -> u64 {
        disk_space(self.snapshots.data.path()).ok().filter(|disk| disk.total > 0).map_or(u64::MAX, |disk| disk.free)
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = self.chunks.blocking_recv() else { return Ok(0) };
            self.chunk = chunk;
        }
        let count = buffer.len().min(self.chunk.len());
        self.chunk.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Returns when the chunks end, or when the loader has given up.
async fn forward(chunks: impl Stream<Item = io::Result<Bytes>>, loader: mpsc::Sender<Bytes>) -> io::Result<()> {
    let mut chunks = pin!(chunks);
    while let Some(chunk) = chunks.try_next().await? {
        if loader.send(chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Describes a failure and its remedy.
fn describe(error: &SnapshotError, available: u64) -> String {
    let is_no_space = |error: &io::Error| {
        error.kind() == io::ErrorKind::StorageFull
            || matches!(error.get_ref().and_then(|source| source.downcast_ref()), Some(StorageError::NoSpace { .. }))
    };
    match error {
        SnapshotError::Io(error) if is_no_space(error) => format!(
            "its disk ran out of space during a snapshot, which began with {} MB available; free disk space on that \
             node (docs/operations/runbooks.md, `A disk is full`)",
            available >> 20
        ),
        error => format!("it cannot load a snapshot: {error}"),
    }
}
