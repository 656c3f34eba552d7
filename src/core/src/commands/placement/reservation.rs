//! Reserves capacity for a job that lower-priority jobs would otherwise starve (docs/reference/scheduling.md, Order).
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
    ids::JobId,
    job::{CapacityReservation, Job},
};

use crate::{
    commands::placement::claim_context::ClaimContext,
    scheduler::{
        placement::{Fit, claim_accepts},
        search::{Search, Tentative},
    },
    state::{indexes::JobClass, ready::Rank},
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

/// The number of classes that a claim examines for starvation. A starved job reaches this window as the jobs ahead of
/// it run.
const CANDIDATES_MAX: usize = 16;

/// The state of a worker's reservation.
pub enum ReservationStatus {
    /// The worker has no reservation that applies to this claim.
    None,
    /// The reserved job fits now.
    Fits(JobId),
    /// The reserved job does not fit yet, so the worker must not claim lower-priority jobs.
    Waiting(Rank),
}

/// Checks the worker's reservation if the claim matches the reserved job, and renews or releases the reservation as
/// needed.
pub fn check_reservation(step: &mut ApplyContext, context: &ClaimContext, queues: &[Arc<str>]) -> ReservationStatus {
    let Some(id) = step.state.indexes.reservation_on(&context.claim.worker) else { return ReservationStatus::None };
    let job = step.live_job(id).expect("a job in the index is live");
    let is_requested = queues.contains(&job.shape.queue)
        && !step.state.is_paused(&job.shape.queue)
        && claim_accepts(context.claim, &job.current_op().kind, &job.shape);
    if !is_requested || step.state.faults.is_job_suspended(id) {
        return ReservationStatus::None;
    }
    let is_free = step.state.first_full_limit(&job.shape, id).is_none();
    if is_free && context.capacity.fits(step.state, job) {
        return ReservationStatus::Fits(id);
    }
    if is_starved_on_worker(step, context, job) {
        let rank = step.state.rank(job);
        reserve(step, id, Some(&context.claim.worker));
        return ReservationStatus::Waiting(rank);
    }
    release(step, id);
    ReservationStatus::None
}

/// Returns the first job that would fit this worker if lower-priority jobs were not using its capacity.
pub fn find_starved_job(step: &mut ApplyContext, context: &ClaimContext, queues: &[Arc<str>]) -> Option<Rank> {
    if context.claim.free.is_none() && context.claim.named_resources.is_empty() {
        return None;
    }
    let (mut idle, mut last_held) = (context.capacity.clone(), None);
    for held in step.state.indexes.held_by(&context.claim.worker).filter_map(|id| step.live_job(id)) {
        idle.give(step.state, held);
        last_held = last_held.max(Some(step.state.rank(held)));
    }
    let last_held = last_held.filter(|_| idle != context.capacity)?;
    let mut examined = Tentative::default();
    for _ in 0..CANDIDATES_MAX {
        step.state.refresh_ready();
        let result = Search { tentative: &examined, ..Search::new(step.state, context.claim, &idle) }.run(queues);
        step.state.repark(&result.misparked);
        let next = result.best.filter(|next| next.rank < last_held)?;
        let job = candidate(step, &JobClass::of(&step.state.live[&next.head]));
        let is_starved =
            |job: &&Job| !context.capacity.fits(step.state, job) && is_starved_on_worker(step, context, job);
        if let Some(job) = job.filter(is_starved) {
            return Some(step.state.rank(job));
        }
        examined.skip_class(next);
    }
    None
}

/// Reserves limit group slots for a starved job that this claim could otherwise take.
pub fn reserve_limit_slots(step: &mut ApplyContext, context: &ClaimContext, queues: &[Arc<str>]) {
    step.state.refresh_ready();
    let state = &*step.state;
    let open = queues.iter().filter(|queue| !state.is_paused(queue));
    let heads = open.flat_map(|queue| state.ready.constrained(queue).take(CANDIDATES_MAX));
    let waiting = heads.map(|(_, id)| &*state.live[&id]).filter(|job| waited_ms(step, job) >= STARVATION_THRESHOLD_MS);
    let fitting = waiting.filter(|job| state.place_on_claim(job, context.claim, &context.capacity) == Some(Fit::Fits));
    let classes: Vec<JobClass> = fitting.map(JobClass::of).collect();
    reserve_limit_slots_among(step, &classes);
}

/// Reserves a slot in each limit group of the first job that lower-priority jobs block from those groups.
pub fn reserve_limit_slots_among(step: &mut ApplyContext, classes: &[JobClass]) {
    let limited = classes.iter().filter(|class| !class.shape.limits.is_empty());
    let starved =
        limited.filter_map(|class| candidate(step, class)).filter(|job| is_starved_in_limit_groups(step, job));
    if let Some(first) = starved.map(|job| step.state.rank(job)).min() {
        reserve(step, first.id, None);
    }
}

/// Creates or renews a reservation for the job. Without a `worker`, the reservation covers only the job's limit groups.
pub fn reserve(step: &mut ApplyContext, id: JobId, worker: Option<&str>) {
    let job = step.live_job(id).expect("a job in the index is live");
    if !job.reservation().is_some_and(|next| is_fresh(step, next)) {
        let next = CapacityReservation { worker: worker.map(Into::into), until: step.now().after(RESERVATION_MS) };
        set_reservation(step, id, Some(next));
    }
}

/// Releases a job's reservation, so that other jobs can use the capacity.
pub fn release(step: &mut ApplyContext, id: JobId) {
    set_reservation(step, id, None);
    step.wake_all();
}

fn set_reservation(step: &mut ApplyContext, id: JobId, reservation: Option<CapacityReservation>) {
    step.change_silently(AuthorizedJob::system(id), |job, _| {
        job.wait.update_placement(|facts| facts.reservation = reservation);
    });
}

/// Returns the first job of this class that needs a reservation, if that job has waited long enough.
pub fn candidate<'a>(step: &'a ApplyContext, class: &JobClass) -> Option<&'a Job> {
    if !class.excluded.is_empty() {
        return None;
    }
    let is_open = |job: &Job| job.reservation().is_none_or(|next| next.worker.is_none() && !is_fresh(step, next));
    let is_free = |id: JobId| !step.state.faults.is_job_suspended(id) && step.live_job(id).is_some_and(is_open);
    let (_, id) = step.state.indexes.first_ready(class, is_free)?;
    step.live_job(id).filter(|job| waited_ms(step, job) >= STARVATION_THRESHOLD_MS)
}

fn is_fresh(step: &ApplyContext, next: &CapacityReservation) -> bool {
    next.until > step.now().after(RESERVATION_MS / 2)
}

fn waited_ms(step: &ApplyContext, job: &Job) -> u64 {
    step.wall().0.saturating_sub(job.changed_at.0)
}

/// Returns whether the job could run without the lower-priority jobs that this worker holds.
pub fn is_starved_on_worker(step: &ApplyContext, context: &ClaimContext, job: &Job) -> bool {
    // A restarted worker still holds the leases of its previous process, whose resources it will never get back.
    let is_too_small =
        || step.state.worker_placement(job, &context.claim.worker).is_some_and(|it| it.fit == Fit::TooSmall);
    if step.state.rules().unified_placement && is_too_small() {
        return false;
    }
    let mut capacity = context.capacity.clone();
    let held = step.state.indexes.held_by(&context.claim.worker).filter_map(|id| step.live_job(id));
    held.filter(|held| is_starving(step, held, job)).for_each(|held| capacity.give(step.state, held));
    step.state.first_full_limit(&job.shape, job.id).is_none() && capacity.fits(step.state, job)
}

fn is_starved_in_limit_groups(step: &ApplyContext, job: &Job) -> bool {
    let indexes = &step.state.indexes;
    let takes_place = |limit: &Arc<str>| {
        let less_urgent = indexes.lower_priority_holders(limit, (job.priority(), job.id)).take(HOLDERS_MAX);
        let mut holders = less_urgent.filter_map(|id| step.live_job(id));
        holders.any(|held| is_starving(step, held, job) && !takes_turns_with(step, held, job))
    };
    let is_possible = |limit: &Arc<str>| {
        step.state.limit(limit).max != Some(0) && indexes.reserved_for(limit).all(|other| other == job.id)
    };
    step.state.first_full_limit(&job.shape, job.id).is_some()
        && job.limits().iter().all(is_possible)
        && job.limits().iter().any(takes_place)
}

/// Returns whether `held` has a lower priority than `job` and has run for less than half of the time that `job` has
/// waited.
fn is_starving(step: &ApplyContext, held: &Job, job: &Job) -> bool {
    let since = held.current_op().runs().reserved_at.time().unwrap_or(step.wall());
    let most_ms = if step.state.rules().long_reservations { WAITED_MAX_MS } else { LEGACY_WAITED_MAX_MS };
    let waited_ms = waited_ms(step, job).min(most_ms);
    step.state.rank(held) > step.state.rank(job) && step.wall().0.saturating_sub(since.0) < waited_ms / 2
}

/// Returns whether `held` runs first only because it was its tenant's turn. The job gets the next slot at its own turn.
fn takes_turns_with(step: &ApplyContext, held: &Job, job: &Job) -> bool {
    step.state.is_fair(&job.shape.queue)
        && (&held.shape.queue, held.priority()) == (&job.shape.queue, job.priority())
        && job.limits().iter().all(|limit| held.limits().contains(limit) || !step.state.is_limit_closed(limit))
}
