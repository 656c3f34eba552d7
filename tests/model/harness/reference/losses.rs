//! Keeps a job that crashes its worker from failing other jobs (docs/reference/worker-protocol.md, The contract).

use super::{Model, job::Job};

impl Job {
    pub(super) fn was_lost(&self) -> bool {
        self.ops[self.current()].lost > 0
    }

    /// Whether one more loss would fail the job.
    pub(super) fn would_fail_if_lost(&self) -> bool {
        !self.spec.policy.rerun_on_loss || self.ops[self.current()].lost >= self.spec.policy.lost_limit
    }

    pub(super) fn is_on_last_chance(&self) -> bool {
        self.was_lost() && self.would_fail_if_lost()
    }
}

impl Model {
    /// Two jobs that have both been lost do not share a worker if either is on its last chance.
    pub(super) fn must_avoid(&self, job: &Job, worker: &str) -> bool {
        let conflicts = |leased: &Job| leased.was_lost() && (leased.is_on_last_chance() || job.is_on_last_chance());
        job.was_lost() && self.leased_by(worker).any(conflicts)
    }
}
