//! Tests of the help text and of the two forms of nouns.

use clap::{Arg, Command, CommandFactory, Parser};

use super::words;
use crate::{Cli, help, nouns};

/// Returns every command, including hidden commands, with its full name.
pub(super) fn all_commands() -> Vec<(String, Command)> {
    let mut pending = vec![("raftq".to_owned(), Cli::command())];
    let mut commands = Vec::new();
    while let Some((path, command)) = pending.pop() {
        pending.extend(command.get_subcommands().map(|below| (format!("{path} {}", below.get_name()), below.clone())));
        commands.push((path, command));
    }
    commands
}

pub(super) fn resolved(line: &str) -> String {
    let words: Vec<_> = words(&format!("raftq {line}")).into_iter().map(std::ffi::OsString::from).collect();
    let cli = crate::parse_words(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
    format!("{:?}", nouns::resolve(cli.command))
}

#[track_caller]
fn assert_in_order(text: &str, parts: &[&str]) {
    let position = |part: &&str| text.find(*part).unwrap_or_else(|| panic!("{part} is not in: {text}"));
    assert!(parts.iter().map(position).is_sorted(), "{parts:?} are out of order in: {text}");
}

#[test]
fn group_commands_each_visible_command_appears_once() {
    let tree = Cli::command();
    let mut visible: Vec<&str> =
        tree.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
    let mut grouped: Vec<&str> = help::GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
    visible.sort_unstable();
    grouped.sort_unstable();
    assert_eq!(grouped, visible);
}

#[test]
fn render_root_help_lists_commands_under_their_headings() {
    let text = help::grouped_command().render_help().to_string();
    let mut parts = vec!["Usage:".to_owned()];
    for (heading, names) in help::GROUPS {
        parts.push(format!("\n{heading}:\n"));
        parts.extend(names.iter().map(|name| format!("\n  {name} ")));
    }
    parts.extend(["Global options:", "--server", "Examples:"].map(str::to_owned));
    assert_in_order(&text, &parts.iter().map(String::as_str).collect::<Vec<_>>());
}

#[test]
fn render_command_help_lists_specific_flags_before_shared_flags() {
    for (command, flag) in [("list", "--wait"), ("cancel", "--kill"), ("retry", "--dry-run")] {
        let text = Cli::try_parse_from(["raftq", command, "--help"]).expect_err("help is an error").to_string();
        assert_in_order(&text, &["Arguments:", flag, "Job selection:", "Global options:"]);
    }
}

#[test]
fn describe_arguments_every_argument_has_a_description() {
    for (path, command) in all_commands() {
        assert!(command.get_about().is_some(), "{path} has no description");
        for argument in command.get_arguments() {
            assert!(argument.get_help().is_some(), "{path}: {} has no description", argument.get_id());
        }
    }
}

#[test]
fn describe_submit_flags_every_flag_has_a_heading() {
    let tree = Cli::command();
    let submit = tree.find_subcommand("submit").expect("submit exists");
    let flags = submit.get_arguments().filter(|flag| flag.get_help_heading().is_none());
    let ungrouped: Vec<&str> = flags.filter_map(Arg::get_long).collect();
    assert!(ungrouped.is_empty(), "{ungrouped:?}");
}

#[test]
fn parse_examples_every_command_has_a_valid_example() {
    for (path, command) in all_commands() {
        let notes = command.get_after_help().map_or_default(ToString::to_string);
        let examples: Vec<&str> = notes.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        assert!(!examples.is_empty(), "{path} has no example");
        for example in examples {
            let line = example.split(['&', '>']).next().unwrap_or(example);
            Cli::try_parse_from(words(line)).unwrap_or_else(|error| panic!("{example}: {error}"));
        }
    }
}

#[test]
fn render_short_help_of_submit_fits_on_one_screen() {
    let mut tree = Cli::command().term_width(80);
    tree.build();
    let shown = help::abridge(tree).try_get_matches_from(["raftq", "submit", "-h"]);

    // The next prompt needs a line too.
    let text = shown.expect_err("help is an error").to_string();
    assert!(text.lines().count() < 24, "{text}");
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
    assert_in_order(&text, &["<COMMAND>", "--retries", "--help"]);
}

#[test]
fn render_short_help_omits_what_the_command_rarely_needs_or_rejects() {
    for (command, shown, omitted) in [("list", "--state", "lease_phase"), ("edit", "--retries", "--depends")] {
        let mut tree = Cli::command();
        tree.build();

        let parsed = help::abridge(tree).try_get_matches_from(["raftq", command, "-h"]);

        let text = parsed.expect_err("help is an error").to_string();
        assert!(text.contains(shown), "{text}");
        assert!(!text.contains(omitted), "{text}");
    }
}

#[test]
fn resolve_noun_verb_as_flag_value_keeps_default_action() {
    assert!(resolved("worker --queue list").starts_with("Worker("));
    assert!(resolved("node --data-dir list").starts_with("Node("));
}

#[test]
fn parse_noun_flag_of_default_action_before_verb_is_rejected() {
    let error = Cli::try_parse_from(words("raftq worker --slots 2 list")).expect_err("the flag would be ignored");
    assert_eq!(error.exit_code(), 2);
}
