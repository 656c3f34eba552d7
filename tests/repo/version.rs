//! Checks the version number, which must increase after each release. Package managers order upgrades by version, and
//! `raftq cluster status` uses the version to show which nodes are upgraded.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use raftq_types::feature_level::FeatureLevel;
use regex::Regex;

use crate::source::root;

type Version = (u32, u32, u32);

fn parse(text: &str) -> Version {
    let parts: Vec<u32> = text.trim().split('.').map(|part| part.parse().expect("a number")).collect();
    let [major, minor, patch] = parts[..] else { panic!("{text} has not three parts") };
    (major, minor, patch)
}

/// Returns the version and the fixtures' directory of each release, oldest first.
fn releases() -> Vec<(Version, PathBuf)> {
    let entries = fs::read_dir(root().join("tests/fixtures/released")).expect("there are releases");
    let directories = entries.map(|entry| entry.expect("the entry is readable").path());
    let mut releases: Vec<_> = directories.map(|directory| (parse(&version_in(&directory)), directory)).collect();
    releases.sort();
    releases
}

/// Returns the directory with the fixtures of the latest release.
pub fn latest_release() -> PathBuf {
    releases().pop().expect("there are releases").1
}

pub fn version_in(release: &Path) -> String {
    fs::read_to_string(release.join("version")).expect("each release has a version").trim().to_owned()
}

#[test]
fn upgrade_page_lists_each_version_and_the_newest_level() {
    let page = fs::read_to_string(root().join("docs/operations/upgrades.md")).expect("the file exists");
    let released = releases().into_iter().map(|(_, directory)| format!("| {} | ", version_in(&directory)));
    let current = format!("| {} | {} |", env!("CARGO_PKG_VERSION"), FeatureLevel::NEWEST);

    for row in released.chain([current]) {
        assert!(page.contains(&row), "docs/operations/upgrades.md lacks `{row}`");
    }
}

/// The crates share types that are not stable, so Cargo must never combine two versions of them.
#[test]
fn internal_crates_require_exactly_this_version() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the file exists");
    let pattern = Regex::new(r#"(?m)^raftq-.*version = "([^"]*)""#).expect("a valid pattern");
    let required: BTreeSet<&str> = pattern.captures_iter(&manifest).map(|found| found.extract::<1>().1[0]).collect();
    assert_eq!(required, BTreeSet::from([concat!("=", env!("CARGO_PKG_VERSION"))]));
}

#[test]
fn version_is_newer_than_the_latest_release() {
    let released = version_in(&latest_release());
    assert!(parse(&released) < parse(env!("CARGO_PKG_VERSION")), "{released} is released: raise it in Cargo.toml");
}

#[test]
fn python_client_has_the_same_version() {
    let expected = concat!("version = \"", env!("CARGO_PKG_VERSION"), "\"");
    for file in ["pyproject.toml", "src/raftq/__init__.py"] {
        let text = fs::read_to_string(root().join("clients/python").join(file)).expect("the file exists");
        assert!(text.replace("__", "").lines().any(|line| line == expected), "{file} has another version");
    }
}

#[test]
fn helm_chart_has_the_same_version() {
    let chart = fs::read_to_string(root().join("packaging/helm/Chart.yaml")).expect("the file exists");
    for key in ["version", "appVersion"] {
        let expected = format!("{key}: {}", env!("CARGO_PKG_VERSION"));
        assert!(chart.lines().any(|line| line == expected), "Chart.yaml lacks `{expected}`");
    }
}

/// tests/system/chart runs the commands on this page, and builds the image only for the current version.
#[test]
fn kubernetes_page_uses_the_current_image_tag() {
    let page = fs::read_to_string(root().join("docs/operations/kubernetes.md")).expect("the file exists");
    let pattern = Regex::new(r"(?:image\.tag=|/raftq:)([\d.]+\d)").expect("a valid pattern");
    let tags: BTreeSet<&str> = pattern.captures_iter(&page).map(|found| found.extract::<1>().1[0]).collect();
    assert_eq!(tags, BTreeSet::from([env!("CARGO_PKG_VERSION")]), "update docs/operations/kubernetes.md");
}
