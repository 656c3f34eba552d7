//! A machine's total and remaining capacity for jobs. The pool and remote workers pack jobs in the same way.
//!
//! Packing uses resource requests, not current usage. A job without requests occupies only a slot, unless its resource
//! group has learned values.

use std::path::Path;

use raftq_types::{command::Free, job::Needs};

use super::{cgroup_limits::CgroupLimits, meminfo};

/// What `raftq runners` provides for a job that requests no memory.
pub const DEFAULT_SHARE_RAM_MB: u64 = 1024;
const DEFAULT_SHARE_CORES_MILLI: u32 = 1000;

/// Slots, cores (in thousandths) and megabytes. Jobs never take more than there is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub slots: u32,
    pub cores_milli: u64,
    pub ram_mb: u64,
    pub disk_mb: u64,
}

impl Capacity {
    /// The part of this machine that this process may use: its cores, its memory, and the free space on the disk of
    /// `directory`. There is a slot for each core.
    pub fn detect(directory: &Path) -> Self {
        // `available_parallelism` rounds a cgroup's limit down: one and a half cores count as one.
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let limits = CgroupLimits::detect();
        Self {
            slots: u32::try_from(cores).unwrap_or(u32::MAX),
            cores_milli: cores_milli(cores as u64 * 1000, limits.cores_milli),
            ram_mb: meminfo::total_mb().min(limits.ram_mb.unwrap_or(u64::MAX)),
            disk_mb: free_disk_mb(directory),
        }
    }

    /// Updates the disk capacity from the current free space. Running jobs may already have used up to their requested
    /// space.
    pub fn with_disk(self, free_mb: u64, requests: impl Iterator<Item = Needs>) -> Self {
        let used_mb = requests.map(|needs| needs.disk_mb).fold(0, u64::saturating_add);
        Self { disk_mb: self.disk_mb.clamp(free_mb, free_mb.saturating_add(used_mb)), ..self }
    }

    /// Returns the capacity that remains while jobs with these requests are running.
    pub fn remaining_after(self, requests: impl Iterator<Item = Needs>) -> Self {
        requests.fold(self, |capacity, needs| Self {
            slots: capacity.slots.saturating_sub(1),
            cores_milli: capacity.cores_milli.saturating_sub(needs.cores_milli.into()),
            ram_mb: capacity.ram_mb.saturating_sub(needs.ram_mb),
            disk_mb: capacity.disk_mb.saturating_sub(needs.disk_mb),
        })
    }

    /// Like [`Self::remaining_after`], but a job without requests takes a core and a gigabyte. The cluster does not count
    /// that when it fills a claim, so the result has at most one slot.
    pub fn remaining_after_default_shares(self, requests: impl Iterator<Item = Needs>) -> Self {
        let left = self.remaining_after(requests.map(|needs| Needs {
            cores_milli: if needs.cores_milli == 0 { DEFAULT_SHARE_CORES_MILLI } else { needs.cores_milli },
            ram_mb: if needs.ram_mb == 0 { DEFAULT_SHARE_RAM_MB } else { needs.ram_mb },
            ..needs
        }));
        let has_room = left.cores_milli >= DEFAULT_SHARE_CORES_MILLI.into() && left.ram_mb >= DEFAULT_SHARE_RAM_MB;
        Self { slots: left.slots.min(u32::from(has_room || left.slots == self.slots)), ..left }
    }

    /// The capacity in the form of a claim. `time_s` is how long jobs may take; `None` if there is no limit.
    pub fn to_claim_resources(self, time_s: Option<u64>) -> Free {
        Free { cores_milli: Some(self.cores_milli), ram_mb: Some(self.ram_mb), disk_mb: Some(self.disk_mb), time_s }
    }
}

/// Adds the fraction of a core that a cgroup allows. The result is at least one core, because a job that requests one
/// core would otherwise wait forever.
fn cores_milli(whole: u64, limit: Option<u64>) -> u64 {
    match limit {
        Some(limit) if limit / 1000 * 1000 == whole => limit,
        _ => whole.max(1000),
    }
}

/// Returns the free disk space. If the query fails, the space is treated as unlimited, because the worker would
/// otherwise accept no jobs.
pub fn free_disk_mb(directory: &Path) -> u64 {
    match nix::sys::statvfs::statvfs(directory) {
        Ok(disk) => disk.blocks_available().saturating_mul(disk.fragment_size()) >> 20,
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "cannot determine the free disk space; assuming no limit");
            u64::MAX
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_capacity_subtracts_job_requests() {
        let capacity = Capacity { slots: 2, cores_milli: 2000, ram_mb: 1000, disk_mb: 10 };
        let needs = Needs { cores_milli: 1500, ram_mb: 400, disk_mb: 9, time_s: 60 };
        let left = capacity.remaining_after([needs].into_iter());
        assert_eq!(left, Capacity { slots: 1, cores_milli: 500, ram_mb: 600, disk_mb: 1 });
        let none = capacity.remaining_after([needs; 3].into_iter());
        assert_eq!(none, Capacity { slots: 0, cores_milli: 0, ram_mb: 0, disk_mb: 0 });
        assert_eq!(capacity.remaining_after([Needs::default()].into_iter()), Capacity { slots: 1, ..capacity });
    }

    #[test]
    fn disk_capacity_is_free_space_plus_job_usage() {
        let capacity = |disk_mb| Capacity { slots: 1, cores_milli: 1000, ram_mb: 1, disk_mb };
        let requests = || [Needs { disk_mb: 30, ..Needs::default() }; 2].into_iter();
        for (first, now, jobs, expected) in
            [(5, 90, 0, 90), (90, 5, 0, 5), (90, 50, 2, 90), (90, 5, 2, 65), (5, 90, 2, 90), (90, 90, 2, 90)]
        {
            assert_eq!(
                capacity(first).with_disk(now, requests().take(jobs)),
                capacity(expected),
                "{first}, {now}, {jobs}"
            );
        }
    }

    #[test]
    fn core_count_respects_cgroup_quota() {
        for (whole, limit, expected) in
            [(2000, None, 2000), (1000, Some(1500), 1500), (2000, Some(8000), 2000), (1000, Some(500), 1000)]
        {
            assert_eq!(cores_milli(whole, limit), expected);
        }
    }

    #[test]
    fn machine_has_nonzero_capacity() {
        let capacity = Capacity::detect(Path::new("/"));
        assert!(capacity.slots > 0, "{capacity:?}");
        assert!(capacity.cores_milli >= 1000, "{capacity:?}");
        assert!(capacity.ram_mb > 0, "{capacity:?}");
        assert!(capacity.disk_mb > 0, "{capacity:?}");
    }
}
