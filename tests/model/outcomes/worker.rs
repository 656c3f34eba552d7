//! A simulated worker or pool, which accounts for its own slots, memory and devices.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::{Claim, ClaimTarget, Command, Free, WorkerCapabilities, WorkerChange, WorkerRegistration},
    ids::JobId,
    job::Json,
    resources::{DeviceAssignment, ResourceRequests, Supplies, Supply},
};

use super::task::Task;

pub const POOL: &str = "pool-1";

#[derive(Clone)]
pub struct Machine {
    pub name: &'static str,
    pub queues: Vec<Arc<str>>,
    pub slots: usize,
    pub ram_mb: u64,
    pub supplies: Supplies,
    pub programs: Vec<&'static str>,
    pub largest_first: bool,
}

pub struct Worker {
    pub machine: Machine,
    /// Unique among all processes of the simulation.
    pub instance: u64,
    /// When the worker left, or when the pool was turned off.
    pub left_at: Option<u64>,
    pub runs: BTreeMap<JobId, Run>,
    /// Whether the leader has a reason to examine the worker's claim: the claim is new, or its queue was announced.
    pub has_news: bool,
}

pub struct Run {
    pub ends_at: u64,
    ram_mb: u64,
    resources: ResourceRequests,
    devices: DeviceAssignment,
}

impl Machine {
    pub fn new(name: &'static str, queues: &[&str], slots: usize, ram_mb: u64) -> Self {
        let queues = queues.iter().map(|queue| (*queue).into()).collect();
        Self { name, queues, slots, ram_mb, supplies: Supplies::default(), programs: vec!["sh"], largest_first: false }
    }
}

impl Worker {
    pub fn is_pool(&self) -> bool {
        self.machine.name == POOL
    }

    pub fn registration(&self, ttl_ms: u64) -> Command {
        let Machine { name, queues, ram_mb, supplies, .. } = self.machine.clone();
        Command::Worker(WorkerChange::Register(Box::new(WorkerRegistration {
            id: name.into(),
            info: Json("{}".into()),
            ttl_ms: (!self.is_pool()).then_some(ttl_ms),
            resources: Some(Free { ram_mb: Some(ram_mb), ..Free::default() }),
            queues: if self.is_pool() { Vec::new() } else { queues },
            capabilities: WorkerCapabilities {
                named_resources: supplies,
                instance: self.instance,
                exposes_the_node: false,
            },
            gpu_ids: Vec::new(),
        })))
    }

    /// Returns the claim for the free slots, if there are any.
    pub fn claim(&self) -> Option<Claim> {
        self.has_free_slot().then(|| Claim {
            pid: self.instance as u32,
            pool: self.is_pool(),
            max: (self.machine.slots - self.runs.len()) as u32,
            start: true,
            free: Some(Free { ram_mb: Some(self.free_ram_mb()), ..Free::default() }),
            named_resources: self.free_supplies(),
            largest_first: self.machine.largest_first,
            ..Claim::of(self.machine.name, ClaimTarget::Queues(self.machine.queues.clone()))
        })
    }

    /// Starts a granted job. Panics if the job oversubscribes the machine.
    pub fn start(&mut self, id: JobId, task: &Task, now: u64) {
        let (name, ram_mb, resources) = (self.machine.name, task.needs().ram_mb, task.spec.resources.clone());
        let mut supplies = self.free_supplies();
        let fits = self.has_free_slot() && ram_mb <= self.free_ram_mb() && covers(&supplies, &resources);
        assert!(fits, "job {id} oversubscribes {name}, which has {} MB and {supplies:?}", self.free_ram_mb());
        let devices = supplies.take(&resources).expect("the resources are available");
        self.runs.insert(id, Run { ends_at: now + task.run_ms, ram_mb, resources, devices });
    }

    pub fn has_free_slot(&self) -> bool {
        self.left_at.is_none() && self.runs.len() < self.machine.slots
    }

    pub fn free_ram_mb(&self) -> u64 {
        self.machine.ram_mb - self.runs.values().map(|run| run.ram_mb).sum::<u64>()
    }

    pub fn free_supplies(&self) -> Supplies {
        let mut supplies = self.machine.supplies.clone();
        for (run, (name, milli)) in
            self.runs.values().flat_map(|run| run.resources.iter().map(move |request| (run, request)))
        {
            match supplies.0.get_mut(name).expect("the machine has the resources of its runs") {
                Supply::Label => {}
                Supply::Amount(free) => *free -= milli,
                Supply::Devices(free) => run.devices[name].iter().for_each(|share| free[share.device] -= share.milli),
            }
        }
        supplies
    }
}

/// Returns whether the supplies satisfy the requests. This deliberately does not use [`Supplies::fits`].
pub fn covers(supplies: &Supplies, requests: &ResourceRequests) -> bool {
    requests.iter().all(|(name, milli)| match supplies.0.get(name) {
        None => false,
        Some(Supply::Label) => true,
        Some(Supply::Amount(free)) => milli <= free,
        Some(Supply::Devices(free)) if *milli < 1_000 => free.iter().any(|free| milli <= free),
        Some(Supply::Devices(free)) => *milli <= 1_000 * free.iter().filter(|free| **free == 1_000).count() as u64,
    })
}
