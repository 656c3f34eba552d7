//! Parses a frequent command without building the other commands, which would be most of the work of a short call.
//!
//! clap's `defer` would do that for every command, but it lists the global flags first in each command's help.

use std::ffi::OsString;

use clap::{Args, Command, FromArgMatches};

use crate::{
    Cli, GlobalArgs,
    commands::{
        cluster, inspect, list, logs, modify, result, results, schedule, show, signal, status, submit, token, wait,
    },
    nouns,
};

type AddArguments = fn(Command) -> Command;

const COMMANDS: [(&str, AddArguments); 18] = [
    ("cancel", modify::CancelArgs::augment_args),
    ("cluster", cluster::ClusterArgs::augment_args),
    ("inputs", results::InputsArgs::augment_args),
    ("list", list::ListArgs::augment_args),
    ("logs", logs::LogsArgs::augment_args),
    ("node", nouns::NodeNoun::augment_args),
    ("result", result::ResultArgs::augment_args),
    ("results", results::ResultsArgs::augment_args),
    ("retry", modify::RetryArgs::augment_args),
    ("schedule", schedule::ScheduleArgs::augment_args),
    ("show", show::ShowArgs::augment_args),
    ("signal", signal::SignalArgs::augment_args),
    ("status", status::StatusArgs::augment_args),
    ("submit", submit::SubmitArgs::augment_args),
    ("token", token::TokenArgs::augment_args),
    ("wait", wait::WaitArgs::augment_args),
    ("why", inspect::WhyArgs::augment_args),
    ("worker", nouns::WorkerNoun::augment_args),
];

/// Returns `None` for other commands, for errors and for help, which all need the whole command tree.
pub fn parse(words: &[OsString]) -> Option<Cli> {
    // If the word is not the command, but a verb or a value, the parser rejects the line.
    let (name, add_arguments) = words.iter().find_map(|word| COMMANDS.into_iter().find(|(name, _)| word == *name))?;

    let tree = GlobalArgs::augment_args(Command::new("raftq")).subcommand(add_arguments(Command::new(name)));
    Cli::from_arg_matches_mut(&mut tree.try_get_matches_from(words).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use std::mem::discriminant;

    use clap::{CommandFactory, Parser};

    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        crate::tests::words(line).into_iter().map(OsString::from).collect()
    }

    #[test]
    fn parse_examples_of_each_command_selects_that_command() {
        let tree = Cli::command();
        for (name, _) in COMMANDS {
            let notes = tree.find_subcommand(name).and_then(Command::get_after_help).expect(name).to_string();
            for example in notes.lines().filter_map(|line| line.strip_prefix("  ")) {
                let line = words(example.split(['&', '>']).next().unwrap_or(example));

                let [alone, whole] = [parse(&line).expect(example), Cli::parse_from(&line)];

                assert_eq!(discriminant(&alone.command), discriminant(&whole.command), "{example}");
            }
        }
    }

    #[test]
    fn parse_name_of_command_as_verb_or_value_needs_whole_tree() {
        for line in ["raftq queue list", "raftq --token-file status list", "raftq --token-file status"] {
            assert!(parse(&words(line)).is_none(), "{line}");
        }
    }
}
