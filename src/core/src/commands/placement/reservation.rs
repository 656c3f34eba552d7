//! Reserves capacity for a job that lower-priority jobs would otherwise starve (docs/jobs.md, Priority).
//!
//! A job with large needs or several limit groups could wait forever while other jobs use all capacity that becomes
//! free. After the job has waited for a minute, one worker stops claiming lower-priority jobs until the job fits, and a
//! slot is reserved in each of the job's limit groups.
//!
//! The blocking jobs might never finish. A running job is therefore considered only if it has run for less than half of
//! the waiting job's wait time. Either the blocking jobs finish soon, or the worker resumes claiming other jobs. A
//! reservation lasts a few minutes, and is renewed as long as claims match the job.

use std::sync::Arc;

use raftq_types::{
    command::Free,
    feature_level::FeatureLevel,
    ids::{JobId, Priority},
    job::{CapacityReservation, Hold, Job},
};

use crate::{
    commands::placement::claim_context::ClaimContext,
    state::indexes::ShapeKey,
    step::{ApplyContext, authorized_job::AuthorizedJob},
};

/// How long a job waits before capacity is reserved for it.
const STARVATION_THRESHOLD_MS: u64 = 60_000;
const RESERVATION_MS: u64 = 120_000;
/// The cap on a job's wait time. The wait includes pauses and outages, and a worker must not be idle for days.
const WAITED_MAX_MS: u64 = 86_400_000;
/// The cap before feature level 8. With this cap, jobs that run longer than an hour can starve a large job.
const LEGACY_WAITED_MAX_MS: u64 = 7_200_000;
/// The maximum number of running jobs to examine per limit group.
const HOLDERS_MAX: usize = 100;

type PriorityKey = (Priority, JobId);

/// The state of a worker's reservation.
pub enum ReservationStatus {
    /// The worker has no reservation that applies to this claim.
    None,
    /// The reserved job fits now.
    Fits(JobId),
    /// The reserved job does not fit yet, so the worker must not claim lower-priority jobs.
    Waiting(PriorityKey),
}

/// Checks the worker's reservation if the claim matches the reserved job, and renews or releases the reservation as
/// needed.
pub fn check_reservation(step: &mut ApplyContext, taker: &ClaimContext, queues: &[Arc<str>]) -> ReservationStatus {
    let Some(id) = step.state.indexes.reservation_on(&taker.claim.worker) else { return ReservationStatus::None };
    let job = step.live_job(id).expect("a job in the index is live");
    let is_asked = queues.contains(&job.shape.queue)
        && !step.state.is_paused(&job.shape.queue)
        && taker.accepts(&job.current_op().kind, &job.shape);
    if !is_asked || step.state.faults.is_job_suspended(id) {
        return ReservationStatus::None;
    }
    let is_free = step.state.first_full_limit(&job.shape, id).is_none();
    if is_free && taker.free.fits(&step.state.needs(&job.shape)) {
        return ReservationStatus::Fits(id);
    }
    if is_free && is_starved_on_worker(step, taker, job) {
        let urgency = priority_key(job);
        reserve(step, id, Some(&taker.claim.worker));
        return ReservationStatus::Waiting(urgency);
    }
    release(step, id);
    ReservationStatus::None
}

/// Returns the highest-priority job that would fit this worker if lower-priority jobs were not using its capacity.
pub fn find_starved_job(step: &ApplyContext, taker: &ClaimContext, queues: &[Arc<str>]) -> Option<PriorityKey> {
    if step.state.level < FeatureLevel(7) || taker.claim.free.is_none() {
        return None;
    }
    let too_large =
        taker.matching_shapes(step, queues).filter(|(_, shape, _)| !taker.free.fits(&step.state.needs(shape)));
    let is_it =
        |job: &Job| step.state.first_full_limit(&job.shape, job.id).is_none() && is_starved_on_worker(step, taker, job);
    too_large.filter_map(|key| reservation_candidate(step, key).filter(|job| is_it(job)).map(priority_key)).min()
}

/// Reserves a slot in each limit group of the highest-priority job that lower-priority jobs block from those groups.
pub fn reserve_limit_slots(step: &mut ApplyContext, shapes: &[ShapeKey]) {
    if step.state.level < FeatureLevel(7) {
        return;
    }
    let limited = shapes.iter().filter(|(_, shape, _)| !shape.limits.is_empty());
    let out = limited.filter_map(|key| {
        reservation_candidate(step, key).filter(|job| is_starved_in_limit_groups(step, job)).map(priority_key)
    });
    if let Some((_, id)) = out.min() {
        reserve(step, id, None);
    }
}

/// Creates or renews a reservation for the job. Without a `worker`, the reservation covers only the job's limit groups.
pub fn reserve(step: &mut ApplyContext, id: JobId, worker: Option<&str>) {
    let job = step.live_job(id).expect("a job in the index is live");
    if !matches!(&job.hold, Hold::Next(next) if is_fresh(step, next)) {
        let next = CapacityReservation { worker: worker.map(Into::into), until: step.now().after(RESERVATION_MS) };
        step.change_silently(AuthorizedJob::system(id), |job, _| job.hold = Hold::Next(Box::new(next)));
    }
}

/// Releases a job's reservation, so that other jobs can use the capacity.
pub fn release(step: &mut ApplyContext, id: JobId) {
    step.change_silently(AuthorizedJob::system(id), |job, _| job.hold = Hold::None);
    step.wake_all();
}

/// Returns the first job of this kind and shape that needs a reservation, if that job has waited long enough.
fn reservation_candidate<'a>(step: &'a ApplyContext, key: &ShapeKey) -> Option<&'a Job> {
    if !key.2.is_empty() {
        return None;
    }
    let is_open = |job: &Job| match &job.hold {
        Hold::None => true,
        Hold::Next(next) => next.worker.is_none() && !is_fresh(step, next),
        _ => false,
    };
    let is_free = |id: JobId| !step.state.faults.is_job_suspended(id) && step.live_job(id).is_some_and(is_open);
    let (_, id) = step.state.indexes.first_ready(key, is_free)?;
    step.live_job(id).filter(|job| waited_ms(step, job) >= STARVATION_THRESHOLD_MS)
}

fn is_fresh(step: &ApplyContext, next: &CapacityReservation) -> bool {
    next.until > step.now().after(RESERVATION_MS / 2)
}

fn waited_ms(step: &ApplyContext, job: &Job) -> u64 {
    step.wall().0.saturating_sub(job.changed_at.0)
}

fn priority_key(job: &Job) -> PriorityKey {
    (job.priority(), job.id)
}

/// Returns whether the job would fit without the lower-priority jobs that this worker holds.
fn is_starved_on_worker(step: &ApplyContext, taker: &ClaimContext, job: &Job) -> bool {
    let mut free: Free = taker.free;
    let held = step.state.indexes.held_by(&taker.claim.worker).filter_map(|id| step.live_job(id));
    held.filter(|held| is_starving(step, held, job)).for_each(|held| free.give(&step.state.needs(&held.shape)));
    free.fits(&step.state.needs(&job.shape))
}

fn is_starved_in_limit_groups(step: &ApplyContext, job: &Job) -> bool {
    let indexes = &step.state.indexes;
    let takes_place = |limit: &Arc<str>| {
        let less_urgent = indexes.lower_priority_holders(limit, priority_key(job)).take(HOLDERS_MAX);
        less_urgent.filter_map(|id| step.live_job(id)).any(|held| is_starving(step, held, job))
    };
    let is_possible = |limit: &Arc<str>| {
        step.state.limits.get(limit) != Some(&0) && indexes.reserved_for(limit).all(|other| other == job.id)
    };
    step.state.first_full_limit(&job.shape, job.id).is_some()
        && job.limits().iter().all(is_possible)
        && job.limits().iter().any(takes_place)
}

/// Returns whether `held` has a lower priority than `job` and has run for less than half of the time that `job` has
/// waited.
fn is_starving(step: &ApplyContext, held: &Job, job: &Job) -> bool {
    let since = held.current_op().runs().reserved_at.time().unwrap_or(step.wall());
    let most_ms = if step.state.level >= FeatureLevel(8) { WAITED_MAX_MS } else { LEGACY_WAITED_MAX_MS };
    let waited_ms = waited_ms(step, job).min(most_ms);
    priority_key(held) > priority_key(job) && step.wall().0.saturating_sub(since.0) < waited_ms / 2
}
