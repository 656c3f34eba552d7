//! Decides which error lines have the same cause, for the failure report and the health check.
//!
//! Jobs that fail for the same reason print almost the same error. Values, such as IDs, times and addresses, never
//! distinguish causes. Names, which are quoted text and paths, are ambiguous: `No module named 'numpy'` names the cause,
//! but `no such user 'ann'` names the input. They distinguish causes only while a message has few variants.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::{Captures, Regex};

/// The length of the line prefix that must match, after masking.
pub const LINE_CHARS_MAX: usize = 160;
/// A message with more variants is one cause.
const VARIANTS_MAX: usize = 3;
/// Values with more digits are assumed to be IDs, times or ports.
const STABLE_DIGITS_MAX: usize = 3;

/// A word that contains a digit. It spans hyphens, because a part of a UUID can consist of letters.
const IDENTIFIER: &str = "[A-Za-z_-]*[0-9][0-9A-Za-z_-]*";
const EMAIL_ADDRESS: &str = "[0-9A-Za-z_.+-]+@[0-9A-Za-z_.-]+";
const QUOTED: &str = r#"(?:'[^']*'|"[^"]*"|`[^`]*`)"#;
const PATH: &str = r#"[^ '"`]*/[^ '"`]*"#;

/// The masks are digits, because no other digit remains in a masked line.
const IDENTIFIER_MASK: char = '0';
const EMAIL_ADDRESS_MASK: char = '1';
const QUOTED_MASK: char = '2';
const PATH_MASK: char = '3';

static VALUE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!("({EMAIL_ADDRESS})|{IDENTIFIER}")).expect("the pattern is valid"));
/// The apostrophe in `can't` is at a word boundary, and therefore starts no quotation.
static NAME: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(&format!(r"(\B{QUOTED})|{PATH}")).expect("the pattern is valid"));

/// The beginning of an error line, with masks for the parts that can vary.
pub struct MaskedLine {
    without_values: String,
    without_names: String,
}

/// The variants of each message in a set of lines.
pub struct Causes<'a>(BTreeMap<&'a str, BTreeSet<&'a str>>);

impl MaskedLine {
    pub fn new(line: &str) -> Self {
        let without_values = mask(line, &VALUE, EMAIL_ADDRESS_MASK, IDENTIFIER_MASK);
        let without_names = mask(&without_values, &NAME, QUOTED_MASK, PATH_MASK);
        Self { without_values: shorten(&without_values), without_names: shorten(&without_names) }
    }
}

impl<'a> Causes<'a> {
    pub fn among(lines: impl IntoIterator<Item = &'a MaskedLine>) -> Self {
        let mut variants: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for line in lines {
            variants.entry(&line.without_names).or_default().insert(&line.without_values);
        }
        Self(variants)
    }

    /// Returns the masked text that the line shares with all lines of its cause.
    pub fn of(&self, line: &'a MaskedLine) -> &'a str {
        let names_vary = self.0.get(&*line.without_names).is_some_and(|variants| variants.len() > VARIANTS_MAX);
        if names_vary { &line.without_names } else { &line.without_values }
    }
}

/// Returns a regular expression for the lines of a cause.
pub fn line_pattern(cause: &str) -> String {
    let unmask = |letter: char| match letter {
        IDENTIFIER_MASK => IDENTIFIER.to_owned(),
        EMAIL_ADDRESS_MASK => EMAIL_ADDRESS.to_owned(),
        QUOTED_MASK => QUOTED.to_owned(),
        PATH_MASK => PATH.to_owned(),
        _ => regex::escape(&letter.to_string()),
    };
    let escaped: String = cause.chars().map(unmask).collect();
    let end = if cause.chars().count() < LINE_CHARS_MAX { "$" } else { "" };
    format!("^{escaped}{end}")
}

/// Returns what the lines of one cause have in common, with `#` for each part that varies or is likely to.
pub fn common_text(lines: &[&str]) -> String {
    let variants: BTreeSet<String> = lines.iter().map(|line| MaskedLine::new(line).without_values).collect();
    let hide_names = |line: &&str| if variants.len() > 1 { mask(line, &NAME, '#', '#') } else { (*line).to_owned() };
    let lines: Vec<String> = lines.iter().map(hide_names).collect();
    let Some(first) = lines.first() else { return String::new() };

    let values: Vec<Vec<&str>> =
        lines.iter().map(|line| VALUE.find_iter(line).map(|value| value.as_str()).collect()).collect();
    let mut position = 0;
    shorten(&VALUE.replace_all(first, |value: &Captures<'_>| {
        let value = &value[0];
        let is_short = value.bytes().filter(u8::is_ascii_digit).count() <= STABLE_DIGITS_MAX;
        let is_shared = values.iter().all(|line| line.get(position) == Some(&value));
        position += 1;
        String::from(if is_short && is_shared { value } else { "#" })
    }))
}

pub fn shorten(line: &str) -> String {
    line.chars().take(LINE_CHARS_MAX).collect()
}

/// Replaces each token with a mask, which depends on whether the token matched the pattern's capture group.
fn mask(line: &str, tokens: &Regex, captured_mask: char, other_mask: char) -> String {
    let choose = |token: &Captures<'_>| String::from(if token.get(1).is_some() { captured_mask } else { other_mask });
    tokens.replace_all(line, choose).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_and_pattern_agree_on_variable_parts() {
        let lines = [
            ("account", "no account 3f2b8c1e-9a4d-4e7b-8c21-0d5e6f7a8b9c"),
            ("account", "no account abcdefab-face-4bad-beef-00c0ffee1234"),
            ("account", "no account cus_Nx8aB"),
            ("missing", "no account given"),
            ("mail", "cannot reach sales@example.com from 0x7f3a"),
            ("mail", "cannot reach ops.2+eu@mail.example.org from 0xbeef"),
            ("numpy", "No module named 'numpy'"),
            ("torch", "No module named 'torch'"),
            ("user", "can't find 'ann' in /home/ann"),
            ("user", "can't find \"d'arc\" in /home/darc"),
            ("user", "can't find 'guest 7' in https://example.com/7"),
            ("user", "can't find '' in ./"),
            ("other", "can't save 'ann' in /home/ann"),
        ];
        let masked = lines.map(|(_, line)| MaskedLine::new(line));
        let causes = Causes::among(&masked);

        for ((bug, line), masked_line) in lines.iter().zip(&masked) {
            let cause = causes.of(masked_line);
            let pattern = Regex::new(&line_pattern(cause)).expect("a pattern");
            for ((other_bug, other), masked_other) in lines.iter().zip(&masked) {
                assert_eq!(causes.of(masked_other) == cause, bug == other_bug, "{line} and {other}");
                assert_eq!(pattern.is_match(other), bug == other_bug, "{line} and {other}");
            }
        }
    }

    #[test]
    fn common_text_hides_what_varies() {
        assert_eq!(common_text(&["404 for 'ann' at a1-bc", "404 for 'bo' at d2-ef"]), "404 for # at #");
    }
}
