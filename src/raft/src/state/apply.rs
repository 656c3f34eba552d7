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
//! Applying small entries on the consensus thread would save two thread wakeups. But the cost of an entry depends on
//! the state and the disk, so no rule can tell in advance that an entry will not delay a heartbeat.

use std::{
    io::{self, Write},
    sync::{Arc, atomic::Ordering},
    thread::JoinHandle,
    time::Instant,
};

use openraft::{EntryPayload, storage::ApplyResponder};
use raftq_common::os::abort_on_panic::AbortOnPanic;
use raftq_types::{
    applied::Effect,
    codec::{self, Format},
    command::{QueueEntry, panic_record::ApplyUnits},
    feature_level::FeatureLevel,
    ids::Index,
};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    log::store::LogStore,
    stall_meter::StallMeter,
    state::{
        panic_recovery::{RecoveryPolicy, RetryableApply, SkippedUnits},
        replica::{AppliedBatch, AppliedEntry, AppliedPosition, CurrentState, Replica, StateSummary},
        rows::{ARCHIVED, ENDED, put_changes, with_rows},
    },
    storage::{Batch, StorageError},
    types::{EntryBody, EntryResponses, LogEntry, TypeConfig, entry_disk_bytes},
};

/// The capacity of the task queue. openraft submits one chunk at a time.
const TASKS_MAX: usize = 4;

pub type ApplyItem = (LogEntry, Option<ApplyResponder<TypeConfig>>);

/// A task for the apply thread. Nothing else changes the state while a task runs.
enum ApplyTask {
    /// Applies a chunk of entries.
    Apply {
        items: Vec<ApplyItem>,
        done: oneshot::Sender<Result<(), io::Error>>,
    },
    /// Replaces the whole state.
    Replace {
        current: Box<CurrentState>,
        done: oneshot::Sender<()>,
    },
    Shutdown,
}

/// Sends entries to the apply thread. Clones share the thread.
#[derive(Clone)]
pub struct Applier {
    tasks: mpsc::Sender<ApplyTask>,
    work: Arc<ApplyWorker>,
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
    program: RecoveryPolicy,
    stop: FatalErrorSlot,
    pace: StallMeter,
}

/// Entries that are to be applied.
struct EntryBatch<'a> {
    work: &'a ApplyWorker,
    items: &'a [ApplyItem],
}

/// The results of applying entries.
#[derive(Default)]
struct ApplyResults {
    count: usize,
    /// The responses for entries that have waiting callers.
    answers: Vec<EntryResponses>,
    entries: Vec<AppliedEntry>,
    bytes: u64,
}

impl Applier {
    /// `log` is the log that a restart would replay into this replica. A temporary replica has none.
    pub fn start(
        replica: Arc<Replica>,
        log: Option<LogStore>,
        node: u64,
        program: RecoveryPolicy,
        stop: FatalErrorSlot,
    ) -> io::Result<(Self, ApplyThread)> {
        let (tasks, waiting) = mpsc::channel(TASKS_MAX);
        let work = Arc::new(ApplyWorker { replica, log, node, program, stop, pace: StallMeter::default() });
        let (here, there) = (Arc::clone(&work), work);
        let thread = std::thread::Builder::new().name("raft-apply".to_owned()).spawn(move || there.run(waiting))?;
        Ok((Self { tasks: tasks.clone(), work: here }, ApplyThread { thread, tasks }))
    }

    pub async fn apply(&self, items: Vec<ApplyItem>) -> Result<(), io::Error> {
        let (done, waiting) = oneshot::channel();
        self.tasks.send(ApplyTask::Apply { items, done }).await.map_err(|_| thread_stopped_error())?;
        waiting.await.map_err(|_| thread_stopped_error())?
    }

    pub async fn replace(&self, current: CurrentState) -> Result<(), io::Error> {
        let (done, waiting) = oneshot::channel();
        self.tasks
            .send(ApplyTask::Replace { current: Box::new(current), done })
            .await
            .map_err(|_| thread_stopped_error())?;
        waiting.await.map_err(|_| thread_stopped_error())
    }

    /// Measures whether apply is stalled. A leader that takes seconds to apply a chunk should transfer leadership.
    pub fn stall_meter(&self) -> &StallMeter {
        &self.work.pace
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
    _ = writeln!(io::stderr(), "raftq: {reason}");
    let code = if matches!(reason, FatalError::Corrupt(_)) { 2 } else { 1 };
    // SAFETY: `_exit` has no preconditions. Destructors must not run, because other threads are still running.
    unsafe { libc::_exit(code) }
}

const FAILED: &str = "cannot apply the log; exiting with the data preserved";

impl ApplyWorker {
    fn run(&self, mut tasks: mpsc::Receiver<ApplyTask>) {
        let _guard = AbortOnPanic(FAILED);
        while let Some(task) = tasks.blocking_recv() {
            self.pace.begin();
            // The state changes even if the caller no longer waits for the result.
            match task {
                ApplyTask::Apply { items, done } => drop(done.send(self.apply(items).map_err(io::Error::from))),
                ApplyTask::Replace { current, done } => {
                    self.replace(*current);
                    _ = done.send(());
                }
                ApplyTask::Shutdown => tasks.close(),
            }
            self.pace.end();
        }
    }

    fn replace(&self, current: CurrentState) {
        let summary = current.summary();
        self.replica.replace(current).store.supersede();
        self.replica.bytes_since_snapshot.store(0, Ordering::Relaxed);
        let index = summary.index;
        self.replica.set_summary(summary);
        self.replica.publish_batch(AppliedBatch { index, entries: Vec::new(), skipped: true });
    }

    fn apply(&self, items: Vec<ApplyItem>) -> Result<(), StorageError> {
        self.with_log(LogStore::record_commit)?;
        let mut done = ApplyResults::default();
        let summary = {
            let mut current = self.replica.current_mut();
            // Abort before unwinding releases the lock, so that no reader sees a partly applied entry or a poisoned
            // lock.
            let _guard = AbortOnPanic(FAILED);
            let began = Instant::now();
            while done.count < items.len() {
                let entries = EntryBatch { work: self, items: &items[done.count..] };
                done.append(self.apply_to_mark(&mut current, &entries)?);
            }
            self.replica.apply_micros_since_snapshot.fetch_add(began.elapsed().as_micros() as u64, Ordering::Relaxed);
            current.summary()
        };
        self.publish(items, done, summary);
        Ok(())
    }

    /// Responds to the callers and notifies the listeners.
    fn publish(&self, items: Vec<ApplyItem>, done: ApplyResults, summary: StateSummary) {
        self.replica.bytes_since_snapshot.fetch_add(done.bytes, Ordering::Relaxed);
        self.replica.set_summary(summary);
        let responders = items.into_iter().filter_map(|(_, responder)| responder);
        responders.zip(done.answers).for_each(|(responder, answers)| responder.send(answers));
        self.replica.publish_batch(AppliedBatch { index: summary.index, entries: done.entries, skipped: false });
    }

    /// Applies and stores the entries up to the next hash mark.
    fn apply_to_mark(
        &self,
        current: &mut CurrentState,
        entries: &EntryBatch<'_>,
    ) -> Result<ApplyResults, StorageError> {
        let level = current.applied.feature_level;
        let applied = self.program.apply(current, self.replica.knows, entries);
        // If the state cannot be reloaded, readers would wait for it forever and prevent a graceful shutdown.
        let (done, left_out) = applied.unwrap_or_else(|error| exit_process(&FatalError::from_storage_error(&error)));
        let done = done?;
        if done.changes_access() {
            self.with_log(LogStore::sync_commit)?;
        }
        self.write_changes(current, &done)?;
        if current.applied.feature_level > level {
            // From now on, an older version must reject this data directory as soon as it opens the state.
            self.stop_on_error(current.store.flush())?;
        }
        if let Some(last) = left_out.last() {
            self.stop_on_error(current.store.flush())?;
            self.replica.left_out_at.store(last, Ordering::Relaxed);
        }
        self.pin_at_mark(current);
        Ok(done)
    }

    /// Pins the rows at a hash mark, so that the members can compare them.
    fn pin_at_mark(&self, current: &CurrentState) {
        if current.applied.is_hash_mark() {
            self.replica.set_rows_at_mark(Some((current.applied.index(), Arc::new(current.store.pin()))));
        }
    }

    /// Writes the rows that the entries have changed, in one batch.
    fn write_changes(&self, current: &mut CurrentState, done: &ApplyResults) -> Result<(), StorageError> {
        let changes = current.state.take_changes();
        // Only a leader has callers that are waiting for responses.
        current.recent.update(&changes, !done.answers.is_empty());
        let mut batch = Batch::new();
        self.stop_on_error(put_changes(&changes, &current.store, &mut batch))?;
        self.replica.deleted_since_snapshot.fetch_add(batch.count_deleted_keys(&[ENDED, ARCHIVED]), Ordering::Relaxed);
        current.applied.write_to(&mut batch);
        self.stop_on_error(current.store.write(batch))?;
        self.replica.record_deleted_jobs(changes.dropped_jobs.iter().copied());
        Ok(())
    }

    fn with_log(&self, write: fn(&LogStore) -> Result<(), StorageError>) -> Result<(), StorageError> {
        self.stop_on_error(self.log.as_ref().map_or(Ok(()), write))
    }

    /// Stops the node if the disk has failed.
    fn stop_on_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.inspect_err(|error| self.stop.set(FatalError::from_storage_error(error)))
    }

    fn apply_entry(
        &self,
        current: &mut CurrentState,
        entry: &LogEntry,
        left_out: &SkippedUnits,
        done: &mut ApplyResults,
    ) -> Result<EntryResponses, StorageError> {
        let index = entry.log_id.index;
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
                let answers = match body {
                    EntryBody::Queue(work) => {
                        self.program.delay_for_tests(&work);
                        apply_queue_entry(current, index, &work, self.program.units_for_entry(left_out, index), done)
                    }
                    EntryBody::HashMark => {
                        current.applied.mark = Some((index, current.applied.hash));
                        EntryResponses::default()
                    }
                    EntryBody::HashVerdict { mark, hashes } => {
                        self.check_hash(&current.applied, mark, &hashes);
                        EntryResponses::default()
                    }
                    EntryBody::FeatureLevel(level) => {
                        self.raise_feature_level(current, level)?;
                        EntryResponses::default()
                    }
                    EntryBody::Version(version) => {
                        match &version {
                            Some(version) => tracing::info!(version, "all members run the same version"),
                            None => tracing::info!("the members run different versions"),
                        }
                        self.replica.set_common_version(version.clone());
                        current.state.set_version(version);
                        EntryResponses::default()
                    }
                };
                current.applied.hash = next_hash(current.applied.hash, index, payload.bytes(), &answers);
                Ok(answers)
            }
        }
    }

    /// Activates a feature level. A node that does not support the level cannot interpret later entries, so it stops.
    fn raise_feature_level(&self, current: &mut CurrentState, level: FeatureLevel) -> Result<(), StorageError> {
        let knows = self.replica.knows;
        if level > knows {
            self.stop.set(FatalError::NewerLevel { level, knows });
            let what = format!("feature level {level}; this version supports up to {knows}");
            return Err(StorageError::NewerFormat { path: current.store.path().to_path_buf(), what });
        }
        current.applied.feature_level = current.applied.feature_level.max(level);
        current.state.set_level(current.applied.feature_level);
        tracing::info!(%level, "feature level raised");
        Ok(())
    }

    /// Stops this node if most members agree on a state hash that is not its own (docs/about/guarantees.md, P9).
    fn check_hash(&self, applied: &AppliedPosition, mark: u64, hashes: &[(u64, u128)]) {
        let Some((_, own)) = applied.mark.filter(|&(index, _)| index == mark) else { return };
        let agreeing = |hash: u128| hashes.iter().filter(|&&(_, other)| other == hash).count();
        let most = hashes.iter().map(|&(_, hash)| (agreeing(hash), hash)).max();
        match most {
            Some((count, hash)) if count * 2 > hashes.len() && hash != own => {
                self.stop.set(FatalError::Diverged { index: mark });
            }
            Some((count, _)) if count * 2 <= hashes.len() => {
                tracing::error!(index = mark, node = self.node, "the members' states differ and no majority agrees");
            }
            _ => {}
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
        self.answers.extend(next.answers);
        self.entries.extend(next.entries);
    }
}

impl RetryableApply for EntryBatch<'_> {
    type Done = Result<ApplyResults, StorageError>;

    fn apply(&self, current: &mut CurrentState, left_out: &SkippedUnits) -> Self::Done {
        self.work.pace.begin();
        let mut done = ApplyResults::default();
        for (entry, responder) in self.items {
            let answers = self.work.apply_entry(current, entry, left_out, &mut done)?;
            done.bytes += entry_disk_bytes(entry);
            done.count += 1;
            if responder.is_some() {
                done.answers.push(answers);
            }
            if current.applied.is_hash_mark() {
                break;
            }
        }
        Ok(done)
    }

    fn on_panic(&self, entry: u64) -> Option<QueueEntry> {
        // Reloading the state is slow on every member, so it must not be measured as a stall.
        self.work.pace.end();
        let (entry, _) = self.items.iter().find(|(item, _)| item.log_id.index == entry)?;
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
    work: &QueueEntry,
    units: ApplyUnits,
    done: &mut ApplyResults,
) -> EntryResponses {
    let applied = with_rows(&current.store, |rows| current.state.apply_units(rows, Index(index), work, units));
    let applied = applied.unwrap_or_else(|error| exit_process(&FatalError::from_storage_error(&error)));
    assert_eq!(applied.answers.len(), work.requests.len(), "apply answers every request once");
    current.applied.clocks = work.clocks;
    done.entries.push(AppliedEntry {
        index,
        clocks: work.clocks,
        effects: applied.effects,
        activity: applied.activity,
    });
    EntryResponses(applied.answers)
}

/// Computes the state hash after an entry, from the previous hash, the entry and its responses.
pub(crate) fn next_hash(hash: u128, index: u64, payload: &[u8], answers: &EntryResponses) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(&hash.to_le_bytes());
    hasher.update(&index.to_le_bytes());
    hasher.update(payload);
    hasher.update(&codec::encode(Format::ANSWERS, answers));
    hasher.digest128()
}
