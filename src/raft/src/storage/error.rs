//! Storage errors. Each message tells the operator what to do.

use std::path::{Path, PathBuf};

use raftq_types::codec::CodecError;

use crate::hints::REPLACE_HINT;

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error(
        "{path} is in use by another process; stop that node first, or use a separate data directory for this node"
    )]
    Locked { path: PathBuf },
    #[error(
        "{path} is corrupt ({reason}); nothing was deleted. Save it for analysis. {REPLACE_HINT}. \
         If this is the only node, restore a backup instead \
         (docs/operations/runbooks.md, `A file is corrupt`)"
    )]
    Corrupt { path: PathBuf, reason: String },
    #[error(
        "cannot use the data directory: {path} was {change} while the node was running. If you moved the data, move it \
         back and restart the node. {REPLACE_HINT}"
    )]
    Lost { path: PathBuf, change: &'static str },
    #[error(
        "no space is left for {path} ({reason}); free disk space, or delete files if `df -i` shows no free inodes, \
         and restart the node (docs/operations/runbooks.md, `A disk is full`)"
    )]
    NoSpace { path: PathBuf, reason: String },
    #[error("cannot read or write {path}: {reason}; check the disk and its permissions, then restart the node")]
    Io { path: PathBuf, reason: String },
    #[error(
        "the data directory {path} is incomplete: {missing} is missing. If it was moved, move it back. {REPLACE_HINT}"
    )]
    StoreMissing { path: PathBuf, missing: &'static str },
    #[error(
        "the two stores in {path} are from different disks ({reason}). Restore a matching pair if you have one. \
         {REPLACE_HINT}"
    )]
    Mismatched { path: PathBuf, reason: String },
    #[error("{path} belongs to node {found}, but this is node {wanted}; correct the data directory or the ID")]
    NodeIdMismatch { path: PathBuf, found: u64, wanted: u64 },
    #[error(
        "{path} was written by an older version of raftq, which used a different log format; nothing was changed. \
         Run that version, take a backup with `raftq cluster backup`, and restore it into an empty data directory \
         with this version"
    )]
    OlderFormat { path: PathBuf },
    #[error("{path} was written by a newer version of raftq ({what}); nothing was changed. Run that version")]
    NewerFormat { path: PathBuf, what: String },
}

impl StorageError {
    /// Classifies the error by the action that the operator should take.
    pub(super) fn from_rocksdb(path: &Path, error: &rocksdb::Error) -> Self {
        let reason = error.to_string();
        // RocksDB's message contains the file's path, which may contain any words.
        let message = reason.replace(&*path.to_string_lossy(), "");
        let path = path.to_path_buf();

        if is_locked(&message) {
            return Self::Locked { path };
        }
        if message.contains("Column families not opened") {
            return Self::NewerFormat { path, what: reason };
        }
        if ["No space left", "Disk quota exceeded"].iter().any(|phrase| message.contains(phrase)) {
            return Self::NoSpace { path, reason };
        }
        if message.contains("No such file or directory") {
            return Self::Corrupt { path, reason };
        }

        match error.kind() {
            rocksdb::ErrorKind::Corruption | rocksdb::ErrorKind::InvalidArgument | rocksdb::ErrorKind::NotSupported => {
                Self::Corrupt { path, reason }
            }
            _ => Self::Io { path, reason },
        }
    }

    /// The record at `path` was read completely, but cannot be decoded.
    pub fn undecodable(path: &Path, error: &CodecError) -> Self {
        let path = path.to_path_buf();
        let reason = error.to_string();
        match error {
            CodecError::Newer { .. } => Self::NewerFormat { path, what: reason },
            CodecError::Empty { .. } | CodecError::Malformed { .. } => Self::Corrupt { path, reason },
        }
    }

    pub(super) fn corrupt(path: &Path, reason: &str) -> Self {
        Self::Corrupt { path: path.to_path_buf(), reason: reason.to_owned() }
    }

    pub(crate) fn from_io(path: &Path, error: &std::io::Error) -> Self {
        let path = path.to_path_buf();
        let reason = error.to_string();
        match error.kind() {
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Self::NoSpace { path, reason },
            _ => Self::Io { path, reason },
        }
    }
}

/// Whether another process, or another store in this process, holds the lock. This excludes failures to create the lock
/// file because of missing space or permissions.
fn is_locked(message: &str) -> bool {
    let by_another = message.contains("While lock file") && message.contains("Resource temporarily unavailable");
    by_another || message.contains("lock hold by current process")
}

impl From<StorageError> for std::io::Error {
    fn from(error: StorageError) -> Self {
        Self::other(error)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::storage::{ColumnFamilySpec, Store};

    const ROWS: ColumnFamilySpec = ColumnFamilySpec::new("rows");

    fn refused(path: &Path) -> StorageError {
        Store::open(path, &[ROWS]).err().expect("it cannot be opened")
    }

    /// The directories' own names contain words of the error messages, such as "lock".
    #[test]
    fn lock_errors_are_distinguished() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("While lock file LOCK No space left");

        let store = Store::open(&path, &[ROWS]).unwrap();
        assert!(matches!(refused(&path), StorageError::Locked { .. }), "{}", refused(&path));

        drop(store);
        fs::remove_file(path.join("LOCK")).unwrap();
        fs::create_dir(path.join("LOCK")).unwrap();
        assert!(matches!(refused(&path), StorageError::Io { .. }), "{}", refused(&path));
    }
}
