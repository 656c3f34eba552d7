//! Locates the binary of the latest release. Tests never build it: `scripts/dev/build-released` fills the cache.

use std::{env, path::PathBuf};

use super::skip::{Tier, skip};

/// The commit of the latest release. `scripts/lib/releases` lists all releases.
pub const LATEST_RELEASE: &str = "71a590e";
/// The newest feature level of the latest release.
pub const LATEST_RELEASE_LEVEL: u32 = 16;

/// Returns the cached binary of a release. If the binary is missing, reports the test as skipped and returns `None`.
pub fn released_program(commit: &str) -> Option<PathBuf> {
    let program = cache_directory().map(|cache| cache.join("released").join(commit).join("raftq"));
    if program.as_ref().is_some_and(|program| program.is_file()) {
        return program;
    }
    skip(Tier::All, &format!("release {commit} is not built: run scripts/dev/build-released {commit}"));
    None
}

/// Must agree with `cache_dir` in `scripts/lib/common`.
pub fn cache_directory() -> Option<PathBuf> {
    let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable("RAFTQ_CACHE")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("raftq")))
        .or_else(|| Some(env::home_dir()?.join(".cache/raftq")))
}
