//! A single cgroup for all commands of a supervisor. This requires cgroup v2, and either root or a delegated subtree.
//!
//! The cgroup is a safety net for processes that escape from their tree. A process cannot leave a cgroup by forking,
//! daemonizing or clearing its environment, and the kernel kills an entire cgroup atomically. The supervisor enters the
//! cgroup itself, so its commands start there at no cost. As a result, the cgroup is killed only when the supervisor is
//! dead or should die too. Rejected alternative: a cgroup for each job, which costs more than a short job.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::cgroup_limits::cgroups;
use super::procfs;

/// The names of all cgroups made here start with this, followed by the supervisor's marker.
const NAME_PREFIX: &str = "raftq-";

pub struct Cgroup {
    parent: PathBuf,
    directory: PathBuf,
}

impl Cgroup {
    /// The supervisor's cgroup, for the supervisor before it has entered it, and for the node.
    pub fn for_supervisor(marker: &str) -> Option<Self> {
        let mounts = procfs::read("/proc/self/mountinfo").ok()?;
        let own = procfs::read("/proc/self/cgroup").ok()?;
        let parent = cgroups(&mounts, &own, None).into_iter().next()?;
        let directory = parent.join(format!("{NAME_PREFIX}{marker}"));
        Some(Self { parent, directory })
    }

    /// Creates the cgroup and moves this process into it. Where that fails, the supervisor does without a cgroup.
    pub fn enter(&self) -> io::Result<()> {
        self.remove_stale();
        match fs::create_dir(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        // Kernels before 5.14 have no `cgroup.kill`. A cgroup is of no use there.
        let entered = fs::metadata(self.directory.join("cgroup.kill"));
        entered.and_then(|_| self.move_into(&self.directory)).inspect_err(|_| self.remove())
    }

    /// Moves the supervisor out of the cgroup. For a supervisor that has no commands left.
    pub fn leave(&self) {
        if self.move_into(&self.parent).is_ok() {
            self.remove();
        }
    }

    /// Kills all processes in the cgroup, and with them the caller if it is the supervisor.
    pub fn kill(&self) {
        let _there_may_be_none = fs::write(self.directory.join("cgroup.kill"), "1");
    }

    /// The processes in the cgroup, without zombies.
    pub fn members(&self) -> Vec<i32> {
        let list = procfs::read(self.directory.join("cgroup.procs")).unwrap_or_default();
        list.lines().filter_map(|line| line.parse().ok()).collect()
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether no process is in the cgroup or below it. The kernel removes only empty cgroups.
    pub fn is_empty(&self) -> bool {
        match procfs::read(self.directory.join("cgroup.events")) {
            Ok(events) => events.lines().any(|line| line == "populated 0"),
            Err(error) => error.kind() == io::ErrorKind::NotFound && self.parent.join("cgroup.procs").exists(),
        }
    }

    /// Removes the cgroup. This fails while the cgroup contains a process.
    pub fn remove(&self) {
        let _may_be_in_use = fs::remove_dir(&self.directory);
    }

    fn move_into(&self, directory: &Path) -> io::Result<()> {
        fs::write(directory.join("cgroup.procs"), std::process::id().to_string())
    }

    fn remove_stale(&self) {
        let siblings = fs::read_dir(&self.parent).into_iter().flatten().flatten();
        for sibling in siblings.filter(|sibling| sibling.file_name().to_string_lossy().starts_with(NAME_PREFIX)) {
            let _may_be_in_use = fs::remove_dir(sibling.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cgroup_v2_is_found_alongside_v1() {
        let first = "31 23 0:26 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu\n";
        let both = format!("{first}36 25 0:30 / /sys/fs/cgroup/unified rw,nosuid shared:4 - cgroup2 cgroup2 rw\n");
        let first_cgroup = |mounts: &str, own: &str| cgroups(mounts, own, None).into_iter().next();
        let unified = |path: &str| Some(Path::new("/sys/fs/cgroup/unified").join(path));

        assert_eq!(first_cgroup(&both, "8:pids:/a\n0::/user.slice/b.scope\n"), unified("user.slice/b.scope"));
        assert_eq!(first_cgroup(&both, "0::/\n"), unified(""));
        assert_eq!(first_cgroup(&both, "8:pids:/a\n"), None);
        assert_eq!(first_cgroup(first, "0::/\n"), None);
    }
}
