//! The store itself, and its write path.

use std::{
    collections::{BTreeSet, HashMap},
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use raftq_types::ids::JobId;

use super::{
    Evicted, Run, Stream,
    checksum::Verifier,
    index::Index,
    layout::{self, Segment},
    threads::{Lane, Threads},
    writer::Writer,
};

/// How long a run drops its pieces after a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a failure is reported if nothing has been written since.
const PROBLEM_AGE_MAX: Duration = Duration::from_secs(600);
/// Limits one call of [`Outputs::tidy`], so that a mass deletion delays neither writes nor eviction.
pub(super) const TIDY_JOBS_MAX: u64 = 64;

/// How much output is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The limit for one stream.
    pub stream_bytes: u64,
    /// The limit for all output. `None` means a tenth of the disk, which running commands may exceed.
    pub all_bytes: Option<u64>,
    /// How long output is retained after its last write.
    pub age: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { stream_bytes: 64 << 20, all_bytes: None, age: Duration::from_secs(30 * 24 * 3600) }
    }
}

/// The output on this machine. Async code calls the methods that access the disk through [`Self::run_blocking`].
#[derive(Debug)]
pub struct Outputs {
    root: PathBuf,
    pub(super) limits: Limits,
    /// The write lock. Every change to the files holds it, so a space check stays valid until its write, and no
    /// directory is removed while a file is created in it. Readers do not take it.
    writers: Mutex<HashMap<Run, RunWriter>>,
    /// Never held during disk access.
    index: Mutex<Index>,
    pub(super) verifier: Verifier,
    threads: Threads,
    /// Deleted jobs whose files are still here.
    deleted: Mutex<BTreeSet<JobId>>,
    problem: Mutex<Option<(String, Instant)>>,
    lost_bytes: AtomicU64,
    pub(super) evicted: Mutex<Evicted>,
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
pub struct NotKept {
    pub error: String,
    /// The previous piece was stored.
    pub is_news: bool,
}

#[derive(Debug, Default)]
pub(super) struct RunWriter {
    streams: [Option<Writer>; 2],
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

impl Outputs {
    /// Does not access the disk. Existing files are readable immediately, and [`Self::scan`] adds them to the index.
    pub fn new(root: impl Into<PathBuf>, limits: Limits) -> Self {
        Self {
            root: root.into(),
            limits,
            writers: Mutex::default(),
            index: Mutex::default(),
            verifier: Verifier::default(),
            threads: Threads::default(),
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

    /// Runs `work` on one of the few threads that may wait for the output disk.
    pub async fn run_blocking<T: Send + 'static>(
        self: &Arc<Self>,
        lane: Lane,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let outputs = Arc::clone(self);
        self.threads.run(lane, move || work(&outputs)).await
    }

    /// Stores a piece of a stream that starts at `offset`. Bytes that are already stored are ignored.
    ///
    /// # Errors
    /// The piece cannot be written, or another piece of this run has just failed.
    pub fn put(&self, run: Run, stream: Stream, offset: u64, bytes: &[u8]) -> Result<(), NotKept> {
        let mut writers = self.write_lock();
        // Opened first, so that the write cannot evict earlier parts of its own run.
        self.index().open(run);
        let state = writers.entry(run).or_default();
        if self.limits.stream_bytes == 0 || state.is_deleted {
            self.index().touch(run);
            return Ok(());
        }
        if let Some(failure) = state.failure.as_ref().filter(|failure| Instant::now() < failure.retry_at) {
            return Err(NotKept { error: failure.error.clone(), is_news: false });
        }
        let writer = &mut state.streams[stream as usize];
        let written = match self.write(writer, run, stream, offset, bytes) {
            // An operator deleted the files. A new writer continues after the gap.
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.write(writer, run, stream, offset, bytes),
            written => written,
        };
        let Err(error) = written else {
            state.failure = None;
            self.index().touch(run);
            *lock(&self.problem) = None;
            return Ok(());
        };
        let (kind, error) = (error.kind(), self.describe(&error));
        let failure = WriteFailure { error: error.clone(), kind, retry_at: Instant::now() + RETRY_AFTER };
        let is_news = state.failure.replace(failure).is_none();
        self.report_problem(error.clone());
        Err(NotKept { error, is_news })
    }

    /// Closes a run: adds the checksums to its last segments, and schedules its second copy.
    pub fn end(&self, run: Run) {
        let mut writers = self.write_lock();
        let streams = writers.remove(&run).unwrap_or_default().streams;
        let sealed = streams.into_iter().flatten().map(|mut writer| writer.seal()).fold(Ok(()), io::Result::and);
        if let Err(error) = layout::ignore_missing(sealed).and(self.refresh(run.job)) {
            tracing::warn!(job = run.job.0, %error, "cannot close an output file");
        }
        self.index().close(run);
    }

    /// Each open run, and the time since its last piece was accepted.
    pub fn open_runs(&self) -> Vec<(Run, Duration)> {
        self.index().open_runs()
    }

    /// Each run with files, and whether it is open.
    pub fn runs(&self) -> Vec<(Run, bool)> {
        self.index().runs()
    }

    pub fn run_count(&self) -> usize {
        self.index().run_count()
    }

    /// Deletes the files of a run, unless it is open.
    pub fn remove_run(&self, run: Run) -> io::Result<()> {
        let writers = self.write_lock();
        if writers.contains_key(&run) { Ok(()) } else { self.delete_files(run) }
    }

    /// Schedules the files of a deleted job for [`Self::tidy`]. Does not access the disk.
    pub fn job_is_deleted(&self, job: JobId) {
        let has_files = !self.index().usage_of(job).is_empty();
        if has_files {
            lock(&self.deleted).insert(job);
        }
    }

    /// Deletes the files of a limited number of deleted jobs. Continues after an error, and returns the first one.
    pub fn tidy(&self) -> io::Result<()> {
        let mut removed = Ok(());
        for _ in 0..TIDY_JOBS_MAX {
            let Some(job) = lock(&self.deleted).pop_first() else { break };
            removed = removed.and(self.remove_job(job));
            // The write lock is not fair, so give a waiting write the chance to take it.
            std::thread::yield_now();
        }
        removed
    }

    /// Whether [`Self::tidy`] has more to do.
    pub fn has_deleted_jobs(&self) -> bool {
        !lock(&self.deleted).is_empty()
    }

    /// Why output could not be stored recently.
    pub fn why_not(&self) -> Option<String> {
        lock(&self.problem).as_ref().filter(|(_, at)| at.elapsed() < PROBLEM_AGE_MAX).map(|(error, _)| error.clone())
    }

    /// Counts bytes that are permanently lost.
    pub fn lose(&self, bytes: u64) {
        self.lost_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// The bytes that were lost since the process started.
    pub fn lost_bytes(&self) -> u64 {
        self.lost_bytes.load(Ordering::Relaxed)
    }

    /// The disk space that the output uses.
    pub fn bytes(&self) -> u64 {
        self.index().disk_bytes()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Counts a piece that [`Self::put`] has just rejected as lost, if the store is full and already holds part of the
    /// run. Returns whether it did.
    pub(super) fn drop_if_full(&self, run: Run, stream: Stream, piece: Range<u64>) -> bool {
        let mut writers = self.write_lock();
        let Some(state) = writers.get_mut(&run) else { return false };
        let is_full = state.failure.as_ref().is_some_and(|failure| failure.kind == io::ErrorKind::StorageFull);
        if !is_full || !self.segments(run).is_ok_and(|stored| stored.iter().any(|segment| self.is_usable(segment))) {
            return false;
        }
        let dropped_to = &mut state.dropped_to[stream as usize];
        self.lose(piece.end.saturating_sub(piece.start.max(*dropped_to)));
        *dropped_to = piece.end.max(*dropped_to);
        self.index().touch(run);
        true
    }

    /// The end of the last piece that [`Self::drop_if_full`] dropped from an open stream, or 0.
    pub(super) fn dropped_to(&self, run: Run, stream: Stream) -> u64 {
        self.write_lock().get(&run).map_or(0, |state| state.dropped_to[stream as usize])
    }

    pub(super) fn report_problem(&self, error: String) {
        *lock(&self.problem) = Some((error, Instant::now()));
    }

    pub(super) fn remove_job(&self, job: JobId) -> io::Result<()> {
        let mut writers = self.write_lock();
        for (_, state) in writers.iter_mut().filter(|(run, _)| run.job == job) {
            *state = RunWriter { is_deleted: true, ..RunWriter::default() };
        }
        let directory = self.directory(job);
        let removed = layout::ignore_missing(fs::remove_dir_all(&directory));
        layout::remove_empty_directories(&directory);
        removed.and(self.refresh(job))
    }

    /// Deletes the files of a run. The caller holds the write lock.
    pub(super) fn delete_files(&self, run: Run) -> io::Result<()> {
        let segments = self.segments(run)?;
        let removals = segments.iter().map(|segment| layout::ignore_missing(fs::remove_file(&segment.path)));
        let removed = removals.fold(Ok(()), io::Result::and).and(self.refresh(run.job));
        layout::remove_empty_directories(&self.directory(run.job));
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

    /// The segments of both streams, including corrupt ones.
    pub(super) fn segments(&self, run: Run) -> io::Result<Vec<Segment>> {
        Ok(layout::list(&self.directory(run.job), |name| name.lease == run.lease)?.segments)
    }

    pub(super) fn directory(&self, job: JobId) -> PathBuf {
        layout::job_directory(&self.root, job)
    }

    pub(super) fn write_lock(&self) -> MutexGuard<'_, HashMap<Run, RunWriter>> {
        lock(&self.writers)
    }

    pub(super) fn index(&self) -> MutexGuard<'_, Index> {
        lock(&self.index)
    }

    fn write(&self, slot: &mut Option<Writer>, run: Run, stream: Stream, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let writer = match slot {
            Some(writer) => writer,
            None => slot.insert(self.new_writer(run, stream)?),
        };
        let new_bytes = writer.unwritten(offset, bytes).len() as u64;
        if new_bytes == 0 {
            return Ok(());
        }
        // A check per segment is not enough: many streams can each fill a segment between two checks.
        self.make_room(new_bytes)?;
        let before = writer.disk_bytes();
        if let Err(error) = writer.write(offset, bytes) {
            *slot = None;
            layout::remove_empty_directories(&self.directory(run.job));
            drop(self.refresh(run.job));
            return Err(error);
        }
        self.index().resize(run, before, writer.disk_bytes());
        Ok(())
    }

    fn new_writer(&self, run: Run, stream: Stream) -> io::Result<Writer> {
        let mut existing = self.segments(run)?;
        existing.retain(|segment| segment.name.stream == stream && self.is_usable(segment));
        Ok(Writer::new(self.directory(run.job), run.lease, stream, self.limits.stream_bytes, &existing))
    }

    /// Adds the path to errors from the operating system, which do not include one.
    fn describe(&self, error: &io::Error) -> String {
        match error.raw_os_error() {
            Some(_) => format!("{}: {error}", self.root.display()),
            None => error.to_string(),
        }
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}
