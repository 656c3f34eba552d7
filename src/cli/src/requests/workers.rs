//! Interprets the workers that the cluster reports.

use raftq_api::{WorkerType, WorkerView};

/// Returns whether the worker is a node's pool.
pub fn is_pool(worker: &WorkerView) -> bool {
    worker.worker_type == Some(WorkerType::Pool)
}
