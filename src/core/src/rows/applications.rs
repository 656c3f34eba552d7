//! The stored ownership of limit groups, and the stored retention of queues.

use std::sync::Arc;

use raftq_types::{deploy::DeclaredLimit, ids::WallMs, retention::QueueRetention};
use serde::{Deserialize, Serialize};

/// The application that has declared a limit group, and what it declared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitOwner {
    pub application: Arc<str>,
    pub declared: DeclaredLimit,
}

/// A queue's retention settings, and the work that they leave for ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionRecord {
    pub settings: QueueRetention,
    /// No key of the queue's `QueueEndedAt` rows has an earlier time. `None` if there are no such rows.
    pub oldest_end: Option<WallMs>,
    /// The first span whose jobs may have finished before the queue had its own deletion age, and are not indexed yet.
    pub unindexed_span: Option<u64>,
    /// No failed job has to finish before this time.
    pub failures_due: Option<WallMs>,
}

impl RetentionRecord {
    /// Returns when a tick has work to do for the queue.
    pub fn due(&self) -> Option<WallMs> {
        let deletion = self.oldest_end.and_then(|end| self.index_due(end));
        [deletion, self.unindexed_span.map(|_| WallMs(0)), self.failures_due].into_iter().flatten().min()
    }

    /// Returns when the indexed jobs with this finish time are due. If the queue no longer has its own deletion age,
    /// they return to the cluster's policy immediately.
    pub fn index_due(&self, end: WallMs) -> Option<WallMs> {
        self.settings.deletion.map_or(Some(WallMs(0)), |deletion| deletion.due(end))
    }
}
