//! Compares the tables in `docs/` with the code: error codes, failure reasons, limits, metrics and configuration keys.

use std::{collections::BTreeSet, fmt::Debug, fs};

use raftq_server::config::{Config, Overrides};
use raftq_types::{
    job::{DEPENDENCY, LEASE_MS_MAX, LEASE_MS_MIN, PRECEDING_OP, RESOURCES_IMPOSSIBLE},
    limits,
};
use raftq_worker::FailureReason;

use crate::source::{read, sources};

#[test]
fn documented_error_codes_match_the_api() {
    let listed = table("docs/reference/errors.md", "Errors").into_iter().map(|row| (row[0].clone(), row[1].clone()));
    let known = raftq_api::CODES.map(|(code, status)| (code.to_owned(), status.to_string()));
    compare("docs/reference/errors.md, Errors", known, listed);
}

#[test]
fn documented_failure_reasons_match_the_code() {
    let rows = table("docs/reference/worker-protocol.md", "Reasons");
    let of_queue = [DEPENDENCY, PRECEDING_OP, RESOURCES_IMPOSSIBLE].map(str::to_owned);
    let known = FailureReason::all().map(|reason| reason.to_string()).chain(of_queue);
    let listed = rows.iter().map(|row| row[0].clone()).filter(|reason| reason != "any other");

    compare("docs/reference/worker-protocol.md, Reasons", known, listed);

    for reason in FailureReason::all() {
        let row = rows.iter().find(|row| row[0] == reason.as_str()).unwrap();
        let says_no = row[2].starts_with("no retry") || row[2].starts_with("as `release`");
        assert_eq!(says_no, !reason.is_retryable(), "{row:?}");
    }
}

/// The generated `docs/reference/limits.md` covers the state machine's other limits.
#[test]
fn documented_limits_match_the_code() {
    let rows = table("docs/reference/http-api.md", "Limits");
    for (name, limit) in [
        ("jobs of a submission", limits::JOBS_PER_REQUEST_MAX as u64),
        ("jobs of a claim", u64::from(limits::CLAIM_MAX)),
        ("`wait_ms`", raftq_api::WAIT_MS_MAX),
        ("`lease_ms`", LEASE_MS_MAX),
        ("`lease_ms`, at least", LEASE_MS_MIN),
    ] {
        let is_it = |row: &Vec<String>| row[0].replace('`', "").starts_with(&name.replace('`', ""));
        let is_listed = rows.iter().any(|row| is_it(row) && number(&row[1]) == limit);
        assert!(is_listed, "docs/reference/http-api.md, Limits: no row `{name}` says {limit}");
    }
}

#[test]
fn documented_metrics_match_the_code() {
    let known = ["text.family(", "text.single("].into_iter().flat_map(|call| strings_after("src", call));
    let known = known.map(|texts| (texts[0].clone(), texts[1].clone()));
    let listed = table("docs/reference/metrics.md", "Metrics").into_iter().filter(|row| row.len() == 4);
    compare("docs/reference/metrics.md, Metrics", known, listed.map(|row| (row[0].clone(), row[1].clone())));
}

/// Every alert must link to a runbook section.
#[test]
fn alerts_link_to_existing_sections() {
    let alerts = read("docs/monitoring/alerts.yml");
    let named = alerts.lines().filter_map(|line| line.trim().strip_prefix("help: \"")?.strip_suffix('"'));
    let named: Vec<_> = named.filter_map(|name| name.split_once('#')).collect();

    assert_eq!(named.len(), alerts.matches("- alert:").count());

    for (page, part) in named {
        let text = read(&format!("docs/{page}"));
        let headings = text.lines().filter(|line| line.starts_with('#'));
        let mut headings = headings.map(|line| line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-"));
        assert!(headings.any(|heading| heading == part), "docs/{page} has no part {part}");
    }
}

/// Every alert needs a rule test in which it fires. Other tests in that file verify that healthy clusters raise no alert.
#[test]
fn each_alert_has_a_rule_test() {
    let alerts = read("docs/monitoring/alerts.yml");
    let played = read("docs/monitoring/alerts-test.yml");
    let names = alerts.lines().filter_map(|line| line.trim().strip_prefix("- alert: "));
    let unplayed: Vec<_> = names.filter(|name| !played.contains(&format!("alertname=\"{name}\""))).collect();
    assert!(unplayed.is_empty(), "{unplayed:?}");
}

#[test]
fn documented_configuration_keys_match_the_parser() {
    let rows = table("docs/reference/configuration.md", "Keys");
    let sections = ["member", "pool", "raft", "log", "tls", "commands", "output"];
    let inner = sections.iter().flat_map(|section| {
        let header = if *section == "member" { "[[member]]".to_owned() } else { format!("[{section}]") };
        keys_of(&header).into_iter().map(move |key| format!("{section}.{key}"))
    });
    let outer = keys_of("").into_iter().filter(|key| !sections.contains(&key.as_str()));
    compare("docs/reference/configuration.md, Keys", outer.chain(inner), rows.iter().map(|row| row[0].clone()));

    let all = table("docs/reference/configuration.md", "Keys")
        .into_iter()
        .chain(table("docs/reference/configuration.md", "Startup options"));
    let words = all.flatten().filter(|cell| cell.starts_with("RAFTQ_") || cell.starts_with("--"));
    let (flags, variables): (Vec<_>, Vec<_>) = words.partition(|word| word.starts_with("--"));
    let known = Overrides::variables().into_iter().map(|name| format!("RAFTQ_{}", name.to_uppercase()));
    let known =
        known.chain(strings_after("src/cli/src/commands/node.rs", "env =").into_iter().map(|texts| texts[0].clone()));
    compare("docs/reference/configuration.md: variables", known, variables);
    let arguments = read("src/cli/src/commands/node.rs");
    let arguments = arguments.lines().filter_map(|line| {
        let (name, kind) = line.strip_prefix("    ")?.strip_suffix(',')?.split_once(": ")?;
        let is_one = ["Option<", "bool", "PathBuf"].iter().any(|known| kind.starts_with(known));
        is_one.then(|| format!("--{}", name.replace('_', "-")))
    });
    compare("docs/reference/configuration.md: flags", arguments, flags);
}

#[test]
fn documented_timers_match_the_profiles() {
    for row in table("docs/reference/configuration.md", "Timers") {
        let text = format!("id = 1\ndata_dir = \"d\"\napi = \"a:1\"\npeer = \"a:2\"\n[raft]\nprofile = \"{}\"", row[0]);
        let config = load(&text).unwrap();
        let timing = config.timing;
        let known = [timing.heartbeat_ms, timing.election_min_ms, timing.election_max_ms, config.pool.timeout_ms];
        assert_eq!(known.map(Some), [1, 2, 3, 4].map(|at| row.get(at).map(|cell| number(cell))), "{row:?}");
        assert_eq!(config.pool.size, 0, "and says so");
    }
}

#[test]
fn tests_named_in_guarantees_exist() {
    let files = [sources("tests"), sources("src")].concat();
    let names = read("docs/internals/guarantee-tests.md");
    let names =
        names.lines().filter(|line| line.starts_with("| P")).flat_map(|line| line.split('`').skip(1).step_by(2));
    let names: BTreeSet<&str> = names.filter(|name| name.matches('_').count() > 2).collect();

    assert!(names.len() > 12, "{names:?}");

    let is_there = |name: &str| files.iter().any(|file| file.text.contains(&format!("fn {name}(")));
    let missing: Vec<_> = names.into_iter().filter(|name| !is_there(name)).collect();
    assert!(missing.is_empty(), "docs/internals/guarantee-tests.md names tests that are not there: {missing:?}");
}

#[track_caller]
fn compare<T: Ord + Debug>(page: &str, known: impl IntoIterator<Item = T>, listed: impl IntoIterator<Item = T>) {
    let (known, listed): (BTreeSet<T>, BTreeSet<T>) = (known.into_iter().collect(), listed.into_iter().collect());
    let missing: Vec<_> = known.difference(&listed).collect();
    let surplus: Vec<_> = listed.difference(&known).collect();
    assert!(
        missing.is_empty() && surplus.is_empty(),
        "{page}: undocumented: {missing:#?}; documented but unknown: {surplus:#?}"
    );
}

/// Returns the rows of all tables between `heading` and the next heading, without header rows. Backticks are removed from
/// cells that contain only code.
fn table(page: &str, heading: &str) -> Vec<Vec<String>> {
    let text = read(page);
    let is_heading = |line: &&str| line.starts_with('#') && line.trim_start_matches('#').trim() == heading;
    let lines: Vec<&str> = text.lines().skip_while(|line| !is_heading(line)).collect();
    let end = lines.iter().skip(1).position(|line| line.starts_with('#')).map_or(lines.len(), |at| at + 1);

    let is_rule = |at: usize| lines.get(at).is_some_and(|line| line.starts_with("|---"));
    let rows = (0..end).filter(|at| lines[*at].starts_with('|') && !is_rule(*at) && !is_rule(at + 1));
    let rows: Vec<Vec<String>> = rows.map(|at| lines[at].trim_matches('|').split('|').map(cell).collect()).collect();

    assert!(!rows.is_empty(), "{page} has no table below `{heading}`");
    rows
}

fn cell(text: &str) -> String {
    let text = text.trim();
    let code = text.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')).filter(|code| !code.contains('`'));
    code.unwrap_or(text).to_owned()
}

/// Parses numbers such as `10,000`, `256 KiB` and `86,400,000 (24 h)`.
fn number(cell: &str) -> u64 {
    let digits: String =
        cell.chars().take_while(|char| char.is_ascii_digit() || *char == ',').filter(char::is_ascii_digit).collect();
    let unit = match cell.rsplit(' ').next() {
        Some("KiB") => 1 << 10,
        Some("MiB") => 1 << 20,
        _ => 1,
    };
    digits.parse::<u64>().map_or(0, |number| number * unit)
}

/// Returns the valid keys of a configuration section, as listed in the error for an unknown key.
fn keys_of(header: &str) -> Vec<String> {
    let refused = load(&format!("{header}\nnothing = 1\n")).expect_err("no such key");
    let (_, expected) = refused.split_once("expected").unwrap_or_else(|| panic!("{refused}"));
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

fn load(text: &str) -> Result<Config, String> {
    let directory = tempfile::tempdir().expect("a directory");
    let path = directory.path().join("node.toml");
    fs::write(&path, text).expect("the file is writable");
    Config::load(&path, Overrides::default()).map_err(|error| error.to_string())
}

/// Returns the first two string literals after each occurrence of `marker` at or below `path`.
fn strings_after(path: &str, marker: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for file in sources(path) {
        let code = file.production();
        let behind = code.split(marker).skip(1).filter(|rest| rest.trim_start().starts_with('"'));
        found.extend(behind.map(|rest| rest.split('"').skip(1).step_by(2).take(2).map(str::to_owned).collect()));
    }
    assert!(!found.is_empty(), "cannot find `{marker}` followed by a string in {path}: update the search");
    found
}
