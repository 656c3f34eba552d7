//! The order in which jobs are claimed from queues that are not fair (docs/reference/scheduling.md, Order).

use raftq_types::{
    ids::{JobId, Priority},
    job::Status,
};

use super::{Model, job::Job};

impl Job {
    pub(super) fn urgency(&self) -> (Priority, JobId) {
        (self.priority(), self.id)
    }

    /// Returns the properties by which a claim can distinguish jobs.
    pub(super) fn class(&self) -> impl Ord {
        let spec = &self.spec;
        let policy = &self.spec.policy;
        let tenant = (&spec.queue, spec.tenant.as_deref().unwrap_or_default());
        let needs = (spec.needs.unwrap_or_default(), self.raised, policy.needs_override, &policy.resource_group);
        let excluded = &self.wait.placement.excluded;
        let losses = (self.was_lost(), self.is_on_last_chance());
        (self.kind(), tenant, self.limit_groups(), &spec.resources, needs, excluded, losses)
    }
}

pub(super) fn most_urgent<'a>(jobs: impl IntoIterator<Item = &'a Job>) -> Option<&'a Job> {
    jobs.into_iter().min_by_key(|job| job.urgency())
}

impl Model {
    /// Returns whether a job is ready and the first of its class.
    pub(super) fn is_head(&self, job: &Job) -> bool {
        let mut earlier = self.live().filter(|other| other.urgency() < job.urgency());
        job.status() == Status::Queued
            && !earlier.any(|other| other.status() == Status::Queued && other.class() == job.class())
    }
}
