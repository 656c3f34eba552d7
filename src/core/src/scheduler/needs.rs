//! Computes a job's effective resource requests, which learning never raises beyond the largest worker.

use raftq_types::{
    job::{Job, Needs},
    needs::{self, ResourceSelector},
};

use crate::{
    scheduler::{
        legacy,
        placement::{Availability, Eligibility},
    },
    state::State,
};

impl State {
    /// Returns the job's resource requests, including learned usage and increases after failures.
    pub fn needs(&self, job: &Job) -> Needs {
        if !self.rules().unified_placement {
            return legacy::needs(self, &job.shape);
        }
        let learned = job.shape.resource_group.as_ref().and_then(|group| self.learned.get(group));
        let is_below = |has, amount, among| self.largest(job, has, among).is_some_and(|largest| largest < amount);
        let all_have_less = |has, amount| is_below(has, amount, Availability::Paused);
        let is_out_of_reach = |has, amount| all_have_less(has, amount) && is_below(has, amount, Availability::Departed);
        needs::effective(&job.shape, learned, all_have_less, is_out_of_reach)
    }

    /// Returns the largest amount of a resource among the workers that could run the job. Returns `None` if there is
    /// no such worker, or if a worker does not report a limit.
    pub(crate) fn resource_ceiling(&self, job: &Job, has: ResourceSelector) -> Option<u64> {
        if !self.rules().unified_placement {
            return legacy::resource_ceiling(self, job, has);
        }
        self.largest(job, has, Availability::Paused)
    }

    /// Considers the workers that are at least as available as `among`, have the job's named resources, and are not
    /// excluded.
    fn largest(&self, job: &Job, has: ResourceSelector, among: Availability) -> Option<u64> {
        let mut largest = None;
        for (offer, Eligibility { is_excluded, availability }) in self.serving_offers(job, job.excluded_workers()) {
            if !is_excluded && availability <= among && offer.named_resources.fits(&job.shape.resources) {
                largest = largest.max(Some(offer.resources.as_ref().and_then(has)?));
            }
        }
        largest
    }
}
