//! Tests of the whole command tree.

mod compat;
mod help;
mod manual;
mod migration_guide;
mod vocabulary;

use clap::CommandFactory;

use super::*;

pub(super) fn list_args(line: &str) -> list::ListArgs {
    match Cli::try_parse_from(line.split(' ')).expect(line).command {
        Command::List(args) => args,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn command_tree_is_consistent() {
    Cli::command().debug_assert();
}

#[test]
fn parse_errors_are_one_sentence() {
    for (line, sentence) in [
        ("raftq wait", "the following required arguments were not provided: <ID>..."),
        ("raftq frobnicate", "unrecognized subcommand 'frobnicate'"),
        (
            "raftq list --timeout soon",
            "invalid value 'soon' for '--timeout <TIME>': invalid duration 'soon': expected a value such as 1h, 90m or 3600",
        ),
    ] {
        let error = Cli::try_parse_from(line.split(' ')).expect_err(line);
        assert_eq!(usage_error_summary(&error.to_string()), sentence);
    }
}

#[test]
fn parse_shared_argument_that_does_not_apply_names_alternative() {
    for (line, advice) in [("raftq results 17", "`raftq result ID`"), ("raftq edit 17 --depends 16", "a new job")] {
        let error = Cli::try_parse_from(line.split(' ')).expect_err(line);
        assert!(error.to_string().contains(advice), "{line}: {error}");
    }
}

/// Splits a line as a shell does, with single quotes.
pub(super) fn words(line: &str) -> Vec<String> {
    let quoted = line.split('\'').enumerate().map(|(index, part)| (index % 2 == 1, part));
    let mut words = Vec::new();
    for (is_quoted, part) in quoted {
        if is_quoted {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(str::to_owned));
        }
    }
    words
}

#[test]
fn foreign_aliases_parse() {
    for (line, command) in [
        ("raftq ps", "List"),
        ("raftq logs 17", "Logs"),
        ("raftq logs -f 17", "Logs"),
        ("raftq tail -f 17", "Tail"),
        ("raftq kill 17", "Kill"),
        ("raftq retry 17", "Retry"),
        ("raftq rm 17", "Delete"),
        ("raftq info 17", "Show"),
        ("raftq run -- date", "Run"),
        ("raftq add -- date", "Submit"),
    ] {
        let cli = Cli::try_parse_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        assert!(format!("{:?}", cli.command).starts_with(command), "{line}: {:?}", cli.command);
    }
}

#[test]
fn unknown_arguments_are_usage_errors() {
    for line in [
        "raftq frobnicate",
        "raftq list --timeout 0",
        "raftq limit show ",
        "raftq schedule show ",
        "raftq worker evict ",
        "raftq edit 1 --set =5",
        "raftq list --timeout 0.4ms",
        "raftq list --frobnicate",
        "raftq show seventeen",
        "raftq wait --timeout soon 1",
    ] {
        let error = Cli::try_parse_from(line.split(' ')).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}
