//! Accesses files as the user who owns them.
//!
//! A setup runs as root, but the data directories belong to service users, and jobs can write to the worker's. If root
//! followed a symbolic link there, a job could make it overwrite any file.

use std::{
    fs::DirBuilder,
    os::unix::fs::{DirBuilderExt, MetadataExt, lchown},
    path::{Path, PathBuf},
};

use nix::unistd::{Gid, Uid, User, getegid, geteuid, setegid, seteuid};

use crate::{error::CliError, requests::credentials::file_error};

#[derive(Clone, Copy, Debug)]
pub struct Account {
    uid: Uid,
    gid: Gid,
}

impl Account {
    pub fn current() -> Self {
        Self { uid: geteuid(), gid: getegid() }
    }

    pub fn named(name: &str) -> Option<Self> {
        User::from_name(name).ok().flatten().map(|user| Self { uid: user.uid, gid: user.gid })
    }

    pub fn owner_of(path: &Path) -> Option<Self> {
        let metadata = path.metadata().ok()?;
        Some(Self { uid: Uid::from_raw(metadata.uid()), gid: Gid::from_raw(metadata.gid()) })
    }

    pub fn can_read_files_of(self, other: Self) -> bool {
        self.uid == other.uid || self.uid.is_root()
    }

    /// Returns the user who ran `sudo`, and that user's home directory.
    pub fn behind_sudo() -> Option<(Self, PathBuf)> {
        let uid = Uid::from_raw(std::env::var("SUDO_UID").ok()?.parse().ok()?);
        let user = User::from_uid(uid).ok().flatten().filter(|user| !user.uid.is_root())?;
        Some((Self { uid, gid: user.gid }, user.dir))
    }

    /// Creates a private directory for this user, unless it exists. Only the caller may be able to write to its parent.
    pub fn create_directory(self, path: &Path) -> Result<(), CliError> {
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path).and_then(|()| match geteuid() {
            uid if uid == self.uid => Ok(()),
            // Resolving the path is safe, because a link here was made by the caller.
            _ => lchown(path.canonicalize()?, Some(self.uid.as_raw()), Some(self.gid.as_raw())),
        });
        created.map_err(|error| file_error("create", path, &error))
    }

    /// Runs `access` with this user's permissions.
    pub fn run<T>(self, access: impl FnOnce() -> Result<T, CliError>) -> Result<T, CliError> {
        let caller = Self::current();
        if caller.uid == self.uid {
            return access();
        }
        setegid(self.gid).and_then(|()| seteuid(self.uid)).map_err(std::io::Error::from)?;
        let outcome = access();
        seteuid(caller.uid).and_then(|()| setegid(caller.gid)).map_err(std::io::Error::from)?;
        outcome
    }
}
