//! The directory in which one process stores the files of its commands.
//!
//! Several processes can share a scratch directory: workers on one machine, nodes with a common configuration, or
//! machines with a shared file system. Each process therefore creates a private subdirectory, and removes
//! subdirectories whose owner is certainly dead. A file lock, which is released when the process exits, shows whether
//! the owner is alive. A process ID would not work, because it can be reused or belong to another container.
//!
//! Some file systems do not show the locks of other machines. An owner that ran on another machine, or before the last
//! reboot, must therefore also have been inactive for a day. The commands of a killed process live for another half
//! second, and anything they write during that time is lost.
//!
//! A dead worker's record of its leases is retained for a day, until a later worker has reported those leases.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt},
    path::{Path, PathBuf},
    time::Duration,
};

use nix::{
    libc::O_NOFOLLOW,
    sys::{stat::futimens, time::TimeSpec},
    unistd::geteuid,
};

/// The names of all such directories start with this.
const NAME_PREFIX: &str = "raftq-worker-";
const LOCK: &str = "lock";
/// See [`crate::supervisor::exit_proof`].
pub const SUPERVISOR_STATE: &str = "supervisor";
/// Identifies the leases of a remote worker.
pub const INSTANCE_RECORD: &str = "instance";
/// Differs after each start of a machine, and between machines.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// How often an owner updates the modification time of its lock file.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3600);
const STALE_AFTER: Duration = Duration::from_hours(24);
/// The permission bits that let other users traverse a directory without listing it.
const TRAVERSE_MODE: u32 = 0o011;

pub struct ScratchRoot {
    path: PathBuf,
    /// Held until the process ends.
    lock: File,
    /// systemd-tmpfiles removes files in `/tmp` that have been unused for ten days, but skips locked directories.
    _directory_lock: Option<File>,
}

impl ScratchRoot {
    /// Makes a new directory in `all`, which is created if it is missing.
    pub fn create_in(all: &Path) -> io::Result<Self> {
        // Only the directory itself is private, because commands of other users must traverse its ancestors.
        all.parent().map_or(Ok(()), fs::create_dir_all)?;
        DirBuilder::new().recursive(true).mode(0o700).create(all)?;
        let path = all.join(format!("{NAME_PREFIX}{}-{:08x}", std::process::id(), rand::random::<u32>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let lock = lock(&path)?;
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(path.join(SUPERVISOR_STATE))?;
        remove_stale(all, &lock);
        let directory_lock = File::open(&path).and_then(|file| file.lock_shared().map(|()| file)).ok();
        Ok(Self { path, lock, _directory_lock: directory_lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Lets commands under other users reach their own directories through this one.
    pub fn allow_traversal(&self) -> io::Result<()> {
        [self.path.parent(), Some(&self.path)].into_iter().flatten().try_for_each(|path| {
            let mode = fs::metadata(path)?.permissions().mode();
            if mode & TRAVERSE_MODE == TRAVERSE_MODE {
                Ok(())
            } else {
                fs::set_permissions(path, Permissions::from_mode(mode | TRAVERSE_MODE))
            }
        })
    }

    /// Shows other machines that the owner is there. The file system sets the time, because clocks differ.
    pub fn heartbeat(&self) {
        if let Err(error) = futimens(&self.lock, &TimeSpec::UTIME_NOW, &TimeSpec::UTIME_NOW) {
            tracing::debug!(%error, "cannot update the scratch directory's heartbeat");
        }
    }

    pub fn remove(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

impl Drop for ScratchRoot {
    fn drop(&mut self) {
        // If this fails, the next process removes the directory.
        drop(self.remove());
    }
}

/// The directory of another process whose lock was free. Holds that lock, so that only one process acts on it.
pub struct UnlockedRoot {
    pub path: PathBuf,
    /// Whether the owner ran on this machine since the last boot, in which case it is certainly dead.
    pub is_from_this_boot: bool,
    /// Not the opposite, because either boot ID can be unknown.
    pub is_from_other_boot: bool,
    lock: File,
}

impl UnlockedRoot {
    /// Returns those in `all` that belong to this user, and are not links.
    pub fn list(all: &Path) -> impl Iterator<Item = Self> {
        let entries = fs::read_dir(all).into_iter().flatten().flatten();
        let candidates =
            entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(NAME_PREFIX.as_bytes()));
        candidates.filter_map(|entry| Self::acquire(entry.path()))
    }

    fn acquire(path: PathBuf) -> Option<Self> {
        fs::symlink_metadata(&path).ok().filter(|found| found.is_dir() && found.uid() == geteuid().as_raw())?;
        // On NFS only a file that is open for writing can be locked.
        let lock = OpenOptions::new().read(true).write(true).custom_flags(O_NOFOLLOW).open(path.join(LOCK)).ok()?;
        lock.try_lock().ok()?;
        let own = boot_id();
        let owner_boot_id = io::read_to_string(&lock).unwrap_or_default();
        let are_known = !own.is_empty() && !owner_boot_id.is_empty();
        Some(Self {
            path,
            is_from_this_boot: are_known && own == owner_boot_id,
            is_from_other_boot: are_known && own != owner_boot_id,
            lock,
        })
    }

    fn may_have_leases(&self) -> bool {
        fs::symlink_metadata(self.path.join(INSTANCE_RECORD)).is_ok_and(|record| record.len() > 0)
    }

    /// Removes the files of the commands, which are all in subdirectories.
    fn remove_subdirectories(&self) {
        let entries = fs::read_dir(&self.path).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}

/// Locks the file before it gets its final name. So while the owner is alive, no other process finds the file unlocked.
fn lock(directory: &Path) -> io::Result<File> {
    let unnamed = directory.join("lock.new");
    let mut lock = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unnamed)?;
    lock.write_all(boot_id().as_bytes())?;
    // If the file system does not support locks, no other process can acquire this lock either.
    drop(lock.lock());
    fs::rename(unnamed, directory.join(LOCK))?;
    Ok(lock)
}

fn boot_id() -> String {
    crate::sys::procfs::read(BOOT_ID).unwrap_or_default()
}

/// Removes directories whose owner is dead. Directories that cannot be checked or removed are harmless and remain.
fn remove_stale(all: &Path, own: &File) {
    for root in UnlockedRoot::list(all) {
        if is_heartbeat_expired(&root.lock, own) || (root.is_from_this_boot && !root.may_have_leases()) {
            // The next process tries again.
            drop(fs::remove_dir_all(&root.path));
        } else if root.is_from_this_boot {
            root.remove_subdirectories();
        }
    }
}

/// Compares with a file that was written just now, by the clock of the file system.
fn is_heartbeat_expired(lock: &File, own: &File) -> bool {
    let changed = |file: &File| file.metadata().and_then(|file| file.modified()).ok();
    let silence = changed(own).zip(changed(lock)).and_then(|(now, last)| now.duration_since(last).ok());
    silence.is_some_and(|silence| silence > STALE_AFTER)
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    /// The directory of a process that was killed.
    fn left_behind(all: &Path) -> PathBuf {
        let own = ScratchRoot::create_in(all).expect("a directory can be created");
        let path = all.join(format!("{NAME_PREFIX}killed"));
        fs::rename(own.path(), &path).expect("moved out of its owner's reach");
        path
    }

    #[test]
    fn only_orphaned_directories_are_removed() {
        let all = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        fs::write(elsewhere.path().join(LOCK), "").unwrap();
        let make = |name: &str| {
            let path = all.path().join(name);
            fs::create_dir(&path).unwrap();
            path
        };

        let living = ScratchRoot::create_in(all.path()).expect("a directory can be created");
        let abandoned = left_behind(all.path());
        fs::create_dir(abandoned.join("slot-0")).unwrap();
        let unlocked = make("raftq-worker-17");
        let others = make("somebody-else");
        fs::write(others.join(LOCK), "").unwrap();
        let link = all.path().join("raftq-worker-18");
        std::os::unix::fs::symlink(elsewhere.path(), &link).unwrap();

        let next = ScratchRoot::create_in(all.path()).expect("makes a third");
        assert!(!abandoned.exists(), "its owner has gone");
        for path in [living.path(), next.path(), &unlocked, &others, &link, elsewhere.path()] {
            assert!(path.exists(), "{}", path.display());
        }

        living.remove().expect("removes its own");
        assert!(!living.path().exists());
        living.remove().expect("it is gone already");
    }

    /// A file system may not show the locks of other machines.
    #[test]
    fn directory_of_other_machine_stays_until_owner_is_inactive() {
        let all = tempfile::tempdir().unwrap();
        let foreign_root = left_behind(all.path());
        fs::write(foreign_root.join(LOCK), "another machine").unwrap();

        ScratchRoot::create_in(all.path()).expect("makes another");
        assert!(foreign_root.exists(), "it may be in use");

        let lock = File::options().write(true).open(foreign_root.join(LOCK)).expect("the file exists");
        lock.set_modified(SystemTime::now() - STALE_AFTER - HEARTBEAT_INTERVAL).unwrap();
        ScratchRoot::create_in(all.path()).expect("makes a third");
        assert!(!foreign_root.exists());
    }

    #[test]
    fn directory_is_locked_while_in_use() {
        let all = tempfile::tempdir().unwrap();
        let own = ScratchRoot::create_in(all.path()).expect("a directory can be created");
        let cleaner = File::open(own.path()).expect("the directory exists");
        assert!(cleaner.try_lock().is_err());
        drop(own);
        cleaner.try_lock().unwrap();
    }
}
