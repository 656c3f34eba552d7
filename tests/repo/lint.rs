//! Source rules that Cargo and Clippy cannot enforce: which module may use a library, determinism of the state machine, and
//! file size.
//!
//! The checks are plain text searches on purpose. They are easy to bypass, but their failures are easy to understand.

use raftq_types::feature_level::FeatureLevel;

use crate::source::{Source, read, root, sources};

const FILE_LINES_MAX: usize = 600;

/// Identifiers that only a part of a crate may use, with the paths of that part. The manifests restrict libraries to crates.
const OWNERS: &[(&str, &[&str])] = &[
    ("rocksdb", &["src/raft/src/storage/", "src/raft/build.rs"]),
    ("bincode", &["src/types/src/codec/"]),
    ("axum", &["src/server/src/http/"]),
    ("rustls", &["src/common/src/tls/"]),
    ("tokio_rustls", &["src/common/src/tls/"]),
    ("rcgen", &["src/common/src/tls/"]),
    ("x509_parser", &["src/common/src/tls/"]),
    ("croner", &["src/calendar/"]),
    ("jiff", &["src/calendar/", "src/cli/"]),
    ("hyper", HYPER_OWNERS),
    ("hyper_util", HYPER_OWNERS),
    ("SystemTime", &["src/common/src/clock/", "src/client/"]),
    ("place_taken_by", SUCCESSOR_OWNERS),
    ("superseded_by", SUCCESSOR_OWNERS),
    ("Standing", SUCCESSOR_OWNERS),
    ("keys::LatestContinuation", SUCCESSOR_OWNERS),
    ("replaced_by", &["src/types/", "src/core/", "src/api/src/messages/"]),
];
/// Other code asks the questions in `src/types/src/job/successors.rs` and `src/core/src/query/successors.rs`.
const SUCCESSOR_OWNERS: &[&str] = &["src/types/", "src/core/"];
const HYPER_OWNERS: &[&str] =
    &["src/server/src/http/", "src/client/", "src/common/src/net/", "src/common/src/tls/", "src/cli/src/loadgen/"];

/// Sources of nondeterminism: time, randomness, hash order, floats and I/O.
const NONDETERMINISTIC: &[&str] =
    &["Instant", "SystemTime", "rand", "HashMap", "HashSet", "f32", "f64", "tokio", "async", "fs", "net", "thread"];

#[test]
fn each_library_has_one_owner() {
    for path in OWNERS.iter().flat_map(|(_, paths)| *paths) {
        assert!(root().join(path).exists(), "cannot find {path}: update OWNERS");
    }
    check(&sources("src"), |file| {
        let code = file.production();
        let foreign = OWNERS.iter().filter(|(_, paths)| !paths.iter().any(|path| file.path.starts_with(path)));
        foreign
            .filter(|(word, _)| has_word(&code, word))
            .map(|(word, paths)| format!("only {paths:?} may use {word}"))
            .collect()
    });
}

#[test]
fn the_core_is_pure() {
    check(&["src/core/src", "src/types/src"].map(sources).concat(), |file| {
        let code = file.production();
        let used = NONDETERMINISTIC.iter().filter(|word| has_word(&code, word));
        used.map(|word| format!("the state machine must not use {word}")).collect()
    });
}

/// A node serves only levels at which these rules are all active, so any other reader has a dead branch.
#[test]
fn only_the_state_machine_reads_old_rules() {
    let table = read("src/types/src/feature_level.rs");
    let first_open_level = format!("    {} => {{", FeatureLevel::OLDEST_SERVED.0 + 1);
    let (old_levels, _) = table.split_once(&first_open_level).expect("the table has the open level");
    let names = old_levels.lines().filter_map(|line| line.trim().strip_suffix(','));
    let rules: Vec<&str> = names.filter(|name| name.chars().all(is_word)).collect();
    assert!(rules.contains(&"entry_budget"), "cannot find the rules in the table: {rules:?}");

    let mut files = all_sources();
    files.retain(|file| !["src/core/", "src/types/", "tests/model/"].iter().any(|path| file.path.starts_with(path)));
    check(&files, |file| {
        // rustfmt can put a field on a line of its own.
        let code = file.text.lines().map(str::trim).collect::<Vec<_>>().join(" ").replace(" .", ".");
        let is_read =
            |rule: &&&str| ["rules.", "rules()."].iter().any(|owner| has_word(&code, &format!("{owner}{rule}")));
        rules.iter().filter(is_read).map(|rule| format!("only the state machine may read the rule {rule}")).collect()
    });
}

/// `waiters` and `views` serve every protocol, so both must be independent of HTTP.
#[test]
fn views_and_waiters_do_not_use_the_http_module() {
    check(&["src/server/src/views", "src/server/src/waiters"].map(sources).concat(), |file| {
        Vec::from_iter(file.production().contains("http::").then(|| "uses the http module".to_owned()))
    });
}

#[test]
fn no_file_is_too_long() {
    check(&all_sources(), |file| {
        let lines = file.text.lines().count();
        Vec::from_iter((lines > FILE_LINES_MAX).then(|| format!("{lines} lines; split the file by responsibility")))
    });
}

#[test]
fn sources_contain_no_unfinished_work_markers() {
    // The markers are split so that this file does not match.
    let markers = [["TO", "DO"], ["FIX", "ME"], ["XX", "X"], ["todo", "!("], ["unimplemented", "!("], ["dbg", "!("]];
    check(&all_sources(), |file| {
        let found = markers.iter().map(|parts| parts.concat()).filter(|marker| file.text.contains(marker.as_str()));
        found.map(|marker| format!("contains {marker}")).collect()
    });
}

/// nextest ignores a pattern that matches nothing, so a rename could silently move a test to another tier.
#[test]
fn nextest_filters_name_existing_tests_and_modules() {
    let config = read(".config/nextest.toml");
    let files = all_sources();

    let patterns = config.split("test(/").skip(1).filter_map(|rest| Some(rest.split_once("/)")?.0));
    let names: Vec<&str> = patterns
        .flat_map(|pattern| pattern.split(|character| !is_word(character)))
        .filter(|name| !name.is_empty())
        .collect();
    assert!(!names.is_empty(), "cannot find patterns in .config/nextest.toml");

    let is_defined = |name: &str| {
        let definitions = [format!("fn {name}("), format!("mod {name};")];
        files.iter().any(|file| definitions.iter().any(|definition| file.text.contains(definition)))
    };
    let missing: Vec<&str> = names.into_iter().filter(|name| !is_defined(name)).collect();
    assert!(missing.is_empty(), ".config/nextest.toml names tests or modules that do not exist: {missing:?}");
}

fn all_sources() -> Vec<Source> {
    ["src", "tests", "benches"].map(sources).concat()
}

/// Fails with the problems of all files, so that one run reports everything.
fn check(files: &[Source], problems: impl Fn(&Source) -> Vec<String>) {
    let mut found = Vec::new();
    for file in files {
        found.extend(problems(file).into_iter().map(|problem| format!("{}: {problem}", file.path)));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

fn has_word(text: &str, word: &str) -> bool {
    text.match_indices(word).any(|(at, found)| {
        let before = text[..at].chars().next_back();
        let after = text[at + found.len()..].chars().next();
        !before.is_some_and(is_word) && !after.is_some_and(is_word)
    })
}

fn is_word(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}
