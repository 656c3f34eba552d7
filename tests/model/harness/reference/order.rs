//! The order in which jobs are claimed (docs/reference/scheduling.md, Order).

use std::{collections::BTreeSet, sync::Arc};

use raftq_core::rows::{JobProfile, PriorityTurn, ProfileTurn, Turn};
use raftq_types::{
    applied::CommandResponse,
    ids::{JobId, LeaseId, Priority},
    job::{Needs, Status},
    refusal::Refusal,
};

use super::{Model, claim::Claimant, job::Job, rejections::invalid, submit::is_queue_name};

pub type Rank = (Priority, ProfileTurn, JobId);
/// A queue and the name of a tenant.
pub type Tenant = (Arc<str>, Arc<str>);

impl Job {
    /// The rank, if no queue were fair.
    pub(super) fn urgency(&self) -> (Priority, JobId) {
        (self.priority(), self.id)
    }

    /// Returns the properties by which a claim can distinguish jobs.
    pub(super) fn class(&self) -> impl Ord {
        let spec = &self.spec;
        let policy = &self.spec.policy;
        let needs = (spec.needs.unwrap_or_default(), self.raised, policy.needs_override, &policy.resource_group);
        let excluded = &self.wait.placement.excluded;
        let losses = (self.was_lost(), self.is_on_last_chance());
        (self.kind(), self.tenant(), self.limit_groups(), &spec.resources, needs, excluded, losses)
    }

    fn tenant(&self) -> Tenant {
        (self.spec.queue.clone(), self.spec.tenant.clone().unwrap_or_default())
    }
}

impl Model {
    pub(super) fn rank(&self, job: &Job) -> Rank {
        let own = ProfileTurn { turn: Turn { job: job.id, lease: LeaseId(0) }, is_plentiful: false };
        (job.priority(), own.max(self.turn(job)), job.id)
    }

    /// The oldest job of the highest priority selects the queue, and the rank selects the job.
    pub(super) fn first<'a>(&self, jobs: &[&'a Job]) -> Option<&'a Job> {
        let queue = &jobs.iter().min_by_key(|job| job.urgency())?.spec.queue;
        jobs.iter().filter(|job| job.spec.queue == *queue).min_by_key(|job| self.rank(job)).copied()
    }

    /// Returns whether a job is ready and the first of its class.
    pub(super) fn is_head(&self, job: &Job) -> bool {
        let mut earlier = self.live().filter(|other| other.urgency() < job.urgency());
        job.status() == Status::Queued
            && !earlier.any(|other| other.status() == Status::Queued && other.class() == job.class())
    }

    /// In a fair queue, a grant moves the tenant's jobs that the claim could have taken behind the existing jobs and
    /// the next submission.
    pub(super) fn end_turn(&mut self, id: JobId, claimant: &Claimant) {
        let job = &self.jobs[&id];
        if !self.fair_queues.contains(&job.spec.queue) {
            return;
        }

        let tenant = job.tenant();
        let priority = job.priority();
        let granted = self.profile(job);
        let turn = Turn { job: JobId(self.last_job.0 + 1), lease: self.last_lease };

        let peers = self.live().filter(|other| (other.tenant(), other.priority()) == (tenant.clone(), priority));
        let heads = peers.filter(|other| self.is_head(other));
        let before: BTreeSet<_> = heads.map(|other| (self.profile(other), self.turn(other))).collect();
        let has_choice = before.iter().any(|(profile, _)| *profile != granted);
        let exceptions = before.into_iter().filter(|_| has_choice).filter_map(|(profile, before)| {
            let least = profile.shared_limits.iter().filter_map(|name| self.unreserved_slots(name)).min();
            let is_used = profile == granted || (least != Some(0) && claimant.could_take(&profile));
            let is_plentiful = before.is_plentiful
                && profile.resources.is_empty()
                && least.is_none_or(|slots| slots > claimant.claim.max);
            let after = ProfileTurn { turn: if is_used { turn } else { before.turn }, is_plentiful };
            (!is_used || !is_plentiful).then_some((profile, after))
        });

        let next = PriorityTurn { priority, turn, exceptions: exceptions.collect() };
        let turns = self.turns.entry(tenant).or_default();
        turns.retain(|other| other.priority != priority);
        turns.push(next);
        turns.sort_by_key(|other| other.turn);
        turns.drain(..turns.len().saturating_sub(16));
        turns.sort_by_key(|other| other.priority);
    }

    /// A tenant has turns only while it has live jobs in a fair queue. A limit group is shared from its second tenant
    /// until its last job.
    pub(super) fn update_tenants(&mut self) {
        let fair = || self.live().filter(|job| self.fair_queues.contains(&job.spec.queue));
        let tenants: BTreeSet<Tenant> = fair().map(Job::tenant).collect();

        let uses = fair().flat_map(|job| job.limit_groups().into_iter().map(|name| (job.tenant(), name.clone())));
        let mut used = BTreeSet::new();
        let mut shared = BTreeSet::new();
        for ((queue, _), name) in uses.collect::<BTreeSet<_>>() {
            let limit = (queue, name);
            if !used.insert(limit.clone()) || self.shared_limits.contains(&limit) {
                shared.insert(limit);
            }
        }

        self.shared_limits = shared;
        self.turns.retain(|tenant, _| tenants.contains(tenant));
    }

    pub(super) fn set_fair(&mut self, queue: &Arc<str>, fair: bool) -> Result<CommandResponse, Refusal> {
        if !is_queue_name(queue) {
            return Err(invalid("queue"));
        }
        self.effects.settings |=
            if fair { self.fair_queues.insert(queue.clone()) } else { self.fair_queues.remove(queue) };
        Ok(CommandResponse::Done)
    }

    fn turn(&self, job: &Job) -> ProfileTurn {
        let at = self.turns.get(&job.tenant()).and_then(|all| all.iter().find(|at| at.priority == job.priority()));
        let exception = at.and_then(|at| at.exceptions.iter().find(|(profile, _)| *profile == self.profile(job)));
        let default = ProfileTurn { turn: at.map(|at| at.turn).unwrap_or_default(), is_plentiful: true };
        exception.map_or(default, |(_, turn)| *turn)
    }

    fn profile(&self, job: &Job) -> JobProfile {
        let needs = job.spec.needs.unwrap_or_default();
        let round_down = |amount: u64| (0..32).map(|n| 4_u64.pow(n)).rfind(|power| *power <= amount).unwrap_or(0);
        let is_shared = |name: &Arc<str>| self.shared_limits.contains(&(job.spec.queue.clone(), name.clone()));
        JobProfile {
            kind: job.kind().into(),
            resources: job.spec.resources.clone(),
            shared_limits: job.limit_groups().into_iter().filter(|name| is_shared(name)).cloned().collect(),
            cores: round_down(u64::from(needs.cores_milli / 1_000)),
            ram_gb: round_down(needs.ram_mb / 1_024),
        }
    }
}

impl Claimant {
    fn could_take(&self, profile: &JobProfile) -> bool {
        let needs =
            Needs { cores_milli: profile.cores as u32 * 1_000, ram_mb: profile.ram_gb * 1_024, ..Needs::default() };
        self.claim.kinds.as_ref().is_none_or(|kinds| kinds.contains(&profile.kind))
            && self.capacity.free.fits(&needs)
            && self.capacity.named.fits(&profile.resources)
    }
}
