//! The order in which jobs are claimed (docs/reference/scheduling.md, Order).

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    ids::{JobId, LeaseId, Priority},
    refusal::Refusal,
};

use super::{Model, job::Job, rejections::invalid, submit::is_queue_name};

/// A position within a priority: behind the job with this ID, and then in the order of grants.
pub type Turn = (JobId, LeaseId);
pub type Rank = (Priority, Turn, JobId);
/// A queue and the name of a tenant.
pub type Tenant = (Arc<str>, Arc<str>);

impl Job {
    /// The rank, if no queue were fair.
    pub(super) fn urgency(&self) -> (Priority, JobId) {
        (self.priority(), self.id)
    }

    fn tenant(&self) -> Tenant {
        (self.spec.queue.clone(), self.spec.tenant.clone().unwrap_or_default())
    }
}

impl Model {
    pub(super) fn rank(&self, job: &Job) -> Rank {
        let turn = self.turns.get(&job.tenant()).copied().unwrap_or_default();
        (job.priority(), turn.max((job.id, LeaseId(0))), job.id)
    }

    /// In a fair queue, a grant moves all jobs of its tenant behind the existing jobs and the next submission.
    pub(super) fn end_turn(&mut self, id: JobId) {
        let job = &self.jobs[&id];
        if self.fair_queues.contains(&job.spec.queue) {
            self.turns.insert(job.tenant(), (JobId(self.last_job.0 + 1), self.last_lease));
        }
    }

    /// A tenant has a turn only while it has live jobs in a fair queue.
    pub(super) fn drop_unused_turns(&mut self) {
        let mut turns = std::mem::take(&mut self.turns);
        turns
            .retain(|tenant, _| self.fair_queues.contains(&tenant.0) && self.live().any(|job| job.tenant() == *tenant));
        self.turns = turns;
    }

    pub(super) fn set_fair(&mut self, queue: &Arc<str>, fair: bool) -> Result<CommandResponse, Refusal> {
        if !is_queue_name(queue) {
            return Err(invalid("queue"));
        }
        self.effects.settings |=
            if fair { self.fair_queues.insert(queue.clone()) } else { self.fair_queues.remove(queue) };
        Ok(CommandResponse::Done)
    }
}
