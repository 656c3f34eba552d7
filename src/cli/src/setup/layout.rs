//! Where a machine keeps its files.
//!
//! | | With the package | With `--dir DIR` |
//! |---|---|---|
//! | Configuration | `/etc/raftq/` | `DIR/` |
//! | A node's data, unless `data_dir` is set | `/var/lib/raftq/` | `DIR/data/` |
//! | A worker's credentials | `/var/lib/raftq-worker/credentials/` | `DIR/worker/credentials/` |

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use raftq_api::endpoints::MachineKind;
use raftq_common::small_file::{self, PUBLIC_MODE};
use raftq_server::config::{ConfigError, Overrides};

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
    /// The value of `state_dir` without a `data_dir` setting.
    pub default_state_dir: PathBuf,
    /// The settings that a background node inherits from this process's environment.
    pub variables: Overrides,
    /// The user that the service runs as.
    pub owner: Account,
    /// Keeps a second setup on this machine waiting.
    _lock: File,
}

impl Layout {
    /// Checks the prerequisites and creates the directories.
    pub fn prepare(dir: Option<&Path>, kind: MachineKind) -> Result<Self, CliError> {
        let (config_dir, default_state_dir, owner) = match dir {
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
                let state_dir = Path::new("/var/lib").join(user);

                // systemd gives the directory to the unit's user, who is root for a worker with `--run-as`.
                let actual_owner = Account::owner_of(&state_dir).filter(|_| kind == MachineKind::Worker);
                (PACKAGE_CONFIG.into(), state_dir, actual_owner.unwrap_or(owner))
            }
        };
        let lock_path = config_dir.join(".setup.lock");
        let lock = private_file(&lock_path).and_then(|file| file.lock().map(|()| file));
        let lock = lock.map_err(|error| file_error("lock", &lock_path, &error))?;

        let is_packaged = dir.is_none();
        let variables =
            if is_packaged { Overrides::default() } else { Overrides::from_environment().map_err(config_error)? };
        let state_dir = default_state_dir.clone();
        let mut layout = Self { is_packaged, config_dir, state_dir, default_state_dir, variables, owner, _lock: lock };
        if kind == MachineKind::Node {
            layout.apply_data_dir()?;
        }

        owner.create_directory(&layout.state_dir)?;
        Ok(layout)
    }

    fn apply_data_dir(&mut self) -> Result<(), CliError> {
        let files = Overrides::from_files(&self.node_config()).map_err(config_error)?;
        let Some(data_dir) = self.variables.data_dir.clone().or(files.data_dir) else { return Ok(()) };

        // The service has another working directory and another home directory than this process.
        let Some(parent) = data_dir.parent().filter(|_| data_dir.is_absolute()) else {
            return Err(CliError::usage(format!(
                "invalid `data_dir` '{}': expected the absolute path of a directory for this node",
                data_dir.display()
            )));
        };
        create_public_directories(parent)?;
        self.state_dir = data_dir;
        Ok(())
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

pub(super) fn config_error(error: ConfigError) -> CliError {
    CliError::usage(error.to_string())
}

/// Creates the missing parts of a path so that a service's user can traverse them, regardless of the umask.
pub(super) fn create_public_directories(path: &Path) -> Result<(), CliError> {
    let missing: Vec<&Path> = path.ancestors().take_while(|directory| !directory.exists()).collect();
    for directory in missing.into_iter().rev() {
        let created =
            fs::create_dir(directory).and_then(|()| fs::set_permissions(directory, Permissions::from_mode(0o755)));
        created.map_err(|error| file_error("create", directory, &error))?;
    }
    Ok(())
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
