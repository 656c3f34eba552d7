//! Names the replacement of a command, flag or value that raftq has removed. CHANGELOG.md has the upgrade steps.

use std::ffi::OsString;

use clap::{
    CommandFactory,
    error::{ContextKind, ErrorKind},
};

use self::Spelling::{Command, Flag, Ids, Value, WithoutVerb};
use crate::Cli;

#[derive(Clone, Copy, Debug)]
enum Spelling {
    Command,
    Flag(&'static str),
    /// A flag with one of its values.
    Value(&'static str, &'static str),
    /// A name directly after a noun.
    WithoutVerb,
    /// A selection by ID, or none at all.
    Ids,
}

/// Stands for every command that has the flag's replacement.
const ANY: &str = "";

/// The top-level command, the spelling, and what to do instead.
const REMOVED: &[(&str, Spelling, &str)] = &[
    ("kick", Command, "use `raftq retry`, or `raftq unhold` for jobs on hold"),
    ("requeue", Command, "use `raftq retry`, or `raftq unhold` for jobs on hold"),
    ("bury", Command, "use `raftq hold`"),
    ("priority", Command, "use `raftq edit ID --priority PRIORITY`"),
    ("autoarchive", Command, "use `raftq archive --filter 'ended_at < 6h'`"),
    ("results", Ids, "use `raftq inputs` for the dependencies of a job, or select jobs with a flag such as --group"),
    ("limit", WithoutVerb, "use `raftq limit set NAME MAX`, `raftq limit show NAME` or `raftq limit delete NAME`"),
    ("queue", Flag("--forget"), "use `raftq queue reset QUEUE`"),
    ("worker", Flag("--forget"), "use `raftq worker evict ID`"),
    ("workers", Flag("--forget"), "use `raftq worker evict ID`"),
    ("node", Flag("--output-days"), "output lasts as long as its job, so use `raftq policy --delete-after`"),
    ("stats", Flag("--forget"), "use --reset"),
    ("groups", Flag("--reset"), "use `raftq group new-batch NAME`"),
    ("groups", Flag("--new-batch"), "use `raftq group new-batch NAME`"),
    ("policy", Flag("--bury-impossible"), "use --hold-impossible"),
    ("policy", Flag("--on-failure"), "use --on-failure-run"),
    ("edit", Flag("--depends"), "dependencies cannot change, so submit a new job with `raftq submit --depends`"),
    ("submit", Flag("--batch"), "use --per-request"),
    ("run", Flag("--batch"), "use --per-request"),
    ("bench", Flag("--batch"), "use --per-request"),
    (ANY, Flag("--status"), "use --state, or `--filter 'status = STATUS'` for an API status"),
    (ANY, Value("--on-failure", "bury"), "use `--on-failure keep`"),
    (ANY, Value("--on-failure", "error"), "use `--on-failure finish`"),
    (ANY, Value("--needs-override", "0"), "use `--needs-override learned`"),
    (ANY, Value("--needs-override", "1"), "use `--needs-override larger`"),
    (ANY, Value("--needs-override", "2"), "use `--needs-override requested`"),
    (ANY, Value("--on-conflict", "retry_failed"), "use `--on-conflict retry-failed`"),
    (ANY, Value("--on-conflict", "skip_succeeded"), "use `--on-conflict skip-succeeded`"),
    (ANY, Value("--on-conflict", "add_if_failed"), "use `--on-conflict add-if-failed`"),
];

/// Returns the message for a command line that clap rejected because of a removed spelling.
pub fn replacement_hint(error: &clap::Error, words: &[OsString]) -> Option<String> {
    let context = |kind| error.get(kind).map_or_default(ToString::to_string);
    let subcommand = context(ContextKind::InvalidSubcommand);
    let value = context(ContextKind::InvalidValue);
    // clap appends the name of a known flag's value.
    let argument = context(ContextKind::InvalidArg);
    let argument = argument.split(' ').next().unwrap_or_default();

    let tree = Cli::command();
    let mut accepted_words = words.iter().take_while(|word| **word != *subcommand || subcommand.is_empty());
    let known_command = accepted_words.find_map(|word| tree.find_subcommand(word));
    let used_command = known_command.map_or(subcommand.as_str(), clap::Command::get_name);

    let mut candidates = REMOVED.iter().filter(|(command, ..)| *command == ANY || *command == used_command);
    candidates.find_map(|(command, spelling, advice)| {
        let subject = match *spelling {
            Command => format!("`raftq {command}`"),
            Flag(flag) if argument == flag => format!("`{flag}`"),
            Value(flag, removed) if argument == flag && value == removed => format!("`{flag} {removed}`"),
            WithoutVerb if error.kind() == ErrorKind::InvalidSubcommand => format!("`raftq {command} NAME`"),
            Ids if argument.contains("ID]") || error.kind() == ErrorKind::MissingRequiredArgument => {
                format!("`raftq {command} [ID]`")
            }
            _ => return None,
        };
        Some(format!("{subject} was removed: {advice}"))
    })
}

/// The value parser of a removed argument that a command shares with others.
pub fn reject<T>(_: &str) -> Result<T, &'static str> {
    Err("this command does not accept it")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{parse::suggestions::suggest, parse_words, tests::words};

    fn example_lines(command: &str, spelling: Spelling) -> Vec<String> {
        match (command, spelling) {
            (_, Command) => vec![format!("{command} 17"), format!("--json {command} --queue list")],
            (_, Ids) => vec![format!("{command} 17"), command.to_owned()],
            (_, WithoutVerb) => vec![format!("{command} db 2"), format!("{command}s db --remove")],
            (ANY, Flag(flag)) => vec![format!("list {flag} 1"), format!("cancel {flag}=1")],
            ("bench", Flag(flag)) => vec![format!("bench submit {flag} 1")],
            (_, Flag(flag)) => vec![format!("{command} {flag} 1")],
            (_, Value(flag, value)) => vec![format!("submit {flag} {value} -- true")],
        }
    }

    #[test]
    fn parse_removed_spelling_fails_and_names_its_replacement() {
        for (command, spelling, advice) in REMOVED {
            for line in example_lines(command, *spelling) {
                let words: Vec<OsString> = words(&format!("raftq {line}")).into_iter().map(OsString::from).collect();

                let error = parse_words(&words).expect_err(&line);

                let message = suggest(&error, &words[1..]).unwrap_or_else(|| panic!("{line}: {error}"));
                assert!(message.ends_with(&format!("was removed: {advice}")), "{line}: {message}");
            }
        }
    }
}
