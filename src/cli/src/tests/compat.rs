//! Tests that command lines written for the latest release still work.
//!
//! `tests/fixtures/released/*/cli.txt` has a line for each command and flag, with facts such as the accepted values and the
//! default. Each fact must still hold, and no flag can have become `required`. The facts are followed by example
//! commands from that release's documentation, in shell syntax. To print the facts of the current version, run
//! `cargo test --lib print_cli_surface -- --ignored --nocapture`.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs,
};

use clap::{Arg, ArgAction, Command, CommandFactory};

use crate::{Cli, parse_words};

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/released/71a590e/cli.txt");
/// The deliberate breaks: parts of the messages that the comparison would report. Each has an upgrade step in CHANGELOG.md.
const BREAKS: &[&str] = &[];
const REQUIRED: &str = "required";

/// Maps `raftq list --limit` to the facts about that flag, and `raftq list` to the facts about positional arguments.
type CliSurface = BTreeMap<String, BTreeSet<String>>;

fn read_released() -> String {
    fs::read_to_string(RELEASED).expect("the latest release has a cli.txt")
}

fn cli_surface() -> CliSurface {
    let mut tree = Cli::command();
    tree.build();
    let mut facts = CliSurface::new();
    describe("raftq", &tree, &mut facts);
    facts
}

fn describe(path: &str, command: &Command, facts: &mut CliSurface) {
    let (flags, words): (Vec<&Arg>, Vec<&Arg>) =
        command.get_arguments().partition(|argument| !argument.is_positional());
    facts.insert(path.to_owned(), words.into_iter().flat_map(describe_argument).collect());
    // Flags that every command has are listed at the root only.
    let is_own = |flag: &&Arg| path == "raftq" || !flag.is_global_set();
    for flag in flags.into_iter().filter(is_own).filter(|flag| flag.get_long() != Some("help")) {
        let name = flag.get_long().expect("each flag has a long name");
        for name in flag.get_all_aliases().unwrap_or_default().into_iter().chain([name]) {
            facts.insert(format!("{path} --{name}"), describe_argument(flag).collect());
        }
    }
    for below in command.get_subcommands().filter(|below| below.get_name() != "help") {
        for name in below.get_all_aliases().chain([below.get_name()]) {
            describe(&format!("{path} {name}"), below, facts);
        }
    }
}

fn describe_argument(argument: &Arg) -> impl Iterator<Item = String> {
    let mut facts = Vec::new();
    facts.extend(argument.get_short().map(|short| format!("-{short}")));
    let range = argument.get_num_args().expect("the tree is built");
    facts.extend((0..=2).filter(|count| (range.min_values()..=range.max_values()).contains(count)).map(describe_arity));
    if matches!(argument.get_action(), ArgAction::Append) {
        facts.push("repeated".to_owned());
    }
    facts.extend(argument.get_value_delimiter().map(|delimiter| format!("split at {delimiter}")));
    let written = |value: &std::ffi::OsStr| value.to_string_lossy().into_owned();
    facts.extend(argument.get_default_values().iter().map(|value| format!("default {}", written(value))));
    facts.extend(argument.get_env().map(|name| format!("variable {}", written(name))));
    for value in argument.get_possible_values() {
        facts.extend(value.get_name_and_aliases().map(|name| format!("value {name}")));
    }
    if argument.is_required_set() {
        facts.push(REQUIRED.to_owned());
    }
    facts.into_iter()
}

fn describe_arity(count: usize) -> String {
    format!("takes {}", ["nothing", "one", "several"][count])
}

#[test]
#[ignore = "prints what belongs into the file of a new release"]
fn print_cli_surface() {
    for (name, facts) in cli_surface() {
        println!("{name}: {}", facts.into_iter().collect::<Vec<_>>().join("; "));
    }
}

#[test]
fn released_flags_keep_their_meaning() {
    let current = cli_surface();
    let mut broken = Vec::new();
    for line in read_released().lines().filter(|line| !line.starts_with('$')) {
        let (name, released) = line.split_once(':').expect("a name and its facts");
        let released: BTreeSet<String> =
            released.trim().split("; ").filter(|fact| !fact.is_empty()).map(str::to_owned).collect();
        let Some(facts) = current.get(name) else {
            broken.push(format!("{name} is gone"));
            continue;
        };

        broken.extend(
            released
                .difference(facts)
                .filter(|fact| *fact != REQUIRED)
                .map(|fact| format!("{name}: no longer `{fact}`")),
        );
        if facts.contains(REQUIRED) && !released.contains(REQUIRED) {
            broken.push(format!("{name} has become required"));
        }
    }

    for expected in BREAKS {
        assert!(broken.iter().any(|found| found.contains(expected)), "`{expected}` is no break");
    }
    broken.retain(|found| !BREAKS.iter().any(|expected| found.contains(expected)));
    assert!(broken.is_empty(), "a released command line means something else:\n{}", broken.join("\n"));
}

#[test]
fn parse_released_command_lines_succeeds() {
    let released = read_released();
    let lines: Vec<&str> =
        released.lines().filter_map(|line| line.strip_prefix("$ ")).filter(|line| line.starts_with("raftq ")).collect();
    assert!(!lines.is_empty(), "a release has command lines");
    for line in lines {
        let words: Vec<OsString> = super::words(line).into_iter().map(OsString::from).collect();
        parse_words(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

/// In `raftq submit ./report --human`, a flag that the last release lacked belongs to the job's command.
#[test]
fn parse_new_flag_after_job_command_leaves_it_to_the_command() {
    let released = read_released();
    for name in cli_surface().keys().filter(|name| !released.contains(&format!("{name}:"))) {
        let Some(flag) = name.strip_prefix("raftq submit --").or_else(|| name.strip_prefix("raftq --")) else {
            continue;
        };
        let words = ["raftq", "submit", "./report", &format!("--{flag}")].map(OsString::from);
        assert!(parse_words(&words).is_ok(), "add {flag} to NEWER_FLAGS");
    }
}
