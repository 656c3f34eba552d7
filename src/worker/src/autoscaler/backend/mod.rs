//! A common interface to the supported batch systems.

pub mod exec;
pub mod local;
mod lsf;
mod slurm;

use std::{fmt, time::Duration};

use super::{
    backend::exec::Trouble,
    launch::{Entry, Launch},
    partition::{Allocation, Partition},
    size::Size,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Via {
    Slurm,
    Lsf,
    Local,
}

impl fmt::Display for Via {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Via::Slurm => "slurm",
            Via::Lsf => "lsf",
            Via::Local => "local",
        })
    }
}

/// A batch system, and how it starts workers.
pub struct System {
    pub via: Via,
    pub launch: Launch,
}

impl System {
    /// Returns the partitions that currently accept jobs.
    pub async fn partitions(&self) -> Result<Vec<Partition>, Trouble> {
        match self.via {
            Via::Slurm => slurm::partitions(&self.launch).await,
            Via::Lsf => lsf::partitions().await,
            Via::Local => Ok(local::partitions()),
        }
    }

    /// Returns our pending and running workers.
    pub async fn entries(&self) -> Result<Vec<Entry>, Trouble> {
        match self.via {
            Via::Slurm => slurm::entries(&self.launch).await,
            Via::Lsf => lsf::entries(&self.launch).await,
            Via::Local => Ok(local::entries(&self.launch)),
        }
    }

    /// Returns the number of workers submitted, which can be less than `count` for local workers.
    pub async fn submit(&self, size: Size, count: u64, allocation: &Allocation) -> Result<u64, Trouble> {
        match self.via {
            Via::Slurm => slurm::submit(&self.launch, size, count, allocation).await,
            Via::Lsf => lsf::submit(&self.launch, size, count, allocation).await,
            Via::Local => local::submit(&self.launch, size, count),
        }
    }

    /// Withdraws workers that wait for a machine.
    pub async fn withdraw(&self, ids: &[String]) -> Result<(), Trouble> {
        match self.via {
            Via::Slurm => slurm::withdraw(&self.launch, ids).await,
            Via::Lsf => lsf::withdraw(ids).await,
            // Local workers are never pending.
            Via::Local => Ok(()),
        }
    }

    /// Withdraws workers that the batch system holds back.
    pub async fn withdraw_held(&self, ids: &[String]) -> Result<(), Trouble> {
        match self.via {
            Via::Slurm => slurm::withdraw_held(&self.launch, ids).await,
            Via::Lsf => lsf::withdraw(ids).await,
            Via::Local => Ok(()),
        }
    }

    /// Returns how long a submitted worker can take to appear in [`Self::entries`].
    pub fn lag(&self) -> Duration {
        match self.via {
            Via::Slurm | Via::Local => Duration::ZERO,
            Via::Lsf => Duration::from_secs(10),
        }
    }
}
