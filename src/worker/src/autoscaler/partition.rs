//! Chooses the batch system partition and time limit for a worker.

use std::{cmp::Reverse, collections::BTreeMap};

use super::size::WorkerSize;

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
}

/// The memory overhead of the worker's processes, in addition to the job.
const WORKER_RAM_MB: u64 = 100;
/// The time between the worker's deadline and the expiry of its allocation, in which the worker stops its job and
/// reports to the cluster. Slurm signals a worker up to two minutes before its allocation expires, and that signal
/// should not interrupt the last job.
pub const SHUTDOWN_MARGIN_S: u64 = 120;
/// The total time overhead of a worker: shutdown plus startup.
pub const TIME_OVERHEAD_S: u64 = SHUTDOWN_MARGIN_S + 60;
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

/// Returns the best partition for a worker of this size, or `None` if none has room. A worker without GPUs goes to a
/// GPU partition only as a last resort. A size without a duration accepts a shorter time limit than the default.
pub fn choose(partitions: &[Partition], size: WorkerSize, request: &AllocationRequest) -> Option<Allocation> {
    let (needed_s, wished_s) = match size.time_s {
        0 => (request.default_time_s, request.default_time_s),
        time_s => (time_s + TIME_OVERHEAD_S, time_s + ACCEPT_PERIOD_S + TIME_OVERHEAD_S),
    };
    let ram_mb = size.ram_mb + WORKER_RAM_MB;
    let has = |limit: Option<u64>, need: u64| limit.is_none_or(|limit| need <= limit);
    let limit = |one: &Partition| one.time_s.unwrap_or(u64::MAX);
    let fitting = partitions.iter().filter(|one| {
        (request.partitions.is_empty() || request.partitions.contains(&one.name))
            && has(one.cores, size.cores)
            && has(one.ram_mb, ram_mb)
            && has(one.gpus_of(request.gpu_model.as_deref()), request.gpus)
            && (size.time_s == 0 || has(one.time_s, needed_s))
    });
    let best = fitting.min_by_key(|one| {
        let is_for_other_jobs = one.is_for_gpus != (request.gpus > 0);
        (is_for_other_jobs, Reverse(limit(one).min(needed_s)), !one.is_default, limit(one))
    })?;
    let (time_s, is_ram_known) = (wished_s.min(limit(best)), best.ram_mb.is_some());
    Some(Allocation { partition: best.name.clone(), ram_mb, time_s, is_ram_known })
}

/// Returns the maximum cores, GPUs, memory and time available to a worker. The maximums may come from different partitions.
pub fn largest(partitions: &[Partition]) -> Partition {
    let most =
        |of: fn(&Partition) -> Option<u64>| partitions.iter().map(of).collect::<Option<Vec<_>>>()?.into_iter().max();
    Partition {
        cores: most(|one| one.cores),
        gpus: most(|one| one.gpus),
        ram_mb: most(|one| one.ram_mb.map(|ram_mb| ram_mb.saturating_sub(WORKER_RAM_MB))),
        time_s: most(|one| one.time_s.map(|time_s| time_s.saturating_sub(TIME_OVERHEAD_S))),
        ..Partition::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(name: &str, cores: u64, ram_gb: u64, hours: Option<u64>) -> Partition {
        let is_default = name == "short";
        let (ram_mb, time_s) = (Some(ram_gb * 1024), hours.map(|hours| hours * 3600));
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
        let size: WorkerSize = size.parse().expect("a size");
        let gpu_model = gpu_model.map(str::to_owned);
        choose(
            all,
            size,
            &AllocationRequest { partitions: Vec::new(), gpus: size.gpus, gpu_model, default_time_s: 43_200 },
        )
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
        assert_eq!((chosen("c1m1024t0g2", None).as_deref(), chosen("c1m1024t0g3", None)), (Some("old"), None));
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
            let chosen = chosen.as_ref().map(|it| (it.partition.as_str(), it.time_s));
            assert_eq!(chosen, expected, "{size}");
        }
        let short = choose_for(&all[..1], "c1m1024t0", None).expect("the longest there is");
        assert_eq!((short.time_s, short.ram_mb), (3600, 1124));
    }

    #[test]
    fn largest_is_unlimited_if_any_partition_is() {
        let all = [partition("short", 4, 8, Some(1)), partition("big", 64, 2, None)];
        let largest = largest(&all);
        assert_eq!((largest.cores, largest.ram_mb, largest.time_s), (Some(64), Some(8092), None));
    }
}
