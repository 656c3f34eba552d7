//! Protects a secret that the user redirects to a file, which the shell creates with the usual mode 644.

use std::{
    fs::{File, Permissions},
    io,
    os::{fd::AsFd, unix::fs::PermissionsExt},
};

use anyhow::Context as _;

/// If standard output is a regular file, removes all access for other users. Call it before writing the secret.
pub fn make_stdout_private() -> anyhow::Result<()> {
    let restrict = || -> io::Result<()> {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let metadata = file.metadata()?;
        let mode = metadata.permissions().mode();
        if metadata.is_file() && mode & 0o077 != 0 {
            file.set_permissions(Permissions::from_mode(mode & 0o700))?;
        }
        Ok(())
    };
    restrict().context("cannot make the output file private; create it with mode 600, or write to a pipe")
}
