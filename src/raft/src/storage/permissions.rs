//! Makes data readable only for the node's own user, because jobs carry secrets in their environments.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::Path,
};

const GROUP_AND_OTHER_BITS: u32 = 0o077;

/// Recursively removes group and other permissions from `path`. Files that a running node creates never have these
/// permissions, because the server sets the `umask`.
pub fn make_private(path: &Path) -> io::Result<()> {
    make_entry_private(path)?;
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            make_private(&entry?.path())?;
        }
    }
    Ok(())
}

/// Like [`make_private`], but not recursive.
pub fn make_entry_private(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & GROUP_AND_OTHER_BITS == 0 {
        Ok(())
    } else {
        fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHER_BITS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn make_private_preserves_owner_permissions() {
        let directory = tempfile::tempdir().unwrap();
        let inner = directory.path().join("inner");
        fs::create_dir(&inner).unwrap();
        let file = inner.join("file");
        fs::write(&file, "secret").unwrap();
        for (path, mode) in [(&inner, 0o755), (&file, 0o644)] {
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }

        make_private(directory.path()).expect("the test owns the file");

        let mode = |path: &Path| fs::metadata(path).expect("the file exists").permissions().mode() & 0o777;
        assert_eq!(mode(&inner), 0o700);
        assert_eq!(mode(&file), 0o600);
    }
}
