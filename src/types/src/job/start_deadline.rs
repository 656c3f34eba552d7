//! Start deadlines (docs/guides/retries.md, Start deadlines).
//!
//! Deadlines use the wall clock instead of the cluster clock, because work also goes stale while the cluster is down.

use crate::{
    ids::WallMs,
    job::{Job, Status},
};

impl Job {
    /// Returns when the job fails unless a worker has claimed it.
    #[inline]
    pub fn expires_at(&self) -> Option<WallMs> {
        if self.policy.start_deadlines_ms.is_empty() {
            return None;
        }

        // A workflow that has begun must be able to resume, or else to compensate.
        let is_waiting = matches!(self.status(), Status::Queued | Status::Delayed | Status::Blocked);
        if !is_waiting || self.has_steps() {
            return None;
        }

        let deadline_ms = self.policy.start_deadlines_ms.get(&(self.current() as u32))?;
        let since = self.extras().deadlines_restarted_at.unwrap_or(self.received_at);
        Some(WallMs(since.0.saturating_add(*deadline_ms)))
    }

    /// Makes the start deadlines count from `now`, if the job has any.
    pub fn restart_deadlines(&mut self, now: WallMs) {
        if !self.policy.start_deadlines_ms.is_empty() {
            self.extras_mut().deadlines_restarted_at = Some(now);
        }
    }
}
