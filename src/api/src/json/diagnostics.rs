//! Explains JSON syntax errors to users who write JSON by hand or generate it with imperfect tools.

/// A syntax error and the 1-based line that must be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    pub line: usize,
    pub what: String,
}

/// Explains `error`, which serde_json found in `text`.
pub fn explain(text: &str, error: &serde_json::Error) -> Mistake {
    let place = ErrorLocation::new(text, error);
    let message = error.to_string();
    let message = message.split(" at line ").next().unwrap_or(&message);
    if error.is_eof() {
        return Mistake {
            line: place.line(),
            what: "unexpected end of input: a `\"`, `]` or `}` is missing".to_owned(),
        };
    }

    // For an extra or missing comma, serde_json reports a position after the mistake, often on the next line.
    let before = place.before.trim_end();
    let line_before = line_at_end(before);
    if before.ends_with(',') && place.rest.starts_with(['}', ']']) {
        return Mistake { line: line_before, what: "trailing comma after the last entry; remove the comma".to_owned() };
    }
    let misses_comma = message.starts_with("expected `,` or ") && place.rest.starts_with(['"', '{', '[']);
    if misses_comma && line_before < place.line() {
        let what = format!("{} is missing at the end of the line", expected_tokens(message));
        return Mistake { line: line_before, what };
    }

    Mistake { line: place.line(), what: place.describe(message) }
}

fn line_at_end(text: &str) -> usize {
    text.matches('\n').count() + 1
}

/// "expected `,` or `}`" without its first word.
fn expected_tokens(message: &str) -> &str {
    message.strip_prefix("expected ").unwrap_or(message)
}

struct ErrorLocation<'t> {
    before: &'t str,
    /// The remaining text, starting with the character at which serde_json stopped.
    rest: &'t str,
}

impl<'t> ErrorLocation<'t> {
    fn new(text: &'t str, error: &serde_json::Error) -> Self {
        // If serde_json stops at a line break, it reports column 0 of the next line.
        let begin: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
        let at = text.floor_char_boundary((begin + error.column()).saturating_sub(1));
        Self { before: &text[..at], rest: &text[at..] }
    }

    fn line(&self) -> usize {
        line_at_end(self.before)
    }

    fn describe(&self, message: &str) -> String {
        let found = self.rest.chars().next();
        if message.starts_with("control character") {
            // serde_json stops at or just after the control character.
            return match self.rest.chars().take(2).find(|letter| *letter == '\t') {
                Some(_) => "write a tab in a string as `\\t`".to_owned(),
                None => "unterminated string; close it with `\"`, and write a line break as `\\n`".to_owned(),
            };
        }
        if message.contains("escape") {
            return "write a `\\` in a string as `\\\\`".to_owned();
        }

        match found {
            Some('\'' | '`') => "strings and field names require double quotes (`\"`)".to_owned(),
            Some(quote @ '\u{2018}'..='\u{201f}') => format!("write `\"` in place of the quotation mark `{quote}`"),
            Some('#') => NO_COMMENTS.to_owned(),
            Some('/') if self.rest.starts_with("//") || self.rest.starts_with("/*") => NO_COMMENTS.to_owned(),
            Some(odd) if odd.is_whitespace() && !odd.is_ascii() => {
                "unsupported whitespace, such as a no-break space; use an ordinary space".to_owned()
            }
            Some('\0') => "the text contains NUL bytes, as UTF-16 does; save it as UTF-8".to_owned(),
            _ => self.describe_bare_word(message),
        }
    }

    fn describe_bare_word(&self, message: &str) -> String {
        let is_of_word = |letter: &char| letter.is_alphanumeric() || *letter == '_';
        let begun =
            self.before.len() - self.before.chars().rev().take_while(is_of_word).map(char::len_utf8).sum::<usize>();
        let word = self.before[begun..].chars().chain(self.rest.chars().take_while(is_of_word)).collect::<String>();

        let keyword = match &*word {
            "True" | "TRUE" => Some("true"),
            "False" | "FALSE" => Some("false"),
            "None" | "NULL" | "Null" | "nil" | "undefined" | "NaN" => Some("null"),
            _ => None,
        };

        match keyword {
            Some(keyword) => format!("write `{keyword}` in place of `{word}`"),
            None if message.starts_with("key must be a string") => {
                format!("a field name requires double quotes, as in `\"{word}\"`")
            }
            None if (message.starts_with("expected value") || message.starts_with("expected ident"))
                && !word.is_empty() =>
            {
                format!("invalid value `{word}`; a string requires double quotes")
            }
            None if message.starts_with("expected value") => "a value is missing".to_owned(),
            None if message.starts_with("expected `,` or ") => {
                format!(
                    "{} is missing before `{}`",
                    expected_tokens(message),
                    self.rest.chars().take(10).collect::<String>()
                )
            }
            None => message.to_owned(),
        }
    }
}

const NO_COMMENTS: &str = "JSON does not allow comments; remove the comment";

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;

    #[test]
    fn syntax_errors_include_a_hint() {
        for (text, line, what) in [
            (r#"{"sleep": 1,}"#, 1, "trailing comma after the last entry"),
            ("[{\"sleep\": 1},\n]", 1, "trailing comma after the last entry"),
            ("{'sleep': 1}", 1, "strings and field names require double quotes"),
            ("{\u{201c}sleep\u{201d}: 1}", 1, "write `\"` in place of the quotation mark `\u{201c}`"),
            ("{\"sleep\": 1 # a second\n}", 1, "JSON does not allow comments"),
            ("{\n  // a second\n\"sleep\": 1}", 2, "JSON does not allow comments"),
            ("{sleep: 1}", 1, "a field name requires double quotes, as in `\"sleep\"`"),
            (r#"{"keep_output": True}"#, 1, "write `true` in place of `True`"),
            (r#"{"name": None}"#, 1, "write `null` in place of `None`"),
            (r#"{"name": nightly}"#, 1, "invalid value `nightly`; a string requires double quotes"),
            (r#"{"name": }"#, 1, "a value is missing"),
            (r#"{"shell": "grep \d x"}"#, 1, "write a `\\` in a string as `\\\\`"),
            ("{\"shell\": \"a\tb\"}", 1, "write a tab in a string as `\\t`"),
            ("{\"shell\": \"ls}\n", 1, "unterminated string"),
            ("{\"a\": 1\n\n\"b\": 2}", 1, "`,` or `}` is missing at the end of the line"),
            ("{\"argv\": [\"a\"]\n{\"argv\": []}", 1, "`,` or `}` is missing at the end of the line"),
            (r#"{"argv": ["a" "b"]}"#, 1, "`,` or `]` is missing before `\"b\"]}`"),
            ("{\"a\":\n[1", 2, "unexpected end of input"),
            ("{\"a\":\u{a0}1}", 1, "unsupported whitespace"),
            ("{\0\"\0", 1, "the text contains NUL bytes"),
        ] {
            let error = serde_json::from_str::<&RawValue>(text).expect_err(text);
            let mistake = explain(text, &error);
            assert!(mistake.what.starts_with(what), "{text}: {mistake:?} ({error})");
            assert_eq!(mistake.line, line, "{text}: {mistake:?} ({error})");
        }
    }
}
