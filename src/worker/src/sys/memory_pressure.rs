//! Detects low memory on the machine or in a cgroup with a limit, such as a container.
//!
//! When a container reaches its limit, the kernel may kill all of its processes together (Kubernetes configures this),
//! and a command can reach the limit within a second. The watch therefore polls a cgroup more often as it fills up, and
//! takes its growth rate into account. Scanning all processes that often would be too expensive.

use std::path::PathBuf;

use raftq_common::clock::boottime::Boottime;

use super::{
    cgroup_limits::{MemoryCgroup, memory_cgroups},
    meminfo::{LOW_MEMORY_DIVISOR, MemInfo},
    procfs,
};

/// The fastest rate at which a command can fill memory, in megabytes per millisecond.
const FILL_MB_PER_MS_MAX: u64 = 2;
/// The number of polls to make before a cgroup can fill up.
const SAMPLES_BEFORE_FULL: u64 = 4;
const SAMPLE_INTERVAL_MS_MIN: u64 = 20;
const SAMPLE_INTERVAL_MS_MAX: u64 = 250;
/// Finding the command and killing it takes less than this, most of the time.
const KILL_MS: u64 = 30;

pub struct PressureMonitor {
    /// The file that reports the machine's memory.
    meminfo: PathBuf,
    groups: Vec<CgroupSample>,
    next_sample_at: Boottime,
}

struct CgroupSample {
    group: MemoryCgroup,
    /// The usage at the last poll, including the page cache.
    used: u64,
    at: Boottime,
    is_short: bool,
}

impl PressureMonitor {
    /// Watches the machine, and the cgroups of this process.
    pub fn new(meminfo: PathBuf) -> Self {
        let read = |file| procfs::read(file).unwrap_or_default();
        Self::from_sources(meminfo, memory_cgroups(&read("/proc/self/mountinfo"), &read("/proc/self/cgroup")))
    }

    fn from_sources(meminfo: PathBuf, groups: Vec<MemoryCgroup>) -> Self {
        let sample = |group| CgroupSample { group, used: u64::MAX, at: Boottime::ZERO, is_short: false };
        Self { meminfo, groups: groups.into_iter().map(sample).collect(), next_sample_at: Boottime::ZERO }
    }

    /// When [`Self::sample`] is due.
    pub fn next_sample_at(&self) -> Boottime {
        self.next_sample_at
    }

    /// Whether a cgroup has just run short of memory.
    pub fn sample(&mut self, now: Boottime) -> bool {
        if now < self.next_sample_at {
            return false;
        }
        let mut has_run_short = false;
        let mut least = u64::MAX;
        for group in &mut self.groups {
            let was_short = group.is_short;
            least = least.min(group.sample(now));
            has_run_short |= group.is_short && !was_short;
        }
        let pause = (least >> 20) / (FILL_MB_PER_MS_MAX * SAMPLES_BEFORE_FULL);
        self.next_sample_at = now.after_ms(pause.clamp(SAMPLE_INTERVAL_MS_MIN, SAMPLE_INTERVAL_MS_MAX));
        has_run_short
    }

    pub fn is_under_pressure(&self) -> bool {
        let is_machine_short = || MemInfo::read(&self.meminfo).is_some_and(|memory| memory.shortfall_mb() > 0);
        self.groups.iter().any(|group| group.is_short) || is_machine_short()
    }
}

impl CgroupSample {
    /// Returns the number of bytes remaining, or `u64::MAX` if there is no limit.
    fn sample(&mut self, now: Boottime) -> u64 {
        self.is_short = false;
        let Some(limit) = self.group.limit() else { return u64::MAX };
        let used = self.group.used();
        let grown = used.saturating_sub(std::mem::replace(&mut self.used, used));
        let passed_ms = now.ms_since(std::mem::replace(&mut self.at, now)).max(1);
        let reserve = limit / LOW_MEMORY_DIVISOR + grown.saturating_mul(KILL_MS) / passed_ms;
        let left = limit.saturating_sub(used);
        // The kernel reclaims the cache before it kills. The cache size is in a larger file, so it is checked second.
        self.is_short = left < reserve && limit.saturating_sub(used.saturating_sub(self.group.cached())) < reserve;
        left
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MB: u64 = 1 << 20;

    #[test]
    fn cgroup_is_under_pressure_when_nearly_full_or_filling() {
        let directory = tempfile::tempdir().unwrap();
        let write = |file: &str, text: String| fs::write(directory.path().join(file), text).unwrap();
        let meminfo = directory.path().join("meminfo");
        write("meminfo", "MemTotal: 32000000 kB\nMemAvailable: 32000000 kB\n".to_owned());
        write("memory.max", "max\n".to_owned());
        write("memory.stat", "anon 5\n".to_owned());

        let mut monitor = PressureMonitor::from_sources(meminfo, vec![MemoryCgroup::v2(directory.path().to_owned())]);
        let mut now = Boottime::from_ms(1000);
        let mut sample_at_usage = |monitor: &mut PressureMonitor, used_mb: u64| {
            write("memory.current", format!("{}\n", used_mb * MB));
            now = now.after_ms(KILL_MS).max(monitor.next_sample_at());
            (monitor.sample(now), monitor.is_under_pressure())
        };

        assert_eq!(sample_at_usage(&mut monitor, 5000), (false, false), "there is no limit");

        write("memory.max", format!("{}\n", 640 * MB));
        assert_eq!(sample_at_usage(&mut monitor, 600), (false, false), "40 MB are left, and none are taken");
        assert_eq!(sample_at_usage(&mut monitor, 612), (true, true), "12 MB at once, and 28 are left");
        assert_eq!(sample_at_usage(&mut monitor, 612), (false, false));
        assert_eq!(sample_at_usage(&mut monitor, 621), (true, true));
        assert_eq!(sample_at_usage(&mut monitor, 621), (false, true), "this is no news");

        write("memory.stat", format!("anon 5\nactive_file {}\ninactive_file {}\n", 20 * MB, 90 * MB));
        assert_eq!(sample_at_usage(&mut monitor, 639), (false, false), "the rest is cache");
        write("memory.stat", format!("anon 5\nslab_reclaimable {}\nslab_unreclaimable 7\n", 500 * MB));
        assert_eq!(sample_at_usage(&mut monitor, 639), (false, false), "the rest is cached inodes");
        write("memory.stat", format!("anon 5\nslab_reclaimable 7\nslab_unreclaimable {}\n", 500 * MB));
        assert_eq!(sample_at_usage(&mut monitor, 639), (true, true), "the kernel cannot free this memory");
    }

    #[test]
    fn polling_slows_with_ample_memory() {
        let mut watch = PressureMonitor::from_sources("/nonexistent".into(), Vec::new());
        assert!(!watch.sample(Boottime::from_ms(1000)));
        assert!(!watch.is_under_pressure());
        assert_eq!(watch.next_sample_at(), Boottime::from_ms(1000 + SAMPLE_INTERVAL_MS_MAX));
    }
}
