//! Loads a snapshot into a new state store, and makes that store the current one.
//!
//! openraft stops the node if an installation fails. A received snapshot is therefore *staged* first: everything that
//! takes time or space happens before openraft sees it, and a failure only discards the new store.

use std::{
    fs::File,
    io::{self, Read},
    sync::{Arc, atomic::Ordering},
};

use raftq_common::sync::Mutex;
use raftq_types::feature_level::FeatureLevel;

use super::{
    SnapshotManager, SnapshotSource,
    file::{SnapshotDecoder, SnapshotError},
    io_error,
};
use crate::{
    fatal::FatalError,
    state::{replica::CurrentState, rows::FAMILIES},
    storage::{ClusterId, Store, StoreGeneration},
    types::SnapshotMeta,
};

/// A verified and durable state that is not in use yet. Dropping it removes its store, unless it was installed.
pub struct StagedState {
    generation: StoreGeneration,
    /// `None` once the installation has begun.
    current: Mutex<Option<CurrentState>>,
}

impl StagedState {
    fn take(&self) -> Option<CurrentState> {
        self.current.lock().take()
    }
}

impl Drop for StagedState {
    fn drop(&mut self) {
        if let Some(unused) = self.take() {
            unused.store.supersede();
        }
    }
}

impl SnapshotManager {
    /// Replaces the state with a snapshot, by switching the pointer to the current store.
    pub async fn install(self: &Arc<Self>, meta: &SnapshotMeta, snapshot: SnapshotSource) -> io::Result<()> {
        let staged = match snapshot {
            SnapshotSource::Staged(staged) => staged,
            other => Arc::new(self.stage_file(meta.clone(), other).await?),
        };
        let current = staged.take().ok_or_else(|| io::Error::other("the snapshot is already installed"))?;

        // The pointer on disk switches first, so that a restart never returns to an older state than readers have seen.
        let data = self.data.clone();
        let generation = staged.generation;
        self.tasks.spawn_blocking(move || data.activate_state(generation)).await??;
        self.applier.replace(current).await?;
        self.set_flushed(meta.last_log_id);
        Ok(())
    }

    async fn stage_file(self: &Arc<Self>, meta: SnapshotMeta, snapshot: SnapshotSource) -> io::Result<StagedState> {
        let snapshots = Arc::clone(self);
        let file = snapshot.into_file().await?;
        let staging = move || snapshots.stage(&meta, File::open(file.path())?, &mut |_| Ok(()));
        self.tasks.spawn_blocking(staging).await?.map_err(io::Error::other)
    }

    /// Loads a snapshot into a new store next to the current one. Calls `before_row` with the size of each row. A
    /// failure leaves nothing behind. This blocks on the disk.
    pub(super) fn stage(
        &self,
        meta: &SnapshotMeta,
        input: impl Read,
        before_row: &mut dyn FnMut(u64) -> io::Result<()>,
    ) -> Result<StagedState, SnapshotError> {
        let mut input = SnapshotDecoder::new(input);
        let header = input.header()?;
        self.check_cluster(header.cluster)?;
        if header.meta() != *meta {
            return Err(SnapshotError::Corrupt("it does not match its announcement".to_owned()));
        }
        self.check_level(header.applied.feature_level)?;

        let mut identity = self.identity.lock().clone();
        // A pristine node that installs a snapshot restores a backup. It belongs to the new cluster as soon as this
        // store is in use.
        identity.cluster = Some(header.cluster);
        let generation = StoreGeneration(self.last_generation.fetch_add(1, Ordering::Relaxed) + 1);
        let store = Arc::new(self.data.create_state(generation, &identity, FAMILIES).map_err(io_error)?);

        let loaded = self.load_rows(&store, &mut input, before_row).and_then(|()| self.load_state(&store));
        let current = loaded.inspect_err(|_| store.supersede())?;
        let staged = StagedState { generation, current: Mutex::new(Some(current)) };

        // This node may have been recovered during the transfer. Dropping `staged` then removes the store.
        self.check_cluster(header.cluster)?;
        Ok(staged)
    }

    /// Stops the node if it cannot interpret the snapshot, because it has no other way to catch up.
    fn check_level(&self, level: FeatureLevel) -> Result<(), SnapshotError> {
        let supported_level = self.replica.supported_level;
        if level > supported_level {
            self.replica.fatal_error_slot().set(FatalError::NewerLevel { level, knows: supported_level });
            return Err(SnapshotError::NewerFormat(format!("feature level {level}")));
        }
        Ok(())
    }
    fn load_state(&self, store: &Arc<Store>) -> Result<CurrentState, SnapshotError> {
        store
            .flush()
            .and_then(|()| CurrentState::load(Arc::clone(store), self.replica.supported_level))
            .map_err(io_error)
    }

    fn check_cluster(&self, found: ClusterId) -> Result<(), SnapshotError> {
        match self.identity.lock().cluster {
            Some(wanted) if wanted != found => Err(SnapshotError::ClusterMismatch { found, wanted }),
            _ => Ok(()),
        }
    }
}
