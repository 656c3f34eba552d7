//! The policy `bury_impossible`: a job that no known worker can ever take is buried, with that reason.
//!
//! A job is checked when it becomes ready. All ready jobs are checked again when a worker comes, leaves or offers less,
//! when needs have risen, and when the policy or the pool changes. The next tick does that: it compares the ready
//! shapes, not the jobs, with the offers, in bounded chunks.
//!
//! From feature level 7 on, what a worker had counts for some minutes after it has left, because workers are started
//! again. A worker that names its queues counts only for these. And a job that was buried for this reason is queued again
//! once a worker has what it needs.

use raftq_types::{ids::JobId, job::Hold};

use crate::{
    query::offers,
    state::{State, indexes::ShapeKey},
    step::{
        Step,
        authorized_job::Named,
        impossible::{bury_unserved, look_again},
    },
};

/// Forgets what no longer counts.
fn forget_gone(step: &mut Step) {
    let now = step.now();
    if step.state.looks.forget_gone(&mut step.state.changes, now) {
        look_again(step);
        step.wake_for_workers();
    }
}

/// Buries at most `chunk` ready jobs that no worker can take, and queues those again that one can take now. Returns how
/// many.
pub fn bury_ready(step: &mut Step, chunk: usize) -> usize {
    forget_gone(step);
    if !step.state.looks.due || chunk == 0 {
        return 0;
    }
    let back = served(step.state, chunk);
    back.iter().for_each(|id| step.change(Named::by_queue(*id), |job, _| job.hold = Hold::None));
    let left = chunk - back.len();
    let found = if step.state.settings.bury_impossible { impossible(step.state, left) } else { Vec::new() };
    found.iter().for_each(|id| bury_unserved(step, *id));
    if found.len() < left {
        step.state.looks.set_due(&mut step.state.changes, false);
    }
    back.len() + found.len()
}

/// The first `max` ready jobs that no worker can take.
fn impossible(state: &State, max: usize) -> Vec<JobId> {
    let ready = state.indexes.queues().flat_map(|(_, queue_index)| queue_index.ready());
    let lost = ready.filter(|((kind, shape, _), _): &(&ShapeKey, _)| offers::is_impossible(state, kind, shape));
    lost.flat_map(|(_, jobs)| jobs.iter()).map(|(_, id)| id).take(max).collect()
}

/// The first `max` jobs that were buried for this reason, and that a worker can take now.
fn served(state: &State, max: usize) -> Vec<JobId> {
    let fits = |(kind, shape, _): &ShapeKey| {
        let needs = state.needs(shape);
        offers::for_shape(state, kind, shape, offers::is_for_pool(state, kind, shape))
            .any(|offer| offer.resources.is_none_or(|free| free.fits(&needs)))
    };
    let served = state.indexes.unserved().filter(|(key, _)| fits(key));
    served.flat_map(|(_, jobs)| jobs.iter()).map(|(_, id)| id).take(max).collect()
}
