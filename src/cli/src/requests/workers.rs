//! Interprets the workers that the cluster reports.

use raftq_api::{WorkerType, full::WorkerView};

/// Returns whether the worker is a node's pool. Older nodes do not send the type, and identify a pool by its kind.
pub fn is_pool(worker: &WorkerView) -> bool {
    worker.worker_type.map_or_else(|| worker.kind.as_deref() == Some("pool"), |found| found == WorkerType::Pool)
}
