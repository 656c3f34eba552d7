//! A common interface to the supported batch systems.

pub mod exec;
pub mod local;
mod lsf;
mod slurm;

use std::{fmt, time::Duration};

use super::{
    backend::exec::BackendError,
    launch::{BatchJob, WorkerTemplate},
    partition::{Allocation, Partition},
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

/// A batch system, and how it starts workers.
pub struct Backend {
    pub via: BackendKind,
    pub launch: WorkerTemplate,
}

impl Backend {
    /// Returns the partitions that currently accept jobs.
    pub async fn partitions(&self) -> Result<Vec<Partition>, BackendError> {
        match self.via {
            BackendKind::Slurm => slurm::partitions(&self.launch).await,
            BackendKind::Lsf => lsf::partitions().await,
            BackendKind::Local => Ok(local::partitions().await),
        }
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
            BackendKind::Slurm => slurm::submit(&self.launch, size, count, allocation).await,
            BackendKind::Lsf => lsf::submit(&self.launch, size, count, allocation).await,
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
