//! Locates the binaries of released versions. Tests never build a release: `scripts/dev/build-released` fills the cache.

use std::{
    env,
    io::{Write, stderr},
    path::PathBuf,
    thread,
};

/// The commit of the latest release. `scripts/lib/releases` lists all releases.
pub const LATEST_RELEASE: &str = "44643c4";

/// The nextest profiles for which `scripts/test` builds the releases that the selected tests need.
const PROFILES_WITH_RELEASES: [&str; 2] = ["all", "release"];

/// Returns the cached binary of a release. If the binary is missing, reports the test as skipped and returns `None`.
///
/// # Panics
/// If the binary is missing under a profile that must run the test, because a skipped test would count as passed.
pub fn released_program(commit: &str) -> Option<PathBuf> {
    let program = cache_directory().map(|cache| cache.join("released").join(commit).join("raftq"));
    if program.as_ref().is_some_and(|program| program.is_file()) {
        return program;
    }
    let problem = format!("cannot find the binary of release {commit}: run scripts/dev/build-released {commit}");
    let profile = env::var("NEXTEST_PROFILE").unwrap_or_default();
    assert!(!PROFILES_WITH_RELEASES.contains(&profile.as_str()), "{problem}");
    // The test harness would capture `eprintln!` and hide the message, because the test passes.
    writeln!(stderr(), "skipped {}: {problem}", thread::current().name().unwrap_or("a test"))
        .expect("stderr is writable");
    None
}

/// Must agree with `cache_dir` in `scripts/lib/common`.
fn cache_directory() -> Option<PathBuf> {
    let variable = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    variable("RAFTQ_CACHE")
        .or_else(|| Some(variable("XDG_CACHE_HOME")?.join("raftq")))
        .or_else(|| Some(env::home_dir()?.join(".cache/raftq")))
}
