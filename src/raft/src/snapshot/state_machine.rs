//! Implements openraft's state machine interface: applying entries, and building and installing snapshots.
//!
//! These methods run on the consensus thread. They take the state lock only for reading and only between two chunks,
//! when the apply thread neither holds the lock nor waits for it, so they never wait for the lock.

use std::{io, sync::Arc};

use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};

use crate::{
    snapshot::{Snapshot, SnapshotBuildTask, SnapshotManager, SnapshotSource},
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
}

impl StateMachine {
    pub fn new(replica: Arc<Replica>, applier: Applier, snapshots: Arc<SnapshotManager>) -> Self {
        Self { replica, applier, snapshots }
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotSource;
    type SnapshotBuilder = SnapshotBuildTask;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let current = self.replica.current();
        Ok((current.applied.log_id, current.applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + Send,
    {
        while let Some(first) = entries.next().await {
            let chunk = collect_ready_entries(first?, &mut entries)?;
            self.applier.apply(chunk).await?;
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

/// Returns `first` and all entries that are available without waiting.
fn collect_ready_entries<Strm>(first: ApplyItem, entries: &mut Strm) -> Result<Vec<ApplyItem>, io::Error>
where
    Strm: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin,
{
    let mut bytes = entry_bytes(&first.0);
    let mut chunk = vec![first];
    while bytes < CHUNK_BYTES_MAX
        && let Some(Some(item)) = entries.next().now_or_never()
    {
        let item = item?;
        bytes += entry_bytes(&item.0);
        chunk.push(item);
    }
    Ok(chunk)
}
