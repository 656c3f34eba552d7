//! Implements openraft's log storage interface.
//!
//! ```text
//!  openraft core ── append ──► LogCache (readable now) ──► channel ──► writer thread ── one batch, one sync ──► disk
//!        ▲                                                                 │ then
//!        └───────────────────────── "these are durable" ◄──────────────────┘
//! ```
//!
//! One thread writes entries, votes, truncations and purges in call order. Operations accumulate during a sync, and the
//! next sync covers all of them, which provides group commit without a timer. The [`LogCache`] caches the newest
//! entries, so replication and apply normally do not read from disk.
//!
//! The commit index is the journal's unsynced note, so storing it costs no sync. At startup, openraft applies the log
//! up to that index before the node serves anyone.

use std::{
    fmt::Debug,
    io,
    ops::{Bound, Range, RangeBounds},
    sync::Arc,
};

use futures::{Stream, TryStreamExt, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use raftq_common::sync::Mutex;
use raftq_types::codec::{self, Format};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::task::TaskTracker;

use crate::{
    fatal::FatalErrorSlot,
    log::{
        cache::{COMMITTED, LogCache, PURGED, VOTE},
        placeholder::PayloadBudget,
        writer::{self, SyncLatency, WriteAck, WriterCommand},
    },
    storage::{Journal, MetadataKey, StorageError},
    types::{LogEntry, LogId, TypeConfig, Vote, entry_bytes},
};

/// One append request to a follower carries at most this many bytes, or a single larger entry.
const READ_BYTES_MAX: usize = 4 << 20;
/// The payload bytes that openraft gets for one range of committed entries. It holds up to 1,024 ranges.
const APPLY_RANGE_BYTES_MAX: usize = 16 << 10;
/// The capacity of the writer's queue. openraft waits when the queue is full.
const COMMAND_QUEUE_CAPACITY: usize = 4096;

/// A handle to the log. Clones refer to the same log.
#[derive(Clone)]
pub struct LogStore {
    journal: Arc<Journal>,
    cache: Arc<Mutex<LogCache>>,
    commands: mpsc::Sender<WriterCommand>,
    latency: Arc<SyncLatency>,
    last_index: watch::Sender<u64>,
    durable_index: watch::Sender<u64>,
    reads: TaskTracker,
}

/// Owns the writer thread.
pub struct LogWriter {
    thread: std::thread::JoinHandle<()>,
    commands: mpsc::Sender<WriterCommand>,
}

impl LogStore {
    /// Opens the log and reads all of it, so that corruption is detected at startup rather than during an election.
    ///
    /// # Errors
    /// Fails if an entry is missing or unreadable, or if `applied` is from a later term than the stored vote.
    pub fn open(
        journal: Arc<Journal>,
        applied: Option<LogId>,
        fatal_error: FatalErrorSlot,
    ) -> Result<(Self, LogWriter), StorageError> {
        let cache = load(&journal)?;
        check_vote_covers_state(&journal, cache.vote, applied)?;

        // This node will report these entries to its peers, so they must be durable.
        journal.sync_recovered()?;

        let cache = Arc::new(Mutex::new(cache));
        let latency = Arc::new(SyncLatency::default());
        let (commands, receiver) = mpsc::channel(COMMAND_QUEUE_CAPACITY);
        let durable_index = watch::Sender::new(0);
        let writer = writer::WriterTask::new(
            Arc::clone(&journal),
            Arc::clone(&cache),
            Arc::clone(&latency),
            durable_index.clone(),
            fatal_error,
        );

        let thread = std::thread::Builder::new()
            .name("raft-log".to_owned())
            .spawn(move || writer.run(receiver))
            .map_err(|e| StorageError::Io { path: journal.path().to_path_buf(), reason: e.to_string() })?;
        let writer = LogWriter { thread, commands: commands.clone() };

        let last_index = watch::Sender::new(0);
        let store = Self { journal, cache, commands, latency, last_index, durable_index, reads: TaskTracker::new() };
        Ok((store, writer))
    }

    /// The disk's sync latency statistics.
    pub fn sync_latency(&self) -> &Arc<SyncLatency> {
        &self.latency
    }

    /// Subscribes to the index of the last entry appended since startup, whether or not it is durable.
    pub fn watch_last_index(&self) -> watch::Receiver<u64> {
        self.last_index.subscribe()
    }

    /// Subscribes to the index of the last entry that was synced since startup.
    pub fn watch_durable_index(&self) -> watch::Receiver<u64> {
        self.durable_index.subscribe()
    }

    pub fn last_id(&self) -> Option<LogId> {
        self.cache.lock().last
    }

    /// Whether the entry at `index` is on this node's disk.
    pub fn is_durable(&self, index: u64) -> bool {
        index < self.cache.lock().durable_below()
    }

    /// The approximate size of the log's entries, in bytes.
    pub fn bytes(&self) -> u64 {
        self.cache.lock().disk_bytes()
    }

    /// The last index that can be purged while retaining about `keep_bytes` of entries. `None` if there is nothing to
    /// purge.
    pub fn purge_point(&self, keep_bytes: u64) -> Option<u64> {
        self.cache.lock().purge_point(keep_bytes)
    }

    /// Writes the commit index to the journal without a sync, so that it survives the death of this process.
    pub fn record_commit(&self) -> Result<(), StorageError> {
        let record = codec::encode(Format::META, &self.cache.lock().commit_record);
        self.journal.set_unsynced_metadata(COMMITTED, record)
    }

    /// Blocks until the recorded commit index, and every entry up to it, would survive a power failure.
    pub fn sync_commit(&self) -> Result<(), StorageError> {
        let (ack, receiver) = oneshot::channel();
        // If the writer has stopped, the command is dropped, which ends the wait.
        drop(self.commands.blocking_send(WriterCommand::SyncCommit { ack }));
        let synced = receiver.blocking_recv().unwrap_or_else(|_| Err(writer_stopped_error()));
        synced.map_err(|error| StorageError::from_io(self.journal.path(), &error))
    }

    /// Like [`Self::sync_commit`], but does not wait. A full queue needs no request, because every write does the same.
    pub fn request_commit_sync(&self) {
        drop(self.commands.try_send(WriterCommand::SyncCommit { ack: oneshot::channel().0 }));
    }

    /// Waits for the reads whose callers were canceled, because they keep the journal open.
    pub async fn wait_for_reads(&self) {
        self.reads.close();
        self.reads.wait().await;
    }

    async fn send_command(&self, command: WriterCommand) -> Result<(), io::Error> {
        self.commands.send(command).await.map_err(|_| writer_stopped_error())
    }

    async fn send_command_and_wait(&self, command: impl FnOnce(WriteAck) -> WriterCommand) -> Result<(), io::Error> {
        let (ack, receiver) = oneshot::channel();
        self.send_command(command(ack)).await?;
        receiver.await.map_err(|_| writer_stopped_error())?
    }

    /// Fails if entry `start` has been purged. The reader would otherwise mistake the first remaining entry for
    /// `start`.
    fn ensure_not_purged(&self, start: u64) -> Result<(), io::Error> {
        let first = self.cache.lock().first_index();
        if start < first {
            return Err(io::Error::other(format!("entry {start} was purged from the log, which begins at {first}")));
        }
        Ok(())
    }

    /// Reads the first entries in `start..end`: at least one, and otherwise a few megabytes at most.
    pub async fn read_chunk(&self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.ensure_not_purged(start)?;
        self.read(start, end, READ_BYTES_MAX).await
    }

    /// Reads all entries in `start..end`, with [placeholders](super::placeholder) for the payloads beyond `budget`.
    fn read_within(
        &self,
        start: u64,
        end: u64,
        budget: PayloadBudget,
    ) -> impl Stream<Item = Result<LogEntry, io::Error>> + Send + use<> {
        let chunks = stream::try_unfold((self.clone(), start, budget), move |(log, index, mut budget)| async move {
            if index >= end {
                return Ok::<_, io::Error>(None);
            }

            let mut entries = log.read_chunk(index, end).await?;
            let Some(next) = entries.last().map(|last| last.log_id.index + 1) else { return Ok(None) };
            budget.apply(&mut entries);
            Ok(Some((stream::iter(entries.into_iter().map(Ok)), (log, next, budget))))
        });
        chunks.try_flatten()
    }

    /// Reads the entries in `start..end`, up to `bytes_max` bytes. The first entry is returned even if it exceeds the
    /// limit.
    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> Result<Vec<LogEntry>, io::Error> {
        // The cached entries are copied under the same lock as their bounds, because the writer can evict them at any
        // time.
        let (start, end, cached_from, cached) = {
            let cache = self.cache.lock();
            let (start, end) = cache.clamp(start, end);
            (start, end, cache.cached_from(), cache.cached(start, end))
        };
        if start >= cached_from || start >= end {
            return Ok(truncate_to_bytes(cached, bytes_max));
        }

        let journal = Arc::clone(&self.journal);
        let read_task = self.reads.spawn_blocking(move || read_range(&journal, start, end.min(cached_from), bytes_max));
        let mut entries = read_task.await.map_err(io::Error::other)??;

        // If the byte limit ended the read early, adding the cached entries would leave a gap.
        if entries.last().is_some_and(|last| last.log_id.index + 1 == cached_from) {
            entries.extend(cached);
        }
        Ok(truncate_to_bytes(entries, bytes_max))
    }
}

impl LogWriter {
    /// Stops the thread after it has written the queued operations.
    pub fn join(self) {
        // This blocks while the channel is full. The thread keeps draining the channel until it receives `Shutdown`.
        drop(self.commands.blocking_send(WriterCommand::Shutdown));
        drop(self.commands);
        if self.thread.join().is_err() {
            tracing::error!("the log writer panicked");
        }
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, io::Error> {
        let Range { start, end } = half_open(&range);
        let (start, end) = self.cache.lock().clamp(start, end);
        self.read_within(start, end, PayloadBudget(READ_BYTES_MAX)).try_collect().await
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<LogEntry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let Range { start, end } = half_open(&range);
        Box::pin(self.read_within(start, end, PayloadBudget(APPLY_RANGE_BYTES_MAX)))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.cache.lock().vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<LogEntry>, io::Error> {
        self.read_chunk(start, end).await
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cache = self.cache.lock();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let vote = *vote;
        self.cache.lock().vote = Some(vote);
        // A node that forgot its vote in a crash could vote twice in one term, so this waits for the sync.
        self.send_command_and_wait(|ack| WriterCommand::Vote { vote, ack }).await
    }

    /// Only remembers the commit. The apply thread writes it, because this thread must not wait for the file system.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let mut cache = self.cache.lock();
        cache.committed = committed;
        if let Some(committed) = committed {
            cache.commit_record.advance(committed);
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.cache.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        // The entries are readable at once, so that replication runs in parallel with this node's sync.
        let entries: Vec<_> = entries.into_iter().collect();
        self.cache.lock().append(&entries);
        if let Some(last) = entries.last() {
            self.last_index.send_replace(last.log_id.index);
        }

        // They count toward a majority only after the writer has invoked the callback.
        self.send_command(WriterCommand::Append { entries, ack: callback }).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |id| id.index + 1);
        self.cache.lock().truncate_after(last_log_id);
        self.send_command_and_wait(|ack| WriterCommand::Truncate { from, ack }).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.cache.lock().purge(log_id);
        // Nothing waits for the disk, because a purge that is lost in a crash only leaves a longer log.
        self.send_command(WriterCommand::Purge { upto: log_id }).await
    }
}

fn writer_stopped_error() -> io::Error {
    io::Error::other("the log writer has stopped")
}

/// A vote is written before any entry of its term, so a state from a later term proves that the log has lost writes.
fn check_vote_covers_state(journal: &Journal, vote: Option<Vote>, applied: Option<LogId>) -> Result<(), StorageError> {
    let term = vote.map_or(0, |vote| vote.leader_id.term);
    if applied.is_some_and(|applied| applied.leader_id.term > term) {
        let reason = format!("it is truncated: its last term is {term}, but the state has a later term");
        return Err(StorageError::Corrupt { path: journal.path().to_path_buf(), reason });
    }
    Ok(())
}

/// Reads the whole journal, and checks that its entries are consecutive.
fn load(journal: &Journal) -> Result<LogCache, StorageError> {
    let commit_record = read_metadata(journal, COMMITTED)?.unwrap_or_default();
    let mut cache = LogCache::new(read_metadata(journal, VOTE)?, read_metadata(journal, PURGED)?, commit_record);

    let mut failure = None;
    journal.read(cache.first_index(), u64::MAX, &mut |index, bytes| {
        match decode_entry(bytes) {
            Ok(entry) if index == cache.next_index() && entry.log_id.index == index => cache.load(entry),
            Ok(entry) => {
                let reason =
                    format!("found entry {} where entry {} was expected", entry.log_id.index, cache.next_index());
                failure = Some(StorageError::Corrupt { path: journal.path().to_path_buf(), reason });
            }
            Err(error) => failure = Some(StorageError::undecodable(journal.path(), &error)),
        }
        failure.is_none()
    })?;

    match failure {
        Some(error) => Err(error),
        None => Ok(cache),
    }
}

fn read_metadata<T: serde::de::DeserializeOwned>(
    journal: &Journal,
    key: MetadataKey,
) -> Result<Option<T>, StorageError> {
    let decoded = journal.metadata(key).map(|bytes| codec::decode(Format::META, &bytes)).transpose();
    decoded.map_err(|error| StorageError::undecodable(journal.path(), &error))
}

fn decode_entry(bytes: &[u8]) -> Result<LogEntry, codec::CodecError> {
    codec::decode(Format::LOG, bytes)
}

fn read_range(journal: &Journal, start: u64, end: u64, bytes_max: usize) -> Result<Vec<LogEntry>, io::Error> {
    let mut entries: Vec<LogEntry> = Vec::new();
    let mut bytes = 0;
    let mut failure = None;
    journal.read(start, end, &mut |_, encoded| {
        if bytes > bytes_max && !entries.is_empty() {
            return false;
        }
        match decode_entry(encoded) {
            Ok(entry) if entries.last().is_none_or(|last| last.log_id.index + 1 == entry.log_id.index) => {
                bytes += entry_bytes(&entry);
                entries.push(entry);
            }
            Ok(entry) => failure = Some(format!("the log has a gap before entry {}", entry.log_id.index)),
            Err(error) => failure = Some(error.to_string()),
        }
        failure.is_none()
    })?;

    match failure {
        Some(reason) => Err(io::Error::other(reason)),
        None => Ok(entries),
    }
}

/// Always keeps the first entry, so that an oversized entry cannot block replication.
fn truncate_to_bytes(mut entries: Vec<LogEntry>, bytes_max: usize) -> Vec<LogEntry> {
    let mut bytes = 0;
    let fitting = entries.iter().take_while(|entry| {
        bytes += entry_bytes(entry);
        bytes <= bytes_max
    });
    let keep = fitting.count().max(1);
    entries.truncate(keep);
    entries
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&index) => index,
        Bound::Excluded(&index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&index) => index.saturating_add(1),
        Bound::Excluded(&index) => index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
