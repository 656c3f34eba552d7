//! The apply thread, which is the only writer of the replicated state.
//!
//! Committed entries are applied in chunks. The rows, position and hash of a chunk are written in one batch, and only
//! then are callers and listeners notified. A panic outside the core means a broken invariant or an unreadable disk.
//! The process then aborts, because a replica that skipped an entry would be worse than none.
//!
//! The commit index is recorded before a chunk is applied, so a restarted node replays everything that it has served.
//! A power failure can still lose the newest commits, until a leader repeats them. That is not acceptable for a change
//! to access control, so the log is synced before any reader can see such a change.
//!
//! Applying small entries on the consensus thread would save a thread wakeup. But the cost of an entry depends on
//! the state and the disk, so no rule can tell in advance that an entry will not delay a heartbeat.

use std::{
    io,
    sync::{Arc, atomic::Ordering},
    thread::JoinHandle,
    time::Instant,
};

use openraft::{EntryPayload, storage::ApplyResponder};
use raftq_common::os::abort_on_panic::AbortOnPanic;
use raftq_core::rows::batches::GroupChange;
use raftq_types::{
    applied::Effect,
    codec::{self, Format},
    command::{QueueEntry, panic_record::ApplyUnits},
    feature_level::FeatureLevel,
    ids::Index,
    limits::ENTRY_BYTES,
};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::Xxh3Default;

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    log::store::LogStore,
    stall_meter::StallMeter,
    state::{
        finish_cache::CachedRows,
        panic_recovery::{RecoveryPolicy, RetryableApply, SkippedUnits},
        replica::{AppliedBatch, AppliedEntry, AppliedPosition, CurrentState, MarkedRows, Replica, StateSummary},
        rows::{ARCHIVED, ENDED, put_changes, with_rows},
    },
    storage::{Batch, StorageError},
    types::{EntryBody, EntryResponses, LogEntry, TypeConfig, entry_disk_bytes},
};

/// The capacity of the task queue. openraft submits one chunk at a time.
const TASKS_MAX: usize = 4;
const ABORT_MESSAGE: &str = "cannot apply the log; exiting with the data preserved";

/// An entry as openraft passes it. Only an entry that this node has proposed has a responder.
pub type ApplyItem = (LogEntry, Option<ApplyResponder<TypeConfig>>);

/// A task for the apply thread. Nothing else changes the state while a task runs.
enum ApplyTask {
    /// Applies a chunk of entries.
    Apply {
        items: Vec<ApplyItem>,
        ack: oneshot::Sender<Result<(), io::Error>>,
    },
    /// Replaces the whole state.
    Replace {
        current: Box<CurrentState>,
        ack: oneshot::Sender<()>,
    },
    Shutdown,
}

/// Sends entries to the apply thread. Clones share the thread.
#[derive(Clone)]
pub struct Applier {
    tasks: mpsc::Sender<ApplyTask>,
    worker: Arc<ApplyWorker>,
}

/// Owns the thread.
pub struct ApplyThread {
    thread: JoinHandle<()>,
    tasks: mpsc::Sender<ApplyTask>,
}

struct ApplyWorker {
    replica: Arc<Replica>,
    log: Option<LogStore>,
    node: u64,
    recovery: RecoveryPolicy,
    fatal_error: FatalErrorSlot,
    stall_meter: StallMeter,
}

/// Entries that are to be applied.
struct EntryChunk<'a> {
    worker: &'a ApplyWorker,
    items: &'a [ApplyItem],
}

/// The results of applying entries.
#[derive(Default)]
struct ApplyResults {
    /// The number of applied entries of any kind.
    count: usize,
    /// The responses for entries that have waiting callers.
    responses: Vec<EntryResponses>,
    /// The effects of the entries that contained requests.
    entries: Vec<AppliedEntry>,
    group_changes: Vec<GroupChange>,
    /// The space that the entries take in the log.
    bytes: u64,
}

impl Applier {
    /// `log` is the log that a restart would replay into this replica. A temporary replica has none.
    pub fn start(
        replica: Arc<Replica>,
        log: Option<LogStore>,
        node: u64,
        recovery: RecoveryPolicy,
        fatal_error: FatalErrorSlot,
    ) -> io::Result<(Self, ApplyThread)> {
        let (tasks, receiver) = mpsc::channel(TASKS_MAX);
        let worker =
            Arc::new(ApplyWorker { replica, log, node, recovery, fatal_error, stall_meter: StallMeter::default() });
        let applier = Self { tasks: tasks.clone(), worker: Arc::clone(&worker) };

        let thread = std::thread::Builder::new().name("raft-apply".to_owned()).spawn(move || worker.run(receiver))?;
        Ok((applier, ApplyThread { thread, tasks }))
    }

    pub async fn apply(&self, items: Vec<ApplyItem>) -> Result<(), io::Error> {
        self.submit(items).await?.await
    }

    /// Starts to apply a chunk, and returns a future for the result. The thread wakes nobody for that result unless the
    /// future has been polled.
    pub async fn submit(&self, items: Vec<ApplyItem>) -> io::Result<impl Future<Output = io::Result<()>> + use<>> {
        let (ack, receiver) = oneshot::channel();
        self.tasks.send(ApplyTask::Apply { items, ack }).await.map_err(|_| thread_stopped_error())?;
        Ok(async { receiver.await.map_err(|_| thread_stopped_error())? })
    }

    pub async fn replace(&self, current: CurrentState) -> Result<(), io::Error> {
        let (ack, receiver) = oneshot::channel();
        let task = ApplyTask::Replace { current: Box::new(current), ack };
        self.tasks.send(task).await.map_err(|_| thread_stopped_error())?;
        receiver.await.map_err(|_| thread_stopped_error())
    }

    /// Measures whether apply is stalled. A leader that takes seconds to apply a chunk should transfer leadership.
    pub fn stall_meter(&self) -> &StallMeter {
        &self.worker.stall_meter
    }
}

fn thread_stopped_error() -> io::Error {
    io::Error::other("the apply thread has stopped")
}

impl ApplyThread {
    pub fn join(self) {
        // This blocks while the channel is full. The thread keeps draining the channel until it receives `Shutdown`.
        drop(self.tasks.blocking_send(ApplyTask::Shutdown));
        drop(self.tasks);
        if self.thread.join().is_err() {
            tracing::error!("the apply thread panicked");
        }
    }
}

/// Exits the process immediately, because the state contains a partially applied entry that no reader may see. The exit
/// codes match the codes of an orderly stop.
fn exit_process(reason: &FatalError) -> ! {
    raftq_common::os::stderr::write_last_line(&reason.to_string());
    let code = if matches!(reason, FatalError::Corrupt(_)) { 2 } else { 1 };
    // SAFETY: `_exit` has no preconditions. Destructors must not run, because other threads are still running.
    unsafe { libc::_exit(code) }
}

impl ApplyWorker {
    fn run(&self, mut tasks: mpsc::Receiver<ApplyTask>) {
        let _guard = AbortOnPanic(ABORT_MESSAGE);
        while let Some(task) = tasks.blocking_recv() {
            self.stall_meter.begin();
            // The state changes even if the caller no longer waits for the result.
            match task {
                ApplyTask::Apply { items, ack } => drop(ack.send(self.apply(items).map_err(io::Error::from))),
                ApplyTask::Replace { current, ack } => {
                    self.replace(*current);
                    _ = ack.send(());
                }
                ApplyTask::Shutdown => tasks.close(),
            }
            self.stall_meter.end();
        }
    }

    fn replace(&self, current: CurrentState) {
        let summary = current.summary();
        self.replica.replace(current).store.supersede();
        self.replica.bytes_since_snapshot.store(0, Ordering::Relaxed);

        let index = summary.index;
        self.replica.set_summary(summary);
        self.replica.publish_batch(AppliedBatch { index, skipped: true, ..AppliedBatch::default() });
    }

    fn apply(&self, items: Vec<ApplyItem>) -> Result<(), StorageError> {
        // The commit is recorded first, so that a restart replays everything that a reader may have seen.
        self.with_log(LogStore::record_commit)?;
        let (results, summary) = self.apply_under_lock(&items)?;

        // The lock is free again, so the tasks that this wakes can read the state at once.
        self.publish(items, results, summary);
        Ok(())
    }

    /// Applies and stores a chunk. Readers see either all of it or none of it.
    fn apply_under_lock(&self, items: &[ApplyItem]) -> Result<(ApplyResults, StateSummary), StorageError> {
        // The guard is declared after the lock, so a panic aborts before unwinding releases the lock. No reader sees a
        // partly applied entry or a poisoned lock.
        let mut current = self.replica.current_mut();
        let _guard = AbortOnPanic(ABORT_MESSAGE);

        let started_at = Instant::now();
        let mut results = ApplyResults::default();
        while results.count < items.len() {
            let remaining = EntryChunk { worker: self, items: &items[results.count..] };
            results.append(self.apply_to_mark(&mut current, &remaining)?);
        }

        self.replica.apply_micros_since_snapshot.fetch_add(started_at.elapsed().as_micros() as u64, Ordering::Relaxed);
        Ok((results, current.summary()))
    }

    /// Responds to the callers and notifies the listeners.
    fn publish(&self, items: Vec<ApplyItem>, results: ApplyResults, summary: StateSummary) {
        self.replica.bytes_since_snapshot.fetch_add(results.bytes, Ordering::Relaxed);

        // The applied index advances first, so that a caller who has a response also finds its index applied.
        self.replica.set_summary(summary);
        let responders = items.into_iter().filter_map(|(_, responder)| responder);
        responders.zip(results.responses).for_each(|(responder, responses)| responder.send(responses));

        let ApplyResults { entries, group_changes, .. } = results;
        self.replica.publish_batch(AppliedBatch { index: summary.index, entries, group_changes, skipped: false });
    }

    /// Applies and stores the entries up to the next hash mark, or until their rows are large.
    fn apply_to_mark(
        &self,
        current: &mut CurrentState,
        entries: &EntryChunk<'_>,
    ) -> Result<ApplyResults, StorageError> {
        let old_level = current.applied.feature_level;
        let applied = self.recovery.apply(current, self.replica.supported_level, entries);
        // If the state cannot be reloaded, readers would wait for it forever and prevent a graceful shutdown.
        let (results, skipped) = applied.unwrap_or_else(|error| exit_process(&FatalError::from_storage_error(&error)));
        let mut results = results?;

        // A power failure must not bring back a token whose revocation a reader has already seen.
        if results.changes_access() {
            self.with_log(LogStore::sync_commit)?;
        }
        self.write_changes(current, &mut results)?;

        if current.applied.feature_level > old_level {
            // From now on, an older version must reject this data directory as soon as it opens the state.
            self.stop_on_error(current.store.flush())?;
        }
        if let Some(last) = skipped.last() {
            // A restart must not replay this entry, because a later version might apply the piece that was skipped.
            self.stop_on_error(current.store.flush())?;
            self.replica.last_skipped_index.store(last, Ordering::Relaxed);
        }

        self.pin_at_mark(current);
        Ok(results)
    }

    /// Pins the rows at a hash mark, so that the members can compare them.
    fn pin_at_mark(&self, current: &CurrentState) {
        if current.applied.is_hash_mark() {
            let rows = Arc::new(current.store.pin());
            self.replica.set_rows_at_mark(Some(MarkedRows { index: current.applied.index(), rows }));
        }
    }

    /// Writes the rows that the entries have changed, in one batch.
    fn write_changes(&self, current: &mut CurrentState, results: &mut ApplyResults) -> Result<(), StorageError> {
        let changes = current.state.take_changes();
        results.group_changes.extend(changes.group_changes());

        // Only a leader has callers that are waiting for responses.
        if results.responses.is_empty() {
            current.spec_cache.clear();
        } else {
            current.spec_cache.update(&changes);
        }

        let mut batch = Batch::with_capacity(changes.rows.len() + 1);
        self.stop_on_error(put_changes(&changes, &current.store, &mut batch))?;
        self.replica.deleted_since_snapshot.fetch_add(batch.count_deleted_keys(&[ENDED, ARCHIVED]), Ordering::Relaxed);

        // The position is in the same batch as the rows, so a restart resumes exactly where the stored rows end.
        current.applied.write_to(&mut batch);
        self.stop_on_error(current.store.write(batch))?;
        current.finish_cache.update(&changes);
        if !changes.dropped_jobs.is_empty() {
            self.replica.record_deleted_jobs(changes.dropped_jobs.iter().copied(), current.store.write_position());
        }
        Ok(())
    }

    fn with_log(&self, write: fn(&LogStore) -> Result<(), StorageError>) -> Result<(), StorageError> {
        self.stop_on_error(self.log.as_ref().map_or(Ok(()), write))
    }

    /// Stops the node if the disk has failed.
    fn stop_on_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.inspect_err(|error| self.fatal_error.set(FatalError::from_storage_error(error)))
    }

    fn apply_entry(
        &self,
        current: &mut CurrentState,
        entry: &LogEntry,
        skipped: &SkippedUnits,
        results: &mut ApplyResults,
    ) -> Result<EntryResponses, StorageError> {
        let index = entry.log_id.index;
        // The position advances first, because panic recovery reads it to find the entry that failed.
        current.applied.log_id = Some(entry.log_id);

        match &entry.payload {
            EntryPayload::Blank => Ok(EntryResponses::default()),
            EntryPayload::Membership(membership) => {
                current.applied.change_members(entry.log_id, membership.clone());
                Ok(EntryResponses::default())
            }
            EntryPayload::Normal(payload) => {
                let body =
                    payload.take_body().map_err(|error| StorageError::undecodable(current.store.path(), &error))?;
                let responses = self.apply_body(current, index, body, skipped, results)?;
                current.applied.hash = next_hash(current.applied.hash, index, payload.bytes(), &responses);
                Ok(responses)
            }
        }
    }

    /// Applies one of raftq's own entries. Only a queue entry has responses.
    fn apply_body(
        &self,
        current: &mut CurrentState,
        index: u64,
        body: EntryBody,
        skipped: &SkippedUnits,
        results: &mut ApplyResults,
    ) -> Result<EntryResponses, StorageError> {
        match body {
            EntryBody::Queue(entry) => {
                self.recovery.delay_for_tests(&entry);
                let units = self.recovery.units_for_entry(skipped, index);
                return Ok(apply_queue_entry(current, index, &entry, units, results));
            }
            EntryBody::HashMark => current.applied.mark = Some((index, current.applied.hash)),
            EntryBody::HashVerdict { mark, hashes } => self.check_hash(&current.applied, mark, &hashes),
            EntryBody::FeatureLevel(level) => self.raise_feature_level(current, level)?,
            EntryBody::Version(version) => self.set_common_version(current, version),
        }
        Ok(EntryResponses::default())
    }

    fn set_common_version(&self, current: &mut CurrentState, version: Option<Box<str>>) {
        match &version {
            Some(version) => tracing::info!(version, "all members run the same version"),
            None => tracing::info!("the members run different versions"),
        }
        self.replica.set_common_version(version.clone());
        current.state.set_version(version);
    }

    /// Activates a feature level. A node that does not support the level cannot interpret later entries, so it stops.
    fn raise_feature_level(&self, current: &mut CurrentState, level: FeatureLevel) -> Result<(), StorageError> {
        let supported_level = self.replica.supported_level;
        if level > supported_level {
            self.fatal_error.set(FatalError::NewerLevel { level, knows: supported_level });
            let what = format!("feature level {level}; this version supports up to {supported_level}");
            return Err(StorageError::NewerFormat { path: current.store.path().to_path_buf(), what });
        }

        current.applied.feature_level = current.applied.feature_level.max(level);
        current.state.set_level(current.applied.feature_level);
        tracing::info!(%level, "feature level raised");
        Ok(())
    }

    /// Stops this node if most members agree on a state hash that is not its own (docs/about/guarantees.md, P9).
    fn check_hash(&self, applied: &AppliedPosition, mark: u64, hashes: &[(u64, u128)]) {
        let Some((_, own_hash)) = applied.mark.filter(|&(index, _)| index == mark) else { return };
        let count_of = |hash: u128| hashes.iter().filter(|&&(_, other)| other == hash).count();
        let Some((count, most_common_hash)) = hashes.iter().map(|&(_, hash)| (count_of(hash), hash)).max() else {
            return;
        };

        if count * 2 <= hashes.len() {
            // Nothing shows which members are wrong, so none of them stops.
            tracing::error!(index = mark, node = self.node, "the members' states differ and no majority agrees");
        } else if most_common_hash != own_hash {
            self.fatal_error.set(FatalError::Diverged { index: mark });
        }
    }
}

impl ApplyResults {
    fn changes_access(&self) -> bool {
        self.entries.iter().flat_map(|entry| &entry.effects).any(|effect| matches!(effect, Effect::AccessChanged))
    }

    fn append(&mut self, next: Self) {
        self.count += next.count;
        self.bytes += next.bytes;
        self.responses.extend(next.responses);
        self.entries.extend(next.entries);
        self.group_changes.extend(next.group_changes);
    }
}

impl RetryableApply for EntryChunk<'_> {
    type Output = Result<ApplyResults, StorageError>;

    fn apply(&self, current: &mut CurrentState, skipped: &SkippedUnits) -> Self::Output {
        // This restarts the meter if `on_panic` has stopped it.
        self.worker.stall_meter.begin();

        let mut results = ApplyResults::default();
        let mut row_bytes = 0;
        for (entry, responder) in self.items {
            let responses = self.worker.apply_entry(current, entry, skipped, &mut results)?;
            results.bytes += entry_disk_bytes(entry);
            results.count += 1;
            if responder.is_some() {
                results.responses.push(responses);
            }

            // Members divide the log into different chunks, but must all pin their rows at exactly this entry.
            if current.applied.is_hash_mark() {
                break;
            }

            // Changed rows stay in memory until they are stored, and a small entry can write large rows.
            if results.entries.last().is_some_and(|applied| applied.index == entry.log_id.index) {
                row_bytes += current.state.last_entry_cost().bytes;
            }
            if row_bytes >= ENTRY_BYTES {
                break;
            }
        }
        Ok(results)
    }

    fn on_panic(&self, index: u64) -> Option<QueueEntry> {
        // Reloading the state is slow on every member, so it must not be measured as a stall.
        self.worker.stall_meter.end();

        let (entry, _) = self.items.iter().find(|(entry, _)| entry.log_id.index == index)?;
        let EntryPayload::Normal(payload) = &entry.payload else { return None };
        match payload.take_body() {
            Ok(EntryBody::Queue(requests)) => Some(requests),
            _ => None,
        }
    }
}

fn apply_queue_entry(
    current: &mut CurrentState,
    index: u64,
    entry: &QueueEntry,
    units: ApplyUnits,
    results: &mut ApplyResults,
) -> EntryResponses {
    let applied = with_rows(&current.store, |stored| {
        let rows = CachedRows { cache: &current.finish_cache, stored };
        current.state.apply_units(&rows, Index(index), entry, units)
    });
    let applied = applied.unwrap_or_else(|error| exit_process(&FatalError::from_storage_error(&error)));
    assert_eq!(applied.answers.len(), entry.requests.len(), "apply answers every request once");

    current.applied.clocks = entry.clocks;
    results.entries.push(AppliedEntry {
        index,
        clocks: entry.clocks,
        effects: applied.effects,
        activity: applied.activity,
    });
    EntryResponses(applied.answers)
}

/// Computes the state hash after an entry, from the previous hash, the entry and its responses.
pub(crate) fn next_hash(hash: u128, index: u64, payload: &[u8], responses: &EntryResponses) -> u128 {
    let mut hasher = Xxh3Default::new();
    hasher.update(&hash.to_le_bytes());
    hasher.update(&index.to_le_bytes());
    hasher.update(payload);
    hasher.update(&codec::encode(Format::ANSWERS, responses));
    hasher.digest128()
}
