//! Keeps RocksDB's own compactions within the free disk space, and warns about a disk that is too small for them.

use std::{sync::Arc, time::Duration};

use raftq_common::os::disk::disk_space;
use tokio::time::sleep;

use crate::{fatal::FatalError, node_core::NodeCore, storage::SMALLEST_DISK_BYTES};

/// A reader that waits for its client keeps the input of every compaction, so a series of compactions can fill a disk as
/// fast as it writes. With one millisecond between checks per this many free bytes, 1 GB/s takes only a quarter of them.
const FREE_BYTES_PER_MS: u64 = 4 << 20;
const CHECK_INTERVAL_MS_MIN: u64 = 10;
const CHECK_INTERVAL_MS_MAX: u64 = 1_000;

impl NodeCore {
    /// Runs until the node stops. This is separate from the compaction of garbage, which can take minutes.
    pub(crate) async fn watch_compaction_space(self: Arc<Self>) {
        if let Some(warning) = self.small_disk_warning() {
            tracing::warn!("{warning}");
        }

        while !self.fatal_error.is_set() {
            let core = Arc::clone(&self);
            let checking = self.blocking.spawn_blocking(move || {
                let free_bytes = core.free_bytes();
                core.limit_compactions(free_bytes);
                free_bytes
            });
            // The task fails only if the node is stopping.
            let free_bytes = checking.await.unwrap_or(u64::MAX);
            let interval_ms = (free_bytes / FREE_BYTES_PER_MS).clamp(CHECK_INTERVAL_MS_MIN, CHECK_INTERVAL_MS_MAX);
            sleep(Duration::from_millis(interval_ms)).await;
        }
    }

    /// Warnings about this node's disk.
    pub(crate) fn disk_warnings(&self) -> Vec<String> {
        let shortage = *self.compaction.shortage.borrow();
        self.small_disk_warning().into_iter().chain(shortage.map(|bytes| self.shortage_warning(bytes))).collect()
    }

    /// The space that a compaction can use.
    pub(super) fn free_bytes(&self) -> u64 {
        let disk = disk_space(self.data.path()).ok().filter(|disk| disk.total > 0);
        disk.map_or(u64::MAX, |disk| disk.free)
    }

    fn limit_compactions(&self, free_bytes: u64) {
        let store = self.replica.store();
        let was_compacting = store.is_compacting();
        let shortage = match store.limit_compactions(free_bytes) {
            Ok(shortage) => shortage,
            Err(error) => return self.fatal_error.set(FatalError::from_storage_error(&error)),
        };

        // A compaction is about to return the space that it occupies.
        if shortage.is_some() && was_compacting {
            return;
        }
        match (self.compaction.shortage.send_replace(shortage), shortage) {
            (None, Some(bytes)) => tracing::warn!("{}", self.shortage_warning(bytes)),
            (Some(_), None) => tracing::info!("the disk has enough space to compact the store again"),
            _ => {}
        }
    }

    fn shortage_warning(&self, missing_bytes: u64) -> String {
        format!(
            "node {} needs {} MB more disk space to compact its store; until then, deleting jobs may free nothing \
             unless you delete most of them (docs/operations/runbooks.md, `A disk is full`)",
            self.options.id,
            missing_bytes.div_ceil(1 << 20)
        )
    }

    fn small_disk_warning(&self) -> Option<String> {
        let total = disk_space(self.data.path()).ok()?.total;
        (1..SMALLEST_DISK_BYTES).contains(&total).then(|| {
            format!(
                "the disk of node {} has only {} MB, and the node can exit if it fills quickly; use a disk of at least \
                 1 GB",
                self.options.id,
                total >> 20
            )
        })
    }
}
