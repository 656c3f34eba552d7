//! A common interface to the supported batch systems.

pub mod exec;
pub mod local;
mod lsf;
mod slurm;

use std::{fmt, time::Duration};

pub(crate) use self::slurm::own_memory_limit;
use super::{
    allocation_time::worker_lifetime_s,
    backend::exec::BackendError,
    launch::{BatchJob, Obstacle, WorkerTemplate},
    options::BatchOptions,
    partition::{Allocation, AllocationRequest, Partition},
    size::WorkerSize,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackendKind {
    Slurm,
    Lsf,
    Local,
}

impl fmt::Display for BackendKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            BackendKind::Slurm => "slurm",
            BackendKind::Lsf => "lsf",
            BackendKind::Local => "local",
        })
    }
}

/// The time that is left of the allocation in which this process runs. Only the batch system knows the limit, because a
/// site or the user's options can override the requested one.
#[derive(Clone, Copy, Debug)]
pub struct AllocationTime {
    pub(crate) left: Duration,
    /// How long a worker can run, so that it exits before the allocation expires.
    pub(crate) for_worker: Duration,
}

impl AllocationTime {
    /// Returns `None` without an allocation or a limit.
    pub async fn at_startup() -> Result<Option<Self>, String> {
        match slurm::original_time_left_s() {
            Some(left_s) => Ok(Some(Self::from_seconds(left_s))),
            None => Self::query().await,
        }
    }

    /// Asks the batch system for the current limit.
    pub(crate) async fn query() -> Result<Option<Self>, String> {
        let left_s = match slurm::own_time_left_s().await {
            Ok(None) => lsf::own_time_left_s().await,
            known => known,
        };
        let left_s = left_s.map_err(|error| format!("cannot read the time limit of this allocation: {error}"))?;
        Ok(left_s.map(Self::from_seconds))
    }

    pub(crate) fn from_seconds(left_s: u64) -> Self {
        Self { left: Duration::from_secs(left_s), for_worker: Duration::from_secs(worker_lifetime_s(left_s)) }
    }
}

/// A batch system, and how it starts workers.
pub struct Backend {
    pub via: BackendKind,
    pub launch: WorkerTemplate,
}

impl Backend {
    /// Returns the partitions that currently accept jobs.
    pub async fn partitions(&self) -> Result<Vec<Partition>, BackendError> {
        let options = self.all_options();
        let named: Vec<&str> = options.iter().flat_map(|option| &option.partitions).map(String::as_str).collect();
        let mut partitions = match self.via {
            BackendKind::Slurm => slurm::partitions(&self.launch, &named).await?,
            BackendKind::Lsf => lsf::partitions().await?,
            BackendKind::Local => local::partitions().await,
        };

        // The batch system decides whether its own option is valid, even if it does not list that partition.
        for name in
            options.iter().filter(|option| option.partition_argument.is_some()).flat_map(|option| &option.partitions)
        {
            if !partitions.iter().any(|partition| partition.name == *name) {
                partitions.push(Partition { name: name.clone(), ..Partition::default() });
            }
        }

        partitions.retain(|partition| {
            named.contains(&partition.name.as_str()) || options.iter().any(|any| any.partitions.is_empty())
        });
        for partition in &mut partitions {
            partition.is_for_gpus |= self.launch.gpu_partitions.contains(&partition.name);
        }
        Ok(partitions)
    }

    /// Returns the longest time limit in the user's batch options, if they set one for every worker.
    pub(super) fn fixed_time_s(&self) -> Option<u64> {
        self.all_options().iter().try_fold(0, |longest_s, options| Some(options.time_s?.max(longest_s)))
    }

    /// Returns the settings of workers with and without GPUs, and of each shape.
    fn all_options(&self) -> Vec<BatchOptions> {
        let sizes = [0, 1].map(|gpus| WorkerSize { gpus, ..WorkerSize::default() });
        let sizes = sizes.into_iter().chain(self.launch.shapes.iter().map(|shape| shape.size(0)));
        sizes.map(|size| self.options(size)).collect()
    }

    /// Combines the user's settings for a worker of this size. The more specific settings win.
    pub(super) fn options(&self, size: WorkerSize) -> BatchOptions {
        let add: fn(&mut BatchOptions, &[String]) = match self.via {
            BackendKind::Slurm => BatchOptions::add_slurm,
            BackendKind::Lsf => BatchOptions::add_lsf,
            BackendKind::Local => return BatchOptions::default(),
        };

        let launch = &self.launch;
        let mut options = BatchOptions { partitions: launch.partitions.clone(), ..BatchOptions::default() };
        add(&mut options, &launch.options);

        if size.gpus > 0 {
            options.select(&launch.gpu_partitions, launch.gpu_model.as_deref());
        }
        if let Some(shape) = launch.shape(size) {
            options.select(&shape.partitions, shape.gpu_model.as_deref());
            add(&mut options, &shape.options);
        }
        options
    }

    /// Returns the constraints on the allocation. `default_time` applies unless the size's shape has a time limit.
    pub(super) fn allocation_request(&self, size: WorkerSize, default_time: Duration) -> AllocationRequest {
        let options = self.options(size);
        AllocationRequest {
            gpus: options.gpus_to_request(size.gpus),
            partitions: options.partitions,
            gpu_model: options.gpu_model,
            fixed_time_s: options.time_s,
            ram_per_core_mb: options.ram_per_core_mb,
            default_time_s: self.launch.shape(size).and_then(|shape| shape.time_s).unwrap_or(default_time.as_secs()),
        }
    }

    /// Returns what a rejected submission must change, unless that is the number of workers. The commands report this
    /// only as text.
    pub(super) fn obstacle_in(&self, rejection: &str) -> Option<Obstacle> {
        let mut words = rejection.split(|c: char| !c.is_ascii_alphanumeric());
        let limit = if self.via == BackendKind::Slurm { words.find_map(slurm::obstacle) } else { None };
        let text = rejection.to_lowercase();
        limit.or((text.contains("partition") || text.contains("queue")).then_some(Obstacle::Partition))
    }

    /// Returns our pending and running workers.
    pub async fn list_workers(&self) -> Result<Vec<BatchJob>, BackendError> {
        match self.via {
            BackendKind::Slurm => slurm::list_workers(&self.launch).await,
            BackendKind::Lsf => lsf::list_workers(&self.launch).await,
            BackendKind::Local => Ok(local::list_workers(&self.launch)),
        }
    }

    /// Returns the number of workers submitted, which can be less than `count` for local workers.
    pub async fn submit(&self, size: WorkerSize, count: u64, allocation: &Allocation) -> Result<u64, BackendError> {
        match self.via {
            BackendKind::Slurm => slurm::submit(&self.launch, &self.options(size), size, count, allocation).await,
            BackendKind::Lsf => lsf::submit(&self.launch, &self.options(size), size, count, allocation).await,
            BackendKind::Local => local::submit(&self.launch, size, count).await,
        }
    }

    /// Withdraws workers that wait for a machine.
    pub async fn withdraw(&self, ids: &[String]) -> Result<(), BackendError> {
        match self.via {
            BackendKind::Slurm => slurm::withdraw(&self.launch, ids).await,
            BackendKind::Lsf => lsf::withdraw(ids).await,
            // Local workers are never pending.
            BackendKind::Local => Ok(()),
        }
    }

    /// Withdraws workers that the batch system holds back.
    pub async fn withdraw_held(&self, ids: &[String]) -> Result<(), BackendError> {
        match self.via {
            BackendKind::Slurm => slurm::withdraw_held(&self.launch, ids).await,
            BackendKind::Lsf => lsf::withdraw(ids).await,
            BackendKind::Local => Ok(()),
        }
    }

    /// Returns how long a submitted worker can take to appear in [`Self::list_workers`].
    pub fn listing_delay(&self) -> Duration {
        match self.via {
            BackendKind::Slurm | BackendKind::Local => Duration::ZERO,
            BackendKind::Lsf => Duration::from_secs(10),
        }
    }
}
