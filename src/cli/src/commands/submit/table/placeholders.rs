//! The two ways in which a value reaches a command: `{column}` placeholders, and variables for shell text.
//!
//! Values are never pasted into shell text, because no quoting is right in every position of every shell.

use std::fmt::Write;

/// The prefix keeps a column such as `PATH` or `LD_PRELOAD` from changing how the command runs.
pub const VARIABLE_PREFIX: &str = "RAFTQ_PARAM_";
const SHELLS: [&str; 9] = ["sh", "ash", "bash", "dash", "ksh", "zsh", "csh", "tcsh", "fish"];

#[derive(Debug, PartialEq, Eq)]
pub enum Segment<'t> {
    Literal(&'t str),
    /// The position of a column.
    Column(usize),
}

/// Splits a text at its placeholders. Braces around anything but an exact column name are literal text.
pub fn split<'t>(text: &'t str, columns: &[String]) -> Vec<Segment<'t>> {
    let mut segments = Vec::new();
    let mut end = 0;
    for (start, name) in braced_names(text) {
        if let Some(column) = columns.iter().position(|column| column == name).filter(|_| start >= end) {
            segments.extend([Segment::Literal(&text[end..start]), Segment::Column(column)]);
            end = start + name.len() + "{}".len();
        }
    }
    segments.push(Segment::Literal(&text[end..]));
    segments
}

/// Returns the offset of each opening brace, and the text up to the next closing brace.
pub fn braced_names(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices('{').filter_map(|(start, _)| Some((start, text[start + 1..].split_once('}')?.0)))
}

/// Returns a variable name that every shell accepts. Case is preserved, because `T` and `t` can both be columns.
pub fn variable_name(column: &str) -> String {
    let mut name = VARIABLE_PREFIX.to_owned();
    for char in column.chars() {
        match char {
            _ if char.is_ascii_alphanumeric() => name.push(char),
            _ if char.is_ascii() => name.push('_'),
            _ => write!(name, "u{:04x}", u32::from(char)).expect("a string can grow"),
        }
    }
    name
}

/// Returns whether the character can be part of a variable's name.
pub fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_'
}

/// Returns the position of the argument that is shell text, as in `bash -c TEXT` or `srun sh -ec TEXT`.
pub fn shell_text_position(argv: &[String]) -> Option<usize> {
    let is_shell = |word: &str| word.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    let mut shells = argv.iter().enumerate().filter(|(_, word)| is_shell(word));
    shells.find_map(|(at, _)| Some(at + 1 + command_operand(&argv[at + 1..])?))
}

/// Returns the position of a shell's first operand, if the options include `-c`.
fn command_operand(arguments: &[String]) -> Option<usize> {
    let (mut words, mut has_command) = (arguments.iter().enumerate(), false);
    while let Some((at, word)) = words.next() {
        if !word.starts_with(['-', '+']) {
            return has_command.then_some(at);
        }
        let is_short = !word.starts_with("--");
        has_command |= word == "--command" || is_short && word.contains('c');
        // These options take a value, as in `-euo pipefail`.
        if is_short && word.contains(['o', 'O']) || word == "--rcfile" || word == "--init-file" {
            words.next();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_name_of_any_column_is_valid_in_a_shell() {
        for (column, suffix) in [("PATH", "PATH"), ("lr", "lr"), ("size (MB)", "size__MB_"), ("α=", "u03b1_")] {
            assert_eq!(variable_name(column), format!("RAFTQ_PARAM_{suffix}"));
        }
    }

    #[test]
    fn find_shell_text_skips_wrappers_and_options() {
        for (line, position) in [
            ("sh -c TEXT sh {x}", Some(2)),
            ("srun -n 1 /bin/bash -euo pipefail -c -- TEXT", Some(8)),
            ("bash --norc -lc TEXT", Some(3)),
            ("bash job.sh -c {x}", None),
            ("./train -c {x}", None),
        ] {
            let argv: Vec<String> = line.split(' ').map(str::to_owned).collect();
            assert_eq!(shell_text_position(&argv), position, "{line}");
        }
    }
}
