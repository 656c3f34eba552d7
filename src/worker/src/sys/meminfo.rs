//! Reads the machine's memory from `/proc/meminfo` or a file of that form.

use std::path::Path;

use super::procfs;

pub const MEMINFO: &str = "/proc/meminfo";

/// A machine is low on memory if less than 1/N of its memory is available. The kernel's OOM killer would soon step in.
pub const LOW_MEMORY_DIVISOR: u64 = 32;

/// In megabytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemInfo {
    pub total_mb: u64,
    pub available_mb: u64,
}

impl MemInfo {
    /// `None` if the file can't be read.
    pub fn read(meminfo: &Path) -> Option<Self> {
        Self::parse(&procfs::read(meminfo).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        let field = |name: &str| {
            let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
            Some(rest.trim().trim_end_matches(" kB").parse::<u64>().ok()? / 1024)
        };
        Some(Self { total_mb: field("MemTotal:")?, available_mb: field("MemAvailable:")? })
    }

    /// How many megabytes must become free before the machine is no longer short of memory. 0 if it isn't short.
    pub fn shortfall_mb(self) -> u64 {
        (self.total_mb / LOW_MEMORY_DIVISOR).saturating_sub(self.available_mb)
    }
}

/// Returns the machine's total memory, or `u64::MAX` if the kernel does not report it.
pub fn total_mb() -> u64 {
    MemInfo::read(Path::new(MEMINFO)).map_or(u64::MAX, |memory| memory.total_mb)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meminfo_parses_kernel_format() {
        let text = "MemTotal:       33554432 kB\nMemFree:          100 kB\nMemAvailable:    1048575 kB\n";
        let memory = MemInfo::parse(text);
        assert_eq!(memory, Some(MemInfo { total_mb: 32_768, available_mb: 1_023 }));
        assert_eq!(MemInfo::parse("MemTotal: 1 kB\n"), None);
        assert!(MemInfo::read(Path::new(MEMINFO)).is_some_and(|memory| memory.total_mb > 0));
    }

    #[test]
    fn memory_is_low_below_threshold_fraction() {
        let lacking = |available_mb| MemInfo { total_mb: 3200, available_mb }.shortfall_mb();
        assert_eq!([lacking(101), lacking(100), lacking(99), lacking(0)], [0, 0, 1, 100]);
    }
}
