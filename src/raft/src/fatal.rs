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

use crate::storage::{ClusterId, StorageError};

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
        "the Raft library has failed, and its message stands above in the log; nothing was deleted. Start the node again; if it \
         fails each time, keep its data directory for examination and replace it: raftq cluster replace \
         (docs/operations.md, `Replace a node`)"
    )]
    RaftPanicked,
    #[error(
        "{part} has failed by a fault in raftq, and its message stands above in the log; nothing was lost. Start the node \
         again, and report the message"
    )]
    TaskPanicked { part: &'static str },
    #[error("this node was removed from the cluster; its id is spent, a new node needs a new one")]
    Removed,
    #[error("{0}")]
    Wiped(String),
    #[error(
        "the data directory {} belongs to cluster {own}, but {at} belong to cluster {other}. Give this node the data directory \
         it had among them, or correct its [[member]] entries; if that directory is lost, start it with an empty one under a \
         new id: raftq cluster replace (docs/operations.md, `Replace a node`)", path.display()
    )]
    ClusterMismatch { path: PathBuf, own: ClusterId, other: ClusterId, at: String },
    /// A member of this node's cluster has bootstrapped a new cluster from the same disk.
    #[error(
        "cannot rejoin: node {survivor} replaced this node's cluster with cluster {cluster} (raftq cluster recover). Move {} \
         aside, restart this node, and add it with `raftq cluster add` (docs/operations.md, `Two of three are down`)",
        path.display()
    )]
    Superseded { survivor: u64, cluster: ClusterId, path: PathBuf },
    /// The members are connected to another process that has this node's disk ID.
    #[error(
        "node {node} runs twice: another process answers at {at} with the same data, and the members reach that one. One of the two is \
         a forgotten copy, and this one stops. If the copy is here, disable the service on this machine and delete {}. If it is \
         there, stop that one and delete its data; then start this one again, and say `raftq cluster add {node} --api {api} --peer {peer}` \
         (docs/operations.md, `A copy of a node runs`)", path.display()
    )]
    Cloned { node: u64, at: String, path: PathBuf, api: String, peer: String },
    #[error(
        "this node's state differs from the other members' at index {index}; its data is kept for examination. \
         Bring it back with an empty data directory under a new id: raftq cluster replace \
         (docs/operations.md, `Replace a node`)"
    )]
    Diverged { index: u64 },
    #[error(
        "the cluster is at feature level {level} and this version knows up to {knows}: it must not guess what the log says \
         from there on. Nothing was lost; start the node with the version that the other members run"
    )]
    NewerLevel { level: FeatureLevel, knows: FeatureLevel },
    #[error(
        "this node led while its disk or its state machine made no progress for {stalled_ms} ms, and nobody could take over"
    )]
    Stalled { stalled_ms: u64 },
}

impl FatalError {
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
            tracing::error!(%reason, "node stops");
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
    io::Error::other("the node stops")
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
