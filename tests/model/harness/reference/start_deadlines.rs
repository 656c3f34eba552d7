//! Start deadlines (docs/guides/retries.md, Start deadlines).

use raftq_types::{
    ids::{JobId, WallMs},
    job::Status,
};

use super::{Model, job::Job};

impl Job {
    pub fn expires_at(&self) -> Option<WallMs> {
        if !matches!(self.status(), Status::Queued | Status::Delayed | Status::Blocked) {
            return None;
        }
        let deadline_ms = self.spec.policy.start_deadlines_ms.get(&(self.current() as u32))?;
        Some(WallMs(self.deadlines_from.0.saturating_add(*deadline_ms)))
    }
}

impl Model {
    /// Fails a job that has missed its deadline, and returns whether it has.
    pub(super) fn fail_if_overdue(&mut self, id: JobId) -> bool {
        if self.jobs.get(&id).and_then(Job::expires_at).is_none_or(|at| at > self.now.wall) {
            return false;
        }

        let job = self.job_mut(id);
        if job.ops.iter().any(|op| op.last.is_some()) {
            job.wait.set_start(None);
        }

        let op = job.current();
        self.record_without_lease(id, op, "expired", Some("the job did not start by its deadline"));
        self.fail_for_good(id, op);
        true
    }
}
