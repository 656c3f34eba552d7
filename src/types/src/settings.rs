//! Replicated settings. An operator changes them, and every leader follows them.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{codec::extension::extended_layout, ids::WallMs, job::QUEUE_DEFAULT, refusal::Refusal};

/// Whether submissions are closed, who closed them and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub drained: bool,
    pub reason: Option<Box<str>>,
    pub by: Box<str>,
    pub since: Option<WallMs>,
}

/// The built-in worker pool. It runs on the leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub active: bool,
    pub size: u32,
    pub queues: Vec<Arc<str>>,
    /// After a leader change, the previous pool's leases expire this long after the new leader's first entry.
    pub timeout_ms: u64,
}

/// Cluster-wide limits and retention settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterPolicy {
    pub live_jobs_max: u64,
    pub archive_after_ms: Option<u64>,
    pub delete_after_ms: Option<u64>,
    pub hold_impossible: bool,
    /// `None` until an operator sets a value. Use [`Self::longest_limit_delay_ms`].
    pub limit_delay_max_ms: Option<u64>,
}

extended_layout!(ClusterPolicy {
    live_jobs_max, [archive_after_ms], delete_after_ms, hold_impossible
} adds { limit_delay_max_ms });

impl ClusterPolicy {
    /// Returns how long a lease holder can delay a limit group. The default covers a service's daily quota.
    pub fn longest_limit_delay_ms(&self) -> u64 {
        self.limit_delay_max_ms.unwrap_or(86_400_000)
    }
}

pub const LIVE_JOBS_MAX_DEFAULT: u64 = 1_000_000;
pub const ARCHIVE_AFTER_MS_DEFAULT: u64 = 6 * 3600 * 1000;
pub const POOL_TIMEOUT_MS_DEFAULT: u64 = 2_000;

impl Default for ClusterPolicy {
    fn default() -> Self {
        Self {
            live_jobs_max: LIVE_JOBS_MAX_DEFAULT,
            archive_after_ms: Some(ARCHIVE_AFTER_MS_DEFAULT),
            delete_after_ms: None,
            hold_impossible: false,
            limit_delay_max_ms: None,
        }
    }
}

impl Default for Pool {
    fn default() -> Self {
        Self { active: false, size: 0, queues: vec![Arc::from(QUEUE_DEFAULT)], timeout_ms: POOL_TIMEOUT_MS_DEFAULT }
    }
}

impl Drain {
    pub fn refusal(&self) -> Option<Refusal> {
        let since_ms = self.since.unwrap_or_default().0;
        self.drained.then(|| Refusal::Drained { by: self.by.clone(), reason: self.reason.clone(), since_ms })
    }
}

/// Read access to the cluster-wide policy, for code that does not depend on the state machine.
pub trait PolicySource {
    fn settings(&self) -> &ClusterPolicy;
    fn pool_timeout_ms(&self) -> u64;
    /// The command that runs after a permanent failure, unless the job names its own.
    fn failure_command(&self) -> Option<&Arc<str>>;
}
