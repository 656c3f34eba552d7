//! What the stored reservations leave for other jobs.
//!
//! A reservation holds one slot in each of its job's limit groups, and optionally the job's requests on one worker. It
//! never holds back a higher priority. Other jobs can use the reserved capacity if they are expected to return it
//! before the job could start anyway, as in Slurm's backfill scheduler.

use std::sync::Arc;

use raftq_types::{
    command::Claim,
    ids::{JobId, Priority, WallMs},
    job::{CapacityReservation, Job, Needs},
    resources::{Supply, UNIT_MILLI},
};

use crate::{
    migrate::replay,
    rows::LimitGroup,
    scheduler::placement::{Capacity, Fit},
    state::{State, ready::Summary},
};

/// How long a reservation waits for a running job beyond that job's declared time. Many jobs declare no time and run
/// for hours, and giving up on them would delay the urgent job for which the capacity is reserved.
const OVERRUN_MS: u64 = 86_400_000;

/// The jobs that can use reserved capacity.
#[derive(Clone, Copy, Debug)]
pub struct Backfill {
    /// Jobs with a higher priority than this can run for any time.
    pub priority: Priority,
    /// Other jobs must declare at most this time. 0 admits none.
    time_s: u64,
}

/// The part of a worker that a job needs, and when the running jobs will have returned that part.
#[derive(Clone, Debug)]
pub struct WorkerReservation {
    pub job: JobId,
    /// The number of running jobs that must end first.
    pub blockers: u32,
    /// When the last of those jobs is expected to end, if all of them declare a time.
    pub ready_at: Option<WallMs>,
    /// What is left of the worker once the job has started.
    pub spare: Capacity,
    pub backfill: Backfill,
}

impl Backfill {
    /// Returns whether any of the summarized classes might be admitted.
    pub fn may_admit(self, summary: &Summary) -> bool {
        summary.oldest.0 < self.priority
            || (self.time_s > 0 && summary.max.time_s > 0 && summary.min.time_s <= self.time_s)
    }

    fn admits(self, state: &State, job: &Job) -> bool {
        job.priority() < self.priority || (1..=self.time_s).contains(&state.needs(job).time_s)
    }
}

impl WorkerReservation {
    /// Waits for the running jobs that end first. Jobs without a declared time are assumed to end last, and in the
    /// order of their grants. Returns `None` if the job would not fit even after all jobs that are expected to end.
    pub fn plan(state: &State, claim: &Claim, capacity: &Capacity, job: &Job) -> Option<Self> {
        // A restarted worker still holds the leases of its previous process, whose resources it will never get back.
        if state.worker_placement(job, &claim.worker).is_some_and(|placement| placement.fit == Fit::TooSmall) {
            return None;
        }

        let mut leased_jobs: Vec<&Job> = state.indexes.held_by(&claim.worker).map(|id| &*state.live[&id]).collect();
        let order = |leased: &&Job| {
            (state.expected_end(leased).unwrap_or(WallMs(u64::MAX)), leased.lease().map(|lease| lease.id))
        };
        leased_jobs.sort_by_cached_key(order);

        let mut spare = capacity.clone();
        let mut blockers = 0;
        let mut ready_at = None;
        for leased in leased_jobs {
            if lacks_what_it_holds(state, &spare, job, leased) && state.is_expected_to_end(leased, job) {
                spare.give(state, leased);
                blockers += 1;
                ready_at = state.expected_end(leased);
            }
        }
        if state.place_on_claim(job, claim, &spare) != Some(Fit::Fits) {
            return None;
        }

        spare.take(state, job);
        let backfill = Backfill { priority: job.priority(), time_s: state.ms_until(ready_at) / 1000 };
        Some(Self { job: job.id, blockers, ready_at, spare, backfill })
    }

    /// Returns whether a job that fits the worker now can start without delaying the reserved job.
    pub fn admits(&self, state: &State, capacity: &Capacity, job: &Job) -> bool {
        self.backfill.admits(state, job) || (self.spare.fits(state, job) && self.has_spare_shares(state, capacity, job))
    }

    /// Whole devices are interchangeable, but a fraction must not land on a device that the reserved job needs, unless
    /// that job has another device to use instead.
    fn has_spare_shares(&self, state: &State, capacity: &Capacity, job: &Job) -> bool {
        if job.shape.resources.values().all(|milli| milli.is_multiple_of(UNIT_MILLI)) {
            return true;
        }

        let assignment = capacity.named_for(state, job).into_owned().take(&job.shape.resources).unwrap_or_default();
        let usable = self.spare.named_for(state, job);
        assignment.iter().all(|(name, shares)| match usable.0.get(name) {
            Some(Supply::Devices(spare)) if !spare.contains(&UNIT_MILLI) => {
                shares.iter().all(|share| share.milli <= spare[share.device])
            }
            _ => true,
        })
    }
}

/// Returns whether `leased` uses a resource of which `capacity` has too little for `job`.
fn lacks_what_it_holds(state: &State, capacity: &Capacity, job: &Job, leased: &Job) -> bool {
    let needs = state.needs(job);
    let used = state.needs(leased);
    let free = capacity.free;
    let lacks = |free: Option<u64>, need: u64, used: u64| used > 0 && free.is_some_and(|free| free < need);
    let lacks_named = |(name, need): (&Arc<str>, &u64)| {
        leased.shape.resources.contains_key(name) && capacity.named.largest_request(name) < *need
    };
    lacks(free.cores_milli, needs.cores_milli.into(), used.cores_milli.into())
        || lacks(free.ram_mb, needs.ram_mb, used.ram_mb)
        || lacks(free.disk_mb, needs.disk_mb, used.disk_mb)
        || job.shape.resources.iter().any(lacks_named)
}

impl State {
    /// Returns a job's reservation, unless a pause keeps the job from using the reservation.
    pub fn active_reservation<'a>(&self, job: &'a Job) -> Option<&'a CapacityReservation> {
        job.reservation().filter(|reservation| {
            !self.is_paused(&job.shape.queue)
                && reservation.worker.as_deref().is_none_or(|worker| !self.is_worker_paused(worker))
        })
    }

    pub fn reserving_worker<'a>(&self, job: &'a Job) -> Option<&'a str> {
        self.active_reservation(job)?.worker.as_deref()
    }

    /// Returns whether the worker reserves capacity for another job that `job` must not delay.
    pub fn is_reserved_ahead_of(&self, worker: &str, job: &Job) -> bool {
        let needs_capacity = !job.shape.resources.is_empty() || self.needs(job) != Needs::default();
        let mut reserved = self.indexes.reservations_on(worker).map(|id| &*self.live[&id]);
        needs_capacity
            && self.reserving_worker(job).is_none()
            && reserved.any(|other| other.priority() <= job.priority() && self.active_reservation(other).is_some())
    }

    /// Returns the jobs for which a slot in this limit group is reserved.
    pub fn slot_reservations(&self, limit: &str) -> impl Iterator<Item = (&Job, &CapacityReservation)> {
        let jobs = self.indexes.reserved_for(limit).map(|id| &*self.live[&id]);
        jobs.filter_map(|job| Some((job, self.active_reservation(job)?)))
    }

    /// Returns the number of free slots that are not reserved, or `None` if the group has no limit.
    pub fn unreserved_slots(&self, limit: &str) -> Option<u32> {
        Some(self.free_limit_slots(limit)?.saturating_sub(self.slot_reservations(limit).count() as u32))
    }

    /// Returns whether a limit group has no slot for this live job. Jobs with reservations get slots in the order of
    /// their priorities and IDs, so that they cannot block each other.
    pub fn is_limit_full(&self, limit: &str, job: &Job) -> bool {
        if !self.rules().backfilling {
            return replay::starvation::is_limit_full(self, limit, job.id);
        }
        let Some((group, free)) = self.limits.get(limit).zip(self.free_limit_slots(limit)) else { return false };
        let blocks = |(other, reservation): &(&Job, &CapacityReservation)| {
            (self.active_reservation(job).is_none() || (other.priority(), other.id) < (job.priority(), job.id))
                && self.slot_backfill(group, other, reservation).is_some_and(|backfill| !backfill.admits(self, job))
        };
        self.slot_reservations(limit).filter(blocks).count() >= free as usize
    }

    /// Returns the job's first limit group that has no slot for it.
    pub fn first_full_limit<'a>(&self, job: &'a Job) -> Option<&'a Arc<str>> {
        job.limits().iter().find(|limit| self.is_limit_full(limit, job))
    }

    /// If all free slots of a group are reserved, returns a bound on the other jobs that can get a slot.
    pub(super) fn limit_backfill(&self, limit: &str) -> Option<Backfill> {
        let group = self.limits.get(limit).filter(|_| self.rules().backfilling)?;
        let free = self.free_limit_slots(limit)?;
        let reservations = self.slot_reservations(limit);
        let mut all: Vec<Backfill> =
            reservations.filter_map(|(job, reservation)| self.slot_backfill(group, job, reservation)).collect();
        all.sort_by_key(|backfill| backfill.priority);
        let priority = all.get((free as usize).checked_sub(1)?)?.priority;
        Some(Backfill { priority, time_s: all.iter().map(|backfill| backfill.time_s).max()? })
    }

    /// Returns when a leased job will end, if it declares a time. That time is in the past once the job overruns.
    pub(super) fn expected_end(&self, job: &Job) -> Option<WallMs> {
        let time_s = Some(self.needs(job).time_s).filter(|time_s| *time_s > 0)?;
        Some(WallMs(job.current_op().runs().reserved_at.time()?.0.saturating_add(time_s.saturating_mul(1000))))
    }

    /// Returns whether it is still worth reserving capacity for `waiting` until `leased` ends.
    ///
    /// A job that never ends cannot be told from a long one. A fixed time limit would starve the waiting job among
    /// longer jobs, so the limit grows by the time that the job had already waited when `leased` was granted.
    pub(super) fn is_expected_to_end(&self, leased: &Job, waiting: &Job) -> bool {
        let Some(granted_at) = leased.current_op().runs().reserved_at.time() else { return true };
        let waited_ms = granted_at.0.saturating_sub(waiting.changed_at.0);
        let declared_end = self.expected_end(leased).unwrap_or(granted_at);
        let limit = declared_end.0.saturating_add(OVERRUN_MS).saturating_add(waited_ms);
        !self.rules().placement_waits_are_bounded || self.position().clocks.wall.0 < limit
    }

    /// Returns which jobs can use a reserved slot, or `None` if all can. A slot of a rate returns after one period.
    /// A job that has reserved a worker lends no slot, because that reservation lapses while one of its groups is full.
    fn slot_backfill(&self, group: &LimitGroup, job: &Job, reservation: &CapacityReservation) -> Option<Backfill> {
        let unused_ms = self.ms_until(reservation.ready_at.filter(|_| reservation.worker.is_none()));
        let time_s = match group.rate {
            Some(rate) if rate.per_ms > unused_ms => 0,
            _ => group.max.map(|_| unused_ms / 1000)?,
        };
        Some(Backfill { priority: job.priority(), time_s })
    }

    fn ms_until(&self, time: Option<WallMs>) -> u64 {
        time.map_or(0, |time| time.0.saturating_sub(self.position().clocks.wall.0))
    }
}
