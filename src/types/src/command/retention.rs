//! The retention settings of a single queue (docs/guides/retention.md).

use serde::{Deserialize, Serialize};

use crate::{
    ids::WallMs,
    limits::{self, check_range},
    refusal::Refusal,
};

/// When a queue's finished jobs are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deletion {
    AfterMs(u64),
    Never,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRetention {
    /// `None` follows the cluster's policy.
    pub deletion: Option<Deletion>,
    /// How long a failed job waits for a retry before it finishes.
    pub finish_failed_after_ms: Option<u64>,
    /// How many failed jobs can wait for a retry. The oldest ones beyond this number finish.
    pub failed_jobs_max: Option<u64>,
}

/// Changes to a [`QueueRetention`]. `None` leaves a setting unchanged, and `Some(None)` removes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionChange {
    pub deletion: Option<Option<Deletion>>,
    pub finish_failed_after_ms: Option<Option<u64>>,
    pub failed_jobs_max: Option<Option<u64>>,
}

impl Deletion {
    /// Returns when a job that finished at `end` is deleted.
    pub fn due(self, end: WallMs) -> Option<WallMs> {
        match self {
            Self::AfterMs(age_ms) => Some(WallMs(end.0.saturating_add(age_ms))),
            Self::Never => None,
        }
    }
}

impl RetentionChange {
    pub fn check(&self) -> Result<(), Refusal> {
        if let Some(Some(Deletion::AfterMs(age_ms))) = self.deletion {
            check_range("delete_after_ms", age_ms, 0, limits::DELAY_MS_MAX)?;
        }
        let age_ms = self.finish_failed_after_ms.flatten().unwrap_or(0);
        check_range("finish_failed_after_ms", age_ms, 0, limits::DELAY_MS_MAX)?;
        check_range("failed_jobs_max", self.failed_jobs_max.flatten().unwrap_or(0), 0, limits::LIVE_JOBS_MAX_MAX)
    }

    pub fn applied_to(&self, old: QueueRetention) -> QueueRetention {
        QueueRetention {
            deletion: self.deletion.unwrap_or(old.deletion),
            finish_failed_after_ms: self.finish_failed_after_ms.unwrap_or(old.finish_failed_after_ms),
            failed_jobs_max: self.failed_jobs_max.unwrap_or(old.failed_jobs_max),
        }
    }
}
