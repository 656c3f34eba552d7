//! Lets a later worker prove that none of a supervisor's commands is alive, within one boot of the machine.
//!
//! The exit of a supervisor is not sufficient proof, because SIGKILL leaves its commands running. A supervisor therefore
//! records its state in a file, and one of two facts must hold:
//!
//! | State | Proof | Typical cause |
//! |---|---|---|
//! | `Finished` | The supervisor has reaped its last process | Only the worker was killed |
//! | `InCgroup` | The cgroup is empty or gone | systemd killed the rest of the service |

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::sys::cgroup::Cgroup;

#[derive(Serialize, Deserialize)]
enum SupervisorState {
    InCgroup { marker: String, location: CgroupLocation },
    Finished,
}

/// A missing cgroup proves something only to a process that sees the same cgroups under the same paths.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct CgroupLocation {
    namespace: PathBuf,
    directory: PathBuf,
}

impl CgroupLocation {
    fn of(cgroup: &Cgroup) -> Option<Self> {
        Some(Self { namespace: fs::read_link("/proc/self/ns/cgroup").ok()?, directory: cgroup.directory().to_owned() })
    }
}

/// The supervisor's end of the file. If a write fails, there is no proof, and the leases expire as usual.
pub(super) struct StateFile(Option<File>);

impl StateFile {
    /// Replaces the state of any earlier supervisor of the same worker. Call this before starting a command.
    pub fn begin(path: &Path, marker: &str, cgroup: Option<&Cgroup>) -> Self {
        // The file is not created here, because the worker may already be removing its directory.
        let file = Self(File::options().write(true).truncate(true).open(path).ok());
        if let Some(location) = cgroup.and_then(CgroupLocation::of) {
            file.write(&SupervisorState::InCgroup { marker: marker.to_owned(), location });
        }
        file
    }

    pub fn finish(self) {
        self.write(&SupervisorState::Finished);
    }

    fn write(&self, state: &SupervisorState) {
        if let (Some(file), Ok(json)) = (&self.0, serde_json::to_vec(state)) {
            _ = file.set_len(0).and_then(|()| file.write_all_at(&json, 0));
        }
    }
}

/// Returns whether the state file proves that all commands have exited. The supervisor's worker must be dead, and must
/// have run since the last boot.
pub(crate) fn have_commands_exited(path: &Path) -> bool {
    match fs::read(path).ok().and_then(|json| serde_json::from_slice(&json).ok()) {
        Some(SupervisorState::Finished) => true,
        Some(SupervisorState::InCgroup { marker, location }) => Cgroup::for_supervisor(&marker)
            .is_some_and(|cgroup| CgroupLocation::of(&cgroup) == Some(location) && cgroup.is_empty()),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_latest_supervisor_proves_exit_by_finishing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let first = StateFile::begin(file.path(), "marker", None);
        assert!(!have_commands_exited(file.path()));
        first.finish();
        assert!(have_commands_exited(file.path()));
        drop(StateFile::begin(file.path(), "marker", None));
        assert!(!have_commands_exited(file.path()));
    }
}
