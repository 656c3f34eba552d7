//! Smoke tests for the benchmark scripts.

use std::{
    fs::{self, File},
    os::unix::process::CommandExt,
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::{Pid, geteuid},
};

use crate::harness::{BINARY, Tier, skip, within};

/// One round takes about ten seconds.
const ROUND: Duration = Duration::from_secs(90);
/// How long the script may take to remove its network.
const CLEAN_UP: Duration = Duration::from_secs(15);

/// The test needs root and network namespaces, and cannot run concurrently with another drill.
#[test]
fn partition_drill_measures_outage_and_removes_namespaces() {
    if let Some(reason) = no_drill_because() {
        return skip(Tier::Release, reason);
    }

    let directory = tempfile::tempdir().expect("a directory can be made");
    let status = end_of(start_cut_drill(directory.path()));
    let printed = fs::read_to_string(directory.path().join("said")).unwrap();

    assert!(status.is_some_and(|status| status.success()), "{status:?}: {printed}");
    let value_after = |name: &str| Some(printed.lines().find_map(|line| line.strip_prefix(name))?.trim().to_owned());
    for fault in ["missing", "granted twice", "broken promises"] {
        assert_eq!(value_after(fault).as_deref(), Some("0"), "{fault}: {printed}");
    }
    let gap = value_after("longest gap ms").and_then(|gap| gap.parse::<u64>().ok());
    assert!(gap.is_some_and(|gap| gap > 0), "a cut is felt: {printed}");
    assert!(!namespaces().contains("raftq-cut"), "{}", namespaces());
}

fn no_drill_because() -> Option<&'static str> {
    let ip = |arguments: &[&str]| Command::new("ip").args(arguments).output().is_ok_and(|ended| ended.status.success());
    if !geteuid().is_root() {
        return Some("network namespaces need root");
    }
    if namespaces().contains("raftq-cut") {
        return Some("another drill runs");
    }
    let probe = format!("raftq-probe-{}", std::process::id());
    let can = ip(&["netns", "add", &probe]) && ip(&["netns", "del", &probe]);
    (!can).then_some("no network namespace may be made here")
}

fn namespaces() -> String {
    let listed = Command::new("ip").args(["netns", "list"]).output();
    listed.map_or_default(|listed| String::from_utf8_lossy(&listed.stdout).into_owned())
}

/// Starts the script in its own process group, so that all of its processes can be killed together.
fn start_cut_drill(directory: &Path) -> Child {
    let printed = File::create(directory.join("said")).expect("a file can be made");
    Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/drills/network-partition"))
        .arg("1")
        .env("RAFTQ_BIN", BINARY)
        .env("TMPDIR", directory)
        .env_remove("RAFTQ_SERVER")
        .stdin(Stdio::null())
        .stdout(printed.try_clone().expect("a descriptor can be duplicated"))
        .stderr(printed)
        .process_group(0)
        .spawn()
        .expect("the script can be started")
}

/// Waits for the script. After a timeout, sends SIGTERM so that the script can clean up, and then SIGKILL.
fn end_of(mut drill: Child) -> Option<ExitStatus> {
    let group = Pid::from_raw(drill.id() as i32);
    let mut ended = |limit| within(limit, || drill.try_wait().expect("a child can be waited for"));
    let status = ended(ROUND);
    for signal in [Signal::SIGTERM, Signal::SIGKILL] {
        // After a clean exit, the process group no longer exists.
        let _ = killpg(group, signal);
        if status.is_some() || ended(CLEAN_UP).is_some() {
            break;
        }
    }
    status
}
