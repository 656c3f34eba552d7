//! Tests that the CLI accepts the commands in the manual, including commands that no cluster test can run.

use std::{fs, path::Path};

use clap::{
    Parser,
    error::{ContextKind, ErrorKind},
};

use super::words;
use crate::Cli;

/// The ways in which a line of a console block calls raftq.
const CALLS: [&str; 5] = ["$ raftq ", "$ sudo raftq ", "-u raftq raftq ", "| raftq ", "-- raftq "];
/// The shell syntax that can follow a command's arguments.
const TERMINATORS: [&str; 9] = ["|", "||", "&", "&&", "<", ">", ">>", ">/dev/null", "#"];

#[test]
fn parse_manual_console_commands_are_valid() {
    let mut count = 0;
    for (page, text) in pages() {
        for line in text.lines().filter(|line| line.starts_with("$ ")) {
            let Some((_, arguments)) = CALLS.iter().find_map(|call| line.split_once(*call)) else { continue };
            parse(arguments).unwrap_or_else(|error| panic!("{page}: {line}: {error}"));
            count += 1;
        }
    }
    assert!(count > 200, "found only {count} commands");
}

/// A command in a sentence can be incomplete or contain placeholders, so this test checks only the names.
#[test]
fn parse_manual_inline_commands_and_flags_exist() {
    for (page, text) in pages() {
        let spans = text.split('`').skip(1).step_by(2);
        for arguments in spans.filter_map(|code| code.strip_prefix("raftq ")) {
            let Err(error) = parse(arguments) else { continue };
            let is_flag = error.get(ContextKind::InvalidArg).is_some_and(|word| word.to_string().starts_with('-'));
            let is_unknown = match error.kind() {
                ErrorKind::UnknownArgument => is_flag,
                ErrorKind::InvalidSubcommand => !arguments.starts_with("help "),
                _ => false,
            };
            assert!(!is_unknown, "{page}: raftq {arguments}: {error}");
        }
    }
}

/// Returns the path and text of each handwritten page, with continuation lines joined and table escapes removed.
pub(super) fn pages() -> Vec<(String, String)> {
    let mut directories = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")];
    let mut pages = Vec::new();
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("the manual exists") {
            let path = entry.expect("the directory is readable").path();
            if path.is_dir() && !path.ends_with("internals") {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let text = fs::read_to_string(&path).expect("the page is text");
                pages.push((path.display().to_string(), text.replace("\\\n", " ").replace("\\|", "|")));
            }
        }
    }
    pages.retain(|(_, text)| !text.starts_with("<!-- Generated"));
    pages
}

/// Parses the arguments of the first command in a shell line. Replaces `$id` with a job ID.
fn parse(arguments: &str) -> Result<Cli, clap::Error> {
    let line = format!("raftq {}", arguments.replace("$id", "17"));
    Cli::try_parse_from(words(&line).into_iter().take_while(|word| !TERMINATORS.contains(&word.as_str())))
}
