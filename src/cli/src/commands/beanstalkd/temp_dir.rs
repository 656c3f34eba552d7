//! The temporary data directory of a process without `-b`. The directory is removed when the process exits.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use nix::{
    sys::statvfs::statvfs,
    unistd::{AccessFlags, access, geteuid},
};

use crate::error::CliError;

const SHARED_MEMORY_DIR: &str = "/dev/shm";
/// The minimum free space. Containers have only 64 MB of shared memory, which a few thousand jobs fill.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// The prefix of the directory names.
const PREFIX: &str = "raftq-beanstalkd-";
/// This path exists on systems that run logind.
const LOGIND: &str = "/run/systemd/users";
/// Lower user IDs belong to system accounts.
const FIRST_REGULAR_UID: u32 = 1000;

pub struct TempDataDir {
    pub path: PathBuf,
    /// Marks the directory as in use, both for other raftq processes and for temporary file cleaners.
    _lock: File,
}

impl TempDataDir {
    pub fn new() -> Result<Self, CliError> {
        let places = [PathBuf::from(SHARED_MEMORY_DIR), std::env::temp_dir()];
        places.iter().for_each(|place| remove_stale_dirs(place));
        let logs_out = geteuid().as_raw() >= FIRST_REGULAR_UID && Path::new(LOGIND).is_dir();
        let [memory, disk] = places.map(|place| (free_bytes(&place), place));
        Ok(Self::create_in(&choose_parent_dir(memory, disk, logs_out))?)
    }

    /// Creates and locks the directory before giving it the final name. Otherwise, another starting process could
    /// mistake the directory for an abandoned one.
    fn create_in(parent: &Path) -> io::Result<Self> {
        let name = format!("{PREFIX}{:016x}", rand::random::<u64>());
        let unnamed = parent.join(format!(".{name}"));
        let path = parent.join(name);
        fs::create_dir(&unnamed)?;
        let lock = File::open(&unnamed)?;
        lock.try_lock()?;
        fs::rename(unnamed, &path)?;
        Ok(Self { path, _lock: lock })
    }
}

impl Drop for TempDataDir {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.path));
    }
}

type DirCandidate = (io::Result<u64>, PathBuf);

/// Prefers shared memory if it has enough space and is not at risk: logind deletes a user's files there at logout.
fn choose_parent_dir(memory: DirCandidate, disk: DirCandidate, logs_out: bool) -> PathBuf {
    match (memory.0, disk.0) {
        // The disk of a container may be read-only.
        (Ok(_), Err(_)) => memory.1,
        (Ok(free), Ok(_)) if free >= FREE_BYTES_MIN && !logs_out => memory.1,
        (Ok(free), Ok(on_disk)) if free > on_disk && on_disk < FREE_BYTES_MIN && !logs_out => memory.1,
        _ => disk.1,
    }
}

/// Returns the space that is available to this process, in bytes.
fn free_bytes(directory: &Path) -> io::Result<u64> {
    access(directory, AccessFlags::W_OK)?;
    let disk = statvfs(directory)?;
    Ok(disk.blocks_available().saturating_mul(disk.fragment_size()))
}

/// Removes the directories of processes that were killed.
fn remove_stale_dirs(parent: &Path) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let is_ours = entry.file_name().to_string_lossy().starts_with(PREFIX);
        if is_ours && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok()) {
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_processes_preserve_each_others_directories() {
        let parent = tempfile::tempdir().unwrap();
        let start = || {
            for _ in 0..200 {
                remove_stale_dirs(parent.path());
                let own = TempDataDir::create_in(parent.path()).expect("nobody takes it away");
                remove_stale_dirs(parent.path());
                assert!(own.path.exists());
            }
        };

        std::thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(start)));

        assert_eq!(fs::read_dir(parent.path()).unwrap().count(), 0);
    }

    #[test]
    fn job_directory_uses_free_space_and_lasts_until_exit() {
        let no_place = || Err(io::ErrorKind::NotFound.into());
        for (memory, disk, logs_out, expected) in [
            (Ok(8 << 30), Ok(100 << 30), false, "memory"),
            (Ok(64 << 20), Ok(100 << 30), false, "disk"),
            (Ok(8 << 30), Ok(100 << 30), true, "disk"),
            (Ok(64 << 20), Ok(16 << 20), false, "memory"),
            (Ok(64 << 20), Ok(16 << 20), true, "disk"),
            (no_place(), Ok(16 << 20), false, "disk"),
            (Ok(64 << 20), no_place(), true, "memory"),
        ] {
            let text = format!("{memory:?} {disk:?} {logs_out}");
            assert_eq!(
                choose_parent_dir((memory, "memory".into()), (disk, "disk".into()), logs_out),
                Path::new(expected),
                "{text}"
            );
        }
    }
}
