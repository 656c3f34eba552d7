//! Packs the demand into workers.
//!
//! A job goes to the first shape that can hold it, and otherwise to a worker of its own size. Jobs with GPUs and jobs
//! without GPUs never share a worker, because the latter would keep the devices allocated and idle.
//!
//! The packing only determines how many workers to request. Each worker then claims whichever jobs fit, so a busy
//! worker has no room for the remaining demand, and the packing can ignore it.

use std::{cmp::Reverse, collections::BTreeMap};

use raftq_api::{DemandView, NeedsSpec, to_requests};
use raftq_types::resources::{GPU, ResourceRequests, Supplies, UNIT_MILLI};

use super::{
    allocation_time::job_time_s,
    launch::WorkerTemplate,
    partition::Allocation,
    plan::{SizeDemand, WorkerCounts},
    size::WorkerSize,
};
use crate::resources::with_gpus;

/// The inputs of the packing, other than the demand.
pub struct Packer<'a> {
    pub launch: &'a WorkerTemplate,
    pub existing: &'a BTreeMap<WorkerSize, WorkerCounts>,
    /// Returns what the batch system would be asked for, or `None` if no partition has room.
    pub allocation_for: &'a dyn Fn(WorkerSize) -> Option<Allocation>,
    /// Rounds an exact size up, as far as that loses no partition.
    pub preferred_size: &'a dyn Fn(WorkerSize) -> WorkerSize,
}

/// Waiting jobs with equal requests.
struct JobGroup {
    /// The position in the demand, which is sorted by priority.
    rank: usize,
    needs: NeedsSpec,
    resources: ResourceRequests,
    jobs: u64,
    /// The mean duration.
    length_s: u64,
}

/// The unused capacity of a worker.
#[derive(Clone)]
struct FreeCapacity {
    slots: u64,
    cores_milli: u64,
    ram_mb: u64,
    time_s: u64,
    supplies: Supplies,
    has_gpus: bool,
}

/// Workers with equal contents. Counting them keeps the cost independent of the number of jobs.
#[derive(Clone)]
struct PackedWorkers {
    size: WorkerSize,
    count: u64,
    free: FreeCapacity,
    /// The best rank and the longest duration among the jobs.
    rank: usize,
    length_s: u64,
}

impl Packer<'_> {
    /// Returns the demand for each size, in priority order. Omits the jobs that request named resources that no worker
    /// would have.
    pub fn pack(&self, demand: &[DemandView]) -> Vec<SizeDemand> {
        let mut groups = job_groups(demand);
        // The longest jobs determine the time limits, and shorter jobs fill the gaps. An unknown duration is longest.
        // Among equally long jobs, the largest come first.
        groups.sort_by_key(|JobGroup { needs, resources, .. }| {
            let amounts = (resources.get(GPU).copied(), needs.cores.milli, needs.ram_mb);
            (needs.time_s > 0, Reverse(needs.time_s), Reverse(amounts))
        });

        let mut workers: Vec<PackedWorkers> = Vec::new();
        for group in &groups {
            let mut left = group.jobs;
            for position in 0..workers.len() {
                left -= fill(&mut workers, position, group, left);
            }
            if left > 0 {
                self.add_workers(&mut workers, group, left);
            }
            workers.retain(|worker| worker.count > 0);
        }
        demand_by_size(workers)
    }

    /// Adds workers for `jobs` jobs of the group, unless no worker would have the resources that they request.
    fn add_workers(&self, workers: &mut Vec<PackedWorkers>, group: &JobGroup, jobs: u64) {
        let Some(size) = self.shape_size(group).or_else(|| self.own_size(group, jobs)) else { return };

        // Start with an empty worker for each job, and remove those that stay empty.
        let first_new = workers.len();
        workers.push(PackedWorkers { size, count: jobs, free: self.capacity(size), rank: usize::MAX, length_s: 0 });
        fill(workers, first_new, group, jobs);
        workers.remove(first_new);

        // Other jobs must not wait for the gaps of workers that cannot be submitted.
        if (self.allocation_for)(size).is_none() {
            workers[first_new..].iter_mut().for_each(|worker| worker.free.slots = 0);
        }
    }

    /// A shape without a partition is chosen only if no other shape fits, so that the problem is reported. Falling back
    /// to one allocation per job would hide a misspelled partition.
    fn shape_size(&self, group: &JobGroup) -> Option<WorkerSize> {
        let sizes = self.launch.shapes.iter().map(|shape| (self.preferred_size)(shape.size(group.needs.time_s)));
        let fitting = sizes.filter(|size| self.capacity(*size).fits(group));
        fitting.min_by_key(|size| (self.allocation_for)(*size).is_none())
    }

    /// Returns the size for one job, or for as many jobs as can share a GPU.
    fn own_size(&self, group: &JobGroup, jobs: u64) -> Option<WorkerSize> {
        if !self.launch.provides(&group.resources) {
            return None;
        }
        let single = (self.preferred_size)(WorkerSize::for_request(&group.needs, &group.resources));
        let per_gpu = group.resources.get(GPU).map_or(1, |milli| (UNIT_MILLI / (*milli).max(1)).max(1));
        let useful = per_gpu.min(jobs);
        // A pending worker would lose its place in the batch system's queue if a smaller worker replaced it.
        let is_waiting = |size: &WorkerSize| self.existing.get(size).is_some_and(|current| current.free() > 0);
        let waiting = (useful..=per_gpu).map(|slots| single.times(slots)).find(is_waiting);
        let mut smaller = (1..=useful).rev().map(|slots| single.times(slots));
        Some(waiting.or_else(|| smaller.find(|size| (self.allocation_for)(*size).is_some())).unwrap_or(single))
    }

    fn capacity(&self, size: WorkerSize) -> FreeCapacity {
        let time_s = match size.time_s {
            0 => (self.allocation_for)(size).map_or(u64::MAX, |allocation| job_time_s(allocation.time_s)),
            time_s => time_s,
        };
        FreeCapacity {
            slots: size.slots,
            cores_milli: size.cores.saturating_mul(UNIT_MILLI),
            ram_mb: size.ram_mb,
            time_s,
            supplies: with_gpus(self.launch.resources_of(size), size.gpus as usize),
            has_gpus: size.gpus > 0,
        }
    }
}

impl FreeCapacity {
    fn fits(&self, group: &JobGroup) -> bool {
        self.slots > 0
            && self.has_gpus == group.resources.contains_key(GPU)
            && group.needs.cores.milli <= self.cores_milli
            && group.needs.ram_mb <= self.ram_mb
            && (group.needs.time_s == 0 || group.length_s <= self.time_s)
            && self.supplies.fits(&group.resources)
    }

    /// Subtracts up to `jobs` jobs, and returns how many fit.
    fn take(&mut self, group: &JobGroup, jobs: u64) -> u64 {
        let mut taken = 0;
        while taken < jobs && self.fits(group) && self.supplies.take(&group.resources).is_some() {
            self.slots -= 1;
            self.cores_milli -= group.needs.cores.milli;
            self.ram_mb -= group.needs.ram_mb;
            taken += 1;
        }
        taken
    }
}

fn job_groups(demand: &[DemandView]) -> Vec<JobGroup> {
    let group = |(rank, demand): (usize, &DemandView)| {
        let mean_s = demand.work_s.div_ceil(demand.jobs.max(1));
        let length_s = if demand.needs.time_s > 0 { mean_s.min(demand.needs.time_s) } else { mean_s };
        JobGroup { rank, needs: demand.needs, resources: to_requests(&demand.resources), jobs: demand.jobs, length_s }
    };
    demand.iter().enumerate().map(group).collect()
}

/// Adds up to `jobs` jobs to the workers at `position`, and returns how many fit. The workers that receive jobs move to
/// the end of the list.
fn fill(workers: &mut Vec<PackedWorkers>, position: usize, group: &JobGroup, jobs: u64) -> u64 {
    let mut left = jobs;
    while left > 0 && workers[position].count > 0 && workers[position].free.fits(group) {
        let mut filled = workers[position].clone();
        let jobs_per_worker = filled.free.take(group, left).max(1);
        filled.count = filled.count.min(left / jobs_per_worker);
        filled.rank = filled.rank.min(group.rank);
        filled.length_s = filled.length_s.max(group.length_s);

        left -= filled.count * jobs_per_worker;
        workers[position].count -= filled.count;
        workers.push(filled);
    }
    jobs - left
}

/// Adds up the workers of each size. The sizes are ordered by the best rank among their jobs.
fn demand_by_size(mut workers: Vec<PackedWorkers>) -> Vec<SizeDemand> {
    workers.sort_by_key(|worker| worker.rank);

    let mut wanted: Vec<SizeDemand> = Vec::new();
    for PackedWorkers { size, count, length_s, .. } in workers {
        let work_s = count.saturating_mul(length_s);
        match wanted.iter_mut().find(|demand| demand.size == size) {
            Some(demand) => {
                demand.loads += count;
                demand.work_s = demand.work_s.saturating_add(work_s);
            }
            None => wanted.push(SizeDemand { size, loads: count, work_s, is_refused: false }),
        }
    }
    wanted
}

#[cfg(test)]
mod tests {
    use raftq_api::{Cores, to_amounts};
    use raftq_types::resources::Supply;

    use super::*;
    use crate::autoscaler::{
        partition::{AllocationRequest, Partition, round_up},
        shape::WorkerShape,
    };

    fn shape(cores: u64, gpus: u64) -> WorkerShape {
        WorkerShape { cores, ram_mb: cores * 1024, gpus, slots: cores, ..WorkerShape::default() }
    }

    /// Jobs of unknown duration.
    fn jobs(count: u64, cores: u64, gpu_milli: u64) -> DemandView {
        let requests: ResourceRequests = (gpu_milli > 0).then(|| (GPU.into(), gpu_milli)).into_iter().collect();
        let needs = NeedsSpec { cores: Cores { milli: cores * 1000 }, ..NeedsSpec::default() };
        DemandView {
            needs,
            resources: to_amounts(&requests),
            jobs: count,
            work_s: count * 1800,
            ..DemandView::default()
        }
    }

    fn timed(count: u64, minutes: u64) -> DemandView {
        let needs = NeedsSpec { time_s: minutes * 60, ..NeedsSpec::default() };
        DemandView { needs, jobs: count, work_s: count * minutes * 60, ..DemandView::default() }
    }

    /// Packs for machines with 64 cores and a limit of one hour, and returns each size without the shape's ID.
    fn pack_with(shapes: &[WorkerShape], pending: &[&str], demand: &[DemandView]) -> Vec<String> {
        let launch = WorkerTemplate { shapes: shapes.to_vec(), ..WorkerTemplate::default() };
        let counts = WorkerCounts { waiting: 1, ..WorkerCounts::default() };
        let existing = pending.iter().map(|size| (size.parse().unwrap(), counts)).collect();
        let allocation_for = |size: WorkerSize| {
            (size.cores <= 64).then(|| Allocation {
                partition: "p".into(),
                ram_mb: 0,
                time_s: 3600,
                is_ram_known: true,
            })
        };
        let preferred_size = |size| round_up(&[Partition::default()], size, &AllocationRequest::default());
        let packer = Packer {
            launch: &launch,
            existing: &existing,
            allocation_for: &allocation_for,
            preferred_size: &preferred_size,
        };
        let wanted = packer.pack(demand);
        wanted.iter().map(|demand| format!("{} {}", demand.loads, WorkerSize { shape: None, ..demand.size })).collect()
    }

    fn pack(shapes: &[WorkerShape], demand: &[DemandView]) -> Vec<String> {
        pack_with(shapes, &[], demand)
    }

    #[test]
    fn pack_without_shapes_orders_a_worker_per_job_in_priority_order() {
        assert_eq!(
            pack(&[], &[jobs(1, 2, 0), jobs(2, 0, 0), jobs(4, 1, 0), jobs(8, 2, 0)]),
            ["9 c2m2048t0", "6 c1m1024t0"]
        );
        assert_eq!(pack(&[], &[timed(3, 10), jobs(2, 1, 4000)]), ["3 c1m1024t30", "2 c1m1024t0g4"]);
    }

    #[test]
    fn pack_into_shape_fills_each_worker() {
        assert_eq!(pack(&[shape(64, 0)], &[jobs(1000, 1, 0)]), ["16 c64m65536t0s64"]);
        assert_eq!(pack(&[shape(64, 0)], &[jobs(3, 40, 0), jobs(72, 0, 0), jobs(9, 8, 0)]), ["3 c64m65536t0s64"]);
        assert_eq!(pack(&[shape(64, 0)], &[jobs(64_000_000_001, 1, 0)]), ["1000000001 c64m65536t0s64"]);
    }

    #[test]
    fn pack_fractions_shares_each_gpu() {
        assert_eq!(pack(&[], &[jobs(8, 1, 250)]), ["2 c4m4096t0g1s4"]);
        assert_eq!(pack(&[], &[jobs(1, 1, 250)]), ["1 c1m1024t0g1"]);
        assert_eq!(pack(&[], &[jobs(4, 32, 250)]), ["2 c64m65536t0g1s2"], "four jobs exceed the machine");
        assert_eq!(pack_with(&[], &["c4m4096t0g1s4"], &[jobs(2, 1, 250)]), ["1 c4m4096t0g1s4"]);
        assert_eq!(pack(&[shape(16, 2)], &[jobs(5, 1, 600)]), ["3 c16m16384t0g2s16"], "no job spans devices");
    }

    #[test]
    fn pack_never_puts_cpu_jobs_into_gpu_shape() {
        let demand = [jobs(1, 1, 1000), jobs(30, 1, 0)];
        assert_eq!(pack(&[shape(64, 4)], &demand), ["1 c64m65536t0g4s64", "30 c1m1024t0"]);
        assert_eq!(pack(&[shape(64, 4), shape(16, 0)], &demand), ["1 c64m65536t0g4s64", "2 c16m16384t0s16"]);
    }

    #[test]
    fn pack_uses_first_shape_that_fits_and_has_a_partition() {
        let shapes = [shape(128, 0), shape(8, 0), shape(32, 0)];
        assert_eq!(pack(&shapes, &[jobs(2, 8, 0)]), ["2 c8m8192t0s8"]);
        assert_eq!(pack(&shapes, &[jobs(2, 9, 0)]), ["1 c32m32768t0s32"]);
        assert_eq!(pack(&shapes, &[jobs(1, 100, 0), jobs(1, 1, 0)]), ["1 c128m131072t0s128", "1 c8m8192t0s8"]);
        assert_eq!(pack(&shapes[1..], &[jobs(2, 33, 0)]), ["2 c33m33792t0"]);
    }

    #[test]
    fn pack_short_jobs_fills_the_gaps_of_long_jobs() {
        assert_eq!(pack(&[shape(8, 0)], &[timed(8, 10), timed(1, 120)]), ["1 c8m8192t120s8", "1 c8m8192t30s8"]);
        let one_hour = WorkerShape { time_s: Some(3600), ..shape(8, 0) };
        assert_eq!(pack(&[one_hour], &[timed(8, 45), timed(1, 120)]), ["1 c8m8192t0s8", "1 c1m1024t120"]);
    }

    #[test]
    fn pack_job_with_named_resource_needs_a_shape_that_has_it() {
        let licensed =
            WorkerShape { resources: Supplies([("license".into(), Supply::Amount(2000))].into()), ..shape(4, 0) };
        let demand = [DemandView { resources: to_amounts(&[("license".into(), 1000)].into()), ..jobs(5, 1, 0) }];
        assert_eq!(pack(&[shape(8, 0), licensed], &demand), ["3 c4m4096t0s4"]);
        assert!(pack(&[shape(8, 0)], &demand).is_empty());
    }
}
