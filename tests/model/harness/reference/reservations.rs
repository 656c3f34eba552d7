//! Reservations and backfilling (docs/reference/scheduling.md, Reservations).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    command::Claim,
    ids::{JobId, WallMs},
    job::{CapacityReservation, Status},
    resources::Supply,
};

use super::{
    Model,
    claim::{Capacity, Claimant},
    job::Job,
    order::most_urgent,
};

const PATIENCE_MS: u64 = 60_000;
const RESERVATION_MS: u64 = 60_000;
const HANDOVER_MS: u64 = 2_000;

/// How a worker makes room for a job.
pub struct Drain {
    pub job: JobId,
    pub blockers: u32,
    ready_at: Option<WallMs>,
    spare: Capacity,
}

/// The offers of a claim's rivals after the jobs that they would take.
pub struct Rivals {
    claimants: Vec<(Claimant, u32)>,
    promised: Vec<JobId>,
}

impl Job {
    pub(super) fn reservation(&self) -> Option<&CapacityReservation> {
        self.wait.placement.reservation.as_ref()
    }

    /// Returns the job's limit groups, and whether it needs more than one unit of any named resource.
    fn limit_set(&self) -> (BTreeSet<&Arc<str>>, bool) {
        (self.limit_groups(), self.spec.resources.values().any(|milli| *milli > 1_000))
    }
}

impl Model {
    pub(super) fn active_reservation<'a>(&self, job: &'a Job) -> Option<&'a CapacityReservation> {
        let is_paused = |worker: &str| self.paused_workers.contains(worker);
        job.reservation()
            .filter(|reserved| !self.is_paused(&job.spec.queue) && !reserved.worker.as_deref().is_some_and(is_paused))
    }

    fn reserved_in<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.jobs.values().filter(move |job| self.active_reservation(job).is_some() && job.is_limited_by(group))
    }

    pub(super) fn unreserved_slots(&self, group: &str) -> Option<u32> {
        Some(self.free_slots(group)?.saturating_sub(self.reserved_in(group).count() as u32))
    }

    pub(super) fn has_slot(&self, name: &str, job: &Job) -> bool {
        let Some(free) = self.free_slots(name) else { return true };
        let group = &self.limits[name];
        let holds_back = |other: &&Job| {
            let ready_at =
                other.reservation().filter(|reserved| reserved.worker.is_none()).and_then(|reserved| reserved.ready_at);
            let is_returned = group.rate.is_none_or(|rate| rate.per_ms <= self.ms_until(ready_at))
                && (group.max.is_none() || self.ends_by(job, ready_at));
            let is_ahead = match self.active_reservation(job) {
                Some(_) => other.urgency() < job.urgency(),
                None => other.priority() <= job.priority(),
            };
            is_ahead && !is_returned
        };
        self.reserved_in(name).filter(holds_back).count() < free as usize
    }

    /// Returns the worker's first reservation whose job waits only for this claim's capacity.
    pub(super) fn drain(&self, claimant: &Claimant, promised: &[JobId]) -> Option<Drain> {
        let worker = Some(&*claimant.claim.worker);
        let mut jobs: Vec<&Job> = self
            .live()
            .filter(|job| job.reservation().is_some_and(|reserved| reserved.worker.as_deref() == worker))
            .collect();
        jobs.retain(|job| self.is_open_to(job, claimant.claim.wanted.queues()) && self.is_left(job, promised));
        jobs.sort_by_key(|job| job.urgency());
        jobs.into_iter().find_map(|job| self.plan_drain(claimant, job))
    }

    pub(super) fn drain_admits(&self, drain: &Drain, capacity: &Capacity, job: &Job) -> bool {
        let shares = capacity.named.clone().take(&job.spec.resources).unwrap_or_default();
        let has_spare_shares = shares.iter().all(|(name, shares)| match &drain.spare.named.0[name] {
            Supply::Devices(spare) => {
                spare.contains(&1_000) || shares.iter().all(|share| share.milli <= spare[share.device])
            }
            Supply::Label | Supply::Amount(_) => true,
        });
        job.priority() < self.jobs[&drain.job].priority()
            || self.ends_by(job, drain.ready_at)
            || (self.fits(&drain.spare, job) && has_spare_shares)
    }

    pub(super) fn rivals(&self, claim: &Claim) -> Rivals {
        let present = claim.rivals.iter().filter(|rival| !self.paused_workers.contains(&*rival.worker));
        let claimants = present.map(|rival| (Claimant::new(rival), rival.free_slots().min(64))).collect();
        Rivals { claimants, promised: Vec::new() }
    }

    /// Makes a reservation for a job that `next` would overtake. Returns whether there was such a job.
    pub(super) fn reserve_before(
        &mut self,
        claimant: &Claimant,
        idle: &Capacity,
        rivals: &mut Rivals,
        next: JobId,
    ) -> bool {
        let next = &self.jobs[&next];
        let new = (self.reserve_worker(claimant, idle, next))
            .or_else(|| self.hand_over(rivals, next))
            .or_else(|| self.reserve_slots(claimant, rivals, next));
        let Some((id, reservation)) = new else { return false };
        self.job_mut(id).wait.placement.reservation = Some(reservation);
        true
    }

    pub(super) fn idle_capacity(&self, claim: &Claim) -> Capacity {
        let mut capacity = Claimant::new(claim).capacity;
        self.leased_by(&claim.worker).for_each(|leased| capacity.give(&self.needs(leased), &leased.spec.resources));
        capacity
    }

    /// Determines which of the worker's leased jobs must end before `job` fits, taking the earliest ends first. Returns
    /// `None` if the job does not fit even then.
    fn plan_drain(&self, claimant: &Claimant, job: &Job) -> Option<Drain> {
        let worker = &*claimant.claim.worker;
        let registered = self.workers.get(worker).filter(|worker| self.serves(worker, job));
        let mut leased: Vec<&Job> = self.leased_by(worker).collect();
        leased.sort_by_key(|leased| {
            (
                self.expected_end(leased).is_none(),
                self.expected_end(leased),
                leased.leased_op().map(|(_, lease)| lease.id),
            )
        });

        let mut drain = Drain { job: job.id, blockers: 0, ready_at: None, spare: claimant.capacity.clone() };
        for leased in leased {
            let needs = self.needs(job);
            let used = self.needs(leased);
            let spare = &drain.spare;
            let lacks = |free: Option<u64>, need| free.is_some_and(|free| free < need);
            let mut shared = job.spec.resources.iter().filter(|(name, _)| leased.spec.resources.contains_key(*name));
            // A leased job is a blocker only if it uses a resource that is still lacking.
            if (used.cores_milli > 0 && lacks(spare.free.cores_milli, needs.cores_milli.into()))
                || (used.ram_mb > 0 && lacks(spare.free.ram_mb, needs.ram_mb))
                || (used.disk_mb > 0 && lacks(spare.free.disk_mb, needs.disk_mb))
                || shared.any(|(name, milli)| spare.named.largest_request(name) < *milli)
            {
                drain.spare.give(&used, &leased.spec.resources);
                drain.blockers += 1;
                drain.ready_at = self.expected_end(leased);
            }
        }

        let fits = registered.is_none_or(|worker| self.fits(&worker.capacity(), job))
            && self.is_placeable(&claimant.claim, &drain.spare, job);
        drain.spare.take(&self.needs(job), &job.spec.resources);
        fits.then_some(drain)
    }

    /// Reserves the claimant's worker for a job that precedes `next`, but fits only after other jobs have ended.
    fn reserve_worker(&self, claimant: &Claimant, idle: &Capacity, next: &Job) -> Option<(JobId, CapacityReservation)> {
        let current = self.drain(claimant, &[]).map(|drain| self.jobs[&drain.job].priority());
        let is_due = |job: &&Job| self.precedes(job, next) && current.is_none_or(|current| job.priority() < current);
        let reserve = |job: &Job| {
            let Drain { blockers, ready_at, .. } = self.plan_drain(claimant, job).filter(|plan| plan.blockers > 0)?;
            let worker = Some(claimant.claim.worker.clone());
            let until = self.now.cluster.after(RESERVATION_MS);
            Some((job.id, CapacityReservation { worker, until, ready_at, blockers }))
        };

        let on_worker = |job| self.active_reservation(job).filter(|plan| plan.worker.is_some());
        let outlook = |plan: &CapacityReservation| (plan.ready_at.is_none(), plan.ready_at, plan.blockers);
        let mut jobs = self.eligible(&claimant.claim, idle, &[]);
        loop {
            let job = most_urgent(jobs.iter().copied()).filter(is_due).filter(|_| *idle != claimant.capacity)?;
            if self.fits(&claimant.capacity, job) {
                jobs.retain(|other| other.class() != job.class());
                continue;
            }
            let Some(other) = on_worker(job) else { return reserve(job) };
            let moved = reserve(job).filter(|(_, here)| here.worker != other.worker && outlook(here) < outlook(other));
            if moved.is_some() {
                return moved;
            }
            jobs.retain(|job| on_worker(job).is_none());
        }
    }

    /// Briefly reserves a scarce slot for a job that precedes `next` and that a rival would take.
    fn hand_over(&self, rivals: &mut Rivals, next: &Job) -> Option<(JobId, CapacityReservation)> {
        let demand: u32 = rivals.claimants.iter().map(|(_, slots)| slots).sum();
        let mut scarce = next.limit_groups();
        scarce.retain(|name| self.unreserved_slots(name).is_some_and(|slots| slots <= demand));
        for (rival, slots) in rivals.claimants.iter_mut().filter(|_| !scarce.is_empty()) {
            while *slots > 0
                && let Some(job) = self.next_job(rival, &rivals.promised).filter(|job| self.precedes(job, next))
            {
                rivals.promised.push(job.id);
                rival.capacity.take(&self.needs(job), &job.spec.resources);
                *slots -= 1;
                if self.active_reservation(job).is_none() && !job.limit_groups().is_disjoint(&scarce) {
                    let until = self.now.cluster.after(HANDOVER_MS);
                    return Some((job.id, CapacityReservation { until, ..CapacityReservation::default() }));
                }
            }
        }
        None
    }

    /// Protects a job that needs the last slot of one of `next`'s groups, and something else that is contested.
    fn reserve_slots(&self, claimant: &Claimant, rivals: &Rivals, next: &Job) -> Option<(JobId, CapacityReservation)> {
        let claims = || [claimant].into_iter().chain(rivals.claimants.iter().map(|(rival, _)| rival));
        let contested_part = |job: &Job| {
            let (groups, needs_several_units) = job.limit_set();
            let contested = groups.into_iter().filter(|name| needs_several_units || self.is_in_several_sets(name));
            (contested.cloned().collect::<BTreeSet<Arc<str>>>(), needs_several_units)
        };

        let could_starve = |job: &Job| {
            let (groups, needs_several_units) = contested_part(job);
            needs_several_units || (groups.len() > 1 && groups.iter().any(|name| !next.is_limited_by(name)))
        };

        let has_worker = |job: &Job| {
            let mut leased = self.live().filter(|leased| matches!(leased.status(), Status::Running | Status::Reserved));
            leased.any(|leased| self.has_passed_over(leased, job))
                || claims().map(|entry| &entry.claim).any(|claim| {
                    claim.wanted.queues().contains(&job.spec.queue)
                        && self.is_placeable(claim, &self.idle_capacity(claim), job)
                })
        };

        let mut last_slots = next.limit_groups().into_iter().filter(|name| self.unreserved_slots(name) == Some(1));
        let job = last_slots.find_map(|name| {
            let heads: Vec<&Job> = self.live().filter(|job| job.is_limited_by(name) && self.is_head(job)).collect();
            let first_of_set = |job: &Job| {
                heads.iter().filter(|other| other.limit_set() == job.limit_set()).map(|other| other.urgency()).min()
            };
            let first_of_part = |job: &Job| {
                heads
                    .iter()
                    .filter(|other| contested_part(other) == contested_part(job))
                    .map(|entry| entry.urgency())
                    .min()
            };
            let starving = heads.iter().filter(|job| could_starve(job) && self.precedes(job, next));
            let protected = starving.filter(|job| self.can_reserve_slots(job, name) && has_worker(job));
            protected.min_by_key(|job| (first_of_part(job), first_of_set(job), job.urgency())).copied()
        })?;

        let full = job.limit_groups().into_iter().filter(|name| self.free_slots(name) == Some(0));
        let ready_at = full.filter_map(|name| self.reopens_at(name)).max();
        let until = self.now.cluster.after(RESERVATION_MS);
        Some((job.id, CapacityReservation { until, ready_at, ..CapacityReservation::default() }))
    }

    /// Whether the worker of `leased` could run `job`, which has the same queue and kind and is more urgent.
    fn has_passed_over(&self, leased: &Job, job: &Job) -> bool {
        let name = &*leased.leased_op().expect("the job has a lease").1.worker;
        let fits = match self.workers.get(name) {
            Some(worker) => self.can_run_now(name, worker, job),
            None => job.spec.resources.is_empty() && self.needs(job) == raftq_types::job::Needs::default(),
        };
        fits && (&leased.spec.queue, leased.kind()) == (&job.spec.queue, job.kind())
            && job.urgency() < leased.urgency()
            && !self.paused_workers.contains(name)
    }

    fn can_reserve_slots(&self, job: &Job, group: &str) -> bool {
        let soon = self.now.cluster.after(self.limits[group].rate.map_or(0, |rate| rate.per_ms).max(RESERVATION_MS));
        let reopens = |name: &str| {
            let is_contested = |name: &str| job.limit_set().1 || self.is_in_several_sets(name);
            let is_competitor =
                |holder: &Job| job.limit_groups().iter().any(|name| is_contested(name) && !holder.is_limited_by(name));
            self.is_in_several_sets(name)
                && self.limits[name].blocked_until().is_none_or(|until| until <= soon)
                && (!self.is_at_max(name) || self.holders(name).any(is_competitor))
        };
        !self.is_paused(&job.spec.queue)
            && job.limit_groups().into_iter().all(|name| {
                self.reserved_in(name).all(|other| job.priority() < other.priority())
                    && (self.free_slots(name) != Some(0) || reopens(name))
            })
    }

    fn reopens_at(&self, name: &str) -> Option<WallMs> {
        let remaining_ms = self.limits[name].blocked_until().map(|until| until.0.saturating_sub(self.now.cluster.0));
        let ends = self.holders(name).filter(|_| self.is_at_max(name)).filter_map(|holder| self.expected_end(holder));
        remaining_ms.map(|ms| WallMs(self.now.wall.0.saturating_add(ms))).max(ends.min())
    }

    fn is_at_max(&self, name: &str) -> bool {
        self.limits[name].max.is_some_and(|max| self.holders(name).count() >= max as usize)
    }

    fn is_in_several_sets(&self, name: &str) -> bool {
        self.live().filter(|job| job.is_limited_by(name)).map(Job::limit_set).collect::<BTreeSet<_>>().len() > 1
    }

    /// Whether `job` has a more urgent priority than `next`, or the same priority, a lower ID and a long wait.
    fn precedes(&self, job: &Job, next: &Job) -> bool {
        let has_waited = self.now.wall.0.saturating_sub(job.changed_at.0) >= PATIENCE_MS;
        job.priority() < next.priority() || (job.priority() == next.priority() && has_waited && job.id < next.id)
    }

    /// Returns when a leased job will have used its requested time, or `None` if it requests no time.
    fn expected_end(&self, leased: &Job) -> Option<WallMs> {
        let since = leased.ops[leased.current()].reserved_at?;
        let time_s = self.needs(leased).time_s;
        (time_s > 0).then(|| WallMs(since.0 + time_s * 1_000))
    }

    fn ends_by(&self, job: &Job, time: Option<WallMs>) -> bool {
        self.needs(job).time_s > 0 && self.needs(job).time_s * 1_000 <= self.ms_until(time)
    }

    fn ms_until(&self, time: Option<WallMs>) -> u64 {
        time.map_or(0, |time| time.0.saturating_sub(self.now.wall.0))
    }
}
