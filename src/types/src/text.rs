//! String deserialization and truncation, and the selection of error lines.

use std::{borrow::Cow, fmt, sync::Arc};

use serde::{
    Deserializer,
    de::{Error, Visitor},
};

/// Deserializes an `Arc<str>` with one allocation, for use with `deserialize_with`. By default, Serde builds a `String`
/// and then copies it. An entry has four of these strings per submission.
pub fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    deserializer.deserialize_str(ArcStrVisitor)
}

struct ArcStrVisitor;

impl Visitor<'_> for ArcStrVisitor {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
        Ok(text.into())
    }
}

/// Truncates `text` to `max` bytes and marks the cut with an ellipsis. Use this for text from a command or the system,
/// where no client could respond to a rejection by shortening the text.
pub fn truncate_text(text: &str, max: usize) -> Cow<'_, str> {
    const MARK: &str = "...";
    if text.len() <= max {
        return text.into();
    }
    let end = text.floor_char_boundary(max.saturating_sub(MARK.len()));
    format!("{}{MARK}", &text[..end]).into()
}

/// The maximum length of client input that a message quotes.
pub const QUOTED_BYTES_MAX: usize = 200;

/// Like [`truncate_text`], for text that a message quotes.
pub fn truncate_for_quote(text: &str) -> Cow<'_, str> {
    truncate_text(text, QUOTED_BYTES_MAX)
}

/// The prefix of the lines with which a command reports to its worker.
const CONTROL_LINE_PREFIX: &str = "::raftq ";

/// Returns the lines that have visible text, last first. Control lines are skipped. A carriage return also ends a line,
/// because progress bars use it to overwrite their previous text.
pub fn last_lines(output: &str) -> impl Iterator<Item = &str> {
    let lines = output.rsplit(['\n', '\r']).map(str::trim_end);
    lines.filter(|line| !line.starts_with(CONTROL_LINE_PREFIX) && has_visible_text(line))
}

/// Ignores the escape sequences that set colors or move the cursor. Stored rows depend on this function, so it cannot
/// use a library whose behavior may change.
fn has_visible_text(line: &str) -> bool {
    let mut parts = line.split("\u{1b}[");
    let first = parts.next();
    let after_sequences = parts.filter_map(|part| Some(part.split_once(|letter| ('@'..='~').contains(&letter))?.1));
    first.into_iter().chain(after_sequences).any(|text| !text.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_truncated_at_character_boundary() {
        for (text, max, prefix) in [
            ("", 0, ""),
            ("abcd", 4, "abcd"),
            ("abcde", 4, "a..."),
            ("\u{e9}\u{e9}\u{e9}", 5, "\u{e9}..."),
            ("\u{e9}\u{e9}", 3, "..."),
        ] {
            assert_eq!(truncate_text(text, max), prefix);
        }
    }
}
