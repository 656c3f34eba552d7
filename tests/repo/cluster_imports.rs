//! Checks that the cluster tests share code only through their harness, so that each helper has one home and a test file
//! can be changed or deleted without breaking another.

use crate::source::sources;

const TESTS: &str = "tests/cluster";
const HARNESS: &str = "tests/cluster/harness/";

#[test]
fn cluster_tests_import_only_from_the_harness() {
    let mut problems = Vec::new();
    for file in sources(TESTS) {
        for (number, line) in (1..).zip(file.text.lines()) {
            if let Some(problem) = problem_in(&file.path, line) {
                problems.push(format!("{}:{number}: {problem}", file.path));
            }
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));
}

#[test]
fn each_way_of_sharing_outside_the_harness_is_reported() {
    let test_file = "tests/cluster/cli/hold.rs";
    for line in [
        "use super::batches::start;",
        "use self::child::start;",
        "use crate::{",
        "    crate::jobs::leases::start();",
        "pub fn start() {",
        "pub(super) fn start() {",
        "    Command::new(env!(\"CARGO_BIN_EXE_raftq\"))",
    ] {
        assert!(problem_in(test_file, line).is_some(), "{line}");
    }
    for line in ["use crate::harness::{Cluster, Session};", "use std::fs::{self, File};", "// See `super::batches`."] {
        assert_eq!(problem_in(test_file, line), None, "{line}");
    }
    assert!(problem_in("tests/cluster/harness/node.rs", "use crate::jobs::leases::start;").is_some());
}

/// Returns the rule that a line of the file at `path` violates, if any.
fn problem_in(path: &str, line: &str) -> Option<&'static str> {
    let line = line.trim_start();
    if line.starts_with("//") {
        return None;
    }
    if line.replace("crate::harness::", "").contains("crate::") {
        return Some("import only from `crate::harness`");
    }
    if path.starts_with(HARNESS) {
        return None;
    }

    if line.contains("Command::new(") && (line.contains("CARGO_BIN_EXE_") || line.contains("BINARY")) {
        return Some("run the CLI through `harness::Cli`");
    }
    if line.contains("super::") || line.contains("self::") {
        return Some("import only from `crate::harness`");
    }
    // Without this rule, a module could call its child's helpers by a relative path.
    if line.starts_with("pub ") || line.starts_with("pub(") {
        return Some("a test file exports nothing: move shared code to the harness");
    }
    None
}
