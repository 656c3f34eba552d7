//! The worker registry: registration, expiry, pauses and eviction.

use std::sync::Arc;

use raftq_core::rows::StartFailureStreak;
use raftq_types::{
    applied::CommandResponse,
    command::{Free, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::{ClusterMs, WallMs},
    job::Json,
    refusal::Refusal,
};

use super::{
    Model,
    claim::Capacity,
    job::Lease,
    rejections::{conflict, invalid},
};

const TTL_MS: std::ops::RangeInclusive<u64> = 1..=86_400_000;
/// How long a worker remains known after it leaves or changes its resources.
const DEPARTED_MS: u64 = 300_000;
/// How long a claim or a renewal counts as a sign of life.
const SILENCE_MS: u64 = 70_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Worker {
    /// `None` for a member's pool, which stays registered until the member is removed.
    pub expires: Option<ClusterMs>,
    /// `None` if the worker does not report its resources.
    pub resources: Option<Free>,
    pub capabilities: WorkerCapabilities,
    pub info: Json,
    pub seen_at: WallMs,
    /// The queues whose commands the worker runs, if reported.
    pub queues: Vec<Arc<str>>,
    pub failure_streak: Option<StartFailureStreak>,
}

impl Worker {
    pub(super) fn unregistered_pool() -> Self {
        Self {
            expires: None,
            resources: None,
            capabilities: WorkerCapabilities::default(),
            info: Json("{}".into()),
            seen_at: WallMs(0),
            queues: Vec::new(),
            failure_streak: None,
        }
    }

    pub(super) fn is_pool(&self) -> bool {
        self.expires.is_none()
    }

    pub(super) fn capacity(&self) -> Capacity {
        Capacity { free: self.resources.unwrap_or_default(), named: self.capabilities.named_resources.clone() }
    }

    fn offers_same_as(&self, other: &Self) -> bool {
        (self.is_pool(), self.resources, &self.queues) == (other.is_pool(), other.resources, &other.queues)
            && self.capabilities.named_resources == other.capabilities.named_resources
    }
}

impl Model {
    pub(super) fn change_worker(&mut self, change: &WorkerChange) -> Result<CommandResponse, Refusal> {
        let capabilities = WorkerCapabilities::default();
        let registration = match change.clone() {
            WorkerChange::Register(registration) => *registration,
            WorkerChange::Put { id, ttl_ms, resources, info } => WorkerRegistration {
                id,
                info,
                ttl_ms: Some(ttl_ms),
                resources,
                queues: Vec::new(),
                capabilities,
                gpu_ids: Vec::new(),
                claims: None,
                gpu_host: None,
            },
            WorkerChange::Serving { id, ttl_ms, resources, info, queues } => WorkerRegistration {
                id,
                info,
                ttl_ms: Some(ttl_ms),
                resources,
                queues,
                capabilities,
                gpu_ids: Vec::new(),
                claims: None,
                gpu_host: None,
            },
            WorkerChange::Pool { id, resources, info } => {
                let resources = Some(resources);
                WorkerRegistration {
                    id,
                    info,
                    ttl_ms: None,
                    resources,
                    queues: Vec::new(),
                    capabilities,
                    gpu_ids: Vec::new(),
                    claims: None,
                    gpu_host: None,
                }
            }
            WorkerChange::Remove { id } => {
                return self.remove_worker(&id).then_some(CommandResponse::Done).ok_or_else(|| unknown(&id));
            }
            WorkerChange::Evict { id, force } => return self.evict(&id, force),
            // No generated claim has an instance.
            WorkerChange::EvictInstance { .. } => {
                return Ok(CommandResponse::Evicted { removed: false, jobs: Vec::new() });
            }
        };
        self.register(registration)
    }

    /// A worker stays unhealthy until it restarts.
    fn register(&mut self, registration: WorkerRegistration) -> Result<CommandResponse, Refusal> {
        let WorkerRegistration { id, info, ttl_ms, resources, queues, capabilities, .. } = registration;
        let before = self.workers.get(&id).cloned();
        if ttl_ms.is_some_and(|ms| !TTL_MS.contains(&ms)) {
            return Err(invalid("ttl_ms"));
        }
        if ttl_ms.is_some() && before.as_ref().is_some_and(Worker::is_pool) {
            return Err(conflict());
        }

        let same_process = before.as_ref().filter(|before| before.capabilities.instance == capabilities.instance);
        let failure_streak = same_process.and_then(|before| before.failure_streak.clone());
        let expires = ttl_ms.map(|ms| self.now.cluster.after(ms));
        let seen_at = self.now.wall;
        let worker = Worker { expires, resources, capabilities, info, seen_at, queues, failure_streak };

        if let Some(before) = before.filter(|before| !before.offers_same_as(&worker)) {
            self.record_departure(before);
        }
        self.workers.insert(id, worker);
        Ok(CommandResponse::Done)
    }

    fn remove_worker(&mut self, name: &str) -> bool {
        let Some(worker) = self.workers.remove(name) else { return false };
        self.record_departure(worker);
        for job in self.jobs.values_mut() {
            job.wait.placement.reservation.take_if(|reserved| reserved.worker.as_deref() == Some(name));
        }
        self.effects.settings = true;
        true
    }

    /// A pool leaves only with its member, so it does not return.
    fn record_departure(&mut self, worker: Worker) {
        if !worker.is_pool() {
            self.departed.push((worker, self.now.cluster.after(DEPARTED_MS)));
        }
    }

    pub(super) fn expire_workers(&mut self) {
        for (name, worker) in self.workers.clone() {
            if worker.expires.is_some_and(|expires| expires <= self.now.cluster) {
                self.remove_worker(&name);
            }
        }
    }

    pub(super) fn pause_worker(&mut self, name: &Arc<str>, paused: bool) -> Result<CommandResponse, Refusal> {
        let is_known = self.paused_workers.contains(name) || self.workers.contains_key(name);
        if !is_known && self.leased_by(name).next().is_none() {
            return Err(unknown(name));
        }
        self.effects.settings |=
            if paused { self.paused_workers.insert(name.clone()) } else { self.paused_workers.remove(name) };
        Ok(CommandResponse::Done)
    }

    /// Removes a worker and expires its leases, unless it may still be running them. A pool's leases are never revoked.
    fn evict(&mut self, name: &str, force: bool) -> Result<CommandResponse, Refusal> {
        let leases = self.leased_by(name).filter_map(|job| Some((job.id, job.leased_op()?.1)));
        let (jobs, leases): (Vec<_>, Vec<&Lease>) = leases.filter(|(_, lease)| lease.leader_term.is_none()).unzip();
        let renewals = leases.iter().filter_map(|lease| Some(ClusterMs(lease.deadline?.0 - lease.length_ms)));
        let registered = self.workers.get(name).map(|worker| worker.expires.unwrap_or(ClusterMs::NEVER));

        let alive_until = renewals.map(|at| at.after(SILENCE_MS)).chain(registered).max();
        let alive_until = alive_until.or(self.paused_workers.contains(name).then_some(ClusterMs(0)));
        let wait_ms = alive_until.ok_or_else(|| unknown(name))?.0.saturating_sub(self.now.cluster.0);
        if wait_ms > 0 && !force && !jobs.is_empty() {
            return Err(Refusal::WorkerAlive { worker: name.into(), held: jobs.len() as u64, wait_ms });
        }

        self.effects.settings |= self.paused_workers.remove(name);
        let removed = self.remove_worker(name);
        jobs.iter().for_each(|id| self.lose(*id));
        self.check_changed_jobs();
        Ok(CommandResponse::Evicted { removed, jobs })
    }
}

fn unknown(name: &str) -> Refusal {
    Refusal::NoWorker { name: name.into() }
}
