//! Decides which of a worker's GPUs a job can use (docs/guides/gpus.md).

use std::sync::Arc;

use raftq_types::{
    job::Job,
    resources::{GPU, UNIT_MILLI},
};

use crate::state::State;

impl State {
    /// Returns for each of the worker's GPUs whether the job can use it. A job avoids the GPUs on which it just failed
    /// as long as it could run without them, even if it must wait. A broken GPU is always the free one, and would
    /// otherwise receive every retry.
    pub fn usable_gpus(&self, job: &Job, worker: &str, ids: &[Arc<str>]) -> Vec<bool> {
        let others = self.gpus_in_service(job, worker, ids, true);
        let has_failed_here = job.shape.failed_on.as_ref().is_some_and(|failed| *failed.worker == *worker);
        if !has_failed_here || suffice(job, &others) || self.has_other_gpus(job, worker) {
            return others;
        }
        self.gpus_in_service(job, worker, ids, false)
    }

    fn gpus_in_service(&self, job: &Job, worker: &str, ids: &[Arc<str>], avoids_failed: bool) -> Vec<bool> {
        let failed = job.shape.failed_on.as_ref().filter(|failed| avoids_failed && *failed.worker == *worker);
        let is_usable =
            |id| !failed.is_some_and(|failed| failed.ids.contains(id)) && !self.is_device_paused(worker, id);
        ids.iter().map(is_usable).collect()
    }

    /// Returns whether an active worker other than `except` could run the job once that worker is idle.
    fn has_other_gpus(&self, job: &Job, except: &str) -> bool {
        let can_run = |worker: &str| {
            let ids = &self.workers.all()[worker].more.gpu_ids;
            self.worker_placement(job, worker).is_some_and(|placement| placement.can_run_now())
                && (ids.is_empty() || suffice(job, &self.gpus_in_service(job, worker, ids, false)))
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
