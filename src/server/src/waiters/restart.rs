//! Lets event streams resume on a node after its graceful restart.
//!
//! A node closes its streams before it stops Raft, and can apply more entries in between, such as a new leader's
//! entries. After the restart, the last position that it sent would then be older than its state. The node therefore
//! records which of its last entries had no events. Without the record, a client gets `gone` from this node, as it does
//! after a crash.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use raftq_raft::{AppliedBatch, Node};
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::{Receiver, error::TryRecvError};

use super::event_log::has_events;

const FILE: &str = "events.json";

/// Watches the entries that a node applies while it stops.
pub struct ShutdownRecorder {
    path: PathBuf,
    index: u64,
    batches: Receiver<Arc<AppliedBatch>>,
}

/// The entries after index `after`, up to and including `through`, have no events.
#[derive(Serialize, Deserialize)]
struct EventFreeRange {
    after: u64,
    through: u64,
}

impl ShutdownRecorder {
    /// Call this before the event streams end.
    pub fn start(node: &Node) -> Self {
        // Subscribe before reading the index, so that no batch falls between the two.
        let batches = node.subscribe_batches();
        let index = *node.watch_applied().borrow();
        Self { path: node.data_dir().join(FILE), index, batches }
    }

    /// Call this after the node has halted.
    pub async fn finish(mut self) {
        let mut quiet = EventFreeRange { after: self.index, through: self.index };
        loop {
            match self.batches.try_recv() {
                Ok(batch) => {
                    quiet.through = quiet.through.max(batch.index);
                    if has_events(&batch) {
                        quiet.after = quiet.through;
                    }
                }
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
                Err(TryRecvError::Lagged(_)) => return,
            }
        }

        if quiet.after == quiet.through {
            return;
        }
        let json = serde_json::to_vec(&quiet).expect("two integers encode as JSON");
        if let Err(error) = tokio::fs::write(&self.path, json).await {
            tracing::debug!(path = %self.path.display(), %error, "cannot record the position of event streams");
        }
    }
}

/// Returns the lowest index from which a stream misses no event on a node that loaded its state at index `loaded`.
pub(super) fn take_resume_index(data_dir: &Path, loaded: u64) -> u64 {
    let path = data_dir.join(FILE);
    let Ok(json) = fs::read(&path) else { return loaded };
    // The record must not outlive this start, because the directory may later join another cluster.
    drop(fs::remove_file(&path));
    match serde_json::from_slice::<EventFreeRange>(&json) {
        Ok(quiet) if (quiet.after..=quiet.through).contains(&loaded) => quiet.after,
        _ => loaded,
    }
}

#[cfg(test)]
mod tests {
    use raftq_raft::AppliedEntry;
    use raftq_types::{applied::Effect, command::EntryClocks, ids::JobId};
    use tokio::sync::broadcast;

    use super::*;

    #[tokio::test]
    async fn resume_after_a_restart_skips_only_entries_without_events() {
        let directory = tempfile::tempdir().unwrap();

        for (loaded, expected) in [(9, 7), (8, 7), (6, 6), (10, 10)] {
            let (sender, batches) = broadcast::channel(8);
            for index in 6..=9 {
                let posted = (index == 7).then(|| Effect::Posted { job: JobId(1), queue: "q".into() });
                let effects = posted.into_iter().collect();
                let entries =
                    vec![AppliedEntry { index, clocks: EntryClocks::default(), effects, activity: Vec::new() }];
                sender
                    .send(Arc::new(AppliedBatch { index, entries, ..AppliedBatch::default() }))
                    .expect("it has a receiver");
            }
            ShutdownRecorder { path: directory.path().join(FILE), index: 5, batches }.finish().await;
            assert_eq!(take_resume_index(directory.path(), loaded), expected);
            assert_eq!(take_resume_index(directory.path(), loaded), loaded, "the record is used once");
        }
    }
}
