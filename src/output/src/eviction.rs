//! Frees space by deleting the oldest output.
//!
//! Free space comes from [`usable_disk_space`], which counts blocks and inodes. The queue uses the same measure, and
//! has the lowest threshold. On a large disk:
//!
//! | free space | effect |
//! |---|---|
//! | below 1 GiB (the reserve) | a write must evict older output, and is rejected if there is none |
//! | below 768 MiB (the floor) | output is evicted until the reserve is free again, even if nothing is written |
//! | below 512 MiB | the queue rejects new jobs |

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, sync::atomic::Ordering, time::Duration};

use raftq_common::os::disk::{DiskSpace, disk_space, usable_disk_space};

use super::{
    AttemptId, OutputStore, ReplicaCapacity,
    index::AgeKey,
    layout::{BLOCK_BYTES, DiskUsage},
};

const RESERVE_BYTES_MAX: u64 = 1 << 30;
/// Keeps the floor above the three log files that the queue needs on even the smallest disk.
const RESERVE_BYTES_MIN: u64 = 80 << 20;
/// Running commands may exceed the default size limit. This gives their readers and the second copy time to finish.
const DEFAULT_LIMIT_GRACE: Duration = Duration::from_secs(30);
/// On a read-only disk every deletion fails, so one eviction does not try them all.
const FAILURES_MAX: usize = 16;

/// Output that was deleted to free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EvictionStats {
    pub runs: usize,
    pub bytes: u64,
}

/// The position of one eviction. It moves past attempts that cannot be deleted.
#[derive(Default)]
struct EvictionCursor {
    after: Option<AgeKey>,
    errors: Vec<io::Error>,
}

impl OutputStore {
    /// Evicts output that exceeds the size limit, or uses space that the queue needs. `now_ms` is the wall
    /// clock. Continues after an error, and returns the first one.
    pub fn enforce_limits(&self, now_ms: u64) -> io::Result<()> {
        let limit = self.size_limit();
        let grace = if self.limits.all_bytes.is_some() { Duration::ZERO } else { DEFAULT_LIMIT_GRACE };
        let short_disk = self.measure_disk().filter(|disk| disk.free < floor_bytes(*disk));
        let mut deficit = short_disk.map_or(0, |disk| reserve_bytes(disk) - disk.free);

        let mut cursor = EvictionCursor::default();
        loop {
            // Locked per attempt, so that writes continue during a long eviction.
            let writers = self.write_lock();
            let is_short = deficit > 0 && self.measure_disk().is_some_and(|disk| disk.free < reserve_bytes(disk));
            if !is_short && self.disk_bytes() <= limit {
                break;
            }

            let Some((attempt, usage)) = self.next_victim(&mut cursor) else { break };
            if !is_short && Duration::from_millis(now_ms.saturating_sub(usage.written_ms)) < grace {
                break;
            }

            deficit = deficit.saturating_sub(self.evict(attempt, usage, &mut cursor));
            drop(writers);
            std::thread::yield_now();
        }
        cursor.errors.into_iter().next().map_or(Ok(()), Err)
    }

    /// How many bytes eviction could free on the file system that holds `path`.
    pub fn evictable_bytes(&self, path: &Path) -> u64 {
        let device = |path| fs::metadata(path).ok().map(|metadata| metadata.dev());
        if device(self.root()) == device(path) { self.disk_bytes() } else { 0 }
    }

    /// Evicts the oldest output to free `bytes` on the file system that holds `path`, as far as that is possible.
    /// Returns the freed bytes.
    pub fn evict_bytes(&self, path: &Path, bytes: u64) -> u64 {
        let wanted = bytes.min(self.evictable_bytes(path));
        let mut cursor = EvictionCursor::default();
        let mut freed = 0;
        while freed < wanted {
            let _writers = self.write_lock();
            let Some((attempt, usage)) = self.next_victim(&mut cursor) else { break };
            freed += self.evict(attempt, usage, &mut cursor);
        }
        freed
    }

    /// Returns what was evicted since the last call.
    pub fn take_evicted(&self) -> EvictionStats {
        std::mem::take(&mut *self.evicted.lock())
    }

    /// Evicts output until a write of `bytes` fits, or fails with [`io::ErrorKind::StorageFull`]. The caller holds the
    /// write lock.
    pub(super) fn evict_for_write(&self, bytes: u64) -> io::Result<()> {
        // The write may create a directory and start a block.
        let needed = bytes + 2 * BLOCK_BYTES;
        let mut cursor = EvictionCursor::default();

        while let Some(limit) = self.limits.all_bytes.filter(|limit| self.disk_bytes() + needed > *limit) {
            let Some((attempt, usage)) = self.next_victim(&mut cursor) else {
                let error = format!("running commands use all {} MB that output.node_mb allows", limit >> 20);
                return Err(io::Error::new(io::ErrorKind::StorageFull, error));
            };
            self.evict(attempt, usage, &mut cursor);
        }

        while let Some(disk) = self.measure_disk() {
            if let Some(credit) = admit(disk, needed, self.credit.load(Ordering::Relaxed)) {
                self.credit.store(credit, Ordering::Relaxed);
                break;
            }
            let Some((attempt, usage)) = self.next_victim(&mut cursor) else { return Err(no_space_error(disk)) };
            let freed = self.evict(attempt, usage, &mut cursor);
            self.credit.fetch_add(freed, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Whether a second copy of `attempt` fits if only output that is older than the copy is evicted.
    pub fn has_space_for(&self, attempt: AttemptId, copy: DiskUsage) -> bool {
        let bytes = copy.disk_bytes.max(copy.length);
        // Each piece requests slightly more than its length from `evict_for_write`.
        let needed = bytes.saturating_add(bytes / 16 + 2 * BLOCK_BYTES);

        let already_stored = self.index().usage_of(attempt.job).get(&attempt.lease).map_or(0, |usage| usage.disk_bytes);
        let mut free_bytes = self.capacity().free_bytes.saturating_add(already_stored);

        let index = self.index();
        let mut older = index.disk_bytes_before(copy.written_ms, attempt);
        while free_bytes < needed {
            let Some(disk_bytes) = older.next() else { return false };
            free_bytes = free_bytes.saturating_add(disk_bytes);
        }
        true
    }

    /// What this store can accept as second copies.
    pub(super) fn capacity(&self) -> ReplicaCapacity {
        if self.limits.stream_bytes == 0 {
            return ReplicaCapacity::default();
        }
        // The margins keep a copy from being evicted and sent again whenever usage fluctuates.
        let below_limit = (self.size_limit() / 10 * 9).saturating_sub(self.disk_bytes());
        let on_disk =
            self.measure_disk().map_or(u64::MAX, |disk| disk.free.saturating_sub(reserve_bytes(disk) / 8 * 9));
        let oldest_ms = self.index().oldest_ms();
        ReplicaCapacity { free_bytes: below_limit.min(on_disk), oldest_ms, expired_ms: 0 }
    }

    /// Finds the oldest closed attempt, and loads the groups that can contain it. The caller holds the write lock.
    fn next_victim(&self, cursor: &mut EvictionCursor) -> Option<(AttemptId, DiskUsage)> {
        let mut last_loaded = None;
        while cursor.errors.len() < FAILURES_MAX {
            let victim = self.index().oldest(cursor.after);
            last_loaded = self.index().older_group(last_loaded, victim.map(|(_, usage)| usage.written_ms));
            let Some((_, group)) = last_loaded else { return victim };
            cursor.errors.extend(self.load_group(group, |job| self.refresh(job)).err());
        }
        None
    }

    /// Returns the freed bytes.
    fn evict(&self, attempt: AttemptId, usage: DiskUsage, cursor: &mut EvictionCursor) -> u64 {
        if let Err(error) = self.delete_files(attempt) {
            cursor.after = Some((usage.written_ms, attempt));
            cursor.errors.push(error);
            return 0;
        }
        let mut evicted = self.evicted.lock();
        evicted.runs += 1;
        evicted.bytes = evicted.bytes.saturating_add(usage.length);
        usage.disk_bytes
    }

    fn size_limit(&self) -> u64 {
        // The size in bytes. The total that `usable_disk_space` reports shrinks when inodes become scarce.
        let disk = || self.root().ancestors().find_map(|path| disk_space(path).ok()).filter(|disk| disk.total > 0);
        self.limits.all_bytes.unwrap_or_else(|| disk().map_or(u64::MAX, |disk| disk.total / 10))
    }

    /// Measures the closest existing directory. Returns `None` if the file system reports no size.
    fn measure_disk(&self) -> Option<DiskSpace> {
        self.root().ancestors().find_map(|path| usable_disk_space(path).ok()).filter(|disk| disk.total > 0)
    }
}

/// Decides whether a write fits, and returns the credit that remains after it.
///
/// Between the floor and the reserve, a write may use as much space as earlier writes have evicted. Requiring the full
/// reserve would evict everything on file systems such as Btrfs and ZFS, which report freed space only seconds later.
fn admit(disk: DiskSpace, needed: u64, credit: u64) -> Option<u64> {
    if disk.free >= reserve_bytes(disk) + needed {
        return Some(0);
    }
    credit.checked_sub(needed).filter(|_| disk.free >= floor_bytes(disk) + needed)
}

fn reserve_bytes(disk: DiskSpace) -> u64 {
    (disk.total / 4).clamp(RESERVE_BYTES_MIN, RESERVE_BYTES_MAX).min(disk.total / 3 * 2)
}

fn floor_bytes(disk: DiskSpace) -> u64 {
    reserve_bytes(disk) / 4 * 3
}

fn no_space_error(disk: DiskSpace) -> io::Error {
    let cause = match disk.files_left {
        Some(inodes) => format!("the disk has only {inodes} free inodes"),
        None => format!("the disk has less than {} MB free", reserve_bytes(disk) >> 20),
    };
    io::Error::new(io::ErrorKind::StorageFull, cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(total_mb: u64, free_mb: u64) -> DiskSpace {
        DiskSpace { free: free_mb << 20, total: total_mb << 20, files_left: None }
    }

    #[test]
    fn floor_on_any_disk_exceeds_queue_threshold() {
        for (total_mb, queue_mb) in [(100, 48), (200, 48), (400, 50), (1024, 128), (4096, 512), (100_000, 512)] {
            assert!(floor_bytes(disk(total_mb, 0)) > queue_mb << 20, "{total_mb} MB");
        }
    }

    #[test]
    fn write_below_the_reserve_needs_credit_and_stops_at_the_floor() {
        assert_eq!(admit(disk(400, 101), 1000, 5000), Some(0));
        assert_eq!(admit(disk(400, 100), 1000, 0), None);
        assert_eq!(admit(disk(400, 90), 1000, 5000), Some(4000));
        assert_eq!(admit(disk(400, 75), 1000, 5000), None);
    }
}
