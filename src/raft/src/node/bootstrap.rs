//! The methods of [`Node`] that start a new cluster from existing data, or check how a cluster may start.

use std::{io, time::Duration};

use bytes::Bytes;
use futures::Stream;
use tokio::time::Instant;

use super::Node;
use crate::{
    backup::{
        recover::{RecoverError, RecoverOptions, RecoveryOutcome},
        restore::{RestoreError, RestoreOptions, RestoreOutcome},
    },
    membership::insecure_guard::ExposureError,
    snapshot::TempSnapshotFile,
};

/// How long a known leader has to prove that it still has a majority.
const LEADER_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Checks that this start does not open a protected cluster to the network. Call it before the node serves anyone.
    ///
    /// # Errors
    /// The operator has not consented, or the data directory is not writable.
    pub fn check_exposure(&self) -> Result<(), ExposureError> {
        self.core.check_exposure()
    }

    /// Writes a backup that arrives in chunks to a file. [`Node::restore`] checks it.
    pub async fn receive_backup(
        &self,
        chunks: impl Stream<Item = io::Result<Bytes>>,
    ) -> Result<TempSnapshotFile, RestoreError> {
        self.core.receive_backup(chunks).await
    }

    /// Forms a new cluster of the founding members with the state of `backup`. Continues if the caller is dropped.
    ///
    /// # Errors
    /// The backup is corrupt, or a founder is missing or in use. Nothing was changed.
    pub async fn restore(
        &self,
        backup: TempSnapshotFile,
        options: RestoreOptions,
    ) -> Result<RestoreOutcome, RestoreError> {
        let core = self.core.clone();
        self.run_to_completion(async move { core.restore(backup, options).await }).await?
    }

    /// Makes this node the only member of a new cluster that has its data. Continues if the caller is dropped.
    ///
    /// # Errors
    /// The old cluster can still make progress, or another node has newer data. Nothing was changed.
    pub async fn recover(&self, options: RecoverOptions) -> Result<RecoveryOutcome, RecoverError> {
        if self.has_confirmed_leader().await {
            return Err(RecoverError::HasLeader);
        }
        let core = self.core.clone();
        self.run_to_completion(async move { core.recover(options).await }).await?
    }

    /// A leader can have a majority that this node cannot reach itself. A read index finds that out.
    async fn has_confirmed_leader(&self) -> bool {
        if self.core.leader().is_none() {
            return false;
        }
        self.read_indexes.get(Instant::now() + LEADER_CHECK_TIMEOUT).await.is_ok()
    }

    /// Runs `work` in a task that only a shutdown cancels.
    async fn run_to_completion<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, RestoreError> {
        let cancel = self.cancel.clone();
        let work = Box::pin(work);
        let task = self.tasks.spawn(async move { cancel.run_until_cancelled(work).await });
        task.await.ok().flatten().ok_or_else(|| RestoreError::Failed("the node is stopping".to_owned()))
    }
}
