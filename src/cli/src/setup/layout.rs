//! Where a machine keeps its files.
//!
//! | | With the package | With `--dir DIR` |
//! |---|---|---|
//! | Configuration | `/etc/raftq/` | `DIR/` |
//! | A node's data | `/var/lib/raftq/` | `DIR/data/` |
//! | A worker's credentials | `/var/lib/raftq-worker/credentials/` | `DIR/worker/credentials/` |

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use raftq_api::endpoints::MachineKind;
use raftq_common::small_file::{self, PUBLIC_MODE};

use super::account::Account;
use crate::{error::CliError, requests::credentials::file_error};

const PACKAGE_CONFIG: &str = "/etc/raftq";
/// The directory that systemd creates when it is the service manager.
const SYSTEMD_MARKER: &str = "/run/systemd/system";

pub struct Layout {
    /// Whether systemd runs the service. Otherwise, it runs in the background.
    pub is_packaged: bool,
    /// Belongs to the user who runs the setup.
    pub config_dir: PathBuf,
    /// Belongs to `owner`.
    pub state_dir: PathBuf,
    /// The user that the service runs as.
    pub owner: Account,
    /// Keeps a second setup on this machine waiting.
    _lock: File,
}

impl Layout {
    /// Checks the prerequisites and creates the directories.
    pub fn prepare(dir: Option<&Path>, kind: MachineKind) -> Result<Self, CliError> {
        let (config_dir, state_dir, owner) = match dir {
            Some(dir) => {
                let dir = std::path::absolute(dir)?;
                Account::current().create_directory(&dir)?;
                let state_dir = dir.join(if kind == MachineKind::Node { "data" } else { "worker" });
                (dir, state_dir, Account::current())
            }
            None => {
                let user = service_name(kind);
                let owner = package_account(user)?;
                fs::create_dir_all(PACKAGE_CONFIG)
                    .map_err(|error| file_error("create", Path::new(PACKAGE_CONFIG), &error))?;
                (PACKAGE_CONFIG.into(), Path::new("/var/lib").join(user), owner)
            }
        };
        let lock_path = config_dir.join(".setup.lock");
        let lock = private_file(&lock_path).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(|error| file_error("lock", &lock_path, &error))?;
        owner.create_directory(&state_dir)?;
        Ok(Self { is_packaged: dir.is_none(), config_dir, state_dir, owner, _lock: lock })
    }

    pub fn node_config(&self) -> PathBuf {
        self.config_dir.join("node.toml")
    }

    pub fn worker_credentials(&self) -> PathBuf {
        self.state_dir.join("credentials")
    }

    /// Replaces a file that has no secrets in the configuration directory, and returns its path.
    pub fn write_config(&self, name: &str, text: &str) -> Result<PathBuf, CliError> {
        let path = self.config_dir.join(name);
        small_file::replace(&path, text, PUBLIC_MODE).map_err(|error| file_error("write", &path, &error))?;
        Ok(path)
    }
}

/// The name of the systemd unit, of its user and of its state directory.
pub(super) fn service_name(kind: MachineKind) -> &'static str {
    match kind {
        MachineKind::Node => "raftq",
        MachineKind::Worker => "raftq-worker",
    }
}

/// Opens or creates a file that other users cannot open, and therefore cannot lock.
pub(super) fn private_file(path: &Path) -> std::io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    File::options().read(true).append(true).create(true).mode(small_file::PRIVATE_MODE).open(path)
}

fn package_account(user: &str) -> Result<Account, CliError> {
    let problem = |cause: &str| {
        CliError::usage(format!(
            "cannot set up the service {user}: {cause}, or add --dir DIR to keep all files in one directory and run \
             without systemd"
        ))
    };
    if !nix::unistd::geteuid().is_root() {
        return Err(problem("that requires root; use sudo"));
    }
    if !Path::new(SYSTEMD_MARKER).exists() {
        return Err(problem("systemd is not running; use a machine with systemd"));
    }
    Account::named(user).ok_or_else(|| problem("its user does not exist; install the raftq package"))
}
