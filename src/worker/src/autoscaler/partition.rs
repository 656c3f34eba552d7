//! Chooses the batch system partition and time limit for a worker.

use std::{cmp::Reverse, collections::BTreeMap};

use super::{
    allocation_time::{TIME_OVERHEAD_S, job_time_s},
    size::{UNSPECIFIED_RAM_MB, WorkerSize},
};
use crate::sys::capacity::DEFAULT_SHARE_RAM_MB;

/// A Slurm partition, an LSF queue, or the local machine. A heterogeneous partition has one value per machine type.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    pub name: String,
    pub is_default: bool,
    /// The resources of one machine. `None` if the batch system does not report them.
    pub cores: Option<u64>,
    pub ram_mb: Option<u64>,
    pub gpus: Option<u64>,
    /// The number of GPUs of each model, or `None` if the batch system does not report models.
    pub gpu_models: Option<BTreeMap<String, u64>>,
    /// Whether the partition is meant for jobs with GPUs.
    pub is_for_gpus: bool,
    /// The maximum time limit, or `None` if unlimited.
    pub time_s: Option<u64>,
}

/// The resources requested from the batch system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allocation {
    pub partition: String,
    pub ram_mb: u64,
    pub time_s: u64,
    /// Whether the batch system knows how much memory the machines of this partition have.
    pub is_ram_known: bool,
}

/// The user's constraints on the allocation of one worker size.
#[derive(Clone, Debug, Default)]
pub struct AllocationRequest {
    /// An empty list allows all partitions.
    pub partitions: Vec<String>,
    pub gpus: u64,
    pub gpu_model: Option<String>,
    /// The time limit to request if the size has no duration.
    pub default_time_s: u64,
    /// The time limit in the user's batch options, which overrides every other value.
    pub fixed_time_s: Option<u64>,
    /// The memory that the user's batch options give each core.
    pub ram_per_core_mb: Option<u64>,
}

/// The memory overhead of the worker's processes, in addition to the job.
const WORKER_RAM_MB: u64 = 100;
/// The steps in which sizes are rounded up, so that a few sizes cover all jobs.
const RAM_STEP_MB: u64 = 1024;
const TIME_STEP_S: u64 = 1800;
/// How long a worker accepts new jobs. With a shorter period, each short job would pay for a worker startup.
const ACCEPT_PERIOD_S: u64 = 1800;

impl Partition {
    fn gpus_of(&self, model: Option<&str>) -> Option<u64> {
        match (model, &self.gpu_models) {
            (Some(model), Some(models)) => Some(models.get(&model.to_lowercase()).copied().unwrap_or(0)),
            _ => self.gpus,
        }
    }
}

/// Returns the allocation for a worker of this size, or `None` if no partition has room.
pub fn choose(partitions: &[Partition], size: WorkerSize, request: &AllocationRequest) -> Option<Allocation> {
    let best = best_partition(partitions, size, request)?;
    let preferred_s = match size.time_s {
        0 => request.default_time_s,
        time_s => time_s + ACCEPT_PERIOD_S + TIME_OVERHEAD_S,
    };
    Some(Allocation {
        partition: best.name.clone(),
        ram_mb: size.ram_mb + WORKER_RAM_MB,
        time_s: request.fixed_time_s.unwrap_or(preferred_s).min(best.time_s.unwrap_or(u64::MAX)),
        is_ram_known: best.ram_mb.is_some(),
    })
}

/// Rounds an exact size up to whole gigabytes and half hours, but only as far as its best partition allows. Without a
/// request, each core gets a gigabyte. The memory of a shape stays as the user wrote it.
pub fn round_up(partitions: &[Partition], exact: WorkerSize, request: &AllocationRequest) -> WorkerSize {
    let mut rounded = exact;
    let best = best_partition(partitions, exact, request);
    if exact.shape.is_none() {
        let most_mb = best.and_then(|best| best.ram_mb).map_or(u64::MAX, |ram_mb| ram_mb - WORKER_RAM_MB);
        let wanted_mb = match (request.ram_per_core_mb, exact.ram_mb) {
            (Some(per_core_mb), ram_mb) => exact.cores.max(ram_mb.div_ceil(per_core_mb)).saturating_mul(per_core_mb),
            (None, UNSPECIFIED_RAM_MB) => exact.cores.saturating_mul(DEFAULT_SHARE_RAM_MB),
            (None, ram_mb) => ram_mb.next_multiple_of(RAM_STEP_MB),
        };
        rounded.ram_mb = wanted_mb.min(most_mb);
    }
    if let Some(best) = best {
        // A worker's name has its time in minutes.
        let most_s = job_time_s(time_limit_s(best, request)) / 60 * 60;
        rounded.time_s = exact.time_s.next_multiple_of(TIME_STEP_S).min(most_s);
    }
    rounded
}

/// A worker without GPUs goes to a GPU partition only as a last resort. A size without a duration accepts a shorter
/// time limit than the default.
fn best_partition<'a>(
    partitions: &'a [Partition],
    size: WorkerSize,
    request: &AllocationRequest,
) -> Option<&'a Partition> {
    let has = |limit: Option<u64>, need: u64| limit.is_none_or(|limit| need <= limit);
    let fitting = partitions.iter().filter(|partition| {
        (request.partitions.is_empty() || request.partitions.contains(&partition.name))
            && has(partition.cores, size.cores)
            && has(partition.ram_mb, size.ram_mb + WORKER_RAM_MB)
            && has(partition.gpus_of(request.gpu_model.as_deref()), request.gpus)
            && has(partition.time_s, request.fixed_time_s.unwrap_or(0))
            && size.time_s <= job_time_s(time_limit_s(partition, request))
    });
    let useful_s = if size.time_s == 0 { request.default_time_s } else { 0 };
    fitting.min_by_key(|partition| {
        let is_for_other_jobs = partition.is_for_gpus != (request.gpus > 0);
        let granted_s = time_limit_s(partition, request).min(useful_s);
        (is_for_other_jobs, Reverse(granted_s), !partition.is_default, partition.time_s.unwrap_or(u64::MAX))
    })
}

fn time_limit_s(partition: &Partition, request: &AllocationRequest) -> u64 {
    request.fixed_time_s.or(partition.time_s).unwrap_or(u64::MAX)
}

/// Returns the maximum cores, GPUs, memory and time available to a worker. The maximums may come from different
/// partitions. `fixed_time_s` is the longest time limit in the user's batch options, if all workers have one.
pub fn largest(partitions: &[Partition], fixed_time_s: Option<u64>) -> Partition {
    let maximum = |field: fn(&Partition) -> Option<u64>| {
        partitions.iter().map(field).collect::<Option<Vec<_>>>()?.into_iter().max()
    };
    Partition {
        cores: maximum(|partition| partition.cores),
        gpus: maximum(|partition| partition.gpus),
        ram_mb: maximum(|partition| partition.ram_mb.map(|ram_mb| ram_mb.saturating_sub(WORKER_RAM_MB))),
        time_s: fixed_time_s.or_else(|| maximum(|partition| partition.time_s)).map(job_time_s),
        ..Partition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(name: &str, cores: u64, ram_gb: u64, hours: Option<u64>) -> Partition {
        let is_default = name == "short";
        let ram_mb = Some(ram_gb * 1024);
        let time_s = hours.map(|hours| hours * 3600);
        Partition {
            name: name.into(),
            is_default,
            cores: Some(cores),
            ram_mb,
            gpus: Some(0),
            time_s,
            ..Partition::default()
        }
    }

    fn gpu_partition(name: &str, model: &str, hours: Option<u64>) -> Partition {
        let gpu_models = Some([(model.to_owned(), 2)].into());
        Partition { gpus: Some(2), gpu_models, is_for_gpus: true, ..partition(name, 16, 8, hours) }
    }

    fn choose_for(all: &[Partition], size: &str, gpu_model: Option<&str>) -> Option<Allocation> {
        let size: WorkerSize = size.parse().unwrap();
        let gpu_model = gpu_model.map(str::to_owned);
        choose(all, size, &AllocationRequest { gpus: size.gpus, gpu_model, ..request() })
    }

    fn request() -> AllocationRequest {
        AllocationRequest { default_time_s: 43_200, ..AllocationRequest::default() }
    }

    #[test]
    fn exact_request_decides_the_partition_and_limits_the_rounding() {
        let all = [partition("short", 4, 8, Some(1)), partition("day", 4, 16, Some(24))];
        for (exact, expected) in [
            ("c1m1t5", "c1m1024t30 short 60"),
            ("c1m1t35", "c1m1024t57 short 60"),
            ("c1m1t58", "c1m1024t60 day 93"),
            ("c1m8000t0", "c1m8192t0 day 720"),
            ("c1m8000t5", "c1m8092t30 short 60"),
            ("c1m16284t1437", "c1m16284t1437 day 1440"),
            ("c1m1500t5s2x1", "c1m1500t30s2x1 short 60"),
        ] {
            let size = round_up(&all, exact.parse().unwrap(), &request());
            let allocation = choose(&all, size, &request()).expect("the exact size fits");
            assert_eq!(format!("{size} {} {}", allocation.partition, allocation.time_s / 60), expected);
        }
    }

    #[test]
    fn time_limit_in_batch_options_decides_what_fits() {
        let all = [partition("short", 4, 8, Some(1)), partition("day", 4, 8, Some(24))];
        let chosen = |size: &str, minutes: u64| {
            let request = AllocationRequest { fixed_time_s: Some(minutes * 60), ..request() };
            choose(&all, size.parse().unwrap(), &request).map(|choice| (choice.partition, choice.time_s / 60))
        };
        assert_eq!(chosen("c1m1024t0", 2), Some(("short".into(), 2)));
        assert_eq!(chosen("c1m1024t5", 90), Some(("day".into(), 90)));
        assert_eq!(chosen("c1m1024t5", 2), None);
        assert_eq!(largest(&all, Some(120)).time_s, Some(75));
    }

    #[test]
    fn choose_for_cpu_size_uses_gpu_partition_only_without_alternative() {
        let all = [
            partition("short", 4, 8, Some(1)),
            gpu_partition("gpu", "t4", Some(48)),
            partition("long", 4, 8, Some(168)),
        ];
        let chosen = |all, size| choose_for(all, size, None).expect("a partition has room").partition;
        assert_eq!([chosen(&all[..], "c1m1024t0"), chosen(&all[..2], "c1m1024t0")], ["long", "short"]);
        assert_eq!([chosen(&all[..], "c5m1024t0"), chosen(&all[..2], "c1m1024t90")], ["gpu", "gpu"]);
    }

    #[test]
    fn choose_for_gpu_size_skips_partitions_without_enough_gpus() {
        let all =
            [partition("short", 4, 8, None), gpu_partition("old", "t4", None), gpu_partition("new", "a100", None)];
        let chosen = |size, model| choose_for(&all, size, model).map(|chosen| chosen.partition);
        assert_eq!(chosen("c1m1024t0g2", None).as_deref(), Some("old"));
        assert_eq!(chosen("c1m1024t0g3", None), None);
        assert_eq!(chosen("c1m1024t0g2", Some("A100")).as_deref(), Some("new"));
    }

    #[test]
    fn partition_is_selected_by_fit() {
        let all = [
            partition("short", 4, 8, Some(1)),
            partition("day", 4, 8, Some(24)),
            partition("long", 8, 8, None),
            partition("big", 64, 512, Some(48)),
        ];

        for (size, expected) in [
            // The worker wants 30 min for the job, 30 min for more jobs and 3 min of overhead. The default partition
            // caps this at one hour.
            ("c1m1024t30", Some(("short", 3600))),
            ("c4m1024t30", Some(("short", 3600))),
            // A one-hour job does not fit a one-hour limit, because the worker needs time to shut down.
            ("c1m1024t60", Some(("day", 5580))),
            ("c1m1024t1500", Some(("big", 91_980))),
            ("c1m1024t9000", Some(("long", 541_980))),
            ("c5m1024t30", Some(("big", 3780))),
            ("c64m1024t9000", None),
            ("c1m8192t30", Some(("big", 3780))),
            ("c1m8092t30", Some(("short", 3600))),
            ("c65m1024t30", None),
            // A job of unknown duration gets twelve hours.
            ("c1m1024t0", Some(("day", 43_200))),
        ] {
            let chosen = choose_for(&all, size, None);
            let chosen = chosen.as_ref().map(|allocation| (allocation.partition.as_str(), allocation.time_s));
            assert_eq!(chosen, expected, "{size}");
        }

        let short = choose_for(&all[..1], "c1m1024t0", None).expect("the longest there is");
        assert_eq!(short.time_s, 3600);
        assert_eq!(short.ram_mb, 1124);
    }

    #[test]
    fn largest_is_unlimited_if_any_partition_is() {
        let all = [partition("short", 4, 8, Some(1)), partition("big", 64, 2, None)];
        let largest = largest(&all, None);
        assert_eq!(largest.cores, Some(64));
        assert_eq!(largest.ram_mb, Some(8092));
        assert_eq!(largest.time_s, None);
    }
}
