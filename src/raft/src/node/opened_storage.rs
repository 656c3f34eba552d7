//! Opens a node's data directory, and starts the threads that write to it.

use std::sync::{Arc, atomic::Ordering};

use raftq_types::feature_level::FeatureLevel;

use super::OpenError;
use crate::{
    fatal::FatalErrorSlot,
    log::store::{LogStore, LogWriter},
    membership::fence,
    options::NodeOptions,
    state::{
        apply::{Applier, ApplyThread},
        panic_recovery::RecoveryPolicy,
        replica::{AppliedPosition, Replica},
        rows,
    },
    storage::{DataDir, Stores},
};

/// The stores and the apply thread, which are opened before Raft starts.
pub(super) struct OpenedStorage {
    pub stores: Stores,
    pub log: LogStore,
    pub writer: LogWriter,
    pub replica: Arc<Replica>,
    pub applier: Applier,
    pub apply_thread: ApplyThread,
}

impl OpenedStorage {
    pub async fn open_on_blocking_thread(
        data: DataDir,
        options: &NodeOptions,
        fatal_error: FatalErrorSlot,
    ) -> Result<Self, OpenError> {
        let node = options.id;
        let supported_level = options.raft.feature_level;
        let recovery = options.raft.program.clone();
        let opening =
            tokio::task::spawn_blocking(move || Self::open(&data, node, supported_level, recovery, fatal_error));
        opening.await.map_err(|error| OpenError::Raft(error.to_string()))?
    }

    fn open(
        data: &DataDir,
        node: u64,
        supported_level: FeatureLevel,
        recovery: RecoveryPolicy,
        fatal_error: FatalErrorSlot,
    ) -> Result<Self, OpenError> {
        let stores = data.open(node, rows::FAMILIES, AppliedPosition::stored_index)?;
        if stores.identity.removed {
            return Err(OpenError::Removed { id: node });
        }
        if fence::is_fenced(data, &stores.identity)? {
            return Err(OpenError::Superseded { data_dir: data.path().to_path_buf(), marker: fence::marker(data) });
        }

        // The state is loaded first, because the log checks itself against the state's position.
        let replica = Arc::new(Replica::load(Arc::clone(&stores.state), supported_level, fatal_error.clone())?);
        let (log, writer) =
            LogStore::open(Arc::clone(&stores.log), replica.current().applied.log_id, fatal_error.clone())?;
        // Nothing that remains in the log has been purged, so all of it counts toward the next snapshot.
        replica.bytes_since_snapshot.store(log.bytes(), Ordering::Relaxed);

        let (applier, apply_thread) =
            Applier::start(Arc::clone(&replica), Some(log.clone()), node, recovery, fatal_error)?;
        Ok(Self { stores, log, writer, replica, applier, apply_thread })
    }
}
