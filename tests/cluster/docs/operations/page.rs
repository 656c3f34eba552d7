//! Checks that the tests in this directory cover every command in docs/operations/.

use crate::harness::docs::operations::{PAGES, commands_below, read_page};

/// The sections whose commands are covered by other tests.
const ELSEWHERE: [(&str, &str); 18] = [
    ("Three machines from scratch", "tests/cluster/security/deployment.rs"),
    ("Add or replace machines", "tests/cluster/security/deployment.rs"),
    ("Connect applications", "tests/cluster/security/deployment.rs"),
    ("Running without TLS", "tests/cluster/security/insecure.rs"),
    ("Without the package", "tests/system/package/upgrade-scenario"),
    ("Catching up after a long outage", "tests/cluster/faults/catch_up.rs"),
    ("Create a backup", "tests/cluster/docs/readme/mod.rs"),
    ("Verify a backup", "tests/cluster/docs/operations/safety.rs"),
    ("Restore a single node", "tests/cluster/docs/readme/mod.rs"),
    ("Restore a deployed cluster", "tests/cluster/docs/operations/joined.rs"),
    ("Restore a multi-node cluster", "tests/cluster/admin/backup.rs"),
    ("Effects of a restore", "tests/cluster/admin/backup.rs"),
    ("Rolling upgrade", "tests/cluster/upgrade/rolling.rs"),
    ("Pin the feature level", "tests/cluster/upgrade/level_pin.rs"),
    ("Upgrade from 0.15.0 or earlier", "tests/cluster/upgrade/busy_clusters.rs"),
    ("Pin the level on Kubernetes", "tests/system/chart/scenario"),
    ("Unpin the level on Kubernetes", "tests/system/chart/scenario"),
    ("Downgrade", "tests/system/package/upgrade-scenario"),
];

const TESTS: [&str; 5] = [
    include_str!("changes.rs"),
    include_str!("emergencies.rs"),
    include_str!("every_day.rs"),
    include_str!("joined.rs"),
    include_str!("safety.rs"),
];

/// Fails if a section with commands has no test.
#[test]
fn every_documented_command_has_a_test() {
    let tests = TESTS.concat();
    let pages = PAGES.map(read_page).concat();
    let headings = pages.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let unplayed: Vec<&str> = headings
        .filter(|heading| !commands_below(heading).is_empty())
        .filter(|heading| ELSEWHERE.iter().all(|(other, _)| other != heading))
        .filter(|heading| !tests.contains(&format!("commands(\"{heading}\")")))
        .collect();
    assert!(unplayed.is_empty(), "no test types what these parts say: {unplayed:?}");
}
