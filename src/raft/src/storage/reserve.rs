//! The disk space that new jobs leave free. The thresholds for rejecting requests and the sizes of RocksDB's files all
//! follow from this one number, because freeing space takes space: a compaction keeps its input until its output is
//! complete.
//!
//! ```text
//!   reserve          512 MB, or an eighth of a smaller disk
//!   a level          a quarter of what the next log file leaves of the reserve
//!   a compaction     two levels, because level 0 is merged with all of the next level
//!   a memtable       a quarter of a level
//! ```

const MIB: u64 = 1 << 20;
const STANDARD_BYTES: u64 = 512 * MIB;
/// A small disk reserves one part in this many, because it might otherwise never accept a job.
const DISK_SHARE_DIVISOR: u64 = 8;
/// The size of a log file. A node exits if it cannot allocate the next one.
const LOG_FILE_BYTES: u64 = 16 * MIB;
/// What a file system leaves of a 1 GB disk. With less, a burst of large jobs can use up the reserve before the leader
/// notices.
pub const SMALLEST_DISK_BYTES: u64 = 880 * MIB;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskReserve(pub u64);

impl DiskReserve {
    pub const STANDARD: Self = Self(STANDARD_BYTES);

    /// The reserve of a disk of this size, which is 0 if unknown.
    pub fn for_disk(total_bytes: u64) -> Self {
        match total_bytes {
            0 => Self::STANDARD,
            total => Self((total / DISK_SHARE_DIVISOR).clamp(3 * LOG_FILE_BYTES, STANDARD_BYTES)),
        }
    }

    /// The last part of the reserve, which is only for requests that add next to nothing.
    pub fn last_resort_bytes(self) -> u64 {
        (self.0 / 4).max(2 * LOG_FILE_BYTES)
    }

    /// Reduces a limit that suits the standard reserve in proportion to this reserve.
    pub fn scale(self, bytes: u64) -> u64 {
        if self.0 >= STANDARD_BYTES { bytes } else { bytes / (STANDARD_BYTES / MIB) * (self.0 / MIB) }
    }

    /// The target size of level 0 and of the next level, and the limit for a compaction of any deeper level.
    pub(super) fn level_bytes(self) -> u64 {
        self.0.saturating_sub(LOG_FILE_BYTES) / 4
    }

    pub(super) fn file_bytes(self) -> u64 {
        self.level_bytes() / 2
    }

    pub(super) fn memtable_bytes(self) -> u64 {
        self.level_bytes() / 4
    }
}

/// The free space that a compaction with this much output needs. The log and the flushes continue meanwhile, and the
/// node exits if they run out of space.
pub(super) fn space_for_compaction(output_bytes: u64, unflushed_bytes: u64) -> u64 {
    match output_bytes {
        0 => 0,
        output => output + output / 8 + output.min(LOG_FILE_BYTES) + unflushed_bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserve_of_any_disk_holds_its_largest_compaction() {
        for total in (100..5_000).map(|megabytes| megabytes * MIB) {
            let reserve = DiskReserve::for_disk(total);
            // Each of the two levels can exceed its target by one flush.
            let largest = 2 * (reserve.level_bytes() + reserve.memtable_bytes());

            assert!(space_for_compaction(largest, reserve.memtable_bytes()) < reserve.0, "{reserve:?}");
        }
    }
}
