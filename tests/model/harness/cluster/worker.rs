//! A simulated worker or pool, which accounts for its own slots, cores, memory and devices.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{Claim, ClaimTarget, Command, Free, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::{JobId, LeaseId},
    job::{Json, LEASE_MS_MAX, Lease, Needs},
    resources::{DeviceAssignment, GPU, ResourceRequests, Supplies, Supply},
};

use super::Task;

pub const POOL: &str = "pool-1";

#[derive(Clone)]
pub struct Worker {
    /// The claim of the idle worker.
    pub claim: Claim,
    pub programs: Vec<&'static str>,
    /// Unique among all processes of the simulation.
    pub instance: u64,
    /// When the worker left, or when the pool was turned off.
    pub left_at: Option<u64>,
    pub runs: BTreeMap<JobId, Run>,
    /// Whether the leader has a reason to examine the worker's claim: the claim is new, or its queue was announced.
    pub has_news: bool,
}

#[derive(Clone)]
pub struct Run {
    pub(super) lease: LeaseId,
    pub(super) ends_at: u64,
    needs: Needs,
    resources: ResourceRequests,
    devices: DeviceAssignment,
}

impl Worker {
    /// Returns a worker whose leases last a day, because a simulated worker does not renew them.
    pub fn new(queues: &[&str], slots: u32) -> Self {
        let wanted = ClaimTarget::Queues(queues.iter().map(|queue| (*queue).into()).collect());
        let claim = Claim { max: slots, start: true, lease_ms: Some(LEASE_MS_MAX), ..Claim::of("", wanted) };
        Self { claim, programs: vec!["sh"], instance: 0, left_at: None, runs: BTreeMap::new(), has_news: true }
    }

    /// Returns a worker or the pool, whose leases last as long as each job specifies.
    pub fn named(name: &str, queues: &[&str], slots: u32, ram_mb: u64) -> Self {
        let mut worker = Self::new(queues, slots);
        worker.claim.worker = name.into();
        worker.claim.host = name.into();
        worker.claim.pool = name == POOL;
        worker.claim.lease_ms = None;
        worker.claim.free = Some(Free { ram_mb: Some(ram_mb), ..Free::default() });
        worker
    }

    pub fn kinds(mut self, kinds: &[&str]) -> Self {
        self.claim.kinds = Some(kinds.iter().map(|kind| (*kind).into()).collect());
        self
    }

    pub fn cores(mut self, cores: u64) -> Self {
        self.claim.free.get_or_insert_default().cores_milli = Some(cores * 1_000);
        self
    }

    pub fn gpus(mut self, count: usize) -> Self {
        self.claim.named_resources = Supplies([(GPU.into(), Supply::Devices(vec![1_000; count]))].into());
        self.claim.gpu_ids = (0..count).map(|id| id.to_string().into()).collect();
        self
    }

    pub fn name(&self) -> &str {
        &self.claim.worker
    }

    pub fn running(&self) -> usize {
        self.runs.len()
    }

    /// Returns the claim for the free slots, if there are any.
    pub fn offer(&self) -> Option<Claim> {
        let max = self.claim.max - self.runs.len() as u32;
        if max == 0 || self.left_at.is_some() {
            return None;
        }
        let mut claim = Claim { max, ..self.claim.clone() };
        for run in self.runs.values() {
            claim.free.iter_mut().for_each(|free| free.take(&run.needs));
            for (name, milli) in &run.resources {
                match claim.named_resources.0.get_mut(name).expect("the worker has the resources of its runs") {
                    Supply::Label => {}
                    Supply::Amount(free) => *free -= milli,
                    Supply::Devices(free) => {
                        run.devices[name].iter().for_each(|share| free[share.device] -= share.milli);
                    }
                }
            }
        }
        Some(claim)
    }

    pub(super) fn queues(&self) -> &[Arc<str>] {
        self.claim.wanted.queues()
    }

    pub(super) fn ram_mb(&self) -> Option<u64> {
        self.claim.free?.ram_mb
    }

    pub(super) fn registration(&self, ttl_ms: u64) -> Command {
        let Claim { worker, pool, free, named_resources, gpu_ids, .. } = self.claim.clone();
        Command::Worker(WorkerChange::Register(Box::new(WorkerRegistration {
            id: worker.into(),
            info: Json("{}".into()),
            ttl_ms: (!pool).then_some(ttl_ms),
            resources: free,
            queues: if pool { Vec::new() } else { self.queues().to_vec() },
            capabilities: WorkerCapabilities { named_resources, instance: self.instance, exposes_the_node: false },
            gpu_ids,
            claims: None,
            gpu_host: None,
        })))
    }

    /// Starts a granted job. Panics if the job oversubscribes the machine.
    pub(super) fn start(&mut self, id: JobId, lease: &Lease, task: &Task, now: u64) {
        let Some(mut offer) = self.offer().filter(|offer| fits(offer, task)) else {
            panic!("job {id} oversubscribes {}, which offers {:?}", self.name(), self.offer());
        };
        let resources = task.spec.resources.clone();
        let is_granted = |device: usize| lease.gpus.is_empty() || lease.gpus.contains(&self.claim.gpu_ids[device]);
        let devices = offer.named_resources.take_gpus_at(&resources, is_granted).expect("the granted GPUs are free");
        self.runs
            .insert(id, Run { lease: lease.id, ends_at: now + task.run_ms, needs: task.needs(), resources, devices });
    }
}

/// Returns whether an offer covers the job. This deliberately uses none of the product's arithmetic.
pub fn fits(offer: &Claim, task: &Task) -> bool {
    let free = offer.free.unwrap_or_default();
    free.ram_mb.is_none_or(|ram_mb| task.needs().ram_mb <= ram_mb)
        && free.cores_milli.is_none_or(|cores| u64::from(task.needs().cores_milli) <= cores)
        && covers(&offer.named_resources, &task.spec.resources)
}

pub fn covers(supplies: &Supplies, requests: &ResourceRequests) -> bool {
    requests.iter().all(|(name, milli)| match supplies.0.get(name) {
        None => false,
        Some(Supply::Label) => true,
        Some(Supply::Amount(free)) => milli <= free,
        Some(Supply::Devices(free)) if *milli < 1_000 => free.iter().any(|free| milli <= free),
        Some(Supply::Devices(free)) => *milli <= 1_000 * free.iter().filter(|free| **free == 1_000).count() as u64,
    })
}
