//! Expands `~` and `$HOME` at the beginning of a path.
//!
//! A shell normally does this, but not in a file, in `--data-dir=~/raftq`, or in the environment of a service. Taken
//! literally, the path would refer to a directory called `~` in the current directory.

use std::path::{Path, PathBuf};

const NAMES: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// A path that only a shell could expand.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid path '{}': {why}; use an absolute path", path.display())]
pub struct ExpansionError {
    path: PathBuf,
    why: &'static str,
}

/// Replaces `~` with the current user's home directory. `./~` refers to a directory with that literal name. A path that
/// exists is also left unchanged, because a node might have created it earlier and stored its data there.
pub fn expand(path: &Path) -> Result<PathBuf, ExpansionError> {
    if path.exists() { Ok(path.to_owned()) } else { expand_with_home(path, std::env::home_dir()) }
}

fn expand_with_home(path: &Path, home: Option<PathBuf>) -> Result<PathBuf, ExpansionError> {
    let mut parts = path.components();
    let Some(first) = parts.next().and_then(|part| part.as_os_str().to_str()) else { return Ok(path.to_owned()) };
    let unknown = |why| Err(ExpansionError { path: path.to_owned(), why });
    match home.filter(|home| home.is_absolute()) {
        Some(home) if NAMES.contains(&first) => Ok(home.join(parts.as_path())),
        None if NAMES.contains(&first) => unknown("this process has no home directory"),
        _ if first.starts_with('~') => unknown("only a shell expands another user's home directory"),
        _ if first.starts_with('$') => unknown("only a shell expands other variables in a path"),
        _ => Ok(path.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_is_expanded_or_rejected() {
        let expand =
            |path: &str, home: &str| expand_with_home(Path::new(path), (!home.is_empty()).then(|| home.into()));
        for (path, expanded) in [
            ("~", "/home/ann"),
            ("~/raftq", "/home/ann/raftq"),
            ("$HOME/raftq", "/home/ann/raftq"),
            ("${HOME}/a/~", "/home/ann/a/~"),
            ("/srv/~", "/srv/~"),
            ("./~/a", "./~/a"),
            ("data", "data"),
            ("", ""),
        ] {
            assert_eq!(expand(path, "/home/ann"), Ok(expanded.into()), "{path}");
        }
        for (path, home) in [("~/a", ""), ("~bob/a", "/home/ann"), ("$DATA/a", "/home/ann")] {
            assert!(expand(path, home).is_err(), "{path}");
        }
    }
}
