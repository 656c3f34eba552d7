//! Allows only one process to use a data directory.
//!
//! RocksDB locks each store, but other files in the directory are changed before the stores are opened. The node
//! therefore locks the directory before it touches anything inside.
//!
//! On NFS, other hosts do not see a lock on a directory, but they do see a lock on a file that is open for writing, so
//! the node also locks a file in the directory. The directory lock remains because older versions lock nothing else.

use std::{
    fs::{DirBuilder, File},
    io,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::Path,
};

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
};

use super::error::ServerError;

const FILE: &str = "LOCK";

/// Held while the node runs. The kernel releases the lock no matter how the process exits.
pub struct DataDirLock {
    _directory: Flock<File>,
    _file: Flock<File>,
}

impl DataDirLock {
    /// Creates the directory if it is missing.
    pub fn acquire(data_dir: &Path) -> Result<Self, ServerError> {
        let unusable = |source: io::Error| ServerError::DataDirUnusable { path: data_dir.to_path_buf(), source };
        create_private(data_dir).map_err(unusable)?;
        let directory = lock(data_dir, File::open(data_dir).map_err(unusable)?)?;
        let file = File::options().write(true).create(true).truncate(false).mode(0o600).open(data_dir.join(FILE));
        Ok(Self { _directory: directory, _file: lock(data_dir, file.map_err(unusable)?)? })
    }
}

/// Creates the directory with access for the node's user only. Parent directories get the default permissions.
fn create_private(data_dir: &Path) -> io::Result<()> {
    if let Some(parent) = data_dir.parent() {
        std::fs::create_dir_all(parent)?;
    }
    match DirBuilder::new().mode(0o700).create(data_dir) {
        Err(_) if data_dir.is_dir() => Ok(()),
        result => result,
    }
}

fn lock(data_dir: &Path, file: File) -> Result<Flock<File>, ServerError> {
    let path = data_dir.to_path_buf();
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
        Errno::EWOULDBLOCK => ServerError::DataDirInUse { path },
        errno => ServerError::DataDirUnusable { path, source: errno.into() },
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn second_lock_is_rejected_until_release() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("data");

        let first = DataDirLock::acquire(&path).unwrap();
        let mode = path.metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700, "nobody else can look into it");

        let error = DataDirLock::acquire(&path).err().expect("in use");
        assert!(matches!(error, ServerError::DataDirInUse { .. }), "{error}");

        drop(first);
        DataDirLock::acquire(&path).expect("free again");
    }

    /// On NFS another host sees only the lock on the file, not the one on the directory.
    #[test]
    fn lock_is_rejected_while_only_file_is_locked() {
        let directory = tempfile::tempdir().unwrap();
        let file = File::create(directory.path().join(FILE)).unwrap();
        let _theirs = Flock::lock(file, FlockArg::LockExclusive).unwrap();
        let error = DataDirLock::acquire(directory.path()).err().expect("in use");
        assert!(matches!(error, ServerError::DataDirInUse { .. }), "{error}");
    }

    #[test]
    fn lock_on_regular_file_fails_with_hint() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = DataDirLock::acquire(file.path()).err().expect("no directory");
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("set data_dir to a directory"), "{error}");
    }
}
