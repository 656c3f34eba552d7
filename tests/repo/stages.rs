//! Checks which stages `scripts/test` runs, skips and counts as failed.

use std::{fs, process::Command};

use tempfile::TempDir;

use crate::source::root;

/// A Git repository in which `scripts/lib/stages` runs.
struct Checkout(TempDir);

impl Checkout {
    fn new() -> Self {
        let checkout = Self(TempDir::new().expect("the directory is created"));
        checkout.bash("git init --quiet && echo /target >.gitignore && git add .gitignore");
        checkout
    }

    /// Runs `stages` in `tier`, and returns the result and the name of each stage.
    fn run(&self, tier: &str, stages: &str) -> String {
        self.bash(&format!(
            r#". "$1/common"; . "$1/stages"; begin_stages {tier} >/dev/null 2>&1; {stages}; cut -f 1,6 "$stages_dir"/*.result"#
        ))
    }

    fn bash(&self, script: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-euc", script, "bash"]).arg(root().join("scripts/lib"));
        let output =
            command.current_dir(self.0.path()).env("CARGO_TARGET_DIR", "target").output().expect("bash starts");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("the output is text").replace('\t', " ")
    }
}

#[test]
fn resume_on_same_tree_skips_only_passed_stages() {
    let checkout = Checkout::new();
    let stages = "stage a true; stage b false; stage c report_skipped why; stage d not_run why; build_stage e true";
    checkout.run("all", stages);

    let results = checkout.run("all", &format!("resume=yes; {stages}"));

    assert_eq!(results, "resumed a\nFAILED b\nincomplete c\nnot run d\npassed e\n");
}

#[test]
fn resume_after_change_runs_stage_again() {
    let checkout = Checkout::new();
    checkout.run("all", "stage a true");

    assert_eq!(checkout.run("release", "resume=yes; stage a true"), "passed a\n");
    fs::write(checkout.0.path().join("untracked"), "").expect("the file is written");
    assert_eq!(checkout.run("all", "resume=yes; stage a true"), "passed a\n");
}

#[test]
fn resume_after_edit_during_stage_runs_it_again() {
    let checkout = Checkout::new();
    checkout.run("all", "stage a touch edited; rm edited");

    assert_eq!(checkout.run("all", "resume=yes; stage a true"), "passed a\n");
}

#[test]
fn resume_after_failed_build_runs_later_stage_again() {
    let checkout = Checkout::new();
    checkout.run("all", "build_stage a false; stage b true");

    assert_eq!(checkout.run("all", "resume=yes; build_stage a true; stage b true"), "passed a\npassed b\n");
}

#[test]
fn run_without_resume_repeats_stage_and_forgets_its_pass() {
    let checkout = Checkout::new();
    checkout.run("all", "stage a true");

    assert_eq!(checkout.run("all", "stage a false"), "FAILED a\n");
    assert_eq!(checkout.run("all", "resume=yes; stage a true"), "passed a\n");
}

#[test]
fn stage_option_runs_only_that_stage_and_the_build() {
    let results = Checkout::new().run("all", "only_stage=c; build_stage a true; stage b true; stage c true");

    assert_eq!(results, "passed a\npassed c\n");
}

#[test]
fn release_tier_fails_skipped_check_but_not_stage_that_cannot_run() {
    let results = Checkout::new().run("release", "stage a report_skipped why; stage b not_run why");

    assert_eq!(results, "FAILED a\nnot run b\n");
}
