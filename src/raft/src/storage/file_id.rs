//! Detects that an open file was deleted or replaced.
//!
//! Writes and syncs to such a file keep succeeding, although a restart would no longer find the data.

use std::{
    fs::{self, Metadata},
    io::{self, ErrorKind},
    os::unix::fs::MetadataExt,
    path::Path,
};

use super::error::StorageError;

/// Identifies a file or directory independently of its name. The kernel does not reuse the ID while the file is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    pub(super) fn from_path(path: &Path) -> io::Result<Self> {
        fs::metadata(path).map(|metadata| Self::from_metadata(&metadata))
    }

    /// Checks that `path` still refers to this file, and that the file has at least `min_bytes`.
    pub(super) fn verify(self, path: &Path, min_bytes: u64) -> Result<(), StorageError> {
        let change = match fs::metadata(path) {
            Ok(metadata) if Self::from_metadata(&metadata) != self => "replaced",
            Ok(metadata) if metadata.len() < min_bytes => "truncated",
            Err(error) if is_missing(&error) => "deleted or moved",
            // Other errors do not prove that data is lost. If they persist, the next write stops the node.
            Ok(_) | Err(_) => return Ok(()),
        };
        Err(StorageError::Lost { path: path.to_path_buf(), change })
    }

    fn from_metadata(metadata: &Metadata) -> Self {
        Self { device: metadata.dev(), inode: metadata.ino() }
    }
}

/// Checks that `path` exists.
pub(super) fn verify_exists(path: &Path) -> Result<(), StorageError> {
    match fs::metadata(path) {
        Err(error) if is_missing(&error) => {
            Err(StorageError::Lost { path: path.to_path_buf(), change: "deleted or moved" })
        }
        Ok(_) | Err(_) => Ok(()),
    }
}

fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::StaleNetworkFileHandle)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verify_after_file_changes_reports_the_change() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "data").unwrap();
        let id = FileId::from_path(&path).unwrap();
        let change = |min_bytes| match id.verify(&path, min_bytes) {
            Err(StorageError::Lost { change, .. }) => Some(change),
            Err(error) => panic!("{error}"),
            Ok(()) => None,
        };

        assert_eq!(change(4), None);
        assert_eq!(change(5), Some("truncated"));

        fs::rename(&path, directory.path().join("moved")).unwrap();
        assert_eq!(change(4), Some("deleted or moved"));

        fs::write(&path, "data").unwrap();
        assert_eq!(change(4), Some("replaced"));
    }
}
