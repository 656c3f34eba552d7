//! Capacity reservations for a job that lower-priority jobs would starve (docs/reference/scheduling.md, Order).

use std::{collections::BTreeSet, sync::Arc};

use raftq_types::{
    ids::JobId,
    job::{CapacityReservation, Status},
};

use super::{
    Model,
    claim::{Capacity, Claimant},
    job::Job,
    order::Rank,
};

const STARVED_AFTER_MS: u64 = 60_000;
/// A reservation does not wait for a job that has run this long.
const RUN_MS_MAX: u64 = 12 * 3_600_000;
/// A reservation lasts two minutes, and is renewed when less than one minute remains.
const RESERVATION_MS: u64 = 120_000;
/// The number of classes that a claim examines for starvation.
const CLASSES_MAX: usize = 16;

impl Job {
    pub(super) fn reservation(&self) -> Option<&CapacityReservation> {
        self.wait.placement.reservation.as_ref()
    }

    /// Returns the properties by which a claim can distinguish jobs.
    fn class(&self) -> impl Ord {
        let (spec, policy) = (&self.spec, &self.spec.policy);
        let needs = (spec.needs.unwrap_or_default(), self.raised, policy.needs_override, &policy.resource_group);
        let excluded = &self.wait.placement.excluded;
        let losses = (self.was_lost(), self.is_on_last_chance());
        (self.kind(), &spec.queue, &spec.tenant, self.limit_groups(), &spec.resources, needs, excluded, losses)
    }
}

impl Model {
    /// Returns the job that this worker is reserved for, if the claim covers that job, and whether the job fits now. If
    /// the job will not fit soon, the reservation is released.
    pub(super) fn check_reservation(&mut self, claimant: &Claimant, queues: &[Arc<str>]) -> Option<(JobId, bool)> {
        let worker = Some(&*claimant.claim.worker);
        let job = self.live().find(|job| job.reservation().is_some_and(|it| it.worker.as_deref() == worker))?;
        if !self.is_open_to(job, queues) || !claimant.accepts(job) {
            return None;
        }
        let id = job.id;
        if self.has_slots(job) && self.fits(&claimant.capacity, job) && !self.must_avoid(job, &claimant.claim.worker) {
            return Some((id, true));
        }
        if self.is_starved_on_worker(claimant, job) {
            self.reserve(id, worker);
            return Some((id, false));
        }
        self.job_mut(id).wait.placement.reservation = None;
        None
    }

    /// Returns the first job that would fit the worker without the lower-priority jobs that the worker holds.
    pub(super) fn find_starved(&self, claimant: &Claimant, queues: &[Arc<str>]) -> Option<Rank> {
        let idle = self.capacity_without(claimant, |_| true);
        let first_jobs = first_of_classes(self.eligible(claimant, &idle, queues));
        let mut waiting = first_jobs.filter_map(|first| self.awaiting_reservation(first));
        let job =
            waiting.find(|job| !self.fits(&claimant.capacity, job) && self.is_starved_on_worker(claimant, job))?;
        Some(self.rank(job))
    }

    /// Reserves a slot in each limit group of the first job that lower-priority jobs keep out of those groups.
    pub(super) fn reserve_limit_slots(&mut self, claimant: &Claimant, queues: &[Arc<str>]) {
        let first_jobs = queues.chunks(1).flat_map(|queue| first_of_classes(self.constrained(queue)));
        let fitting = first_jobs.filter(|job| {
            self.waited_ms(job) >= STARVED_AFTER_MS && claimant.accepts(job) && self.fits(&claimant.capacity, job)
        });
        let fitting = fitting.filter(|job| !self.must_avoid(job, &claimant.claim.worker));
        let waiting = fitting.filter_map(|first| self.awaiting_reservation(first));
        if let Some((.., id)) = waiting.filter(|job| self.is_starved_in_limits(job)).map(|job| self.rank(job)).min() {
            self.reserve(id, None);
        }
    }

    pub(super) fn reserved_in<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.jobs.values().filter(move |job| job.reservation().is_some() && job.is_limited_by(group))
    }

    pub(super) fn reserve(&mut self, id: JobId, worker: Option<&str>) {
        if self.jobs[&id].reservation().is_none_or(|it| self.needs_renewal(it)) {
            let (worker, until) = (worker.map(Into::into), self.now.cluster.after(RESERVATION_MS));
            self.job_mut(id).wait.placement.reservation = Some(CapacityReservation { worker, until });
        }
    }

    fn needs_renewal(&self, reservation: &CapacityReservation) -> bool {
        reservation.until <= self.now.cluster.after(RESERVATION_MS / 2)
    }

    /// Returns the first job of this job's class that has no reservation, if it has waited long enough.
    fn awaiting_reservation<'a>(&'a self, of_class: &'a Job) -> Option<&'a Job> {
        let is_open = |job: &&Job| job.reservation().is_none_or(|it| it.worker.is_none() && self.needs_renewal(it));
        let class = self.live().filter(|job| job.status() == Status::Queued && job.class() == of_class.class());
        let first = class.filter(is_open).min_by_key(|job| job.urgency())?;
        (first.wait.placement.excluded.is_empty() && self.waited_ms(first) >= STARVED_AFTER_MS).then_some(first)
    }

    fn is_starved_on_worker(&self, claimant: &Claimant, job: &Job) -> bool {
        // A worker that restarted with fewer resources does not get back those of its old leases.
        let registered = self.workers.get(&*claimant.claim.worker).filter(|worker| self.serves(worker, job));
        registered.is_none_or(|worker| self.fits(&worker.capacity(), job))
            && self.has_slots(job)
            && !self.must_avoid(job, &claimant.claim.worker)
            && self.fits(&self.capacity_without(claimant, |held| self.starves(held, job)), job)
    }

    fn is_starved_in_limits(&self, job: &Job) -> bool {
        let groups = job.limit_groups();
        let can_reserve = |name: &&Arc<str>| {
            self.limits.get(*name).is_none_or(|group| group.max != Some(0))
                && self.reserved_in(name).all(|other| other.id == job.id)
        };
        // A job of another tenant that only had its turn does not starve this job.
        let had_turn = |held: &Job| {
            self.fair_queues.contains(&job.spec.queue)
                && (&held.spec.queue, held.priority()) == (&job.spec.queue, job.priority())
                && groups.iter().all(|name| held.is_limited_by(name) || self.free_slots(name) != Some(0))
        };
        let mut holders = groups.iter().flat_map(|name| self.holders(name));
        !self.has_slots(job)
            && groups.iter().all(can_reserve)
            && holders.any(|held| held.urgency() > job.urgency() && self.starves(held, job) && !had_turn(held))
    }

    /// Returns the claim's capacity if these jobs of its worker had finished.
    fn capacity_without(&self, claimant: &Claimant, finishes: impl Fn(&Job) -> bool) -> Capacity {
        let mut capacity = claimant.capacity.clone();
        for held in self.leased_by(&claimant.claim.worker).filter(|held| finishes(held)) {
            capacity.give(&self.needs(held), &held.spec.resources);
        }
        capacity
    }

    /// A job is expected to finish soon only if it has run for less than half as long as the other job has waited.
    fn starves(&self, held: &Job, job: &Job) -> bool {
        let since = held.ops[held.current()].reserved_at.unwrap_or(self.now.wall);
        self.rank(held) > self.rank(job)
            && self.now.wall.0.saturating_sub(since.0) < (self.waited_ms(job) / 2).min(RUN_MS_MAX)
    }

    fn waited_ms(&self, job: &Job) -> u64 {
        self.now.wall.0.saturating_sub(job.changed_at.0)
    }
}

/// Returns the first job of each class that a claim examines.
fn first_of_classes(jobs: Vec<&Job>) -> impl Iterator<Item = &Job> {
    let mut classes = BTreeSet::new();
    jobs.into_iter().filter(move |&job| classes.insert(job.class())).take(CLASSES_MAX)
}
