//! Stores and releases reservations. [`crate::scheduler::reservation`] decides when a job gets one.

use raftq_types::{ids::JobId, job::CapacityReservation};

use crate::step::{ApplyContext, authorized_job::AuthorizedJob};

/// Creates or replaces a job's reservation.
pub fn reserve(step: &mut ApplyContext, id: JobId, reservation: CapacityReservation) {
    let job = step.live_job(id).expect("a ready job is live");
    let (queue, is_replaced) = (job.shape.queue.clone(), job.reservation().is_some());
    store(step, id, Some(reservation));
    step.wake(&queue);
    if is_replaced {
        step.wake_all();
    }
}

/// Releases a job's reservation, so that other jobs can use the capacity.
pub fn release(step: &mut ApplyContext, id: JobId) {
    store(step, id, None);
    step.wake_all();
}

/// Releases the reservations on a worker that has left.
pub fn release_worker(step: &mut ApplyContext, worker: &str) {
    let ids: Vec<JobId> = step.state.indexes.reservations_on(worker).collect();
    ids.into_iter().for_each(|id| release(step, id));
}

pub fn store(step: &mut ApplyContext, id: JobId, reservation: Option<CapacityReservation>) {
    step.change_silently(AuthorizedJob::system(id), |job, _| {
        job.wait.update_placement(|facts| facts.reservation = reservation);
    });
}
