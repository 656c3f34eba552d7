//! Free space on a file system.

/// Free and total bytes of the file system that holds `path`.
///
/// # Errors
/// The path does not exist or cannot be examined.
pub fn disk_space(path: &std::path::Path) -> std::io::Result<DiskSpace> {
    let stat = nix::sys::statvfs::statvfs(path)?;
    let unit = widen(stat.fragment_size());
    Ok(DiskSpace { free: widen(stat.blocks_available()) * unit, total: widen(stat.blocks()) * unit, files_left: None })
}

/// The usable space at `path`. A disk can run out of inodes while it has free bytes, so the result is limited to
/// [`BYTES_PER_INODE`] per free inode.
///
/// # Errors
/// As [`disk_space`].
pub fn usable_disk_space(path: &std::path::Path) -> std::io::Result<DiskSpace> {
    let bytes = disk_space(path)?;
    let stat = nix::sys::statvfs::statvfs(path)?;
    Ok(bytes.limit_by_inodes(widen(stat.files_available()), widen(stat.files())))
}

/// The counts have 32 bits on macOS.
fn widen(count: impl Into<u64>) -> u64 {
    count.into()
}

/// With this value, a disk is low on space at about 1,000 free inodes, and full at 256.
const BYTES_PER_INODE: u64 = 512 << 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
    /// The number of free inodes, if they are the limiting resource.
    pub files_left: Option<u64>,
}

impl DiskSpace {
    /// File systems without an inode limit report a total of zero.
    fn limit_by_inodes(self, left: u64, total: u64) -> Self {
        let free = left.saturating_mul(BYTES_PER_INODE);
        if total == 0 || free >= self.free {
            return self;
        }
        Self { free, total: total.saturating_mul(BYTES_PER_INODE).min(self.total), files_left: Some(left) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_with_few_inodes_is_treated_as_nearly_full() {
        let disk = DiskSpace { free: 3 << 30, total: 3 << 30, files_left: None };
        for (left, total, free_mb, files_left) in
            [(60, 64, 30, Some(60)), (0, 64, 0, Some(0)), (1_000_000, 2_000_000, 3 << 10, None), (0, 0, 3 << 10, None)]
        {
            let usable = disk.limit_by_inodes(left, total);
            assert_eq!(usable.free >> 20, free_mb, "{left} of {total} files");
            assert_eq!(usable.files_left, files_left, "{left} of {total} files");
            assert!(usable.free <= usable.total);
        }
    }
}
