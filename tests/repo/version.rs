//! Checks the version number, which must increase after each release. Package managers order upgrades by version, and
//! `raftq cluster status` uses the version to show which nodes are upgraded.

use std::collections::BTreeSet;
use std::fs;

use raftq_api::Release;
use raftq_types::feature_level::FeatureLevel;
use regex::Regex;

use crate::source::root;

type Version = (u32, u32, u32);

fn parse(text: &str) -> Version {
    let parts: Vec<u32> = text.trim().split('.').map(|part| part.parse().expect("a number")).collect();
    let [major, minor, patch] = parts[..] else { panic!("{text} has not three parts") };
    (major, minor, patch)
}

/// Returns the release that added the newest feature level of a version.
pub fn release_of(version: &str) -> Release {
    let mut releases = (1..=FeatureLevel::NEWEST.0).map(Release);
    releases.rfind(|release| parse(&release.to_string()) <= parse(version)).expect("no version precedes level 1")
}

#[test]
fn first_versions_increase_with_the_level() {
    for release in (1..=FeatureLevel::NEWEST.0).map(Release) {
        assert_eq!(release_of(&release.to_string()), release, "a later level needs a later version");
    }
}

#[test]
fn version_supports_the_newest_level() {
    assert_eq!(release_of(env!("CARGO_PKG_VERSION")), Release(FeatureLevel::NEWEST.0), "raise it in Cargo.toml");
}

#[test]
fn upgrade_page_lists_the_level_of_each_version() {
    let page = fs::read_to_string(root().join("docs/operations/upgrades.md")).expect("the file exists");
    let releases = fs::read_dir(root().join("tests/fixtures/released")).expect("there are releases");
    let files = releases.map(|release| release.unwrap().path().join("version"));
    let versions = files.map(|file| fs::read_to_string(file).expect("each release has a number"));

    for version in versions.chain([env!("CARGO_PKG_VERSION").to_owned()]) {
        let row = format!("| {} | {} |", version.trim(), release_of(&version).0);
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
fn version_is_newer_than_each_release() {
    let today = parse(env!("CARGO_PKG_VERSION"));
    for release in fs::read_dir(root().join("tests/fixtures/released")).expect("there are releases") {
        let file = release.unwrap().path().join("version");
        let released = parse(&fs::read_to_string(&file).expect("each release has a number"));
        assert!(released < today, "{} is not older than {today:?}: raise it in Cargo.toml", file.display());
    }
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
