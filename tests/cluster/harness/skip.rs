//! Reports tests that cannot run on this machine. Rust has no way to skip a test at run time, so a skipped test passes,
//! and must never do so silently.

use std::{
    env,
    fs::OpenOptions,
    io::{Write, stderr},
    thread,
};

/// The tiers of `scripts/test`. Each includes the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    Quick,
    All,
    Release,
}

impl Tier {
    /// `None` outside `scripts/test`.
    fn current() -> Option<Self> {
        match env::var("NEXTEST_PROFILE").ok()?.as_str() {
            "quick" => Some(Self::Quick),
            "all" => Some(Self::All),
            "release" => Some(Self::Release),
            _ => None,
        }
    }
}

/// Reports that the current test is skipped, in its output and in the summary of `scripts/test`.
///
/// # Panics
/// In the tier that is `responsible` for running the test, and in the tiers that include it.
pub fn skip(responsible: Tier, reason: &str) {
    assert!(Tier::current() < Some(responsible), "this tier must run the test, but {reason}");
    let line = format!("skipped {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // The test runner would capture `eprintln!` and hide the message, because the test passes.
    stderr().write_all(line.as_bytes()).expect("stderr is writable");
    if let Some(path) = env::var_os("RAFTQ_TEST_SKIPPED_FILE") {
        let summary = OpenOptions::new().append(true).open(path);
        summary.and_then(|mut summary| summary.write_all(line.as_bytes())).expect("the summary is writable");
    }
}

/// Returns true, and reports the current test as skipped, unless it runs as root.
pub fn skip_unless_root() -> bool {
    let is_root = nix::unistd::geteuid().is_root();
    if !is_root {
        skip(Tier::Release, "it needs root");
    }
    !is_root
}

/// Returns true, and reports the current test as skipped, unless `scripts/test` runs it. `cargo test` cannot run a test
/// alone.
pub fn skip_outside_scripts() -> bool {
    let is_outside = Tier::current().is_none();
    if is_outside {
        skip(Tier::Release, "it needs the machine to itself: pass its name to scripts/test");
    }
    is_outside
}
