//! Implements openraft's state machine interface: applying entries, and building and installing snapshots.
//!
//! These methods run on the consensus thread. They take the state lock only for reading and only between two chunks,
//! when the apply thread neither holds the lock nor waits for it, so they never wait for the lock.

use std::{collections::VecDeque, io, sync::Arc};

use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};

use crate::{
    log::{placeholder::is_placeholder, store::LogStore},
    snapshot::{Snapshot, SnapshotBuildTask, SnapshotManager, SnapshotSource, report_delay::ReportDelay},
    state::{
        apply::{Applier, ApplyItem},
        replica::Replica,
    },
    types::{LogId, SnapshotMeta, StoredMembership, TypeConfig, entry_bytes},
};

/// A chunk is closed once its entries are larger than this. That limits how long readers wait, and how large a batch
/// gets.
const CHUNK_BYTES_MAX: usize = 4 << 20;

pub struct StateMachine {
    replica: Arc<Replica>,
    applier: Applier,
    snapshots: Arc<SnapshotManager>,
    log: LogStore,
    report_delay: ReportDelay,
}

impl StateMachine {
    pub fn new(replica: Arc<Replica>, applier: Applier, snapshots: Arc<SnapshotManager>, log: LogStore) -> Self {
        let report_delay = ReportDelay::new(log.watch_last_index());
        Self { replica, applier, snapshots, log, report_delay }
    }

    /// Removes the first items, and reads the entries that placeholders stand for.
    async fn next_chunk(&self, items: &mut VecDeque<ApplyItem>) -> Result<Vec<ApplyItem>, io::Error> {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        let mut loaded = VecDeque::new();

        // One read also loads the entries of the following items. The chunk takes them all, so that none is read twice.
        while (bytes < CHUNK_BYTES_MAX || !loaded.is_empty())
            && let Some((mut entry, responder)) = items.pop_front()
        {
            if loaded.is_empty() && is_placeholder(&entry) {
                let end = entry.log_id.index + 1 + items.len() as u64;
                loaded = self.log.read_chunk(entry.log_id.index, end).await?.into();
            }
            entry = loaded.pop_front().unwrap_or(entry);
            if is_placeholder(&entry) {
                return Err(io::Error::other(format!("the committed entry {} is not in the log", entry.log_id)));
            }

            bytes += entry_bytes(&entry);
            chunk.push((entry, responder));
        }
        Ok(chunk)
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = SnapshotBuildTask;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let current = self.replica.current();
        Ok((current.applied.log_id, current.applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        // openraft has read all of these entries already.
        let mut items: VecDeque<ApplyItem> = entries.try_collect().await?;
        while !items.is_empty() {
            let chunk = self.next_chunk(&mut items).await?;
            let report_due = self.report_delay.wait(&chunk);
            let applied = self.applier.submit(chunk).await?;

            // Until `applied` is polled, the apply thread can finish without waking this thread.
            report_due.await;
            applied.await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuildTask {
        self.snapshots.builder()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotSource) -> Result<(), io::Error> {
        self.snapshots.install(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(self.snapshots.current())
    }
}
