//! Decides which jobs have waited so long that capacity must be reserved for them, before feature level 12.

use std::sync::Arc;

use raftq_types::{
    command::{Claim, EntryClocks},
    ids::JobId,
    job::{CapacityReservation, Job},
};

use crate::{
    scheduler::{
        placement::{Capacity, Fit},
        search::Search,
    },
    state::{State, indexes::JobClass, ready::Rank},
};

/// How long a job waits before capacity is reserved for it.
const STARVATION_THRESHOLD_MS: u64 = 60_000;
pub const RESERVATION_MS: u64 = 120_000;
/// The cap on a job's wait time. The wait includes pauses and outages, and a worker must not be idle for days.
const WAITED_MAX_MS: u64 = 86_400_000;
/// The cap before feature level 8. With this cap, jobs that run longer than an hour can starve a large job.
const LEGACY_WAITED_MAX_MS: u64 = 7_200_000;
/// The maximum number of running jobs to examine per limit group.
const HOLDERS_MAX: usize = 100;

/// The number of classes that a claim examines for starvation. A starved job reaches this window as the jobs ahead of
/// it run.
pub const CANDIDATES_MAX: usize = 16;

/// The state at a point in time.
#[derive(Clone, Copy)]
pub struct Moment<'a> {
    pub state: &'a State,
    pub clocks: EntryClocks,
}

impl<'a> Moment<'a> {
    /// Returns whether a claim that receives no job might create, renew or release a reservation.
    pub fn may_reserve(self, claim: &Claim, queues: &[Arc<str>]) -> bool {
        let state = self.state;
        let free = Capacity::of_claim(claim);
        let mut idle = free.clone();
        state.indexes.held_by(&claim.worker).for_each(|leased| idle.give(state, &state.live[&leased]));
        state.indexes.reservations_on(&claim.worker).next().is_some()
            || (idle != free && Search::new(state, claim, &idle).run(queues).is_some())
            || self.first_starved_in_limit_groups(&self.waiting_for_limits(claim, &free, queues)).is_some()
    }

    /// Returns the classes that fit the claim and have waited long for a limit group or a named resource.
    pub fn waiting_for_limits(self, claim: &Claim, free: &Capacity, queues: &[Arc<str>]) -> Vec<JobClass> {
        let state = self.state;
        let open = queues.iter().filter(|queue| !state.is_paused(queue));
        let heads = open.flat_map(|queue| state.ready.constrained(queue).take(CANDIDATES_MAX));
        let waiting =
            heads.map(|(_, id)| &*state.live[&id]).filter(|job| self.waited_ms(job) >= STARVATION_THRESHOLD_MS);
        let fitting = waiting.filter(|job| state.place_on_claim(job, claim, free) == Some(Fit::Fits));
        fitting.map(JobClass::of).collect()
    }

    /// Returns the first job of these classes that lower-priority jobs block from its limit groups.
    pub fn first_starved_in_limit_groups(self, classes: &[JobClass]) -> Option<Rank> {
        let limited = classes.iter().filter(|class| !class.shape.limits.is_empty());
        let starved =
            limited.filter_map(|class| self.candidate(class)).filter(|job| self.is_starved_in_limit_groups(job));
        starved.map(|job| self.state.rank(job)).min()
    }

    /// Returns the first job of this class that needs a reservation, if that job has waited long enough.
    pub fn candidate(self, class: &JobClass) -> Option<&'a Job> {
        if !class.excluded.is_empty() {
            return None;
        }
        let is_open = |job: &Job| job.reservation().is_none_or(|next| next.worker.is_none() && !self.is_fresh(next));
        let is_free = |id: JobId| !self.state.faults.is_job_suspended(id) && self.state.job(id).is_some_and(is_open);
        let (_, id) = self.state.indexes.first_ready(class, is_free)?;
        self.state.job(id).filter(|job| self.waited_ms(job) >= STARVATION_THRESHOLD_MS)
    }

    pub fn is_fresh(self, next: &CapacityReservation) -> bool {
        next.until > self.clocks.cluster.after(RESERVATION_MS / 2)
    }

    fn waited_ms(self, job: &Job) -> u64 {
        self.clocks.wall.0.saturating_sub(job.changed_at.0)
    }

    /// Returns whether the job could run without the lower-priority jobs that this worker holds.
    pub fn is_starved_on_worker(self, worker: &str, free: &Capacity, job: &Job) -> bool {
        // A restarted worker still holds the leases of its previous process, whose resources it will never get back.
        let is_too_small =
            || self.state.worker_placement(job, worker).is_some_and(|placement| placement.fit == Fit::TooSmall);
        if (self.state.rules().unified_placement && is_too_small()) || self.state.must_avoid_neighbors(job, worker) {
            return false;
        }
        let mut capacity = free.clone();
        let leased_jobs = self.state.indexes.held_by(worker).filter_map(|id| self.state.job(id));
        leased_jobs.filter(|leased| self.is_starving(leased, job)).for_each(|leased| capacity.give(self.state, leased));
        self.state.first_full_limit(job).is_none() && capacity.fits(self.state, job)
    }

    fn is_starved_in_limit_groups(self, job: &Job) -> bool {
        let indexes = &self.state.indexes;
        let takes_place = |limit: &Arc<str>| {
            let less_urgent = indexes.lower_priority_holders(limit, (job.priority(), job.id)).take(HOLDERS_MAX);
            let mut holders = less_urgent.filter_map(|id| self.state.job(id));
            holders.any(|leased| self.is_starving(leased, job) && !self.takes_turns_with(leased, job))
        };
        let is_possible = |limit: &Arc<str>| {
            self.state.limit(limit).max != Some(0) && indexes.reserved_for(limit).all(|other| other == job.id)
        };
        self.state.first_full_limit(job).is_some()
            && job.limits().iter().all(is_possible)
            && job.limits().iter().any(takes_place)
    }

    /// Returns whether `leased` has a lower priority than `job` and has run for less than half of the time that `job` has
    /// waited.
    fn is_starving(self, leased: &Job, job: &Job) -> bool {
        let since = leased.current_op().runs().reserved_at.time().unwrap_or(self.clocks.wall);
        let most_ms = if self.state.rules().long_reservations { WAITED_MAX_MS } else { LEGACY_WAITED_MAX_MS };
        let waited_ms = self.waited_ms(job).min(most_ms);
        self.state.rank(leased) > self.state.rank(job) && self.clocks.wall.0.saturating_sub(since.0) < waited_ms / 2
    }

    /// Returns whether `leased` runs first only because it was its tenant's turn. The job gets the next slot at its own
    /// turn.
    fn takes_turns_with(self, leased: &Job, job: &Job) -> bool {
        self.state.is_fair(&job.shape.queue)
            && (&leased.shape.queue, leased.priority()) == (&job.shape.queue, job.priority())
            && job.limits().iter().all(|limit| leased.limits().contains(limit) || !self.state.is_limit_closed(limit))
    }
}

/// A slot that is reserved for another job is unavailable regardless of priorities, unless that job's queue is paused.
pub fn is_limit_full(state: &State, limit: &str, id: JobId) -> bool {
    let Some(free) = state.free_limit_slots(limit) else { return false };
    let others = state.indexes.reserved_for(limit).filter(|other| *other != id);
    let reserved = others.filter(|other| !state.is_paused(&state.live[other].shape.queue)).count();
    reserved as u64 >= u64::from(free)
}

/// Returns the first job of a class, unless the last slot of a limit group is reserved for a later job of the class.
pub fn offered_job<'a>(state: &'a State, first: &'a Job) -> Option<&'a Job> {
    let Some(full) = state.first_full_limit(first) else { return Some(first) };
    let reserved = state.indexes.reserved_for(full).filter(|id| !state.faults.is_job_suspended(*id));
    let class = JobClass::of(first);
    reserved.map(|id| &*state.live[&id]).find(|job| JobClass::of(job) == class && state.first_full_limit(job).is_none())
}
