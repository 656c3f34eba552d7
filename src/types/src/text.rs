//! Texts: how they are decoded, and cut if they are too long.

use std::{borrow::Cow, fmt, sync::Arc};

use serde::{
    Deserializer,
    de::{Error, Visitor},
};

/// For `deserialize_with`: copies the text straight from the input, with one allocation. Serde would first make a
/// `String` and then copy it. An entry has four such texts for each submission.
pub fn shared<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Arc<str>, D::Error> {
    deserializer.deserialize_str(Shared)
}

struct Shared;

impl Visitor<'_> for Shared {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("text")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
        Ok(text.into())
    }
}

/// The text if it fits, or else its beginning with a mark. For texts that a command or the system has written, because
/// nobody can be asked to shorten them.
pub fn fit(text: &str, max: usize) -> Cow<'_, str> {
    const MARK: &str = "...";
    if text.len() <= max {
        return text.into();
    }
    let most = max.saturating_sub(MARK.len());
    let end = (0..=most).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    format!("{}{MARK}", &text[..end]).into()
}

/// How much of a text that a client wrote a message repeats.
pub const QUOTED_BYTES_MAX: usize = 200;

/// As [`fit`], for a text that a message repeats.
pub fn quoted(text: &str) -> Cow<'_, str> {
    fit(text, QUOTED_BYTES_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_text_is_cut_at_a_character() {
        for (text, max, kept) in [
            ("", 0, ""),
            ("abcd", 4, "abcd"),
            ("abcde", 4, "a..."),
            ("\u{e9}\u{e9}\u{e9}", 5, "\u{e9}..."),
            ("\u{e9}\u{e9}", 3, "..."),
        ] {
            assert_eq!(fit(text, max), kept);
        }
    }
}
