//! Capacity reservations for a job that lower-priority jobs would starve (docs/reference/scheduling.md, Order).

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{Claim, Free},
    ids::{JobId, Priority},
    job::{CapacityReservation, Status},
};

use super::{
    Model,
    claim::is_asked_for,
    hold::Hold,
    job::{Job, Lasting},
    registry::fits,
};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// A reservation lasts two minutes, and is renewed when less than one minute remains.
const KEPT_MS: u64 = 120_000;

pub type Urgency = (Priority, JobId);

impl Job {
    pub fn urgency(&self) -> Urgency {
        (self.priority(), self.id)
    }

    fn next(&self) -> Option<&CapacityReservation> {
        match &self.hold.hold {
            Hold::Next(next) if self.status() == Status::Queued => Some(next),
            _ => None,
        }
    }
}

impl Model {
    /// Returns the job that this worker is reserved for, if the claim covers that job, and whether the job fits now. If
    /// the job will not fit soon, the worker continues with other jobs.
    pub(super) fn room_kept(&mut self, claim: &Claim, queues: &[Arc<str>]) -> Option<(JobId, bool)> {
        let is_here = |job: &&Job| job.next().is_some_and(|next| next.worker.as_deref() == Some(&*claim.worker));
        let job = self.live().find(is_here)?;
        if !queues.contains(&job.spec.queue) || self.is_paused(&job.spec.queue) || !is_asked_for(claim, job) {
            return None;
        }
        let (id, has_places) = (job.id, self.limits_have_room(job));
        if has_places && self.fits(claim, job) {
            return Some((id, true));
        }
        if has_places && self.is_kept_out(claim, job) {
            self.keep(id, Some(&claim.worker));
            return Some((id, false));
        }
        self.jobs.get_mut(&id).expect("it was found above").hold = Lasting::exactly(Hold::None);
        None
    }

    /// Returns the highest-priority job that would fit the worker without the lower-priority jobs that the worker
    /// holds.
    pub(super) fn kept_out(&self, claim: &Claim, queues: &[Arc<str>]) -> Option<Urgency> {
        claim.free?;
        let is_out = |job: &&Job| !self.fits(claim, job) && self.limits_have_room(job) && self.is_kept_out(claim, job);
        self.have_waited(claim, queues).into_iter().filter(is_out).map(Job::urgency).min()
    }

    /// Reserves a place in each limit group for the highest-priority job that lower-priority jobs are blocking.
    pub(super) fn keep_places(&mut self, claim: &Claim, queues: &[Arc<str>]) {
        let waited = self.have_waited(claim, queues);
        let out = waited.into_iter().filter(|job| self.fits(claim, job) && self.lacks_a_place(job));
        if let Some((_, id)) = out.map(Job::urgency).min() {
            self.keep(id, None);
        }
    }

    fn lacks_a_place(&self, job: &Job) -> bool {
        let groups = || job.spec.limits.iter().map(|(name, _)| name);
        let holders = |name: &Arc<str>| {
            let is_in = |other: &&Job| other.held().is_some() && other.is_in(name);
            self.live().filter(is_in).any(|other| self.keeps_out(other, job))
        };
        !self.limits_have_room(job)
            && groups()
                .all(|name| self.limits.get(name) != Some(&0) && self.kept_for(name).all(|other| other.id == job.id))
            && groups().any(holders)
    }

    /// Returns the jobs that have a reservation in this group.
    pub(super) fn kept_for<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.live().filter(move |job| job.next().is_some() && job.is_in(group))
    }

    pub(super) fn keep(&mut self, id: JobId, worker: Option<&str>) {
        let now = self.now.cluster;
        let job = self.jobs.get_mut(&id).expect("the caller found it");
        if job.next().is_none_or(|next| next.until <= now.after(KEPT_MS / 2)) {
            let next = CapacityReservation { worker: worker.map(Into::into), until: now.after(KEPT_MS) };
            job.hold = Lasting::exactly(Hold::Next(Box::new(next)));
        }
    }

    /// For each set of jobs that claims cannot distinguish, returns the first job without a reservation, if it has
    /// waited for a minute.
    fn have_waited(&self, claim: &Claim, queues: &[Arc<str>]) -> Vec<&Job> {
        if !self.level.rules().reservations {
            return Vec::new();
        }
        let now = self.now.cluster;
        let is_open = |job: &&Job| match &job.hold.hold {
            Hold::None => true,
            Hold::Next(next) => next.worker.is_none() && next.until <= now.after(KEPT_MS / 2),
            _ => false,
        };
        let asked = self.live().filter(|job| {
            job.status() == Status::Queued
                && queues.contains(&job.spec.queue)
                && !self.is_paused(&job.spec.queue)
                && is_asked_for(claim, job)
        });
        let mut firsts: BTreeMap<String, &Job> = BTreeMap::new();
        for job in asked.filter(is_open) {
            let first = firsts.entry(looks(job)).or_insert(job);
            if job.urgency() < first.urgency() {
                *first = job;
            }
        }
        firsts.into_values().filter(|job| self.waited_ms(job) >= MINUTE_MS).collect()
    }

    fn waited_ms(&self, job: &Job) -> u64 {
        self.now.wall.0.saturating_sub(job.changed_at.0)
    }

    fn is_kept_out(&self, claim: &Claim, job: &Job) -> bool {
        let mut free: Free = claim.free.unwrap_or_default();
        let held = self.live().filter(|other| other.held().is_some_and(|(_, lease)| lease.worker == claim.worker));
        for other in held.filter(|other| self.keeps_out(other, job)) {
            let needs = self.needs(other);
            let more = |free: &mut Option<u64>, need: u64| *free = free.map(|free| free.saturating_add(need));
            more(&mut free.cores_milli, needs.cores_milli.into());
            more(&mut free.ram_mb, needs.ram_mb);
            more(&mut free.disk_mb, needs.disk_mb);
        }
        fits(&self.needs(job), &free)
    }

    /// A job is expected to finish soon only if it has run for less than half as long as the other job has waited.
    fn keeps_out(&self, held: &Job, job: &Job) -> bool {
        let since = held.ops[held.current()].reserved_at.unwrap_or(self.now.wall);
        let most_ms = if self.level.rules().long_reservations { 12 * HOUR_MS } else { HOUR_MS };
        held.urgency() > job.urgency()
            && self.now.wall.0.saturating_sub(since.0) < (self.waited_ms(job) / 2).min(most_ms)
    }
}

impl Job {
    fn is_in(&self, group: &str) -> bool {
        self.spec.limits.iter().any(|(name, _)| &**name == group)
    }
}

/// Returns all properties of a job that are visible to a claim.
fn looks(job: &Job) -> String {
    let (spec, mut groups) = (&job.spec, job.spec.limits.iter().map(|(name, _)| name).collect::<Vec<_>>());
    groups.sort();
    groups.dedup();
    let policy = (&spec.policy.resource_group, spec.policy.needs_override);
    let needs = (spec.needs.unwrap_or_default(), job.raised.ram_mb, job.raised.time_s);
    format!("{:?}", (&spec.ops[job.current()].kind, &spec.queue, groups, needs, policy))
}
