//! Repairs text that is meant for people instead of rejecting it.
//!
//! A worker whose report is rejected loses its lease, so the job runs again and the error is never recorded. Programs
//! produce unpaired surrogates by slicing a string in the middle of an emoji, and errors of any length.

use std::{borrow::Cow, sync::LazyLock};

use regex::{Captures, Regex};
use serde::{
    Deserialize, Deserializer,
    de::{DeserializeOwned, Error},
};
use serde_json::value::RawValue;

const ELLIPSIS: &str = "...";

/// Matches a surrogate pair, an unpaired surrogate (the capture group), or any other escape sequence.
static ESCAPE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\\u[dD][89abAB]..\\u[dD][c-fC-F]..|(\\u[dD][89a-fA-F]..)|\\.").expect("the pattern is valid")
});

/// For `deserialize_with`: decodes a value and replaces each unpaired surrogate with U+FFFD.
pub fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(field: D) -> Result<T, D::Error> {
    let raw = Box::<RawValue>::deserialize(field)?;
    serde_json::from_str(raw.get())
        .or_else(|_| serde_json::from_str(&replace_unpaired_surrogates(raw.get())))
        .map_err(D::Error::custom)
}

/// Truncates the text to `max` bytes, including an ellipsis at the end.
pub fn keep_start(text: &mut Box<str>, max: usize) {
    if text.len() > max {
        let end = text.floor_char_boundary(max - ELLIPSIS.len());
        *text = format!("{}{ELLIPSIS}", &text[..end]).into();
    }
}

/// Truncates the text to its last `max` bytes, because the end of a command's output explains its failure.
pub fn keep_end(text: &mut Box<str>, max: usize) {
    if text.len() > max {
        let start = text.ceil_char_boundary(text.len() - max);
        *text = text[start..].into();
    }
}

fn replace_unpaired_surrogates(json: &str) -> Cow<'_, str> {
    ESCAPE.replace_all(json, |escape: &Captures<'_>| match escape.get(1) {
        Some(_) => char::REPLACEMENT_CHARACTER.to_string(),
        None => escape[0].to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_surrogates_keeps_pairs_and_escaped_backslashes() {
        let json = r#""\ud83d\ude00 \ud83d \udc00\ud83d\ude00 \\ud800""#;
        let text: String = serde_json::from_str(&replace_unpaired_surrogates(json)).expect("valid JSON");
        assert_eq!(text, "\u{1f600} \u{fffd} \u{fffd}\u{1f600} \\ud800");
    }

    #[test]
    fn truncate_multibyte_text_keeps_whole_characters() {
        let (mut start, mut end): (Box<str>, Box<str>) = ("\u{e9}".repeat(9).into(), "\u{e9}".repeat(9).into());
        keep_start(&mut start, 6);
        keep_end(&mut end, 5);
        assert_eq!(&*start, "\u{e9}...");
        assert_eq!(&*end, "\u{e9}\u{e9}");
    }
}
