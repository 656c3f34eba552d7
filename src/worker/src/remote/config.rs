//! What the program that embeds a remote worker provides: settings, a client, and an observer.

use std::{path::PathBuf, time::Duration};

use raftq_api::{ClaimedJob, Cores, LeasesAnswer, LeasesRequest};
use raftq_client::Client;

use crate::{Capacity, SLOTS_MAX, autoscaler::AllocationTime};

/// The settings of a remote worker. A capacity that is `None` defaults to that of the whole machine.
#[derive(Clone, Debug)]
pub struct RemoteWorkerConfig {
    /// Defaults to `HOST-PID`.
    pub name: Option<String>,
    pub queues: Vec<String>,
    pub kinds: Vec<String>,
    /// Defaults to the number of whole cores that jobs can use.
    pub slots: Option<u32>,
    pub cores: Option<Cores>,
    pub ram_mb: Option<u64>,
    pub disk_mb: Option<u64>,
    /// Whether to claim the largest jobs that fit before smaller jobs.
    pub largest_first: bool,
    /// Like `largest_first`, but only until the worker has received a job.
    pub start_with_largest: bool,
    /// Whether a job without requests takes a core and a gigabyte, and not only a slot.
    pub reserves_default_share: bool,
    /// Whether to leave jobs without GPUs to other workers.
    pub gpu_jobs_only: bool,
    /// The lifetime of the worker. The worker claims no job that needs more than the remaining time.
    pub max_time: Option<Duration>,
    /// Also limits the lifetime, unless the batch system extends the allocation.
    pub allocation: Option<AllocationTime>,
    /// Whether such an extension also applies to `max_time`.
    pub extend_with_allocation: bool,
    /// How long running commands have to finish after SIGTERM.
    pub grace: Duration,
    pub exit_when_idle: bool,
    /// With `exit_when_idle`, how long the worker waits for more jobs.
    pub idle_time: Option<Duration>,
    /// Overrides the lease duration of each job.
    pub lease: Option<Duration>,
}

impl RemoteWorkerConfig {
    pub(super) fn initial_lifetime(&self) -> Option<Duration> {
        self.max_time.into_iter().chain(self.allocation.map(|time| time.for_worker)).min()
    }

    /// Returns the capacity for jobs: the entire machine, or the part that the settings allow.
    pub(super) fn capacity_on(&self, machine: Capacity) -> Capacity {
        let slots_for_cores = self.cores.map(|cores| (cores.milli / 1000).clamp(1, SLOTS_MAX.into()) as u32);
        Capacity {
            slots: self.slots.or(slots_for_cores).unwrap_or(machine.slots),
            cores_milli: self.cores.map_or(machine.cores_milli, |cores| cores.milli),
            ram_mb: self.ram_mb.unwrap_or(machine.ram_mb),
            disk_mb: self.disk_mb.unwrap_or(machine.disk_mb),
        }
    }

    /// Returns a warning if the default slot count, which ignores GPUs, can leave GPUs idle.
    pub(super) fn slot_warning(&self, slots: u32, gpus: usize) -> Option<String> {
        let problem = match gpus {
            0 => return None,
            _ if self.slots.is_some() => return None,
            _ if gpus > slots as usize => {
                format!("so at most {slots} of the {gpus} GPUs can run separate jobs; set --slots")
            }
            _ if self.gpu_jobs_only => return None,
            _ => {
                "so other jobs can take every slot while GPUs are idle; set --slots, or use --gpu-jobs-only".to_owned()
            }
        };
        Some(format!("the default slot count of {slots} ignores GPUs, {problem}"))
    }
}

/// The worker's connections to the outside.
#[derive(Clone, Copy)]
pub struct WorkerContext<'a> {
    pub client: &'a Client,
    /// The CA file that commands use to reach the cluster.
    pub ca: Option<&'a PathBuf>,
    pub observer: &'a dyn Observer,
}

/// Receives the events of a worker. The worker's loop calls each method directly, so no method may block.
pub trait Observer {
    /// Reports a problem or a change of state to the operator.
    fn note(&self, message: &str);
    /// The worker starts to claim jobs.
    fn worker_started(&self, queues: &[String], slots: u32);
    /// The cluster has accepted or renewed the worker's registration.
    fn worker_registered(&self);
    fn job_started(&self, job: &ClaimedJob);
    /// The cluster has responded to a batch of lease operations.
    fn leases_reported(&self, request: &LeasesRequest, response: &LeasesAnswer);
    /// A claim or a batch of lease operations has succeeded.
    fn request_succeeded(&self, client: &Client);
}
