//! Handles a job that becomes ready although no worker can take it.
//!
//! This module contains the parts of the `hold_impossible` policy that react to a change.
//! [`crate::commands::placement::unschedulable`] contains the rest.

use raftq_types::{fail_reason::RESOURCES_IMPOSSIBLE, ids::JobId, job::Suspension};

use crate::{
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob},
    rows::WorkerOffer,
};

/// How long a departed worker's offer is still considered. This is long enough for a machine to restart.
const DEPARTED_GRACE_MS: u64 = 300_000;

impl ApplyContext<'_> {
    /// Requests a recheck for a job that has just become ready, if its other workers left while the job was not ready.
    pub(super) fn recheck_if_stranded(&mut self, id: JobId) {
        if !self.state.indexes.has_exclusions() {
            return;
        }
        let job = self.live_job(id).expect("a job that became ready is live");
        if self.state.is_stranded(job) && !job.wait.placement().awaits_peer {
            request_recheck(self);
        }
    }

    /// Starts the time for which a job that has just become ready avoids the GPUs on which it failed.
    pub(super) fn bound_gpu_avoidance(&mut self, id: JobId) {
        let job = self.live_job(id).expect("a job that became ready is live");
        if job.wait.placement().avoids_gpus_until.is_some() || !self.state.rules().placement_waits_are_bounded {
            return;
        }
        let Some(avoidance_ms) = self.state.gpu_avoidance_ms(job) else { return };
        let until = self.now().after(avoidance_ms);
        self.change_silently(AuthorizedJob::system(id), |job, _| {
            job.wait.update_placement(|facts| facts.avoids_gpus_until = Some(until));
        });
    }

    /// Suspends a job that has just become ready if no worker can run the job.
    pub(super) fn suspend_if_unschedulable(&mut self, id: JobId) {
        if !self.state.settings.hold_impossible {
            return;
        }
        let job = self.live_job(id).expect("a job that became ready is live");
        if self.state.is_too_large(job) {
            suspend_unschedulable(self, id);
        }
    }
}

/// Suspends a job as unschedulable.
pub fn suspend_unschedulable(context: &mut ApplyContext, id: JobId) {
    let can_recover = context.state.rules().workers_declare_queues;
    let suspension = if can_recover { Suspension::Unschedulable } else { Suspension::Failed };
    context.change(AuthorizedJob::system(id), |job, writer| {
        let current = job.current();
        attempt::record_without_lease(job, writer, current, RESOURCES_IMPOSSIBLE, None);
        writer.give_up();
        attempt::suspend(job, writer, suspension);
    });
}

/// Makes the next tick recheck all ready jobs and all jobs that were suspended as unschedulable.
pub fn request_recheck(context: &mut ApplyContext) {
    let state = &*context.state;
    // A scan can only suspend a job, recover a suspended one, or help one that excludes all remaining workers.
    let needs_scan = state.settings.hold_impossible
        || state.indexes.unschedulable().next().is_some()
        || (state.rules().lasting_exclusions && state.indexes.has_exclusions());
    if needs_scan && !context.state.feasibility_scan.due {
        context.state.feasibility_scan.set_due(&mut context.state.changes, true);
    }
}

/// Remembers the previous offer of a worker that has left or now offers fewer resources.
pub fn record_departed_offer(context: &mut ApplyContext, offer: WorkerOffer) {
    let rules = context.state.rules();
    // Older feature levels forget a departed worker if an identical one remains, although a job may exclude that one.
    let is_redundant =
        !rules.identical_workers_depart && context.state.workers.offers().any(|registered| *registered == offer);
    // Older feature levels do not consider departed workers at all.
    if !rules.workers_declare_queues || is_redundant {
        return;
    }
    // A pool leaves only together with its member, so it needs no grace period.
    if offer.is_pool {
        return;
    }

    let until = context.now().after(DEPARTED_GRACE_MS);
    // Its successor in a rolling deploy can declare other kinds, so only the queues for commands still count.
    let offer = WorkerOffer { claims: None, ..offer };
    context.state.feasibility_scan.record_departed(&mut context.state.changes, offer, until);
}
