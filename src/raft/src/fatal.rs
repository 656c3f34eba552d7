//! Lets a node stop itself. Any component can set a reason. The first reason wins, and the owner of the process acts on
//! it.

use std::{
    io,
    panic::AssertUnwindSafe,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::FutureExt;
use raftq_types::feature_level::FeatureLevel;
use tokio::sync::watch;

use crate::hints::{REJOIN_HINT, REPLACE_HINT};
use crate::storage::{ClusterId, StorageError};

/// The type name that the Raft library puts before the message of an I/O error.
const IO_ERROR_PREFIX: &str = "std::io::error::Error: ";

/// The reason why a node must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    #[error("the disk failed: {0}")]
    Disk(String),
    /// A file is corrupt or missing, which a restart cannot fix.
    #[error("{0}")]
    Corrupt(String),
    #[error("raft stopped: {0}")]
    Raft(String),
    #[error(
        "the Raft library failed; see the preceding log message. Nothing was deleted. Restart the node; if it keeps \
         failing, save its data directory for analysis. {REPLACE_HINT}"
    )]
    RaftPanicked,
    #[error(
        "{part} failed because of a bug in raftq; see the preceding log message. Nothing was lost. Restart the \
         node, and report the message"
    )]
    TaskPanicked { part: &'static str },
    #[error("this node was removed from the cluster, and its ID cannot be reused. {REJOIN_HINT}")]
    Removed,
    #[error("{0}")]
    Wiped(String),
    #[error(
        "the data directory {} belongs to cluster {own}, but {at} belong to cluster {other}. Use this node's \
         original data directory, or correct its [[member]] entries; if that directory is lost, replace the node. \
         {REPLACE_HINT}", path.display()
    )]
    ClusterMismatch { path: PathBuf, own: ClusterId, other: ClusterId, at: String },
    /// A member of this node's cluster has bootstrapped a new cluster from the same disk.
    #[error(
        "cannot rejoin: node {survivor} replaced this node's cluster with cluster {cluster} (raftq cluster recover). The data in \
         {} is obsolete. {REJOIN_HINT} (docs/operations/runbooks.md, `Two of three are down`)",
        path.display()
    )]
    Superseded { survivor: u64, cluster: ClusterId, path: PathBuf },
    /// A node at a member's address has restored a backup of this node's cluster.
    #[error(
        "cannot rejoin: a backup of this node's cluster was restored at {at}, as cluster {cluster}. The data in {} is \
         obsolete. {REJOIN_HINT} (docs/operations/backup.md, `Effects of a restore`)",
        path.display()
    )]
    Restored { at: String, cluster: ClusterId, path: PathBuf },
    /// The members are connected to another process that has this node's disk ID.
    #[error(
        "node {node} is running twice: another process responds at {at} with the same data, and the members connect \
         to that process, so this process is stopping. If this process is the stale copy, disable the service on \
         this machine and delete {}. Otherwise, stop the other process and delete its data, then restart this node \
         and run `raftq cluster add {node} --api {api} --peer {peer}` (docs/operations/runbooks.md, `A duplicate node is running`)", path.display()
    )]
    Cloned { node: u64, at: String, path: PathBuf, api: String, peer: String },
    #[error(
        "this node's state differs from the other members' at index {index}; its data is preserved for analysis. \
         {REPLACE_HINT}"
    )]
    Diverged { index: u64 },
    #[error(
        "the cluster is at feature level {level}, but this version supports up to {knows} and cannot apply the rest \
         of the log. Nothing was lost; start the node with the version that the other members run"
    )]
    NewerLevel { level: FeatureLevel, knows: FeatureLevel },
    #[error(
        "this node was the leader while its disk or state machine made no progress for {stalled_ms} ms, and no \
         other node could take over"
    )]
    Stalled { stalled_ms: u64 },
}

impl FatalError {
    /// For a storage error, reports only the cause. The library's own text starts with a dump of its internal types.
    pub(crate) fn from_raft(error: &openraft::errors::Fatal<crate::types::TypeConfig>) -> Self {
        let mut cause: &dyn std::error::Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let text = cause.to_string();
        Self::Raft(text.strip_prefix(IO_ERROR_PREFIX).unwrap_or(&text).to_owned())
    }

    pub fn from_storage_error(error: &StorageError) -> Self {
        match error {
            StorageError::Corrupt { .. } | StorageError::Lost { .. } => Self::Corrupt(error.to_string()),
            _ => Self::Disk(error.to_string()),
        }
    }
}

/// Whether any node in this process has started shutting down Raft.
static RAFT_SHUTTING_DOWN: AtomicBool = AtomicBool::new(false);

/// Holds the first reason to stop. Clones share the reason.
#[derive(Clone, Debug, Default)]
pub struct FatalErrorSlot(Arc<FatalErrorState>);

#[derive(Debug, Default)]
struct FatalErrorState {
    reason: watch::Sender<Option<FatalError>>,
    /// Set when this node deliberately shuts down Raft.
    ends_raft: AtomicBool,
}

/// Whether this process has started shutting down Raft. From then on, the library logs errors because it no longer
/// responds.
pub fn is_raft_shutting_down() -> bool {
    RAFT_SHUTTING_DOWN.load(Ordering::Relaxed)
}

impl FatalErrorSlot {
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that this node is about to shut down Raft.
    pub fn mark_raft_shutdown(&self) {
        self.0.ends_raft.store(true, Ordering::SeqCst);
        RAFT_SHUTTING_DOWN.store(true, Ordering::Relaxed);
    }

    /// Records the reason if Raft has stopped unexpectedly.
    pub fn record_raft_exit(&self, reason: FatalError) {
        if !self.0.ends_raft.load(Ordering::SeqCst) {
            self.set(reason);
        }
    }

    /// Records the reason, unless a reason is already set.
    pub fn set(&self, reason: FatalError) {
        self.0.reason.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%reason, "node is stopping");
            *first = Some(reason);
            true
        });
    }

    pub fn watch(&self) -> watch::Receiver<Option<FatalError>> {
        self.0.reason.subscribe()
    }

    /// Runs a task that the node cannot work without. If the task panics, the node stops.
    pub async fn supervise(self, part: &'static str, task: impl Future<Output = ()>) {
        if AssertUnwindSafe(task).catch_unwind().await.is_err() {
            self.set(FatalError::TaskPanicked { part });
        }
    }

    pub fn is_set(&self) -> bool {
        self.0.reason.borrow().is_some()
    }
}

/// The error for file operations that the node's shutdown interrupted. It is not reported as a disk failure.
pub fn shutdown_error() -> io::Error {
    io::Error::other("the node is stopping")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn task_panic_stops_node_but_normal_exit_does_not() {
        let stop = FatalErrorSlot::new();
        stop.clone().supervise("a part", async {}).await;
        assert!(!stop.is_set());
        stop.clone().supervise("the clock", async { panic!("on purpose") }).await;
        assert_eq!(*stop.watch().borrow(), Some(FatalError::TaskPanicked { part: "the clock" }));
    }
}
