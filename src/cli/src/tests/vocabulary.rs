//! Tests that the help and the manual have one name for each concept, and that the other names keep working.

use clap::{Command, CommandFactory};

use super::{
    help::{all_commands, resolved},
    manual::pages,
};
use crate::Cli;

const ALIASES_PAGE: &str = "cli-conventions.md";

/// Returns the commands that the help shows.
fn visible_commands(command: &Command) -> Vec<&Command> {
    let below = command.get_subcommands().filter(|below| !below.is_hide_set());
    below.flat_map(visible_commands).chain([command]).collect()
}

/// Returns the command's description, its notes and the descriptions of its visible arguments.
fn help_texts(command: &Command) -> Vec<String> {
    let arguments = command.get_arguments().filter(|argument| !argument.is_hide_set());
    let arguments = arguments
        .filter_map(|argument| Some(format!("{}: {}", argument.get_long().unwrap_or_default(), argument.get_help()?)));
    [command.get_about(), command.get_after_help()]
        .into_iter()
        .flatten()
        .map(ToString::to_string)
        .chain(arguments)
        .collect()
}

/// Returns the subcommands that the command accepts, but that its help does not show.
fn hidden_verbs(command: &Command) -> Vec<&str> {
    let hidden = command.get_subcommands().filter(|below| below.is_hide_set()).map(Command::get_name);
    hidden.chain(command.get_subcommands().flat_map(Command::get_all_aliases)).collect()
}

/// Returns the flags, and the flags with values, that the command accepts but that its help does not show.
fn hidden_flags(command: &Command) -> Vec<String> {
    let mut hidden = Vec::new();
    for flag in command.get_arguments() {
        let Some(name) = flag.get_long() else { continue };
        // `edit` shares this flag with `submit`, and only rejects it.
        if flag.is_hide_set() && name != "depends" {
            hidden.push(format!("--{name}"));
        }
        hidden.extend(flag.get_all_aliases().unwrap_or_default().iter().map(|alias| format!("--{alias}")));
        for value in flag.get_possible_values() {
            hidden.extend(value.get_name_and_aliases().skip(1).map(|alias| format!("--{name} {alias}")));
        }
    }
    hidden
}

/// Returns whether the arguments of a call use a hidden command, flag or value.
fn has_alias(command: &Command, arguments: &str) -> bool {
    let (verb, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
    if let Some(below) = command.find_subcommand(verb) {
        return hidden_verbs(command).contains(&verb) || has_alias(below, rest);
    }

    let padded = format!(" {arguments} ");
    let own = padded.split("-- ").next().unwrap_or_default();
    hidden_flags(command).iter().any(|flag| own.contains(&format!(" {flag} ")))
}

/// Returns the arguments of the calls in a text that use an alias.
fn calls_with_aliases<'a>(tree: &Command, text: &'a str) -> Vec<&'a str> {
    let calls = ["`raftq ", "$ raftq ", "  raftq ", "| raftq ", "(raftq "]
        .into_iter()
        .flat_map(|call| text.split(call).skip(1));
    let calls = calls.filter_map(|rest| rest.split(['`', '\n', '|', ')']).next());
    calls.filter(|arguments| has_alias(tree, arguments)).collect()
}

/// Returns the manual's table of aliases with its introduction.
fn aliases_section() -> String {
    let (_, page) = pages().into_iter().find(|(path, _)| path.ends_with(ALIASES_PAGE)).expect("the page exists");
    page.split("\n## ").find(|section| section.starts_with("Aliases")).expect("the section exists").to_owned()
}

#[test]
fn list_verbs_every_noun_has_the_same_names() {
    let tree = Cli::command();
    let nouns: Vec<&Command> =
        visible_commands(&tree).into_iter().filter(|command| command.find_subcommand("list").is_some()).collect();
    for name in ["group", "limit", "node", "queue", "schedule", "token", "worker"] {
        assert!(nouns.iter().any(|noun| noun.get_name() == name), "{name} has no `list`");
    }

    for noun in nouns {
        let verbs: Vec<&str> =
            noun.get_subcommands().filter(|verb| !verb.is_hide_set()).map(Command::get_name).collect();
        let has_synonym = ["add", "remove", "forget", "get", "update"].iter().any(|synonym| verbs.contains(synonym));
        assert!(verbs.contains(&"show"), "{noun}: {verbs:?}");
        assert!(!has_synonym, "{noun}: {verbs:?}");
        assert!(!verbs.contains(&"create") || verbs.contains(&"delete"), "{noun}: {verbs:?}");
    }
}

#[test]
fn render_help_uses_one_name_per_concept() {
    let tree = Cli::command();
    for command in visible_commands(&tree) {
        assert_eq!(command.get_visible_aliases().next(), None, "{command}");

        for text in help_texts(command) {
            assert!(calls_with_aliases(&tree, &text).is_empty(), "{command}: {text}");

            let lowercase = text.to_lowercase();
            let has = |word: &str| lowercase.split(|letter: char| !letter.is_alphabetic()).any(|found| found == word);
            assert!(!["bury", "buried", "kick", "forget"].into_iter().any(has), "{command}: {text}");
            assert!(!has("batch") || has("group"), "only a group has batches: {command}: {text}");
        }
    }
}

#[test]
fn read_manual_commands_use_no_aliases() {
    let tree = Cli::command();
    let mut found = Vec::new();
    for (path, text) in pages() {
        found.extend(calls_with_aliases(&tree, &text).iter().map(|call| format!("{path}: raftq {call}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn list_hidden_spellings_each_is_documented() {
    let page = aliases_section();
    let first_column: String = page.lines().filter_map(|row| row.split('|').nth(1)).collect();
    let listed = first_column.replace('`', " ");

    let mut missing = Vec::new();
    for (path, command) in all_commands() {
        let spellings = hidden_verbs(&command).into_iter().map(str::to_owned).chain(hidden_flags(&command));
        let unlisted = spellings.filter(|spelling| !listed.contains(&format!(" {spelling} ")));
        missing.extend(unlisted.map(|spelling| format!("{path} {spelling}")));
    }
    assert!(missing.is_empty(), "{ALIASES_PAGE} lacks {missing:#?}");
}

#[test]
fn resolve_documented_spellings_select_the_same_command() {
    let table = aliases_section();
    // These aliases are separate commands that set a flag or choose a default.
    let is_own_command =
        |row: &str| ["run", "tail", "kill", "list --failed"].iter().any(|name| row.starts_with(&format!("| `{name}")));
    let rows: Vec<&str> = table.lines().filter(|row| row.starts_with("| `") && !is_own_command(row)).collect();
    assert!(rows.len() > 20, "{rows:?}");

    for row in rows {
        let mut spellings: Vec<&str> = row.split('`').skip(1).step_by(2).collect();
        let current = resolved(spellings.pop().expect("a row ends with the current spelling"));
        for old in spellings {
            assert_eq!(resolved(old), current, "{old}");
        }
    }
}
