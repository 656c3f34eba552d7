//! Stops a node whose data directory was deleted or replaced while it runs.
//!
//! Such a node could keep writing to its open files, and would acknowledge entries that no restart can find.

use std::{sync::Arc, time::Duration};

use tokio::time::sleep;

use crate::{fatal::FatalError, node_core::NodeCore};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Checks the data directory until the node stops.
pub async fn watch_data_dir(core: Arc<NodeCore>) {
    while !core.fatal_error.is_set() {
        sleep(CHECK_INTERVAL).await;
        let node = Arc::clone(&core);
        let checked =
            core.blocking.spawn_blocking(move || node.data.verify_files(&node.journal, &node.replica.store()));
        if let Ok(Err(error)) = checked.await {
            core.fatal_error.set(FatalError::from_storage_error(&error));
        }
    }
}
