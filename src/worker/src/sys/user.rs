//! The operating system user that commands run as: the user of this process, or another user.
//!
//! A command that runs as another user cannot read this process's keys, tokens or other jobs. Its output files must
//! therefore be read with care, because the command could replace them with links to another user's files.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, lchown};
use std::path::Path;

use nix::libc::{ELOOP, O_NOFOLLOW, O_NONBLOCK};
use nix::sys::prctl::set_dumpable;
use nix::unistd::{User, geteuid, getgrouplist};
use serde::{Deserialize, Serialize};

use super::procfs;

/// `CAP_CHOWN`, `CAP_DAC_OVERRIDE`, `CAP_FOWNER`, `CAP_KILL`, `CAP_SETGID` and `CAP_SETUID`.
const CAPABILITIES: [u32; 6] = [0, 1, 3, 5, 6, 7];

/// A user account on the machine that runs the command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OsUser {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
    pub home: String,
}

impl OsUser {
    /// Looks up the user. The error message includes the user name.
    pub fn lookup(name: &str) -> Result<Self, String> {
        let unknown = |error: &dyn std::fmt::Display| format!("cannot look up user {name}: {error}");
        let user = User::from_name(name).map_err(|error| unknown(&error))?;
        let user = user.ok_or_else(|| format!("there is no user {name} on this machine"))?;
        if user.uid.is_root() || user.uid == geteuid() {
            return Err(format!(
                "user {name} can read everything that this process can, including its keys and tokens"
            ));
        }

        let c_name = CString::new(name).map_err(|error| unknown(&error))?;
        let groups = getgrouplist(&c_name, user.gid).map_err(|error| unknown(&error))?;
        Ok(Self {
            name: user.name,
            uid: user.uid.as_raw(),
            gid: user.gid.as_raw(),
            groups: groups.into_iter().map(nix::unistd::Gid::as_raw).collect(),
            home: user.dir.to_string_lossy().into_owned(),
        })
    }

    /// The variables that a login would set.
    pub fn login_env(&self) -> BTreeMap<String, String> {
        [("HOME", &self.home), ("USER", &self.name), ("LOGNAME", &self.name)]
            .map(|(name, value)| (name.to_owned(), value.clone()))
            .into()
    }

    /// Transfers ownership of a directory and its files to this user. Until then, no other user could enter the
    /// directory.
    pub fn chown_directory(&self, directory: &Path) -> io::Result<()> {
        for entry in fs::read_dir(directory)? {
            lchown(entry?.path(), Some(self.uid), Some(self.gid))?;
        }
        lchown(directory, Some(self.uid), Some(self.gid))
    }

    /// Reads a file in a directory of this user. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or is not a regular file that this user owns.
    pub fn read_file(&self, path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
        // A pipe without a writer would block this thread.
        let file = match File::options().read(true).custom_flags(O_NOFOLLOW | O_NONBLOCK).open(path) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) if error.raw_os_error() == Some(ELOOP) => {
                return Err(io::Error::other(
                    "a link is not allowed: a command that runs as another user must write a regular file",
                ));
            }
            Err(error) => return Err(error),
        };

        let found = file.metadata()?;
        if !found.is_file() {
            return Err(io::Error::other("not a regular file"));
        }
        if found.uid() != self.uid {
            return Err(io::Error::other(format!("the file does not belong to {}", self.name)));
        }

        let mut bytes = Vec::new();
        file.take(limit + 1).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }
}

/// The users that a runner's commands can run as.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RunAsPolicy {
    /// `None` means the user of this process.
    pub default: Option<String>,
    /// The users that a job can request in addition to the default.
    pub others: Vec<String>,
}

impl RunAsPolicy {
    /// Whether no command runs under the user of this process.
    pub fn always_switches_user(&self) -> bool {
        self.default.is_some()
    }

    /// Chooses the user for a command, given the user that it requests, if any. The error lists the allowed users.
    pub fn choose<'a>(&'a self, named: Option<&'a str>) -> Result<Option<&'a str>, String> {
        let Some(named) = named else { return Ok(self.default.as_deref()) };
        let mut allowed = self.default.iter().chain(&self.others);
        if allowed.any(|user| user == named) {
            return Ok(Some(named));
        }

        let allowed: Vec<&str> = self.default.iter().chain(&self.others).map(String::as_str).collect();
        if allowed.is_empty() {
            return Err(format!(
                "cannot run the command as {named}: this machine runs commands only as the user of its node or worker"
            ));
        }
        Err(format!("cannot run the command as {named}: this machine allows only {}", allowed.join(", ")))
    }

    /// Looks up every user, so that a mistake is found before anything runs.
    pub fn check(&self) -> Result<(), String> {
        if let Some(user) = &self.default
            && !can_switch_users()
        {
            return Err(format!("only root can run commands as {user}: start this process as root"));
        }
        self.default.iter().chain(&self.others).try_for_each(|user| OsUser::lookup(user).map(drop))
    }
}

/// Whether this process has the capabilities that its supervisor needs. If the kernel does not report them, this
/// returns true and the first command reveals any problem.
pub(crate) fn can_switch_users() -> bool {
    let status = procfs::read("/proc/self/status").unwrap_or_default();
    let has = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("CapEff:")?.trim(), 16).ok());
    has.is_none_or(|has| CAPABILITIES.iter().all(|capability| has & (1 << capability) != 0))
}

/// Keeps other processes of the same user from reading the memory and the environment of this one in /proc, and its
/// memory out of core dumps. Root can read both.
pub fn set_non_dumpable() {
    if let Err(error) = set_dumpable(false) {
        tracing::warn!(%error, "cannot protect this process's memory from other processes of the same user");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_configured_users_are_selected() {
        let users = RunAsPolicy { default: Some("job".into()), others: vec!["etl".into()] };

        assert_eq!(users.choose(None), Ok(Some("job")));
        assert_eq!(users.choose(Some("job")), Ok(Some("job")));
        assert_eq!(users.choose(Some("etl")), Ok(Some("etl")));

        let refused = users.choose(Some("root")).unwrap_err();
        assert_eq!(refused, "cannot run the command as root: this machine allows only job, etl");

        assert_eq!(RunAsPolicy::default().choose(None), Ok(None));
        assert!(RunAsPolicy::default().choose(Some("etl")).is_err());
    }

    #[test]
    fn root_and_unknown_users_are_rejected() {
        assert!(OsUser::lookup("root").unwrap_err().contains("can read everything"));
        assert!(OsUser::lookup("nobody-of-this-name").unwrap_err().contains("there is no user"));
    }

    #[test]
    fn memory_of_this_process_is_hidden() {
        set_non_dumpable();
        assert_eq!(nix::sys::prctl::get_dumpable(), Ok(false));
        set_dumpable(true).unwrap();
    }

    #[test]
    fn files_are_read_only_if_owned_by_user() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let own = OsUser { name: "me".into(), uid: geteuid().as_raw(), gid: 0, groups: vec![], home: "/".into() };
        fs::write(path("key"), "secret").unwrap();
        std::os::unix::fs::symlink(path("key"), path("link")).unwrap();
        nix::unistd::mkfifo(&path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();

        assert_eq!(own.read_file(&path("key"), 10).unwrap().as_deref(), Some(&b"secret"[..]));
        assert_eq!(own.read_file(&path("none"), 10).unwrap(), None);
        assert!(own.read_file(&path("link"), 10).unwrap_err().to_string().contains("a link"));
        assert!(own.read_file(&path("pipe"), 10).unwrap_err().to_string().contains("not a regular file"));

        let other = OsUser { name: "etl".into(), uid: own.uid + 1, ..own };
        assert!(other.read_file(&path("key"), 10).unwrap_err().to_string().contains("does not belong to etl"));
    }
}
