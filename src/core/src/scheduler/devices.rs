//! Decides which of a worker's GPUs a job can use (docs/guides/gpus.md).

use std::sync::Arc;

use raftq_types::{
    job::Job,
    resources::{GPU, UNIT_MILLI},
};

use crate::{scheduler::placement::Placement, state::State};

/// How long a ready job avoids the GPUs on which it last failed. The other devices may never become free.
const AVOIDANCE_MS: u64 = 3_600_000;
/// The same, if the other devices belong to workers that do not list their queues, and so might never claim the job.
const UNCERTAIN_AVOIDANCE_MS: u64 = 60_000;

impl State {
    /// Returns for each of the worker's GPUs whether the job can use it. A job avoids the GPUs on which it just failed
    /// as long as it could run without them, and waits for other GPUs for a limited time. A broken GPU is always the
    /// free one, and would otherwise receive every retry.
    pub fn usable_gpus(&self, job: &Job, worker: &str, ids: &[Arc<str>]) -> Vec<bool> {
        let others = self.unfailed_gpus(job, worker, ids);
        let has_failed_here = job.shape.failed_on.as_ref().is_some_and(|failed| *failed.worker == *worker);
        if !has_failed_here || suffice(job, &others) || self.has_other_gpus(job, worker, |_| true) {
            return others;
        }
        self.gpus_in_service(worker, ids)
    }

    /// Returns how long a job that has just become ready waits for other GPUs, or `None` if it has not failed on any.
    pub(crate) fn gpu_avoidance_ms(&self, job: &Job) -> Option<u64> {
        let worker = &*job.shape.failed_on.as_ref()?.worker;
        let ids = self.workers.all().get(worker).map_or(&[][..], |record| &record.more.gpu_ids);
        let has_alternative = suffice(job, &self.unfailed_gpus(job, worker, ids))
            || self.has_other_gpus(job, worker, |placement| placement.can_take_over());
        Some(if has_alternative { AVOIDANCE_MS } else { UNCERTAIN_AVOIDANCE_MS })
    }

    /// Returns the worker on which the job does not use GPUs that are in service, because it failed on them.
    pub fn avoided_gpu_worker<'a>(&self, job: &'a Job) -> Option<&'a str> {
        let worker = &*job.shape.failed_on.as_ref()?.worker;
        let ids = &self.workers.all().get(worker)?.more.gpu_ids;
        (self.usable_gpus(job, worker, ids) != self.gpus_in_service(worker, ids)).then_some(worker)
    }

    fn gpus_in_service(&self, worker: &str, ids: &[Arc<str>]) -> Vec<bool> {
        ids.iter().map(|id| !self.is_device_paused(worker, id)).collect()
    }

    /// Like [`Self::gpus_in_service`], but without the GPUs on which the job last failed.
    fn unfailed_gpus(&self, job: &Job, worker: &str, ids: &[Arc<str>]) -> Vec<bool> {
        let failed = job.shape.failed_on.as_ref().filter(|failed| *failed.worker == *worker);
        let is_usable =
            |id| !failed.is_some_and(|failed| failed.ids.contains(id)) && !self.is_device_paused(worker, id);
        ids.iter().map(is_usable).collect()
    }

    /// Returns whether an active worker other than `except` could run the job once that worker is idle.
    fn has_other_gpus(&self, job: &Job, except: &str, is_counted: fn(Placement) -> bool) -> bool {
        let can_run = |worker: &str| {
            let ids = &self.workers.all()[worker].more.gpu_ids;
            self.worker_placement(job, worker).is_some_and(|placement| placement.can_run_now() && is_counted(placement))
                && (ids.is_empty() || suffice(job, &self.gpus_in_service(worker, ids)))
        };
        let large_enough =
            self.workers.by_offer().filter(|(offer, _)| offer.named_resources.fits(&job.shape.resources));
        large_enough.flat_map(|(_, workers)| workers).any(|worker| **worker != *except && can_run(worker))
    }
}

fn suffice(job: &Job, is_usable: &[bool]) -> bool {
    let count = is_usable.iter().filter(|is_usable| **is_usable).count() as u64;
    job.shape.resources.get(GPU).is_none_or(|milli| *milli <= count * UNIT_MILLI)
}
