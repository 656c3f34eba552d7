//! Decides which error lines have the same cause, for the failure report and the health check.
//!
//! Jobs that fail for the same reason print almost the same error. Values, such as IDs, times and addresses, never
//! distinguish causes. Names, which are quoted text and paths, are ambiguous: `No module named 'numpy'` names the cause,
//! but `no such user 'ann'` names the input. They distinguish causes only while a message has few variants.
//! A plain word, as in `user ann has no plan`, usually names the cause, so it is ignored only if it has many variants.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use regex::{Captures, Regex};

/// The length of the line prefix that must match, after masking.
pub const LINE_CHARS_MAX: usize = 160;
/// A message with more variants is one cause.
const VARIANTS_MAX: usize = 3;
/// Lines that differ in one plain word are one cause if there are more of them.
const WORD_VARIANTS_MAX: usize = 9;
/// A shorter line, such as `error: timeout`, says too little without one of its words.
const WORDS_MIN: usize = 3;
/// The length of a status code or an exit code.
const STATUS_DIGITS_MAX: usize = 3;

/// A word that contains a digit. It spans hyphens, because a part of a UUID can consist of letters.
const IDENTIFIER: &str = "[A-Za-z_-]*[0-9][0-9A-Za-z_-]*";
const EMAIL_ADDRESS: &str = "[0-9A-Za-z_.+-]+@[0-9A-Za-z_.-]+";
const QUOTED: &str = r#"(?:'[^']*'|"[^"]*"|`[^`]*`)"#;
const PATH: &str = r#"[^ '"`]*/[^ '"`]*"#;
const WORD: &str = r#"[^ '"`/]+"#;

/// The masks are digits, because no other digit remains in a masked line.
const IDENTIFIER_MASK: char = '0';
const EMAIL_ADDRESS_MASK: char = '1';
const QUOTED_MASK: char = '2';
const PATH_MASK: char = '3';
const WORD_MASK: char = '4';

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
pub struct Causes<'a> {
    variants: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The shared text of each message in which a plain word varies.
    without_word: BTreeMap<&'a str, String>,
}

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

        let messages: Vec<&str> = variants.keys().copied().collect();
        Self { variants, without_word: mask_varying_words(&messages) }
    }

    /// Returns the masked text that the line shares with all lines of its cause.
    pub fn of(&self, line: &'a MaskedLine) -> &str {
        if let Some(shared) = self.without_word.get(&*line.without_names) {
            return shared;
        }

        let names_vary = self.variants.get(&*line.without_names).is_some_and(|variants| variants.len() > VARIANTS_MAX);
        if names_vary { &line.without_names } else { &line.without_values }
    }
}

/// Finds the sets of messages that differ in one plain word, and returns each member with that word masked.
fn mask_varying_words<'a>(messages: &[&'a str]) -> BTreeMap<&'a str, String> {
    let mut sets: BTreeMap<(&str, &str), Vec<&str>> = BTreeMap::new();
    for &message in messages {
        for surroundings in around_plain_words(message) {
            sets.entry(surroundings).or_default().push(message);
        }
    }

    let mut masked = BTreeMap::new();
    for ((before, after), members) in sets {
        // Sets must not overlap, because a cause's pattern would then select the jobs of another cause.
        if members.len() > WORD_VARIANTS_MAX && !members.iter().any(|member| masked.contains_key(member)) {
            masked.extend(members.into_iter().map(|member| (member, format!("{before}{WORD_MASK}{after}"))));
        }
    }
    masked
}

/// Returns the text before and after each plain word, except the first, which is usually the program or the error's type.
fn around_plain_words(message: &str) -> Vec<(&str, &str)> {
    // Where a shortened message ends depends on the word's length.
    if message.split_whitespace().count() < WORDS_MIN || message.chars().count() >= LINE_CHARS_MAX {
        return Vec::new();
    }

    let around_next_word = |(space, _): (usize, &str)| {
        let (before, rest) = message.split_at(space + 1);
        let (word, after) = rest.split_at(rest.find(' ').unwrap_or(rest.len()));
        let is_plain = !word.is_empty() && !word.contains(['\'', '"', '`', QUOTED_MASK, PATH_MASK]);
        is_plain.then_some((before, after))
    };
    message.match_indices(' ').filter_map(around_next_word).collect()
}

/// Returns a regular expression for the lines of a cause.
pub fn line_pattern(cause: &str) -> String {
    expand_masks(cause, |_, part| part.to_owned())
}

/// Like [`line_pattern`], for the lines in which the mask with this number stands for `value`.
pub fn variant_pattern(cause: &str, mask: usize, value: &str) -> String {
    expand_masks(cause, |number, part| if number == mask { regex::escape(value) } else { part.to_owned() })
}

/// Like [`line_pattern`], with a capture group for each mask.
pub fn capturing_pattern(cause: &str) -> String {
    expand_masks(cause, |_, part| format!("({part})"))
}

pub fn is_mask(letter: char) -> bool {
    masked_pattern(letter).is_some()
}

fn masked_pattern(letter: char) -> Option<&'static str> {
    match letter {
        IDENTIFIER_MASK => Some(IDENTIFIER),
        EMAIL_ADDRESS_MASK => Some(EMAIL_ADDRESS),
        QUOTED_MASK => Some(QUOTED),
        PATH_MASK => Some(PATH),
        WORD_MASK => Some(WORD),
        _ => None,
    }
}

fn expand_masks(cause: &str, expand: impl Fn(usize, &str) -> String) -> String {
    let mut masks = 0;
    let unmask = |letter: char| {
        let Some(part) = masked_pattern(letter) else { return regex::escape(&letter.to_string()) };
        masks += 1;
        expand(masks - 1, part)
    };
    let escaped: String = cause.chars().map(unmask).collect();
    let end = if cause.chars().count() < LINE_CHARS_MAX { "$" } else { "" };
    format!("^{escaped}{end}")
}

/// Replaces each value that is probably an ID, a time or a port with `#`, even if no other value has been seen yet.
pub fn hide_long_values(text: &str) -> String {
    let hide = |value: &Captures<'_>| {
        let digits = value[0].bytes().filter(u8::is_ascii_digit).count();
        String::from(if digits > STATUS_DIGITS_MAX { "#" } else { &value[0] })
    };
    VALUE.replace_all(text, hide).into_owned()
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
            let pattern = Regex::new(&line_pattern(cause)).unwrap();
            for ((other_bug, other), masked_other) in lines.iter().zip(&masked) {
                assert_eq!(causes.of(masked_other) == cause, bug == other_bug, "{line} and {other}");
                assert_eq!(pattern.is_match(other), bug == other_bug, "{line} and {other}");
            }
        }
    }

    #[test]
    fn plain_word_with_many_variants_is_one_cause() {
        let mut lines: Vec<String> = ('a'..='j').map(|name| format!("cat: {name}.csv: not found")).collect();

        // The first of these sets overlaps with the one above.
        lines.extend(('a'..='j').map(|name| format!("cat: a.csv: not {name}")));
        lines.extend(('a'..='i').map(|name| format!("the connection was {name}")));
        lines.extend(('a'..='j').flat_map(|name| [format!("error: {name}"), format!("{name}: not found")]));
        lines.extend(["cat: a/b: not found", "cat: 'a b': not found"].map(String::from));
        let masked: Vec<MaskedLine> = lines.iter().map(|line| MaskedLine::new(line)).collect();
        let causes = Causes::among(&masked);

        for (position, line) in masked.iter().enumerate() {
            let pattern = Regex::new(&line_pattern(causes.of(line))).unwrap();
            let selected = lines.iter().filter(|other| pattern.is_match(other)).count();
            let counted = masked.iter().filter(|other| causes.of(other) == causes.of(line)).count();
            let expected = if position < 10 { 10 } else { 1 };
            assert_eq!([selected, counted], [expected; 2], "{pattern}");
        }
    }
}
