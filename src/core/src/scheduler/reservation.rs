//! Decides whether a claim must reserve capacity for a waiting job before it takes a later job.
//!
//! A reservation is made at the moment at which the waiting job would be overtaken, so jobs that nothing overtakes cost
//! no writes. For the same reason, a reservation needs no renewal. It expires, and the next claim that would overtake
//! the job makes it again if its reasons still hold. A worker that has died therefore blocks nothing for long.

use std::sync::Arc;

use raftq_types::{
    command::Claim,
    ids::{JobId, WallMs},
    job::{CapacityReservation, Job, Needs, Status},
};

use crate::{
    scheduler::{
        backfill::WorkerReservation,
        placement::{Capacity, Fit},
        search::{Search, Tentative},
        selection::idle_capacity,
    },
    state::{State, ready::LimitSet},
};

/// How long a job waits before it is protected from later jobs of its own priority. Until then, filling the workers
/// matters more than the exact order.
const PROTECTED_AFTER_MS: u64 = 60_000;
const RESERVATION_MS: u64 = 60_000;
/// How long a slot waits for a worker that was available a moment ago.
const HANDOVER_MS: u64 = 2_000;
/// The maximum number of jobs that one claim leaves to each rival.
const RIVAL_JOBS_MAX: u32 = 64;
/// The maximum number of limit sets that one decision examines. Most of them are rejected without looking at a job.
const LIMIT_SETS_MAX: usize = 512;
/// The maximum number of classes or running jobs that one decision examines.
const EXAMINED_MAX: usize = 32;

/// The decisions of one claim.
pub struct ReservationPlanner<'a> {
    claim: &'a Claim,
    idle: Capacity,
    rivals: Vec<Rival<'a>>,
    /// The jobs that the rivals would take.
    promised: Tentative,
}

/// Another worker's offer, and what is left of it after the promised jobs.
struct Rival<'a> {
    claim: &'a Claim,
    capacity: Capacity,
    slots: u32,
}

pub type NewReservation = (JobId, CapacityReservation);

impl<'a> ReservationPlanner<'a> {
    pub fn new(state: &State, claim: &'a Claim) -> Self {
        let rivals = claim.rivals.iter().filter(|rival| !state.is_worker_paused(&rival.worker)).map(|claim| Rival {
            claim,
            capacity: Capacity::of_claim(claim),
            slots: claim.free_slots().min(RIVAL_JOBS_MAX),
        });
        let idle = idle_capacity(state, claim);
        Self { claim, idle, rivals: rivals.collect(), promised: Tentative::default() }
    }

    /// Returns a reservation to store before `next` is granted. The claim must then choose its next job again.
    pub fn before_grant(&mut self, state: &State, capacity: &Capacity, next: &Job) -> Option<NewReservation> {
        self.reserve_worker(state, capacity, next)
            .or_else(|| self.leave_slot_to_rival(state, next))
            .or_else(|| self.reserve_limit_set(state, next))
    }

    /// Reserves this worker for the first job that would fit the idle worker and has no other worker. The first job of
    /// all also moves here if it can start sooner than on its current worker.
    fn reserve_worker(&self, state: &State, capacity: &Capacity, next: &Job) -> Option<NewReservation> {
        if self.idle == *capacity {
            return None;
        }

        let claim = self.claim;
        let queues = claim.wanted.queues();
        let current = Search::new(state, claim, capacity).worker_reservation();
        let is_due = |job: &&Job| {
            precedes(state, job, next)
                && current.as_ref().is_none_or(|reservation| job.priority() < reservation.backfill.priority)
        };

        let mut skipped = Tentative::default();
        let mut skips_reserved_jobs = false;
        for _ in 0..EXAMINED_MAX {
            let search = Search { tentative: &skipped, skips_reserved_jobs, ..Search::new(state, claim, &self.idle) };
            let job = Some(&*state.live[&search.run(queues)?.id]).filter(is_due)?;

            // A turn is one job, so a tenant must not reserve several workers with one turn.
            let is_first_of_class = state.indexes.class_of(job)?.first() == Some((job.priority(), job.id));
            let awaits_turn =
                !is_first_of_class && job.priority() == next.priority() && state.is_fair(&job.shape.queue);
            // With `largest_first`, a job can be overtaken although it fits.
            if awaits_turn || capacity.fits(state, job) {
                skipped.skip_class(state, job);
                continue;
            }

            let Some(other) = state.active_reservation(job).filter(|reservation| reservation.worker.is_some()) else {
                return self.plan_reservation(state, capacity, job);
            };
            if let Some((id, here)) = self.plan_reservation(state, capacity, job)
                && here.worker != other.worker
                && expected_wait(&here) < expected_wait(other)
            {
                return Some((id, here));
            }
            skips_reserved_jobs = true;
        }
        None
    }

    /// Returns a reservation of this worker for a job that can start here after some running jobs have ended.
    fn plan_reservation(&self, state: &State, capacity: &Capacity, job: &Job) -> Option<NewReservation> {
        let plan = WorkerReservation::plan(state, self.claim, capacity, job).filter(|plan| plan.blockers > 0)?;
        let reservation = CapacityReservation {
            worker: Some(self.claim.worker.clone()),
            ready_at: plan.ready_at,
            blockers: plan.blockers,
            ..for_duration(state, RESERVATION_MS)
        };
        Some((job.id, reservation))
    }

    /// Lets the waiting offers of other workers take their jobs that precede `next`, and reserves the slots of those
    /// that compete with `next`.
    fn leave_slot_to_rival(&mut self, state: &State, next: &Job) -> Option<NewReservation> {
        let demand: u32 = self.rivals.iter().map(|rival| rival.slots).sum();
        let is_scarce = |limit: &Arc<str>| state.unreserved_slots(limit).is_some_and(|slots| slots <= demand);
        if demand == 0 || !next.limits().iter().any(is_scarce) {
            return None;
        }

        for rival in &mut self.rivals {
            while rival.slots > 0 {
                let search = Search { tentative: &self.promised, ..Search::new(state, rival.claim, &rival.capacity) };
                let job = search.next_job().map(|id| &*state.live[&id]);
                let Some(job) = job.filter(|job| precedes(state, job, next)) else { break };

                self.promised.take(job);
                rival.capacity.take(state, job);
                rival.slots -= 1;
                if state.active_reservation(job).is_none() && job.limits().intersection(next.limits()).any(is_scarce) {
                    return Some((job.id, for_duration(state, HANDOVER_MS)));
                }
            }
        }
        None
    }

    /// Reserves the last slot of a group for a job that also needs something else that other jobs keep taking.
    fn reserve_limit_set(&self, state: &State, next: &Job) -> Option<NewReservation> {
        let sets = &state.ready.limit_sets;
        let needs_more = |set: &&Arc<LimitSet>| {
            set.needs_several_units || set.limits.iter().any(|limit| !next.limits().contains(limit))
        };

        let mut last_slots = next.limits().iter().filter(|limit| state.unreserved_slots(limit) == Some(1));
        last_slots.find_map(|limit| {
            let contests = sets.contests(limit).take_while(|(priority, _)| *priority <= next.priority());
            let parts = contests.take(LIMIT_SETS_MAX).map(|(_, part)| part).filter(needs_more);
            let parts = parts.filter(|part| is_worth_waiting(state, part, limit));
            let contenders = parts.flat_map(|part| sets.contenders(part).take(EXAMINED_MAX));
            let heads = contenders
                .filter(|set| is_worth_waiting(state, set, limit))
                .flat_map(|set| sets.heads(set).take(EXAMINED_MAX));
            let job = heads.take(LIMIT_SETS_MAX).map(|head| &*state.live[&head.id]).find(|job| {
                precedes(state, job, next) && can_reserve_slots(state, job) && self.has_worker(state, job)
            })?;

            let reopenings =
                job.limits().iter().filter(|limit| state.is_limit_closed(limit)).map(|limit| reopens_at(state, limit));
            let ready_at = reopenings.max().flatten();
            Some((job.id, CapacityReservation { ready_at, ..for_duration(state, RESERVATION_MS) }))
        })
    }

    /// Returns whether some worker would take the job if the job had its slots: a worker that is claiming, or a busy
    /// worker that has taken a later job of the same queue instead.
    fn has_worker(&self, state: &State, job: &Job) -> bool {
        let would_fit = |claim: &Claim| {
            claim.wanted.queues().contains(&job.shape.queue)
                && state.place_on_claim(job, claim, &idle_capacity(state, claim)) == Some(Fit::Fits)
        };
        let queue = state.indexes.queue_index(&job.shape.queue).expect("the queue of a live job has an index");
        let newest = |status| queue.ids_before(status, JobId(u64::MAX)).take(EXAMINED_MAX);

        would_fit(self.claim)
            || self.rivals.iter().any(|rival| would_fit(rival.claim))
            || newest(Status::Running)
                .chain(newest(Status::Reserved))
                .any(|id| has_overtaken(state, &state.live[&id], job))
    }
}

/// Returns whether `leased` is a later job of the same kind, on a worker that could have taken `job` instead.
fn has_overtaken(state: &State, leased: &Job, job: &Job) -> bool {
    let worker = &leased.lease().expect("these statuses have a lease").holder.worker;
    let fits = if state.workers.all().contains_key(&**worker) {
        state.worker_placement(job, worker).is_some_and(|placement| placement.can_run_now())
    } else {
        job.shape.resources.is_empty() && state.needs(job) == Needs::default()
    };

    fits && leased.current_op().kind == job.current_op().kind
        && (job.priority(), job.id) < (leased.priority(), leased.id)
        && !state.is_worker_paused(worker)
}

/// Orders reservations by how soon their job can start: by time if it is known, and then by the jobs that must end.
fn expected_wait(reservation: &CapacityReservation) -> (WallMs, u32) {
    (reservation.ready_at.unwrap_or(WallMs(u64::MAX)), reservation.blockers)
}

/// Returns whether `job` is protected from being overtaken by `next`.
fn precedes(state: &State, job: &Job, next: &Job) -> bool {
    let has_waited = || state.position().clocks.wall.0.saturating_sub(job.changed_at.0) >= PROTECTED_AFTER_MS;
    let is_earlier =
        || if job.shape.queue == next.shape.queue { state.rank(job) < state.rank(next) } else { job.id < next.id };
    job.priority() < next.priority() || (job.priority() == next.priority() && has_waited() && is_earlier())
}

/// Returns whether holding a slot of the open group `held_group` helps the jobs of a set. Each of their full groups must reopen
/// soon, and must be full because of competitors instead of jobs like them.
fn is_worth_waiting(state: &State, set: &LimitSet, held_group: &str) -> bool {
    let period_ms = state.limits.get(held_group).and_then(|group| group.rate).map_or(0, |rate| rate.per_ms);
    let soon = state.position().clocks.cluster.after(period_ms.max(RESERVATION_MS));
    let is_competitor = |holder: &Job| set.limits.iter().any(|limit| !holder.limits().contains(limit));
    set.limits.iter().all(|limit| {
        let Some(group) = state.limits.get(limit).filter(|_| state.is_limit_closed(limit)) else { return true };
        let is_at_max = group.max.is_some_and(|max| state.indexes.running(limit) >= max);
        group.blocked_until().is_none_or(|until| until <= soon)
            && (!is_at_max || holders(state, limit).any(is_competitor))
            && state.ready.limit_sets.is_in_several_sets(limit)
    })
}

/// A group holds one slot per priority for jobs that wait for other groups.
fn can_reserve_slots(state: &State, job: &Job) -> bool {
    let is_first =
        |limit: &Arc<str>| state.slot_reservations(limit).all(|(other, _)| job.priority() < other.priority());
    !state.is_paused(&job.shape.queue)
        && !state.faults.is_job_suspended(job.id)
        && job.limits().iter().all(|limit| is_first(limit) && !is_held_indefinitely(state, limit, job))
}

/// Returns whether a group is full of jobs that are not expected to end.
fn is_held_indefinitely(state: &State, limit: &str, waiting: &Job) -> bool {
    let max = state.limits.get(limit).and_then(|group| group.max);
    let running = state.indexes.running(limit);
    running > 0
        && max.is_some_and(|max| running >= max)
        && !holders(state, limit).any(|holder| state.is_expected_to_end(holder, waiting))
}

/// Returns when a full group is expected to have a slot, if that is known.
fn reopens_at(state: &State, limit: &str) -> Option<WallMs> {
    let group = state.limits.get(limit)?;
    let now = state.position().clocks;
    let unblocked =
        group.blocked_until().map(|at| WallMs(now.wall.0.saturating_add(at.0.saturating_sub(now.cluster.0))));
    let is_at_max = group.max.is_some_and(|max| state.indexes.running(limit) >= max);
    unblocked.max(holders(state, limit).filter(|_| is_at_max).filter_map(|holder| state.expected_end(holder)).min())
}

fn holders<'a>(state: &'a State, limit: &'a str) -> impl Iterator<Item = &'a Job> {
    state.indexes.limit_holders(limit).take(EXAMINED_MAX).map(|id| &*state.live[&id])
}

/// Returns a reservation of only a job's limit groups.
fn for_duration(state: &State, duration_ms: u64) -> CapacityReservation {
    CapacityReservation { until: state.position().clocks.cluster.after(duration_ms), ..CapacityReservation::default() }
}
