//! Lets commands under other users reach their files in the data directory, which is otherwise closed to them.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
};

use crate::keyring_file;

/// The execute bits, which let other users traverse a directory without listing it.
const TRAVERSE_BITS: u32 = 0o011;
const OTHERS: u32 = 0o077;

/// Does nothing if the scratch directory is elsewhere. Call this after everything else in the data directory has been
/// created, because each entry's permissions are restricted individually.
pub fn allow_traversal(data_dir: &Path, scratch_dir: &Path) {
    if scratch_dir.parent() != Some(data_dir) {
        return;
    }
    if let Err(error) = make_path_traversable(data_dir, scratch_dir) {
        tracing::warn!(%error, "commands that run as other users cannot access the scratch directory; set scratch_dir");
    }
}

fn make_path_traversable(data_dir: &Path, scratch_dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        let mode = entry.metadata()?.permissions().mode();
        // Commands also need the CA certificate that the node has issued.
        let is_needed = entry.path() == scratch_dir || entry.file_name() == keyring_file::DIRECTORY;
        if !is_needed && mode & OTHERS != 0 && !entry.file_type()?.is_symlink() {
            fs::set_permissions(entry.path(), Permissions::from_mode(mode & !OTHERS))?;
        }
    }
    let mode = fs::metadata(data_dir)?.permissions().mode();
    fs::set_permissions(data_dir, Permissions::from_mode(mode | TRAVERSE_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_scratch_directory_is_accessible() {
        let data = tempfile::tempdir().unwrap();
        let path = |name: &str| data.path().join(name);
        fs::create_dir(path("scratch")).unwrap();
        fs::write(path("key"), "secret").unwrap();
        fs::set_permissions(path("key"), Permissions::from_mode(0o644)).unwrap();
        fs::set_permissions(data.path(), Permissions::from_mode(0o700)).unwrap();
        let mode = |path: &Path| fs::metadata(path).expect("the file exists").permissions().mode() & 0o777;

        allow_traversal(data.path(), Path::new("/elsewhere"));
        assert_eq!(mode(data.path()), 0o700);
        allow_traversal(data.path(), &path("scratch"));
        assert_eq!(mode(data.path()), 0o711);
        assert_eq!(mode(&path("key")), 0o600);
    }
}
