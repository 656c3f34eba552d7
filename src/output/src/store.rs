//! The store itself, and its write path.

use std::{
    collections::{BTreeSet, HashMap},
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use raftq_common::sync::Mutex;
use raftq_types::ids::JobId;

use super::{
    AttemptId, EvictionStats, Stream,
    checksum::{CACHED_SEGMENT_BYTES, SegmentVerifier},
    index::{ENTRY_BYTES, OutputIndex},
    layout::{self, Segment},
    threads::{IoClass, IoLimiter},
    writer::StreamWriter,
};

/// How long an attempt drops its pieces after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a failure is reported if nothing has been written since.
const PROBLEM_AGE_MAX: Duration = Duration::from_secs(600);
/// Limits one call of [`OutputStore::clean_up_deleted_jobs`], so that a mass deletion delays neither writes nor
/// eviction.
pub(super) const CLEANUP_JOBS_MAX: u64 = 64;

/// How much output is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    /// The limit for one stream.
    pub stream_bytes: u64,
    /// The limit for all output. `None` means a tenth of the disk, which running commands may exceed.
    pub all_bytes: Option<u64>,
}

impl Default for OutputLimits {
    fn default() -> Self {
        Self { stream_bytes: 64 << 20, all_bytes: None }
    }
}

/// The output on this machine. Async code calls the methods that access the disk through [`Self::run_blocking`].
#[derive(Debug)]
pub struct OutputStore {
    root: PathBuf,
    pub(super) limits: OutputLimits,
    /// The write lock. Every change to the files holds it, so a space check stays valid until its write, and no
    /// directory is removed while a file is created in it. Readers do not take it.
    writers: Mutex<HashMap<AttemptId, AttemptWriter>>,
    /// Never held during disk access.
    index: Mutex<OutputIndex>,
    pub(super) verifier: SegmentVerifier,
    threads: IoLimiter,
    /// Deleted jobs whose files are still here.
    deleted: Mutex<BTreeSet<JobId>>,
    problem: Mutex<Option<(String, Instant)>>,
    lost_bytes: AtomicU64,
    pub(super) evicted: Mutex<EvictionStats>,
    /// Bytes that writes have evicted and not used yet.
    pub(super) credit: AtomicU64,
    pub(super) is_scanned: AtomicBool,
    pub(super) is_sweep_requested: AtomicBool,
    /// The leaving member of an unfinished audit, and when that audit was last requested.
    pub(super) audit: Arc<tokio::sync::Mutex<Option<(u64, Instant)>>>,
    /// When a copy to each member failed.
    pub(super) failed_targets: Mutex<HashMap<u64, Instant>>,
    pub(super) replication: tokio::sync::Mutex<()>,
}

/// Why a piece was not stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct StoreError {
    pub error: String,
    /// The previous piece was stored.
    pub is_news: bool,
}

#[derive(Debug, Default)]
pub(super) struct AttemptWriter {
    streams: [Option<StreamWriter>; 2],
    failure: Option<WriteFailure>,
    /// For each stream, the end of the last piece that was acknowledged but not stored.
    dropped_to: [u64; 2],
    /// The job was deleted while its last pieces were in transit.
    is_deleted: bool,
}

#[derive(Debug)]
struct WriteFailure {
    error: String,
    kind: io::ErrorKind,
    retry_at: Instant,
}

impl OutputStore {
    /// Does not access the disk. Existing files are readable immediately, and [`Self::scan`] adds them to the index.
    pub fn new(root: impl Into<PathBuf>, limits: OutputLimits) -> Self {
        Self {
            root: root.into(),
            limits,
            writers: Mutex::default(),
            index: Mutex::default(),
            verifier: SegmentVerifier::default(),
            threads: IoLimiter::default(),
            deleted: Mutex::default(),
            problem: Mutex::default(),
            lost_bytes: AtomicU64::new(0),
            evicted: Mutex::default(),
            credit: AtomicU64::new(0),
            is_scanned: AtomicBool::new(false),
            is_sweep_requested: AtomicBool::new(false),
            audit: Arc::default(),
            failed_targets: Mutex::default(),
            replication: tokio::sync::Mutex::default(),
        }
    }

    /// Bounds the memory of the index and of the cached checksums. No file is deleted for it.
    pub fn limit_memory(&self, bytes: usize) {
        self.index().set_entries_max(bytes / 8 * 7 / ENTRY_BYTES);
        self.verifier.set_cached_max(bytes / 8 / CACHED_SEGMENT_BYTES);
    }

    /// Runs `work` on one of the few threads that may wait for the output disk.
    pub async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        lane: IoClass,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let outputs = Arc::clone(self);
        self.threads.run(lane, move || work(&outputs)).await
    }

    /// Stores a piece of a stream that starts at `offset`. Bytes that are already stored are ignored.
    ///
    /// # Errors
    /// The piece cannot be written, or another piece of this attempt has just failed.
    pub fn put(&self, attempt: AttemptId, stream: Stream, offset: u64, bytes: &[u8]) -> Result<(), StoreError> {
        let mut writers = self.write_lock();
        if !writers.contains_key(&attempt) {
            // If the directory is unreadable, the write reports it.
            drop(self.load_job(attempt.job));
        }
        // Opened first, so that the write cannot evict earlier parts of its own attempt.
        self.index().open(attempt);
        let state = writers.entry(attempt).or_default();

        if self.limits.stream_bytes == 0 || state.is_deleted {
            self.index().touch(attempt);
            return Ok(());
        }
        if let Some(failure) = state.failure.as_ref().filter(|failure| Instant::now() < failure.retry_at) {
            return Err(StoreError { error: failure.error.clone(), is_news: false });
        }

        let writer = &mut state.streams[stream as usize];
        let written = match self.write(writer, attempt, stream, offset, bytes) {
            // An operator deleted the files. A new writer continues after the gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.write(writer, attempt, stream, offset, bytes),
            written => written,
        };
        let Err(error) = written else {
            state.failure = None;
            self.index().touch(attempt);
            *self.problem.lock() = None;
            return Ok(());
        };

        let kind = error.kind();
        let error = self.add_path_to_error(&error);
        let failure = WriteFailure { error: error.clone(), kind, retry_at: Instant::now() + RETRY_AFTER };
        let is_news = state.failure.replace(failure).is_none();
        self.report_problem(error.clone());
        Err(StoreError { error, is_news })
    }

    /// Closes an attempt: adds the checksums to its last segments, and schedules its second copy.
    pub fn close_attempt(&self, attempt: AttemptId) {
        let mut writers = self.write_lock();
        let streams = writers.remove(&attempt).unwrap_or_default().streams;
        let sealed = streams.into_iter().flatten().map(|mut writer| writer.seal()).fold(Ok(()), io::Result::and);
        if let Err(error) = layout::ignore_missing(sealed).and(self.refresh(attempt.job)) {
            tracing::warn!(job = attempt.job.0, %error, "cannot close an output file");
        }
        self.index().close(attempt);
    }

    /// Each open attempt, and the time since its last piece was accepted.
    pub fn open_attempts(&self) -> Vec<(AttemptId, Duration)> {
        self.index().open_attempts()
    }

    /// Each attempt with files, and whether it is open. After [`Self::limit_memory`], closed attempts can be missing.
    pub fn attempts(&self) -> Vec<(AttemptId, bool)> {
        self.index().attempts()
    }

    pub fn attempt_count(&self) -> usize {
        self.index().attempt_count()
    }

    /// Deletes the files of an attempt, unless it is open.
    pub fn remove_attempt(&self, attempt: AttemptId) -> io::Result<()> {
        let writers = self.write_lock();
        if writers.contains_key(&attempt) { Ok(()) } else { self.delete_files(attempt) }
    }

    /// Schedules the files of a deleted job for [`Self::clean_up_deleted_jobs`]. Does not access the disk.
    pub fn schedule_job_cleanup(&self, job: JobId) {
        let index = self.index();
        if index.usage_of(job).is_empty() && !index.is_summarized(job) {
            return;
        }

        let mut deleted = self.deleted.lock();
        if index.entries_max().is_some_and(|entries_max| deleted.len() >= entries_max) {
            self.request_sweep();
        } else {
            deleted.insert(job);
        }
    }

    /// Deletes the files of a limited number of deleted jobs. Continues after an error, and returns the first one.
    pub fn clean_up_deleted_jobs(&self) -> io::Result<()> {
        let mut removed = Ok(());
        for _ in 0..CLEANUP_JOBS_MAX {
            let Some(job) = self.deleted.lock().pop_first() else { break };
            removed = removed.and(self.remove_job(job));
        }
        removed
    }

    /// Deletes the files of a deleted job, and discards the pieces that are still in transit.
    pub fn remove_job(&self, job: JobId) -> io::Result<()> {
        // The write lock is not fair, so a series of removals gives a waiting write the chance to take it.
        std::thread::yield_now();
        let mut writers = self.write_lock();
        for (_, state) in writers.iter_mut().filter(|(attempt, _)| attempt.job == job) {
            *state = AttemptWriter { is_deleted: true, ..AttemptWriter::default() };
        }

        let loaded = self.load_job(job);
        let directory = self.directory(job);
        let removed = layout::ignore_missing(fs::remove_dir_all(&directory));
        layout::remove_empty_directories(&directory);
        loaded.and(removed).and(self.refresh(job))
    }

    /// Whether [`Self::clean_up_deleted_jobs`] has more to do.
    pub fn has_deleted_jobs(&self) -> bool {
        !self.deleted.lock().is_empty()
    }

    /// Why output could not be stored recently.
    pub fn recent_problem(&self) -> Option<String> {
        self.problem.lock().as_ref().filter(|(_, at)| at.elapsed() < PROBLEM_AGE_MAX).map(|(error, _)| error.clone())
    }

    /// Counts bytes that are permanently lost.
    pub fn record_lost_bytes(&self, bytes: u64) {
        self.lost_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The bytes that were lost since the process started.
    pub fn lost_bytes(&self) -> u64 {
        self.lost_bytes.load(Ordering::Relaxed)
    }

    /// The disk space that the output uses.
    pub fn disk_bytes(&self) -> u64 {
        self.index().disk_bytes()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Counts a piece that [`Self::put`] has just rejected as lost, if the store is full and already holds part of the
    /// attempt. Returns whether it did.
    pub(super) fn drop_if_full(&self, attempt: AttemptId, stream: Stream, chunk: Range<u64>) -> bool {
        let mut writers = self.write_lock();
        let Some(state) = writers.get_mut(&attempt) else { return false };
        let is_full = state.failure.as_ref().is_some_and(|failure| failure.kind == io::ErrorKind::StorageFull);
        if !is_full || !self.segments(attempt).is_ok_and(|stored| stored.iter().any(|segment| self.is_usable(segment)))
        {
            return false;
        }
        let dropped_to = &mut state.dropped_to[stream as usize];
        self.record_lost_bytes(chunk.end.saturating_sub(chunk.start.max(*dropped_to)));
        *dropped_to = chunk.end.max(*dropped_to);
        self.index().touch(attempt);
        true
    }

    /// The end of the last piece that [`Self::drop_if_full`] dropped from an open stream, or 0.
    pub(super) fn dropped_end_offset(&self, attempt: AttemptId, stream: Stream) -> u64 {
        self.write_lock().get(&attempt).map_or(0, |state| state.dropped_to[stream as usize])
    }

    pub(super) fn report_problem(&self, error: String) {
        *self.problem.lock() = Some((error, Instant::now()));
    }

    /// Deletes the files of an attempt. The caller holds the write lock.
    pub(super) fn delete_files(&self, attempt: AttemptId) -> io::Result<()> {
        self.load_job(attempt.job)?;
        let segments = self.segments(attempt)?;
        let removals = segments.iter().map(|segment| layout::ignore_missing(fs::remove_file(&segment.path)));
        let removed = removals.fold(Ok(()), io::Result::and).and(self.refresh(attempt.job));
        layout::remove_empty_directories(&self.directory(attempt.job));
        removed
    }

    /// Updates the index from a job's directory, and removes obsolete marker files. The caller holds the write lock.
    pub(super) fn refresh(&self, job: JobId) -> io::Result<()> {
        let directory = self.directory(job);
        let listing = layout::list(&directory, |_| true)?;
        for marker in &listing.markers {
            // Nothing reads markers, so one that remains is harmless.
            drop(fs::remove_file(marker));
        }
        let usage = listing.usage(&directory);
        self.index().set_usage(job, &usage);
        Ok(())
    }

    /// Loads the attempts of a job. This must precede a change in their size, because a summary cannot tell the old
    /// size. The caller holds the write lock.
    pub(super) fn load_job(&self, job: JobId) -> io::Result<()> {
        let is_summarized = self.index().is_summarized(job);
        if is_summarized { self.refresh(job) } else { Ok(()) }
    }

    /// The segments of both streams, including corrupt ones.
    pub(super) fn segments(&self, attempt: AttemptId) -> io::Result<Vec<Segment>> {
        Ok(layout::list(&self.directory(attempt.job), |name| name.lease == attempt.lease)?.segments)
    }

    pub(super) fn directory(&self, job: JobId) -> PathBuf {
        layout::job_directory(&self.root, job)
    }

    pub(super) fn write_lock(&self) -> MutexGuard<'_, HashMap<AttemptId, AttemptWriter>> {
        self.writers.lock()
    }

    pub(super) fn index(&self) -> MutexGuard<'_, OutputIndex> {
        self.index.lock()
    }

    fn write(
        &self,
        slot: &mut Option<StreamWriter>,
        attempt: AttemptId,
        stream: Stream,
        offset: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        let writer = match slot {
            Some(writer) => writer,
            None => slot.insert(self.new_writer(attempt, stream)?),
        };
        let new_bytes = writer.unwritten(offset, bytes).len() as u64;
        if new_bytes == 0 {
            return Ok(());
        }

        // A check per segment is not enough: many streams can each fill a segment between two checks.
        self.evict_for_write(new_bytes)?;

        let before = writer.disk_bytes();
        if let Err(error) = writer.write(offset, bytes) {
            *slot = None;
            layout::remove_empty_directories(&self.directory(attempt.job));
            drop(self.refresh(attempt.job));
            return Err(error);
        }
        self.index().resize(attempt, before, writer.disk_bytes());
        Ok(())
    }

    fn new_writer(&self, attempt: AttemptId, stream: Stream) -> io::Result<StreamWriter> {
        let mut existing = self.segments(attempt)?;
        existing.retain(|segment| segment.name.stream == stream && self.is_usable(segment));
        Ok(StreamWriter::new(self.directory(attempt.job), attempt.lease, stream, self.limits.stream_bytes, &existing))
    }

    /// Adds the path to errors from the operating system, which do not include one.
    fn add_path_to_error(&self, error: &io::Error) -> String {
        match error.raw_os_error() {
            Some(_) => format!("{}: {error}", self.root.display()),
            None => error.to_string(),
        }
    }
}
