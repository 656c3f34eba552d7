//! Accepts a command without a preceding `--`: `raftq submit ls -l`, `raftq submit 'sort a | uniq'`.
//!
//! clap rejects such an argument because a mistyped flag could follow it. This module parses the line again with `--`
//! before the argument, or with `--shell` if the argument is a shell command. A long raftq flag after the command is
//! ambiguous and is left to the [advice](mod@super::suggestions).

use std::ffi::OsString;

use clap::{
    Parser,
    error::{ContextKind, ContextValue, ErrorKind},
};

use super::suggestions::{ArgContext, arg_context, is_shell_command, submit_command, trailing_flags, unquoted_line};
use crate::Cli;

/// Parses the command line again if only the `--` was missing. Otherwise returns the error, which can concern a flag
/// before the command.
pub fn insert_separator(error: clap::Error, words: &[OsString]) -> Result<Cli, clap::Error> {
    let Some((at, around)) = command_position(&error, words) else { return Err(error) };
    if unquoted_line(&around).is_some() || !trailing_flags(words, at).0.is_empty() {
        return Err(error);
    }
    let is_one_line = at + 1 == words.len() && words[at].to_str().is_some_and(is_shell_command);
    let is_shell = is_one_line && !std::path::Path::new(&words[at]).exists();
    let mark = if is_shell { "--shell" } else { "--" };
    let line = [OsString::from("raftq")].into_iter().chain(words[..at].iter().cloned());
    Cli::try_parse_from(line.chain([mark.into()]).chain(words[at..].iter().cloned()))
}

/// Locates the argument that clap rejected, if the subcommand submits jobs.
fn command_position(error: &clap::Error, words: &[OsString]) -> Option<(usize, ArgContext)> {
    let word = match error.get(ContextKind::InvalidArg)? {
        ContextValue::String(word) if error.kind() == ErrorKind::UnknownArgument && !word.starts_with('-') => word,
        _ => return None,
    };
    submit_command(words)?;
    let around = arg_context(word, words);
    Some((around.at?, around))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::words;

    fn read(line: &str) -> Result<String, clap::Error> {
        let words: Vec<OsString> = words(line).into_iter().map(OsString::from).collect();
        let error = Cli::try_parse_from(std::iter::once("raftq".into()).chain(words.clone())).expect_err(line);
        insert_separator(error, &words).map(|cli| format!("{:?}", cli.command))
    }

    #[test]
    fn command_parses_without_separator() {
        for (line, part) in [
            ("submit ls -l", r#"command: ["ls", "-l"]"#),
            ("submit -q etl --retries 2 ./load --all", r#"command: ["./load", "--all"]"#),
            ("submit ./train --gpus 2", r#"command: ["./train", "--gpus", "2"]"#),
            ("run echo hello", r#"command: ["echo", "hello"]"#),
            ("submit sort -n file", r#"command: ["sort", "-n", "file"]"#),
            ("submit 'sort a | uniq'", r#"shell: Some("sort a | uniq")"#),
            ("schedule add nightly --every 5m ./extract -v", r#"command: ["./extract", "-v"]"#),
        ] {
            let read = read(line).unwrap_or_else(|error| panic!("{line} is not understood: {error}"));
            assert!(read.contains(part), "{line}: {read}");
        }
    }

    #[test]
    fn ambiguous_arguments_are_rejected() {
        for line in ["submit echo hi --wait", "submit --shell sort nums", "list etl", "submit --priorty high -- true"] {
            assert!(read(line).is_err(), "{line}");
        }
    }

    #[test]
    fn invalid_value_before_command_is_reported() {
        let error = read("submit --time-limit soon ls -l").expect_err("no time");
        assert!(error.to_string().contains("invalid duration 'soon'"), "{error}");
    }
}
