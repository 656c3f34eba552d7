//! The apply thread, which is the only writer of the replicated state.
//!
//! Committed entries are applied in chunks. The rows, position and hash of a chunk are written in one batch, and only
//! then are callers and listeners notified. A panic outside the core means a broken invariant or an unreadable disk.
//! The process then aborts, because a replica that skipped an entry would be worse than none.
//!
//! Applying small entries on the consensus thread would save two thread wakeups. But the cost of an entry depends on
//! the state and the disk, so no rule can tell in advance that an entry will not delay a heartbeat.

use std::{
    io::{self, Write},
    sync::{Arc, atomic::Ordering},
    thread::JoinHandle,
};

use openraft::{EntryPayload, storage::ApplyResponder};
use raftq_common::os::abort_on_panic::Vital;
use raftq_core::rows::{Changes, RowKey};
use raftq_types::{
    codec::{self, Format},
    command::{Entry, panic_record::Pieces},
    feature_level::FeatureLevel,
    ids::{Index, JobId},
};
use tokio::sync::{mpsc, oneshot};
use xxhash_rust::xxh3::Xxh3;

use crate::{
    fatal::{Stop, StopReason},
    stall_meter::StallMeter,
    state::{
        panic_recovery::{Apply, LeftOut, Program},
        replica::{Applied, AppliedBatch, AppliedEntry, Current, Replica, Summary},
        rows::{put_changes, with_rows},
    },
    storage::{Batch, StorageError},
    types::{Answers, Body, LogEntry, TypeConfig, entry_disk_bytes},
};

/// The capacity of the task queue. openraft submits one chunk at a time.
const TASKS_MAX: usize = 4;

pub type Item = (LogEntry, Option<ApplyResponder<TypeConfig>>);

/// A task for the apply thread. Nothing else changes the state while a task runs.
enum Task {
    /// Applies a chunk of entries.
    Apply {
        items: Vec<Item>,
        done: oneshot::Sender<Result<(), io::Error>>,
    },
    /// Replaces the whole state.
    Replace {
        current: Box<Current>,
        done: oneshot::Sender<()>,
    },
    End,
}

/// Sends entries to the apply thread. Clones share the thread.
#[derive(Clone)]
pub struct Applier {
    tasks: mpsc::Sender<Task>,
    work: Arc<Work>,
}

/// Owns the thread.
pub struct ApplyThread {
    thread: JoinHandle<()>,
    tasks: mpsc::Sender<Task>,
}

struct Work {
    replica: Arc<Replica>,
    node: u64,
    program: Program,
    stop: Stop,
    pace: StallMeter,
}

/// Entries that are to be applied.
struct Entries<'a> {
    work: &'a Work,
    items: &'a [Item],
}

/// The results of applying entries.
#[derive(Default)]
struct Done {
    count: usize,
    /// The responses for entries that have waiting callers.
    answers: Vec<Answers>,
    entries: Vec<AppliedEntry>,
    bytes: u64,
}

impl Applier {
    pub fn start(replica: Arc<Replica>, node: u64, program: Program, stop: Stop) -> io::Result<(Self, ApplyThread)> {
        let (tasks, waiting) = mpsc::channel(TASKS_MAX);
        let work = Arc::new(Work { replica, node, program, stop, pace: StallMeter::default() });
        let (here, there) = (Arc::clone(&work), work);
        let thread = std::thread::Builder::new().name("raft-apply".to_owned()).spawn(move || there.run(waiting))?;
        Ok((Self { tasks: tasks.clone(), work: here }, ApplyThread { thread, tasks }))
    }

    pub async fn apply(&self, items: Vec<Item>) -> Result<(), io::Error> {
        let (done, waiting) = oneshot::channel();
        self.tasks.send(Task::Apply { items, done }).await.map_err(|_| ended())?;
        waiting.await.map_err(|_| ended())?
    }

    pub async fn replace(&self, current: Current) -> Result<(), io::Error> {
        let (done, waiting) = oneshot::channel();
        self.tasks.send(Task::Replace { current: Box::new(current), done }).await.map_err(|_| ended())?;
        waiting.await.map_err(|_| ended())
    }

    /// Measures whether apply is stalled. A leader that takes seconds to apply a chunk should transfer leadership.
    pub fn pace(&self) -> &StallMeter {
        &self.work.pace
    }
}

fn ended() -> io::Error {
    io::Error::other("the apply thread has ended")
}

impl ApplyThread {
    pub fn join(self) {
        // This blocks while the channel is full. The thread keeps draining the channel until it receives `End`.
        drop(self.tasks.blocking_send(Task::End));
        drop(self.tasks);
        if self.thread.join().is_err() {
            tracing::error!("the apply thread panicked");
        }
    }
}

/// Exits the process immediately, because the state contains a partially applied entry that no reader may see. The exit
/// codes match the codes of an orderly stop.
fn end_process(reason: &StopReason) -> ! {
    _ = writeln!(io::stderr(), "raftq: {reason}");
    let code = if matches!(reason, StopReason::Damaged(_)) { 2 } else { 1 };
    // SAFETY: `_exit` has no preconditions. Destructors must not run, because other threads are still running.
    unsafe { libc::_exit(code) }
}

const FAILED: &str = "applying the log failed; the process ends, its data is kept";

impl Work {
    fn run(&self, mut tasks: mpsc::Receiver<Task>) {
        let _guard = Vital(FAILED);
        while let Some(task) = tasks.blocking_recv() {
            self.pace.begin();
            // The state changes even if the caller no longer waits for the result.
            match task {
                Task::Apply { items, done } => drop(done.send(self.apply(items).map_err(io::Error::from))),
                Task::Replace { current, done } => {
                    self.replace(*current);
                    _ = done.send(());
                }
                Task::End => tasks.close(),
            }
            self.pace.end();
        }
    }

    fn replace(&self, current: Current) {
        let summary = current.summary();
        self.replica.replace(current).store.supersede();
        self.replica.bytes_since_snapshot.store(0, Ordering::Relaxed);
        let index = summary.index;
        self.replica.moved_to(summary);
        self.replica.announce(AppliedBatch { index, entries: Vec::new(), skipped: true });
    }

    fn apply(&self, items: Vec<Item>) -> Result<(), StorageError> {
        let mut done = Done::default();
        let summary = {
            let mut current = self.replica.current_mut();
            // Abort before unwinding releases the lock, so that no reader sees a partly applied entry or a poisoned lock.
            let _guard = Vital(FAILED);
            while done.count < items.len() {
                let entries = Entries { work: self, items: &items[done.count..] };
                done.append(self.apply_to_mark(&mut current, &entries)?);
            }
            current.summary()
        };
        self.publish(items, done, summary);
        Ok(())
    }

    /// Responds to the callers and notifies the listeners.
    fn publish(&self, items: Vec<Item>, done: Done, summary: Summary) {
        self.replica.bytes_since_snapshot.fetch_add(done.bytes, Ordering::Relaxed);
        self.replica.moved_to(summary);
        let responders = items.into_iter().filter_map(|(_, responder)| responder);
        responders.zip(done.answers).for_each(|(responder, answers)| responder.send(answers));
        self.replica.announce(AppliedBatch { index: summary.index, entries: done.entries, skipped: false });
    }

    /// Applies and stores the entries up to the next hash mark.
    fn apply_to_mark(&self, current: &mut Current, entries: &Entries<'_>) -> Result<Done, StorageError> {
        let level = current.applied.feature_level;
        let applied = self.program.apply(current, self.replica.knows, entries);
        // If the state cannot be reloaded, readers would wait for it forever and prevent a graceful shutdown.
        let (done, left_out) = applied.unwrap_or_else(|error| end_process(&StopReason::of(&error)));
        let done = done?;
        let batch = self.batch(current, &done)?;
        self.stopping(current.store.write(batch))?;
        if current.applied.feature_level > level {
            // Make the new level durable. After a crash, a leader accepts requests before it has replayed its log, and
            // would reject requests that members at the old level cannot read.
            self.stopping(current.store.flush())?;
        }
        if let Some(last) = left_out.last() {
            self.stopping(current.store.flush())?;
            self.replica.left_out_at.store(last, Ordering::Relaxed);
        }
        self.keep_marked(current);
        Ok(done)
    }

    /// Pins the rows at a hash mark, so that the members can compare them.
    fn keep_marked(&self, current: &Current) {
        if current.applied.is_marked() {
            self.replica.mark(Some((current.applied.index(), Arc::new(current.store.pin()))));
        }
    }

    /// Builds the batch of rows that the entries have changed.
    fn batch(&self, current: &mut Current, done: &Done) -> Result<Batch, StorageError> {
        let changes = current.state.take_changes();
        // Only a leader has callers that are waiting for responses.
        current.recent.note(&changes, !done.answers.is_empty());
        self.replica.deleted_since_snapshot.fetch_add(ended_rows_deleted(&changes), Ordering::Relaxed);
        let mut batch = Batch::new();
        self.stopping(put_changes(&changes, &current.store, &mut batch))?;
        current.applied.put(&mut batch);
        Ok(batch)
    }

    /// Stops the node if the disk has failed.
    fn stopping<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.inspect_err(|error| self.stop.because(StopReason::of(error)))
    }

    fn apply_entry(
        &self,
        current: &mut Current,
        entry: &LogEntry,
        left_out: &LeftOut,
        done: &mut Done,
    ) -> Result<Answers, StorageError> {
        let index = entry.log_id.index;
        current.applied.log_id = Some(entry.log_id);
        match &entry.payload {
            EntryPayload::Blank => Ok(Answers::default()),
            EntryPayload::Membership(membership) => {
                current.applied.change_members(entry.log_id, membership.clone());
                Ok(Answers::default())
            }
            EntryPayload::Normal(payload) => {
                let body =
                    payload.take_body().map_err(|error| StorageError::undecodable(current.store.path(), &error))?;
                let answers = match body {
                    Body::Queue(work) => {
                        self.program.delay_for_tests(&work);
                        apply_work(current, index, &work, self.program.pieces(left_out, index), done)
                    }
                    Body::HashMark => {
                        current.applied.mark = Some((index, current.applied.hash));
                        Answers::default()
                    }
                    Body::HashVerdict { mark, hashes } => {
                        self.check_hash(&current.applied, mark, &hashes);
                        Answers::default()
                    }
                    Body::FeatureLevel(level) => {
                        self.raise_feature_level(current, level)?;
                        Answers::default()
                    }
                    Body::Version(version) => {
                        match &version {
                            Some(version) => tracing::info!(version, "all members run the same version"),
                            None => tracing::info!("the members run different versions"),
                        }
                        self.replica.note_version(version.clone());
                        current.state.set_version(version);
                        Answers::default()
                    }
                };
                current.applied.hash = next_hash(current.applied.hash, index, payload.bytes(), &answers);
                Ok(answers)
            }
        }
    }

    /// Activates a feature level. A node that does not support the level cannot interpret later entries, so it stops.
    fn raise_feature_level(&self, current: &mut Current, level: FeatureLevel) -> Result<(), StorageError> {
        let knows = self.replica.knows;
        if level > knows {
            self.stop.because(StopReason::NewerLevel { level, knows });
            let what = format!("feature level {level}, this one knows up to {knows}");
            return Err(StorageError::NewerFormat { path: current.store.path().to_path_buf(), what });
        }
        current.applied.feature_level = current.applied.feature_level.max(level);
        current.state.set_level(current.applied.feature_level);
        tracing::info!(%level, "feature level raised");
        Ok(())
    }

    /// Stops this node if most members agree on a state hash that is not its own (docs/guarantees.md, P9).
    fn check_hash(&self, applied: &Applied, mark: u64, hashes: &[(u64, u128)]) {
        let Some((_, own)) = applied.mark.filter(|&(index, _)| index == mark) else { return };
        let agreeing = |hash: u128| hashes.iter().filter(|&&(_, other)| other == hash).count();
        let most = hashes.iter().map(|&(_, hash)| (agreeing(hash), hash)).max();
        match most {
            Some((count, hash)) if count * 2 > hashes.len() && hash != own => {
                self.stop.because(StopReason::Diverged { index: mark });
            }
            Some((count, _)) if count * 2 <= hashes.len() => {
                tracing::error!(index = mark, node = self.node, "the members' states differ and no majority agrees");
            }
            _ => {}
        }
    }
}

impl Done {
    fn append(&mut self, next: Self) {
        self.count += next.count;
        self.bytes += next.bytes;
        self.answers.extend(next.answers);
        self.entries.extend(next.entries);
    }
}

impl Apply for Entries<'_> {
    type Done = Result<Done, StorageError>;

    fn apply(&self, current: &mut Current, left_out: &LeftOut) -> Self::Done {
        self.work.pace.begin();
        let mut done = Done::default();
        for (entry, responder) in self.items {
            let answers = self.work.apply_entry(current, entry, left_out, &mut done)?;
            done.bytes += entry_disk_bytes(entry);
            done.count += 1;
            if responder.is_some() {
                done.answers.push(answers);
            }
            if current.applied.is_marked() {
                break;
            }
        }
        Ok(done)
    }

    fn panicked(&self, entry: u64) -> Option<Entry> {
        // Reloading the state is slow on every member, so it must not be measured as a stall.
        self.work.pace.end();
        let (entry, _) = self.items.iter().find(|(item, _)| item.log_id.index == entry)?;
        let EntryPayload::Normal(payload) = &entry.payload else { return None };
        match payload.take_body() {
            Ok(Body::Queue(requests)) => Some(requests),
            _ => None,
        }
    }
}

fn apply_work(current: &mut Current, index: u64, work: &Entry, pieces: Pieces, done: &mut Done) -> Answers {
    let applied = with_rows(&current.store, |rows| current.state.apply_pieces(rows, Index(index), work, pieces));
    let applied = applied.unwrap_or_else(|error| end_process(&StopReason::of(&error)));
    assert_eq!(applied.answers.len(), work.requests.len(), "apply answers every request once");
    current.applied.clocks = work.clocks;
    done.entries.push(AppliedEntry { index, clocks: work.clocks, effects: applied.effects });
    Answers(applied.answers)
}

fn ended_rows_deleted(changes: &Changes) -> u64 {
    let ended = changes.rows.range(RowKey::Ended(JobId(0))..=RowKey::Ended(JobId(u64::MAX)));
    ended.filter(|(_, row)| row.is_none()).count() as u64
}

/// Computes the state hash after an entry, from the previous hash, the entry and its responses.
pub(crate) fn next_hash(hash: u128, index: u64, payload: &[u8], answers: &Answers) -> u128 {
    let mut hasher = Xxh3::new();
    hasher.update(&hash.to_le_bytes());
    hasher.update(&index.to_le_bytes());
    hasher.update(payload);
    hasher.update(&codec::encode(Format::ANSWERS, answers));
    hasher.digest128()
}

#[cfg(test)]
mod tests {
    use raftq_core::rows::Row;

    use super::*;

    #[test]
    fn ended_rows_deleted_are_those_and_no_others() {
        let mut changes = Changes::default();
        for key in [
            RowKey::Ended(JobId(1)),
            RowKey::Ended(JobId(u64::MAX)),
            RowKey::Live(JobId(2)),
            RowKey::Archived(JobId(3)),
        ] {
            changes.rows.insert(key, None);
        }
        changes.rows.insert(RowKey::Ended(JobId(4)), Some(Row::Mark));
        assert_eq!(ended_rows_deleted(&changes), 2);
    }
}
