//! The thread that writes the log.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::storage::IOFlushed;
use raftq_common::sync::Mutex;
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
        ack: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        ack: WriteAck,
    },
    Truncate {
        from: u64,
        ack: WriteAck,
    },
    Purge {
        upto: LogId,
    },
    /// Makes the recorded commit index durable, together with all earlier operations.
    SyncCommit {
        ack: WriteAck,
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
}

pub struct WriterTask {
    journal: Arc<Journal>,
    cache: Arc<Mutex<LogCache>>,
    latency: Arc<SyncLatency>,
    durable_index: watch::Sender<u64>,
    fatal_error: FatalErrorSlot,
}

impl WriterTask {
    pub fn new(
        journal: Arc<Journal>,
        cache: Arc<Mutex<LogCache>>,
        latency: Arc<SyncLatency>,
        durable_index: watch::Sender<u64>,
        fatal_error: FatalErrorSlot,
    ) -> Self {
        Self { journal, cache, latency, durable_index, fatal_error }
    }

    /// Writes the commands in groups. A group consists of everything that arrived during the previous write.
    pub fn run(self, mut commands: mpsc::Receiver<WriterCommand>) {
        let mut group = Vec::with_capacity(GROUP_MAX);
        while commands.blocking_recv_many(&mut group, GROUP_MAX) > 0 {
            let shutdown_at = group.iter().position(|command| matches!(command, WriterCommand::Shutdown));
            group.truncate(shutdown_at.unwrap_or(group.len()));

            // Raft treats an acknowledgment as a promise of durability, so none is sent before the sync.
            let result = self.write(&group);
            self.acknowledge(group.drain(..), &result);

            if shutdown_at.is_some() {
                return self.close();
            }
        }
    }

    /// Writes and syncs a group. A failure stops the node, because the contents of the disk are then unknown.
    fn write(&self, group: &[WriterCommand]) -> Result<(), String> {
        if group.is_empty() {
            return Ok(());
        }

        let _timer = WriteTimer::begin(&self.latency);
        self.write_frames(group).map_err(|error| {
            let reason = error.to_string();
            self.fatal_error.set(FatalError::Disk(reason.clone()));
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
        for command in group {
            encode_command(&mut frame, command);
            if frame.len() >= FRAME_BYTES {
                self.journal.write(std::mem::take(&mut frame))?;
            }
        }
        self.journal.write(frame)?;

        // Every frame carries the commit index, so this costs another sync only if no frame has its newest value.
        if group.iter().any(|command| matches!(command, WriterCommand::SyncCommit { .. })) {
            self.journal.sync_metadata()?;
        }
        Ok(())
    }

    fn acknowledge(&self, group: impl Iterator<Item = WriterCommand>, result: &Result<(), String>) {
        let outcome = || result.clone().map_err(io::Error::other);
        for command in group {
            match command {
                WriterCommand::Append { entries, ack } => {
                    if let (Ok(()), Some(last)) = (result, entries.last()) {
                        self.cache.lock().mark_durable(last.log_id.index + 1);
                        self.durable_index.send_replace(last.log_id.index);
                    }
                    ack.io_completed(outcome());
                }
                // The operation is executed even if its caller is no longer waiting.
                WriterCommand::Vote { ack, .. }
                | WriterCommand::Truncate { ack, .. }
                | WriterCommand::SyncCommit { ack } => drop(ack.send(outcome())),
                WriterCommand::Purge { .. } | WriterCommand::Shutdown => {}
            }
        }
    }
}

fn encode_command(frame: &mut Frame, command: &WriterCommand) {
    match command {
        WriterCommand::Append { entries, .. } => {
            for entry in entries {
                frame.record(entry.log_id.index, |bytes| codec::encode_into(Format::LOG, entry, bytes));
            }
        }
        WriterCommand::Vote { vote, .. } => frame.set_metadata(VOTE, &codec::encode(Format::META, vote)),
        WriterCommand::Truncate { from, .. } => frame.truncate(*from),
        WriterCommand::Purge { upto } => {
            // Both changes are in one frame, so a restart never looks for entries that were released.
            frame.release(upto.index + 1);
            frame.set_metadata(PURGED, &codec::encode(Format::META, upto));
        }
        WriterCommand::SyncCommit { .. } | WriterCommand::Shutdown => {}
    }
}

/// A write in progress. Its duration is recorded on drop.
struct WriteTimer<'a>(&'a SyncLatency);

impl<'a> WriteTimer<'a> {
    fn begin(latency: &'a SyncLatency) -> Self {
        latency.writes.begin();
        Self(latency)
    }
}

impl Drop for WriteTimer<'_> {
    fn drop(&mut self) {
        let micros = self.0.writes.end();
        self.0.syncs.fetch_add(1, Ordering::Relaxed);
        self.0.sync_micros.fetch_add(micros, Ordering::Relaxed);
        self.0.sync_micros_max.fetch_max(micros, Ordering::Relaxed);

        if micros > SLOW_WRITE_MICROS {
            tracing::warn!(
                took_ms = micros / 1000,
                "the log's disk is slow; acknowledgments are delayed until each write completes"
            );
        }
    }
}
