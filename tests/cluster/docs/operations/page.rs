//! Extracts the commands from the procedures in docs/operations/.

use std::{fs, path::Path};

use crate::docs::readme::blocks;

const PAGES: [&str; 7] = [
    "docs/operations/automatic-backups.md",
    "docs/operations/deployment.md",
    "docs/operations/maintenance.md",
    "docs/operations/membership.md",
    "docs/operations/monitoring.md",
    "docs/operations/runbooks.md",
    "docs/operations/upgrades.md",
];

/// The prefixes that distinguish inline commands from other code spans.
const PROGRAMS: [&str; 3] = ["raftq ", "sudo ", "systemctl "];

/// The sections whose commands are covered by other tests.
const ELSEWHERE: [(&str, &str); 7] = [
    ("Three machines from scratch", "tests/system/package/upgrade-scenario"),
    ("Running without TLS", "tests/cluster/security/insecure.rs"),
    ("Without the package", "tests/system/package/upgrade-scenario"),
    ("Catching up after a long outage", "tests/cluster/faults/catch_up.rs"),
    ("Upgrades", "tests/cluster/upgrade/rolling.rs"),
    ("Pin the feature level", "tests/cluster/upgrade/level_pin.rs"),
    ("Downgrade", "tests/system/package/upgrade-scenario"),
];

const TESTS: [&str; 4] = [
    include_str!("changes.rs"),
    include_str!("emergencies.rs"),
    include_str!("every_day.rs"),
    include_str!("safety.rs"),
];

/// Returns the commands between `heading` and the next heading, in order. Panics unless there are exactly `N`.
pub fn commands<const N: usize>(heading: &str) -> [String; N] {
    let found = typed_below(heading);
    found.try_into().unwrap_or_else(|found: Vec<String>| {
        panic!("`{heading}`: the test plays {N} commands, and the page has these: {found:#?}")
    })
}

fn typed_below(heading: &str) -> Vec<String> {
    let line = format!("# {heading}\n");
    let pages: Vec<&str> = PAGES.into_iter().filter(|path| text(path).contains(&line)).collect();
    let [path] = pages[..] else { panic!("expected one page with the heading `{heading}`, found {pages:?}") };
    let page = text(path);
    let (_, below) = page.split_once(&line).expect("the page has the heading");
    let part = below.split_once("\n#").map_or(below, |(part, _)| part);
    let mut blocks = blocks(path, &line).into_iter();
    let mut found = Vec::new();
    // Every second piece is a code block.
    for (place, block) in part.split("```").enumerate() {
        if place % 2 == 0 {
            found.extend(in_text(block));
        } else if block.starts_with("console\n") {
            found.extend(blocks.next().into_iter().flatten().map(|example| example.command));
        }
    }
    found
}

fn in_text(text: &str) -> impl Iterator<Item = String> {
    let quoted = text.split('`').skip(1).step_by(2);
    quoted.filter(|words| PROGRAMS.iter().any(|program| words.starts_with(program))).map(str::to_owned)
}

fn text(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect("the page is there")
}

/// Fails if a section with commands has no test.
#[test]
fn every_documented_command_has_a_test() {
    let tests = TESTS.concat();
    let pages = PAGES.map(text).concat();
    let headings = pages.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let unplayed: Vec<&str> = headings
        .filter(|heading| !typed_below(heading).is_empty())
        .filter(|heading| ELSEWHERE.iter().all(|(other, _)| other != heading))
        .filter(|heading| !tests.contains(&format!("commands(\"{heading}\")")))
        .collect();
    assert!(unplayed.is_empty(), "no test types what these parts say: {unplayed:?}");
}
