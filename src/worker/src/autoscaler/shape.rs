//! Worker shapes: allocations that the user defines, each of which runs several jobs at a time.

use raftq_types::resources::Supplies;

use super::size::WorkerSize;

/// The value of `--shape`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerShape {
    pub cores: u64,
    pub ram_mb: u64,
    pub gpus: u64,
    pub slots: u64,
    /// The time limit of the allocation. By default, the jobs' durations determine it.
    pub time_s: Option<u64>,
    /// The named resources, in addition to those of every worker.
    pub resources: Supplies,
    /// The allowed partitions, if they differ from those of other workers.
    pub partitions: Vec<String>,
    pub gpu_model: Option<String>,
    /// More arguments for `sbatch` or `bsub`.
    pub options: Vec<String>,
    /// A shell command that runs before the worker.
    pub setup: Option<String>,
}

impl WorkerShape {
    /// Identifies the shape in worker names. Unlike a position, this hash makes a restarted autoscaler replace the
    /// pending workers of a shape whose definition has changed.
    pub(super) fn id(&self) -> u32 {
        xxhash_rust::xxh3::xxh3_64(format!("{self:?}").as_bytes()) as u32
    }

    /// Returns the size of this shape's workers for jobs that take `job_time_s`.
    pub(super) fn size(&self, job_time_s: u64) -> WorkerSize {
        let Self { cores, ram_mb, gpus, slots, .. } = *self;
        let time_s = if self.time_s.is_some() { 0 } else { job_time_s.next_multiple_of(60) };
        WorkerSize { cores, ram_mb, time_s, gpus, slots, shape: Some(self.id()) }
    }
}
