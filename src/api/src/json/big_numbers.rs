//! Preserves numbers that [`Value`] would round, because users can write more digits than a double holds.
//!
//! Code that parses user JSON into a `Value`, to select from it or merge into it, must parse the output of
//! [`escape_numbers`] and pass its own output through [`restore_numbers`]. In between, each affected number is
//! represented as a string with a marker prefix. serde_json's `arbitrary_precision` feature was rejected because it
//! turns every number in the program into a string and passes visitors an object instead of a number.

use std::borrow::Cow;

use serde_json::Value;

/// The marker, a noncharacter that Unicode reserves for internal use. Input is assumed not to contain it.
const MARK: char = '\u{fdd0}';

/// The JSON text, with a marked string in place of each number that [`Value`] would change.
pub fn escape_numbers(json: &str) -> Cow<'_, str> {
    let mut escaped = String::new();
    let mut copied = 0;
    for (start, end) in number_ranges(json) {
        let number = &json[start..end];
        if !round_trips(number) {
            escaped.push_str(&json[copied..start]);
            escaped.extend(['"', MARK]);
            escaped.push_str(number);
            escaped.push('"');
            copied = end;
        }
    }
    if copied == 0 {
        return Cow::Borrowed(json);
    }

    escaped.push_str(&json[copied..]);
    Cow::Owned(escaped)
}

/// Restores the original numbers. A marked string may appear with or without its quotes.
pub fn restore_numbers(text: String) -> String {
    if !text.contains(MARK) {
        return text;
    }

    let mut chunks = text.split(MARK);
    let mut restored = chunks.next().unwrap_or_default().to_owned();
    for chunk in chunks {
        let quoted = restored.ends_with('"');
        restored.truncate(restored.len() - usize::from(quoted));

        let end = chunk.find(|letter| !is_number_char(letter)).unwrap_or(chunk.len());
        let (number, rest) = chunk.split_at(end);
        restored.push_str(number);
        restored.push_str(if quoted { rest.strip_prefix('"').unwrap_or(rest) } else { rest });
    }
    restored
}

/// The ranges of the numbers outside of strings.
fn number_ranges(json: &str) -> impl Iterator<Item = (usize, usize)> {
    let bytes = json.as_bytes();
    let mut at = 0;
    std::iter::from_fn(move || {
        while at < bytes.len() {
            match bytes[at] {
                b'"' => at = end_of_string(bytes, at + 1),
                b'-' | b'0'..=b'9' => {
                    let start = at;
                    at += bytes[at..].iter().take_while(|byte| is_number_char(char::from(**byte))).count();
                    return Some((start, at));
                }
                _ => at += 1,
            }
        }
        None
    })
}

fn end_of_string(bytes: &[u8], mut at: usize) -> usize {
    while at < bytes.len() && bytes[at] != b'"' {
        at += if bytes[at] == b'\\' { 2 } else { 1 };
    }
    at + 1
}

fn is_number_char(letter: char) -> bool {
    matches!(letter, '0'..='9' | '-' | '+' | '.' | 'e' | 'E')
}

fn round_trips(number: &str) -> bool {
    let is_short = number.len() <= 15 && number.bytes().all(|digit| digit.is_ascii_digit());
    let written = || serde_json::from_str(number).map(|value: Value| value.to_string());
    is_short || written().is_ok_and(|written| written == number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn big_numbers_round_trip_through_json_value() {
        for json in [
            r#"{"a":123456789012345678901234567890,"b":[0.1000,-1e2,1.5,18446744073709551615],"c":"12345678901234567890123 \" 1e5"}"#,
            "123456789012345678901234567890",
            r#"{"a":{"1e2":1E2}}"#,
            r#"["",0.30000000000000001]"#,
        ] {
            let value: Value = serde_json::from_str(&escape_numbers(json)).expect(json);
            assert_eq!(restore_numbers(value.to_string()), json);
        }
        assert!(matches!(
            escape_numbers(r#"{"id":17,"rate":0.0,"cores":1.5,"progress":0.9866666666666667}"#),
            Cow::Borrowed(_)
        ));
    }

    #[test]
    fn restore_numbers_converts_marked_string_to_number_text() {
        let value: Value = serde_json::from_str(&escape_numbers("1e2")).unwrap();
        assert_eq!(restore_numbers(format!("b  {}", value.as_str().expect("a marked string"))), "b  1e2");
    }
}
