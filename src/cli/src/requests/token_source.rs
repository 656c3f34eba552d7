//! Finds the token for a command. No flag accepts a token, because `ps` shows flags to all local users.

use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use raftq_api::ErrorBody;
use raftq_client::ClientError;
use raftq_common::{small_file, token::Secret};
use raftq_types::error_code::ErrorCode;

use crate::{GlobalArgs, error::CliError};

const VARIABLE: &str = "RAFTQ_TOKEN";

/// The token of a command, from the first of: `--token-file` or RAFTQ_TOKEN_FILE, RAFTQ_TOKEN, `raftq login`.
pub fn find(global_args: &GlobalArgs) -> Result<Option<Secret>, CliError> {
    Ok(find_with_source(global_args)?.map(|(secret, _)| secret))
}

/// Returns whether a flag or a variable provides the token.
pub fn is_specified(global_args: &GlobalArgs) -> bool {
    global_args.token_file.is_some() || std::env::var_os(VARIABLE).is_some()
}

/// Adds the token's source to an authentication error, because a stale variable is the usual cause.
pub fn add_source_hint(failure: CliError, global_args: &GlobalArgs) -> CliError {
    match failure {
        CliError::Client(ClientError::Refused(error)) if error.code == ErrorCode::Unauthorized => {
            let source = find_with_source(global_args).ok().flatten().map(|(_, source)| source);
            let hint = source.map_or_default(|source| format!(" (the token is from {source})"));
            CliError::Client(ClientError::Refused(ErrorBody { message: error.message + &hint, ..error }))
        }
        failure => failure,
    }
}

fn find_with_source(global_args: &GlobalArgs) -> Result<Option<(Secret, String)>, CliError> {
    if let Some(path) = &global_args.token_file {
        let text = small_file::read_to_string(path).map_err(|error| read_error(path, &error))?;
        return parse(&text, path.display().to_string()).map(Some);
    }
    if let Some(text) = std::env::var(VARIABLE).ok().filter(|text| !text.trim().is_empty()) {
        return parse(&text, VARIABLE.to_owned()).map(Some);
    }
    Ok(None)
}

/// Returns a warning if other local users can read the token file.
pub fn exposure_warning(global_args: &GlobalArgs) -> Option<String> {
    let path = global_args.token_file.as_ref()?;
    is_world_readable(path).then(|| {
        let path = path.display();
        format!("other users of this machine can read the token in {path}; run: chmod go-rwx {path}")
    })
}

/// Returns whether the file is world-readable and all of its parent directories are world-searchable.
fn is_world_readable(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return false };
    let allows = |path: &Path, bit: u32| fs::metadata(path).is_ok_and(|found| found.mode() & bit != 0);
    path.is_file() && allows(&path, 0o004) && path.ancestors().skip(1).all(|directory| allows(directory, 0o001))
}

fn parse(text: &str, source: String) -> Result<(Secret, String), CliError> {
    match Secret::parse(text) {
        Ok(secret) => Ok((secret, source)),
        Err(problem) => Err(CliError::usage(format!("cannot use the token from {source}: {problem}"))),
    }
}

fn read_error(path: &Path, error: &io::Error) -> CliError {
    CliError::usage(format!("cannot read a token from {}: {error}", path.display()))
}

/// The directory for this user's raftq settings.
pub fn config_directory() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CONFIG_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    let config = named.or_else(|| Some(std::env::home_dir()?.join(".config")))?;
    Some(config.join("raftq"))
}

#[cfg(test)]
mod tests {
    use std::{fs::Permissions, os::unix::fs::PermissionsExt};

    use super::*;

    #[test]
    fn file_is_exposed_if_world_readable_and_traversable() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("token");
        fs::write(&file, "raftq_").unwrap();
        for (of_directory, of_file, expected) in
            [(0o755, 0o644, true), (0o700, 0o644, false), (0o755, 0o600, false), (0o755, 0o640, false)]
        {
            for (path, mode) in [(directory.path(), of_directory), (&file, of_file)] {
                fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
            }
            assert_eq!(is_world_readable(&file), expected, "{of_directory:o} {of_file:o}");
        }
    }
}
