//! The `bury_impossible` policy, which buries jobs that no known worker can ever run.
//!
//! A job is checked when it becomes ready. All ready jobs are rechecked when a worker joins, leaves or offers fewer
//! resources, when needs increase, and when the policy or the pool changes. The next tick performs the recheck in
//! bounded chunks, and compares ready shapes rather than individual jobs with the workers' offers.
//!
//! Since feature level 7, a departed worker's resources are still considered for a few minutes, because workers
//! restart. A worker that lists its queues is considered only for those queues. A job that this policy buried is
//! requeued once a worker satisfies its needs.

use raftq_types::{ids::JobId, job::Hold};

use crate::{
    query::offers,
    state::{State, indexes::ShapeKey},
    step::{
        ApplyContext,
        authorized_job::AuthorizedJob,
        unschedulable::{bury_unschedulable, request_recheck},
    },
};

/// Removes the offers of departed workers whose grace period has expired.
fn expire_departed_offers(step: &mut ApplyContext) {
    let now = step.now();
    if step.state.looks.expire_departed(&mut step.state.changes, now) {
        request_recheck(step);
        step.wake_for_workers();
    }
}

/// Requeues jobs that have become schedulable and buries ready jobs that no worker can run. Changes at most `chunk`
/// jobs, and returns their number.
pub fn recheck_jobs(step: &mut ApplyContext, chunk: usize) -> usize {
    expire_departed_offers(step);
    if !step.state.looks.due || chunk == 0 {
        return 0;
    }
    let back = schedulable_buried_jobs(step.state, chunk);
    back.iter().for_each(|id| step.change(AuthorizedJob::system(*id), |job, _| job.hold = Hold::None));
    let left = chunk - back.len();
    let found = if step.state.settings.bury_impossible { unschedulable_jobs(step.state, left) } else { Vec::new() };
    found.iter().for_each(|id| bury_unschedulable(step, *id));
    if found.len() < left {
        step.state.looks.set_due(&mut step.state.changes, false);
    }
    back.len() + found.len()
}

/// Returns the first `max` ready jobs that no worker can run.
fn unschedulable_jobs(state: &State, max: usize) -> Vec<JobId> {
    let ready = state.indexes.queues().flat_map(|(_, queue_index)| queue_index.ready());
    let lost = ready.filter(|((kind, shape, _), _): &(&ShapeKey, _)| offers::is_unschedulable(state, kind, shape));
    lost.flat_map(|(_, jobs)| jobs.iter()).map(|(_, id)| id).take(max).collect()
}

/// Returns the first `max` jobs that were buried as unschedulable and that a worker can now run.
fn schedulable_buried_jobs(state: &State, max: usize) -> Vec<JobId> {
    let fits = |(kind, shape, _): &ShapeKey| {
        let needs = state.needs(shape);
        offers::for_shape(state, kind, shape, offers::pool_accepts(state, kind, shape))
            .any(|offer| offer.resources.is_none_or(|free| free.fits(&needs)))
    };
    let served = state.indexes.unschedulable().filter(|(key, _)| fits(key));
    served.flat_map(|(_, jobs)| jobs.iter()).map(|(_, id)| id).take(max).collect()
}
