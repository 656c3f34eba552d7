//! The two ways in which a value reaches a command: `{column}` placeholders, and variables for shell text.
//!
//! Values are never pasted into shell text, because no quoting is right in every position of every shell.

use raftq_api::near;
pub use raftq_api::spec::parameters::{VARIABLE_PREFIX, variable_name};

use super::shell_text::{LITERAL_BRACES, outside_single_quotes};

pub const SHELLS: [&str; 9] = ["sh", "ash", "bash", "dash", "ksh", "zsh", "csh", "tcsh", "fish"];

#[derive(Debug, PartialEq, Eq)]
pub enum Segment<'t> {
    Literal(&'t str),
    /// The position of a column.
    Column(usize),
}

/// Splits an argument or a setting at its placeholders. `\{NAME}` is the literal text `{NAME}`.
pub fn split<'t>(text: &'t str, columns: &[String]) -> Vec<Segment<'t>> {
    let mut segments = Vec::new();
    let mut end = 0;
    for (start, name) in braced_names(text) {
        let is_name = is_placeholder_like(name, columns) || columns.iter().any(|column| column == name);
        if is_name && start > end && text[..start].ends_with('\\') {
            segments.extend(split_shell_text(&text[end..start - 1], columns));
            end = start + name.len() + "{}".len();
            segments.push(Segment::Literal(&text[start..end]));
        }
    }
    segments.extend(split_shell_text(&text[end..], columns));
    segments
}

/// Like [`split`], but leaves backslashes to the shell.
pub fn split_shell_text<'t>(text: &'t str, columns: &[String]) -> Vec<Segment<'t>> {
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

/// Returns whether the text has a placeholder of one of these columns.
pub fn has_placeholder(text: &str, columns: &[String]) -> bool {
    split(text, columns).iter().any(|segment| matches!(segment, Segment::Column(_)))
}

/// Returns whether braces enclose a single word, or a column with a format, as in `{lr:.2f}`.
fn is_placeholder_like(name: &str, columns: &[String]) -> bool {
    let word = name.trim();
    let is_word = word.starts_with(|char: char| char.is_alphabetic() || char == '_')
        && word.chars().all(|char| char.is_alphanumeric() || "_-".contains(char));
    let has_format = |(stem, format): (&str, &str)| {
        columns.iter().any(|column| column == stem) && !format.contains([' ', '{', '"', '\''])
    };
    is_word || word.split_once(':').is_some_and(has_format)
}

/// Returns the texts in braces that look like placeholders, but name no column. JSON, `${HOME}` and curl's `%{url}` do
/// not look like placeholders, but the `{}` of GNU parallel does.
pub fn unknown_names<'t>(text: &'t str, columns: &[String]) -> Vec<&'t str> {
    let is_name = |name: &str| {
        let is_word = name.starts_with(|char: char| char.is_alphabetic() || char == '_');
        name.is_empty() || is_word && name.chars().all(|char| char.is_alphanumeric() || " _-.()/".contains(char))
    };
    let is_unknown = |(start, name): &(usize, &str)| {
        is_name(name) && !is_escaped(text, *start) && columns.iter().all(|column| column != name)
    };
    braced_names(text).filter(is_unknown).map(|(_, name)| name).collect()
}

/// Rejects a word in braces that names no column, because every row would get the same text.
pub fn check_names(text: &str, columns: &[String]) -> Result<(), String> {
    check_spelling(text, columns)?;
    let is_unknown = |(start, name): &(usize, &str)| {
        is_placeholder_like(name, columns) && !is_escaped(text, *start) && columns.iter().all(|column| column != name)
    };
    match braced_names(text).find(is_unknown) {
        Some((_, name)) => Err(format!("`{{{name}}}` names no column. {LITERAL_BRACES}")),
        None => Ok(()),
    }
}

/// Like [`check_names`]. Single quotes hold the code of programs such as awk, so there only a misspelling is an error.
pub fn check_shell_names(text: &str, columns: &[String]) -> Result<(), String> {
    check_spelling(text, columns)?;
    check_names(&outside_single_quotes(text), columns)
}

/// Returns whether the arguments of this command are code that needs words in braces.
pub fn takes_braces(argv: &[String]) -> bool {
    argv.first().is_some_and(|program| ["awk", "jq", "yq"].iter().any(|name| program.ends_with(name)))
}

/// Rejects `$NAME` for a column, which expands to nothing unless the text itself sets that variable.
pub fn check_no_bare_variable(text: &str, column: &str) -> Result<(), String> {
    let is_set = text
        .split(|char: char| char.is_whitespace() || ";&|()".contains(char))
        .any(|word| word.strip_prefix(column).is_some_and(|rest| rest.is_empty() || rest.starts_with('=')));
    if is_set || required_variables(&outside_single_quotes(text), column).all(|name| name != column) {
        return Ok(());
    }
    Err(format!("nothing sets `${column}`; write {{{column}}} for the column, or ${{{column}:-}} for a variable"))
}

/// Rejects braces around a word that resembles a column.
pub fn check_spelling(text: &str, columns: &[String]) -> Result<(), String> {
    for name in unknown_names(text, columns) {
        let suggestion = suggestion(name, columns);
        if !suggestion.is_empty() {
            return Err(format!("`{{{name}}}` names no column{suggestion} {LITERAL_BRACES}"));
        }
    }
    Ok(())
}

/// Rejects a placeholder in shell text in which none is replaced.
pub fn check_no_placeholder(text: &str, columns: &[String]) -> Result<(), String> {
    let is_placeholder = |(start, name): &(usize, &str)| {
        !text[..*start].ends_with(['$', '%', '\\']) && columns.iter().any(|column| column == name)
    };
    let Some((_, name)) = braced_names(text).find(is_placeholder) else { return Ok(()) };
    let variable = variable_name(name);
    Err(format!("`{{{name}}}` is not replaced in this shell text; write \"${variable}\". {LITERAL_BRACES}"))
}

/// Rejects shell text that expands a column's variable that is not among the `known` ones.
pub fn check_variables(text: &str, known: &[String]) -> Result<(), String> {
    let is_unknown = |name: &&str| *name != VARIABLE_PREFIX && known.iter().all(|known| known != name);
    let Some(name) = required_variables(text, VARIABLE_PREFIX).find(is_unknown) else { return Ok(()) };
    let suggestion = suggestion(name, known);
    Err(format!("no column sets the variable `{name}`, so write `${{{name}:-}}` if it is optional{suggestion}"))
}

/// Also recognizes the syntax of `${HOME}`, curl's `%{url}`, and Git's `HEAD^{tree}` and `@{upstream}`.
fn is_escaped(text: &str, brace: usize) -> bool {
    text[..brace].ends_with(['$', '%', '^', '@', '\\'])
}

/// Returns whether the text has this variable's name.
pub fn has_word(text: &str, variable: &str) -> bool {
    text.split(|char| !is_name_char(char)).any(|word| word == variable)
}

/// Returns the variables with this prefix that shell text expands without a default: `$NAME` or `${NAME}`.
fn required_variables<'t>(text: &'t str, prefix: &str) -> impl Iterator<Item = &'t str> {
    text.match_indices(prefix).filter_map(|(start, _)| {
        let (before, rest) = text.split_at(start);
        let (name, after) = rest.split_at(rest.find(|char| !is_name_char(char)).unwrap_or(rest.len()));
        let is_expanded = before.ends_with('$') || before.ends_with("${") && after.starts_with('}');
        is_expanded.then_some(name)
    })
}

/// Ends the rejection of a name in braces. It names the escape even if a column is similar, because short names in a
/// program's own code often are.
pub fn advice(name: &str, columns: &[String]) -> String {
    let suggestion = suggestion(name, columns);
    let end = if suggestion.is_empty() { "." } else { suggestion.as_str() };
    format!("{end} {LITERAL_BRACES}")
}

/// Returns the end of a sentence that suggests one of the known names, or nothing.
pub fn suggestion(name: &str, known: &[String]) -> String {
    let letters = |name: &str| name.to_lowercase().replace(|char: char| !char.is_alphanumeric(), "");
    let wanted = letters(name);
    if wanted.is_empty() {
        return String::new();
    }
    let respelled = known.iter().find(|known| letters(known) == wanted).map(|known| format!("`{known}`"));
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    respelled.or_else(|| near(name, &known)).map_or_default(|suggestion| format!("; did you mean {suggestion}?"))
}

/// Returns the offset of each opening brace, and the text up to the next closing brace.
fn braced_names(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices('{').filter_map(|(start, _)| Some((start, text[start + 1..].split_once('}')?.0)))
}

/// Returns whether the character can be part of a variable's name.
fn is_name_char(char: char) -> bool {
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
    let mut words = arguments.iter().enumerate();
    let mut has_command = false;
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
    fn check_shell_names_allows_braces_only_in_code() {
        let columns = ["file".to_owned()];
        for text in ["jq '{name}' in | awk '{print}' # {note}", "python3 <<END\nprint(f\"{total}\")\nEND"] {
            assert_eq!(check_shell_names(text, &columns), Ok(()));
        }
        for text in ["jq '{name}' in > {out}", "cat '{flie}'"] {
            assert!(check_shell_names(text, &columns).is_err(), "{text}");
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
