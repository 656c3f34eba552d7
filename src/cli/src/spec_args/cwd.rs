//! Determines the working directory of submitted commands, preserving the path that the user sees.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Component, Path, PathBuf},
};

use crate::error::CliError;

/// The directory as an absolute path, because the node that runs the command has another current directory.
pub struct WorkingDir {
    /// The path as the shell reports it. Symbolic links, such as a link to the current release, are not resolved.
    pub path: String,
    /// The path with all links resolved. Unique keys are derived from this path.
    pub resolved: String,
}

/// Resolves `given`, or the current directory by default.
pub fn resolve_working_dir(given: Option<&str>) -> Result<WorkingDir, CliError> {
    let given = given.unwrap_or(".");
    let unreadable =
        |error| CliError::usage(format!("cannot read the current directory: {error}; specify a directory with --cwd"));
    let resolved = std::path::absolute(given).map_err(unreadable)?;
    let path = match shell_directory() {
        Some(current) => std::path::absolute(current.join(given)).map_err(unreadable)?,
        None => resolved.clone(),
    };
    Ok(WorkingDir { path: path_to_string(path)?, resolved: path_to_string(resolved)? })
}

fn path_to_string(path: PathBuf) -> Result<String, CliError> {
    path.into_os_string().into_string().map_err(|path| {
        CliError::usage(format!(
            "cannot use the directory {}: its name is not UTF-8; choose another with --cwd",
            path.display()
        ))
    })
}

/// Returns `$PWD` if it refers to the current directory. A program can change directories without updating `$PWD`.
fn shell_directory() -> Option<PathBuf> {
    let path = PathBuf::from(std::env::var_os("PWD")?);
    let is_plain = path.components().all(|part| matches!(part, Component::RootDir | Component::Normal(_)));
    (path.is_absolute() && is_plain && is_current(&path)).then_some(path)
}

fn is_current(path: &Path) -> bool {
    let place = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    place(path).is_some_and(|found| Some(found) == place(Path::new(".")))
}
