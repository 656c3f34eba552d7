//! Reservations before feature level 12, and the claims of feature level 11.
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
    applied::ClaimGrant,
    ids::JobId,
    job::{CapacityReservation, Job},
};

use crate::{
    commands::placement::{
        claim_context::ClaimContext,
        reservation::{release, store},
    },
    context::ApplyContext,
    migrate::replay::starvation::{CANDIDATES_MAX, RESERVATION_MS},
    scheduler::{
        placement::claim_accepts,
        search::{Search, Tentative},
        selection::size_preferences,
    },
    state::{indexes::JobClass, ready::Rank},
};

/// The state of a worker's reservation.
pub enum ReservationStatus {
    /// The worker has no reservation that applies to this claim.
    None,
    /// The reserved job fits now.
    Fits(JobId),
    /// The reserved job does not fit yet, so the worker must not claim lower-priority jobs.
    Waiting(Rank),
}

pub fn claim_for_slots(
    context: &mut ApplyContext,
    claim_context: &mut ClaimContext,
    queues: &[Arc<str>],
    max: u32,
) -> Vec<ClaimGrant> {
    let max = max as usize;
    let mut claimed = Vec::new();
    if max == 0 {
        return claimed;
    }

    let mut starved = None;
    match check_reservation(context, claim_context, queues) {
        ReservationStatus::None => {}
        ReservationStatus::Waiting(rank) => starved = Some(rank),
        ReservationStatus::Fits(id) => claimed.extend(claim_context.try_grant(context, id)),
    }

    reserve_limit_slots(context, claim_context, queues);
    let starved = starved.or_else(|| find_starved_job(context, claim_context, queues));
    while claimed.len() < max
        && !claim_context.is_full(context)
        && let Some(next) = next_job(context, claim_context, queues, starved)
    {
        claimed.extend(claim_context.try_grant(context, next.id));
    }

    if let Some(starved) = starved.filter(|_| claimed.len() < max && !claim_context.is_full(context)) {
        reserve(context, starved.id, Some(&claim_context.claim.worker));
    }
    claimed
}

/// Finds the next job to grant. Only the jobs ahead of a starved job are eligible.
fn next_job(
    context: &mut ApplyContext,
    claim_context: &ClaimContext,
    queues: &[Arc<str>],
    starved: Option<Rank>,
) -> Option<Rank> {
    context.state.refresh_ready();
    let search = Search::new(context.state, claim_context.claim, &claim_context.capacity);
    let is_eligible = |next: &Rank| starved.is_none_or(|starved| *next < starved);
    size_preferences(context.state, claim_context.claim)
        .find_map(|larger_than_share| Search { larger_than_share, ..search }.run(queues).filter(is_eligible))
}

/// Checks the worker's reservation if the claim matches the reserved job, and renews or releases the reservation as
/// needed.
pub fn check_reservation(
    context: &mut ApplyContext,
    claim_context: &ClaimContext,
    queues: &[Arc<str>],
) -> ReservationStatus {
    let Some(id) = context.state.indexes.reservations_on(&claim_context.claim.worker).next() else {
        return ReservationStatus::None;
    };

    let job = context.live_job(id).expect("a job in the index is live");
    let is_requested = queues.contains(&job.shape.queue)
        && !context.state.is_paused(&job.shape.queue)
        && claim_accepts(claim_context.claim, &job.current_op().kind, &job.shape);
    if !is_requested || context.state.faults.is_job_suspended(id) {
        return ReservationStatus::None;
    }

    let is_free = context.state.first_full_limit(job).is_none();
    if is_free
        && claim_context.capacity.fits(context.state, job)
        && !context.state.must_avoid_neighbors(job, &claim_context.claim.worker)
    {
        return ReservationStatus::Fits(id);
    }

    if is_starved_on_worker(context, claim_context, job) {
        let rank = context.state.rank(job);
        reserve(context, id, Some(&claim_context.claim.worker));
        return ReservationStatus::Waiting(rank);
    }

    release(context, id);
    ReservationStatus::None
}

/// Returns the first job that would fit this worker if lower-priority jobs were not using its capacity.
fn find_starved_job(context: &mut ApplyContext, claim_context: &ClaimContext, queues: &[Arc<str>]) -> Option<Rank> {
    if claim_context.claim.free.is_none() && claim_context.claim.named_resources.is_empty() {
        return None;
    }

    let mut idle = claim_context.capacity.clone();
    let mut last_leased_rank = None;
    for leased_job in context.state.indexes.held_by(&claim_context.claim.worker).filter_map(|id| context.live_job(id)) {
        idle.give(context.state, leased_job);
        last_leased_rank = last_leased_rank.max(Some(context.state.rank(leased_job)));
    }
    let last_leased_rank = last_leased_rank.filter(|_| idle != claim_context.capacity)?;

    let mut examined = Tentative::default();
    for _ in 0..CANDIDATES_MAX {
        context.state.refresh_ready();
        let next =
            Search { tentative: &examined, ..Search::new(context.state, claim_context.claim, &idle) }.run(queues);
        let next = &*context.state.live[&next.filter(|next| *next < last_leased_rank)?.id];

        let job = context.moment().candidate(&JobClass::of(next));
        let is_starved = |job: &&Job| {
            !claim_context.capacity.fits(context.state, job) && is_starved_on_worker(context, claim_context, job)
        };
        if let Some(job) = job.filter(is_starved) {
            return Some(context.state.rank(job));
        }
        examined.skip_class(context.state, next);
    }
    None
}

/// Reserves limit group slots for a starved job that this claim could otherwise take.
fn reserve_limit_slots(context: &mut ApplyContext, claim_context: &ClaimContext, queues: &[Arc<str>]) {
    context.state.refresh_ready();
    let classes = context.moment().waiting_for_limits(claim_context.claim, &claim_context.capacity, queues);
    reserve_limit_slots_among(context, &classes);
}

/// Reserves a slot in each limit group of the first job that lower-priority jobs block from those groups.
pub fn reserve_limit_slots_among(context: &mut ApplyContext, classes: &[JobClass]) {
    if let Some(first) = context.moment().first_starved_in_limit_groups(classes) {
        reserve(context, first.id, None);
    }
}

/// Creates or renews a reservation for the job. Without a `worker`, the reservation covers only the job's limit groups.
pub fn reserve(context: &mut ApplyContext, id: JobId, worker: Option<&str>) {
    let job = context.live_job(id).expect("a job in the index is live");
    if !job.reservation().is_some_and(|next| context.moment().is_fresh(next)) {
        let worker = worker.map(Into::into);
        let until = context.now().after(RESERVATION_MS);
        store(context, id, Some(CapacityReservation { worker, until, ..CapacityReservation::default() }));
    }
}

/// Returns whether the job could run without the lower-priority jobs that the claim's worker holds.
pub fn is_starved_on_worker(context: &ApplyContext, claim_context: &ClaimContext, job: &Job) -> bool {
    context.moment().is_starved_on_worker(&claim_context.claim.worker, &claim_context.capacity, job)
}
