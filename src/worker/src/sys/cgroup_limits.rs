//! Reads the cgroup memory and CPU limits of this process. Containers, and services with `MemoryMax` or `CPUQuota`,
//! have less than `/proc/meminfo` reports.
//!
//! Every ancestor cgroup can set a limit, and the smallest limit applies. This module reads both cgroup v1 and v2. If
//! both are mounted, each controller belongs to one of them.

use std::path::{Path, PathBuf};

use super::procfs;

/// `None` where there is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    pub ram_mb: Option<u64>,
    pub cores_milli: Option<u64>,
}

impl CgroupLimits {
    pub fn detect() -> Self {
        let read = |file| procfs::read(file).unwrap_or_default();
        Self::read(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup"))
    }

    fn read(mounts: &str, memberships: &str) -> Self {
        let v2_groups = cgroups(mounts, memberships, None);
        let v1_memory_groups = cgroups(mounts, memberships, Some("memory"));
        let v1_cpu_groups = cgroups(mounts, memberships, Some("cpu"));

        // Above `memory.high`, the kernel kills nothing, but throttles the cgroup's processes until they stall.
        let v2_ram = v2_groups.iter().flat_map(|cgroup| [number(cgroup, "memory.max"), number(cgroup, "memory.high")]);
        let v1_ram = v1_memory_groups.iter().map(|cgroup| number(cgroup, "memory.limit_in_bytes"));

        let v2_cpu = v2_groups.iter().map(|cgroup| parse_cpu_quota(&text(cgroup, "cpu.max")?));
        let v1_cpu = v1_cpu_groups.iter().map(|cgroup| {
            let quota = text(cgroup, "cpu.cfs_quota_us")?;
            let period = text(cgroup, "cpu.cfs_period_us")?;
            parse_cpu_quota(&format!("{} {period}", quota.trim()))
        });

        Self {
            ram_mb: v2_ram.chain(v1_ram).flatten().min().map(|bytes| bytes >> 20),
            cores_milli: v2_cpu.chain(v1_cpu).flatten().min(),
        }
    }
}

/// The memory of one cgroup.
#[derive(Clone, Debug)]
pub struct MemoryCgroup {
    directory: PathBuf,
    files: &'static MemoryFiles,
}

/// The names of files, and of lines in the statistics.
#[derive(Debug)]
struct MemoryFiles {
    limits: &'static [&'static str],
    used: &'static str,
    cached: &'static [&'static str],
    /// The kernel's memory, in a version that does not report which part is reclaimable.
    kernel: Option<&'static str>,
}

const CGROUP_V1: MemoryFiles = MemoryFiles {
    limits: &["memory.limit_in_bytes"],
    used: "memory.usage_in_bytes",
    cached: &["total_active_file ", "total_inactive_file "],
    kernel: Some("memory.kmem.usage_in_bytes"),
};
const CGROUP_V2: MemoryFiles = MemoryFiles {
    limits: &["memory.max", "memory.high"],
    used: "memory.current",
    cached: &["active_file ", "inactive_file ", "slab_reclaimable "],
    kernel: None,
};

/// The cgroups of a process that count memory.
pub fn memory_cgroups(mounts: &str, memberships: &str) -> Vec<MemoryCgroup> {
    let groups = |controller, files| {
        cgroups(mounts, memberships, controller).into_iter().map(move |directory| MemoryCgroup { directory, files })
    };
    let all = groups(None, &CGROUP_V2).chain(groups(Some("memory"), &CGROUP_V1));
    // The root cgroup has neither these files nor a limit.
    all.filter(|group| group.directory.join(group.files.used).exists()).collect()
}

impl MemoryCgroup {
    #[cfg(test)]
    pub fn v2(directory: PathBuf) -> Self {
        Self { directory, files: &CGROUP_V2 }
    }

    /// Returns the limit. All sizes in this type are in bytes.
    pub fn limit(&self) -> Option<u64> {
        self.files.limits.iter().filter_map(|file| number(&self.directory, file)).min()
    }

    pub fn used(&self) -> u64 {
        number(&self.directory, self.files.used).unwrap_or(0)
    }

    /// Returns the share of the usage that the kernel can reclaim: the page cache, and cached inodes and directory
    /// entries. In version 1, all kernel memory counts, because it is large only if it consists of those caches.
    pub fn cached(&self) -> u64 {
        let kernel = self.files.kernel.and_then(|file| number(&self.directory, file)).unwrap_or(0);
        let statistics = text(&self.directory, "memory.stat").unwrap_or_default();
        let number = |name: &&str| statistics.lines().find_map(|line| line.strip_prefix(*name)?.parse::<u64>().ok());
        self.files.cached.iter().filter_map(number).sum::<u64>() + kernel
    }
}

fn text(cgroup: &Path, file: &str) -> Option<String> {
    procfs::read(cgroup.join(file)).ok()
}

/// Reads a number. `None` for `max` and for a missing file.
fn number(cgroup: &Path, file: &str) -> Option<u64> {
    text(cgroup, file)?.trim().parse().ok()
}

/// Parses a CPU quota into millicores. `150000 100000` means 150,000 µs of CPU time in each period of 100,000 µs. `max`
/// or a negative number means no limit.
fn parse_cpu_quota(text: &str) -> Option<u64> {
    let (quota, period) = text.trim().split_once(' ')?;
    let quota: u64 = quota.parse().ok()?;
    let period: u64 = period.trim().parse().ok()?;
    quota.saturating_mul(1000).checked_div(period)
}

/// The cgroup of this process and all visible ones above it, in the hierarchy of a controller; without a controller, in
/// version 2.
pub fn cgroups(mounts: &str, memberships: &str, controller: Option<&str>) -> Vec<PathBuf> {
    let found = mounts
        .lines()
        .find_map(|mount| Some((parse_mount(mount, controller)?, parse_cgroup_path(memberships, controller)?)));
    let Some(((root, mount), own)) = found else { return Vec::new() };
    // In a container the path may be the host's, or lead out of the mount. Then the mount itself is this process's
    // cgroup.
    let below = own.strip_prefix(root).unwrap_or_default().trim_start_matches('/');
    let below = if below.split('/').any(|part| part == "..") { "" } else { below };
    let cgroup = Path::new(mount).join(below);
    cgroup.ancestors().take_while(|cgroup| cgroup.starts_with(mount)).map(Path::to_owned).collect()
}

/// The root and the mount point in a line like `36 25 0:30 ROOT MOUNT rw,nosuid - cgroup2 cgroup2 rw`.
fn parse_mount<'a>(mount: &'a str, controller: Option<&str>) -> Option<(&'a str, &'a str)> {
    let (mount_fields, kind) = mount.split_once(" - ")?;
    let has_controller = match controller {
        None => kind.starts_with("cgroup2 "),
        Some(controller) => kind.starts_with("cgroup ") && list_contains(kind.rsplit(' ').next()?, controller),
    };
    let mut mount_fields = mount_fields.split(' ').skip(3).filter(|_| has_controller);
    Some((mount_fields.next()?, mount_fields.next()?))
}

/// The path in a line like `0::/user.slice` (version 2) or `4:cpu,cpuacct:/user.slice` (version 1).
fn parse_cgroup_path<'a>(memberships: &'a str, controller: Option<&str>) -> Option<&'a str> {
    memberships.lines().find_map(|line| {
        let mut parts = line.splitn(3, ':').skip(1);
        let controllers = parts.next()?;
        let path = parts.next()?;
        let has_controller =
            controller.map_or(controllers.is_empty(), |controller| list_contains(controllers, controller));
        has_controller.then_some(path)
    })
}

fn list_contains(list: &str, name: &str) -> bool {
    list.split(',').any(|entry| entry == name)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// `files` are the files of a hierarchy that is mounted at `MOUNT`; the rest is what the module must read from
    /// them.
    fn check(mount: &str, membership: &str, files: &[(&str, &str)], ram_mb: Option<u64>, cores_milli: Option<u64>) {
        let directory = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = directory.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let mounts = mount.replace("MOUNT", directory.path().to_str().unwrap());
        assert_eq!(CgroupLimits::read(&mounts, membership), CgroupLimits { ram_mb, cores_milli }, "{files:?}");
    }

    const CGROUP_V2: &str =
        "25 1 0:5 / / rw - ext4 /dev/sda rw\n36 25 0:30 / MOUNT rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    #[test]
    fn smallest_ancestor_limit_applies() {
        let own = "0::/a.slice/b.service\n";
        check(CGROUP_V2, own, &[("a.slice/b.service/memory.max", "4294967296\n")], Some(4096), None);
        check(
            CGROUP_V2,
            own,
            &[("a.slice/b.service/memory.max", "max\n"), ("a.slice/memory.max", "1048576\n")],
            Some(1),
            None,
        );
        check(
            CGROUP_V2,
            own,
            &[("a.slice/memory.high", "2097152\n"), ("a.slice/memory.max", "4194304\n")],
            Some(2),
            None,
        );
        check(CGROUP_V2, own, &[("a.slice/cpu.max", "150000 100000\n"), ("cpu.max", "max 100000\n")], None, Some(1500));
        check(CGROUP_V2, own, &[("c.slice/memory.max", "1048576\n")], None, None);
    }

    #[test]
    fn cgroup_v1_has_hierarchy_per_controller() {
        let mount = "31 23 0:26 / MOUNT rw - cgroup cgroup rw,memory\n32 23 0:27 / MOUNT/cpu rw - cgroup cgroup rw,cpu,cpuacct\n";
        let own = "8:memory:/a\n4:cpu,cpuacct:/b\n0::/\n";
        let files = [
            ("a/memory.limit_in_bytes", "2097152\n"),
            ("cpu/b/cpu.cfs_quota_us", "50000\n"),
            ("cpu/b/cpu.cfs_period_us", "100000\n"),
        ];
        check(mount, own, &files, Some(2), Some(500));
        check(mount, own, &[("cpu/b/cpu.cfs_quota_us", "-1\n"), ("cpu/b/cpu.cfs_period_us", "100000\n")], None, None);
    }

    #[test]
    fn container_sees_its_own_part_of_the_hierarchy() {
        let limit = [("memory.max", "1048576\n")];
        let part = "36 25 0:30 /docker/17 MOUNT ro - cgroup2 cgroup2 rw\n";
        check(part, "0::/docker/17\n", &limit, Some(1), None);
        check(part, "0::/\n", &limit, Some(1), None);
        check(CGROUP_V2, "0::/../../elsewhere\n", &limit, Some(1), None);
    }

    #[test]
    fn machine_without_cgroups_has_no_limits() {
        assert_eq!(CgroupLimits::read("", ""), CgroupLimits::default());
        CgroupLimits::detect();
    }
}
