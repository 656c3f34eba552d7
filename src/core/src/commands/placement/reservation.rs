//! Stores and releases reservations. [`crate::scheduler::reservation`] decides when a job gets one.

use raftq_types::{ids::JobId, job::CapacityReservation};

use crate::context::{ApplyContext, authorized_job::AuthorizedJob};

/// Creates or replaces a job's reservation.
pub fn reserve(context: &mut ApplyContext, id: JobId, reservation: CapacityReservation) {
    let job = context.live_job(id).expect("a ready job is live");
    let queue = job.shape.queue.clone();
    let is_replaced = job.reservation().is_some();
    store(context, id, Some(reservation));
    context.wake(&queue);
    if is_replaced {
        context.wake_all();
    }
}

/// Releases a job's reservation, so that other jobs can use the capacity.
pub fn release(context: &mut ApplyContext, id: JobId) {
    store(context, id, None);
    context.wake_all();
}

/// Releases the reservations on a worker that has left.
pub fn release_worker(context: &mut ApplyContext, worker: &str) {
    let ids: Vec<JobId> = context.state.indexes.reservations_on(worker).collect();
    ids.into_iter().for_each(|id| release(context, id));
}

pub fn store(context: &mut ApplyContext, id: JobId, reservation: Option<CapacityReservation>) {
    context.change_silently(AuthorizedJob::system(id), |job, _| {
        job.wait.update_placement(|facts| facts.reservation = reservation);
    });
}
