//! The thread that writes the log.

use std::{
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::storage::IOFlushed;
use raftq_types::codec::{self, Format};
use tokio::sync::{mpsc, oneshot, watch};

use crate::{
    fatal::{FatalError, FatalErrorSlot},
    log::cache::{LogCache, PURGED, VOTE},
    stall_meter::StallMeter,
    storage::{Frame, Journal, StorageError},
    types::{LogEntry, LogId, TypeConfig, Vote},
};

/// The maximum number of operations per sync. A larger group would use more memory without saving syncs.
const GROUP_MAX: usize = 1024;
/// Writes that take longer than this are logged as slow.
const SLOW_WRITE_MICROS: u64 = 500_000;
/// A frame is written once it reaches this size. Reading a single entry requires reading its entire frame.
const FRAME_BYTES: usize = 4 << 20;

pub type WriteAck = oneshot::Sender<Result<(), io::Error>>;

/// An operation for the writer. Operations are executed in call order.
pub enum WriterCommand {
    Append {
        entries: Vec<LogEntry>,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: WriteAck,
    },
    Truncate {
        from: u64,
        done: WriteAck,
    },
    Purge {
        upto: LogId,
    },
    /// Makes the recorded commit index durable, together with all earlier operations.
    SyncCommit {
        done: WriteAck,
    },
    Shutdown,
}

/// Latency statistics for the log's disk.
#[derive(Debug, Default)]
pub struct SyncLatency {
    pub writes: StallMeter,
    pub syncs: AtomicU64,
    pub sync_micros: AtomicU64,
    pub sync_micros_max: AtomicU64,
    pub last_sync_micros: AtomicU64,
}

pub struct WriterTask {
    journal: Arc<Journal>,
    tail: Arc<Mutex<LogCache>>,
    pace: Arc<SyncLatency>,
    durable: watch::Sender<u64>,
    stop: FatalErrorSlot,
}

impl WriterTask {
    pub fn new(
        journal: Arc<Journal>,
        tail: Arc<Mutex<LogCache>>,
        pace: Arc<SyncLatency>,
        durable: watch::Sender<u64>,
        stop: FatalErrorSlot,
    ) -> Self {
        Self { journal, tail, pace, durable, stop }
    }

    pub fn run(self, mut orders: mpsc::Receiver<WriterCommand>) {
        let mut group = Vec::with_capacity(GROUP_MAX);
        while orders.blocking_recv_many(&mut group, GROUP_MAX) > 0 {
            let end = group.iter().position(|order| matches!(order, WriterCommand::Shutdown));
            group.truncate(end.unwrap_or(group.len()));
            let result = self.write(&group);
            self.acknowledge(group.drain(..), &result);
            if end.is_some() {
                return self.close();
            }
        }
    }

    fn write(&self, group: &[WriterCommand]) -> Result<(), String> {
        if group.is_empty() {
            return Ok(());
        }
        let _writing = WriteTimer::begin(&self.pace);
        self.write_frames(group).map_err(|error| {
            let reason = error.to_string();
            self.stop.set(FatalError::Disk(reason.clone()));
            reason
        })
    }

    fn close(&self) {
        if let Err(error) = self.journal.close() {
            tracing::error!(%error, "the log did not close cleanly");
        }
    }

    fn write_frames(&self, group: &[WriterCommand]) -> Result<(), StorageError> {
        let mut frame = Frame::default();
        for order in group {
            encode_command(&mut frame, order);
            if frame.len() >= FRAME_BYTES {
                self.journal.write(std::mem::take(&mut frame))?;
            }
        }
        self.journal.write(frame)?;
        if group.iter().any(|order| matches!(order, WriterCommand::SyncCommit { .. })) {
            self.journal.sync_metadata()?;
        }
        Ok(())
    }

    fn acknowledge(&self, group: impl Iterator<Item = WriterCommand>, result: &Result<(), String>) {
        let outcome = || result.clone().map_err(io::Error::other);
        for order in group {
            match order {
                WriterCommand::Append { entries, done } => {
                    if let (Ok(()), Some(last)) = (result, entries.last()) {
                        self.tail.lock().expect("no holder of this lock panics").mark_durable(last.log_id.index + 1);
                        self.durable.send_replace(last.log_id.index);
                    }
                    done.io_completed(outcome());
                }
                // The operation is executed even if its caller is no longer waiting.
                WriterCommand::Vote { done, .. }
                | WriterCommand::Truncate { done, .. }
                | WriterCommand::SyncCommit { done } => drop(done.send(outcome())),
                WriterCommand::Purge { .. } | WriterCommand::Shutdown => {}
            }
        }
    }
}

fn encode_command(frame: &mut Frame, order: &WriterCommand) {
    match order {
        WriterCommand::Append { entries, .. } => {
            for entry in entries {
                frame.record(entry.log_id.index, |bytes| codec::encode_into(Format::LOG, entry, bytes));
            }
        }
        WriterCommand::Vote { vote, .. } => frame.set_metadata(VOTE, &codec::encode(Format::META, vote)),
        WriterCommand::Truncate { from, .. } => frame.truncate(*from),
        WriterCommand::Purge { upto } => {
            frame.release(upto.index + 1);
            frame.set_metadata(PURGED, &codec::encode(Format::META, upto));
        }
        WriterCommand::SyncCommit { .. } | WriterCommand::Shutdown => {}
    }
}

/// A write in progress. Its duration is recorded on drop.
struct WriteTimer<'a>(&'a SyncLatency);

impl<'a> WriteTimer<'a> {
    fn begin(pace: &'a SyncLatency) -> Self {
        pace.writes.begin();
        Self(pace)
    }
}

impl Drop for WriteTimer<'_> {
    fn drop(&mut self) {
        let took = self.0.writes.end();
        self.0.last_sync_micros.store(took, Ordering::Relaxed);
        self.0.syncs.fetch_add(1, Ordering::Relaxed);
        self.0.sync_micros.fetch_add(took, Ordering::Relaxed);
        self.0.sync_micros_max.fetch_max(took, Ordering::Relaxed);
        if took > SLOW_WRITE_MICROS {
            tracing::warn!(
                took_ms = took / 1000,
                "the log's disk is slow; acknowledgments are delayed until each write completes"
            );
        }
    }
}
