//! Computes a job's effective resource requests, which learning never raises beyond the largest worker.

use raftq_types::{
    job::{Job, Needs},
    needs::{self, ResourceSelector},
};

use crate::{
    migrate::replay,
    scheduler::placement::{Availability, Eligibility},
    state::State,
};

impl State {
    /// Returns the job's resource requests, including learned usage and increases after failures.
    pub fn needs(&self, job: &Job) -> Needs {
        if !self.rules().unified_placement {
            return replay::placement::needs(self, &job.shape);
        }
        let learned = job.shape.resource_group.as_ref().and_then(|group| self.learned.get(group));
        let is_below = |resource, amount, least_available| {
            self.largest(job, resource, least_available).is_some_and(|largest| largest < amount)
        };
        let all_have_less = |resource, amount| is_below(resource, amount, Availability::Paused);
        let is_out_of_reach =
            |resource, amount| all_have_less(resource, amount) && is_below(resource, amount, Availability::Departed);
        needs::effective(&job.shape, learned, all_have_less, is_out_of_reach)
    }

    /// Returns the largest amount of a resource among the workers that could run the job. Returns `None` if there is
    /// no such worker, or if a worker does not report a limit.
    pub(crate) fn resource_ceiling(&self, job: &Job, resource: ResourceSelector) -> Option<u64> {
        if !self.rules().unified_placement {
            return replay::placement::resource_ceiling(self, job, resource);
        }
        self.largest(job, resource, Availability::Paused)
    }

    /// Considers the workers that are at least as available as `least_available`, have the job's named resources, and are not
    /// excluded.
    fn largest(&self, job: &Job, resource: ResourceSelector, least_available: Availability) -> Option<u64> {
        let mut largest = None;
        for (offer, Eligibility { is_excluded, availability }) in self.serving_offers(job, job.excluded_workers()) {
            if !is_excluded && availability <= least_available && offer.named_resources.fits(&job.shape.resources) {
                largest = largest.max(Some(offer.resources.as_ref().and_then(resource)?));
            }
        }
        largest
    }
}
