//! Limits the number of values in a request before it is decoded, because a value of three bytes can take hundreds of
//! bytes in memory.
//!
//! Each limit exceeds what the limits on bytes, jobs and ops allow, so that it rejects only requests that are invalid
//! anyway. The scan does not use serde_json, which stops at some texts that the decoder accepts, such as lone surrogates.

use raftq_types::refusal::Refusal;

/// The limits for each job or lease call of a list, and for the rest of the request. The largest deploy comes closest.
const VALUES_MAX: usize = 2_000_000;
const OBJECTS_MAX: usize = 250_000;
/// Valid objects take more than eleven bytes on average, so this many never fit into a request.
const REQUEST_OBJECTS_MAX: usize = 1_500_000;
/// serde_json stops at 128 levels.
const LEVELS_MAX: usize = 256;
/// A text of this size cannot exceed a limit on values.
const UNCHECKED_BYTES_MAX: usize = 2 * OBJECTS_MAX;

/// How the contents of a value are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contents {
    /// The names of fields decide about their values.
    Fields,
    /// Users choose the keys, and the values have fields.
    Named,
    /// Each element has its own limits.
    Batch,
    /// Everything is decoded, whatever its name.
    Untyped,
    /// A user's value, which stays text.
    Payload,
}

#[derive(Default)]
struct Counts {
    values: usize,
    objects: usize,
}

struct Scanner<'a> {
    rest: &'a [u8],
    objects: usize,
}

/// Rejects a body with too many values. Syntax errors are left to the decoder.
pub fn check(body: &[u8]) -> Result<(), Refusal> {
    if body.len() <= UNCHECKED_BYTES_MAX {
        return Ok(());
    }
    Scanner { rest: body, objects: 0 }.count_members(Contents::Fields, &mut Counts::default(), 0)
}

impl Contents {
    fn of_field(self, name: &[u8]) -> Self {
        match (self, name) {
            (Self::Untyped, _) | (Self::Fields, b"metadata" | b"select" | b"limits") => Self::Untyped,
            // An escape sequence could spell any name.
            (Self::Fields, _) if name.contains(&b'\\') => Self::Untyped,
            (
                Self::Fields,
                b"args" | b"meta" | b"params" | b"result" | b"value" | b"data" | b"checkpoint" | b"progress",
            ) => Self::Payload,
            (Self::Fields, b"jobs" | b"items") => Self::Batch,
            (Self::Fields, b"schedules") => Self::Named,
            _ => Self::Fields,
        }
    }
}

impl<'a> Scanner<'a> {
    /// Consumes the rest of a list or object.
    fn count_members(&mut self, contents: Contents, counts: &mut Counts, level: usize) -> Result<(), Refusal> {
        if level > LEVELS_MAX {
            return Err(Refusal::invalid("body", "invalid JSON: lists and objects are nested too deeply"));
        }

        let mut last_string: &[u8] = &[];
        let mut member = contents.of_field(b"");
        while let Some(byte) = self.next_byte() {
            match byte {
                b'"' => last_string = self.take_string(),
                b':' => member = contents.of_field(last_string),
                b',' => counts.values += 1,
                b']' | b'}' => break,
                b'[' | b'{' if member == Contents::Payload => self.skip_members(),
                b'[' | b'{' => {
                    // The commas count all members but the first.
                    counts.values += 1;
                    counts.objects += usize::from(byte == b'{');
                    self.objects += usize::from(byte == b'{');

                    let mut own_counts = Counts::default();
                    let counts = if contents == Contents::Batch { &mut own_counts } else { &mut *counts };
                    self.count_members(member, counts, level + 1)?;
                }
                _ => continue,
            }
            self.check_counts(counts)?;
        }
        Ok(())
    }

    fn check_counts(&self, counts: &Counts) -> Result<(), Refusal> {
        let (limit, kind) = if counts.values > VALUES_MAX {
            (VALUES_MAX, "values")
        } else if counts.objects > OBJECTS_MAX {
            (OBJECTS_MAX, "objects")
        } else if self.objects > REQUEST_OBJECTS_MAX {
            (REQUEST_OBJECTS_MAX, "objects")
        } else {
            return Ok(());
        };
        let message = format!(
            "cannot decode the request: it has more than {limit} JSON {kind} outside of payloads; shorten its lists"
        );
        Err(Refusal::TooLarge { message: message.into() })
    }

    fn skip_members(&mut self) {
        let mut open = 1_usize;
        while open > 0
            && let Some(byte) = self.next_byte()
        {
            match byte {
                b'"' => _ = self.take_string(),
                b'[' | b'{' => open += 1,
                b']' | b'}' => open -= 1,
                _ => {}
            }
        }
    }

    /// Consumes the rest of a string, and returns it with its escape sequences.
    fn take_string(&mut self) -> &'a [u8] {
        let text = self.rest;
        let mut end = 0;
        while end < text.len() && text[end] != b'"' {
            end += if text[end] == b'\\' { 2 } else { 1 };
        }
        self.rest = text.get(end + 1..).unwrap_or_default();
        &text[..end.min(text.len())]
    }

    fn next_byte(&mut self) -> Option<u8> {
        let (byte, rest) = self.rest.split_first()?;
        self.rest = rest;
        Some(*byte)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(element: &str, count: usize) -> String {
        format!("[{}]", vec![element; count].join(","))
    }

    fn is_too_large(template: &str, value: &str) -> bool {
        matches!(check(template.replace('@', value).as_bytes()), Err(Refusal::TooLarge { .. }))
    }

    #[test]
    fn check_of_too_many_values_rejects_them_wherever_they_are_decoded() {
        let objects = list("{}", OBJECTS_MAX + 1);
        for template in [
            r#"{"ops": @}"#,
            r#"{"jobs": [{"name": "\ud800\"\\", "args": {"a": "]"}, "ops": @}]}"#,
            r#"{"items": [{"log": @}]}"#,
            r#"{"metadata": {"a": [{"args": @}]}}"#,
            r#"{"m\u0065tadata": {"args": @}}"#,
            r#"{"schedules": {"args": {"spec": {"ops": @}}}}"#,
        ] {
            assert!(is_too_large(template, &objects), "{template}");
        }
        assert!(is_too_large(r#"{"select": {"ids": @}}"#, &list("1", VALUES_MAX + 1)));

        let job = format!(r#"{{"ops": {}}}"#, list("{}", 200));
        assert!(is_too_large(r#"{"jobs": @}"#, &list(&job, 10_000)));
    }

    #[test]
    fn check_of_large_payload_counts_nothing_in_it() {
        let objects = list("{}", OBJECTS_MAX + 1);
        for template in [
            r#"{"args": @}"#,
            r#"{"body": "@"}"#,
            r#"{"items": [{"steps": [{"result": @}]}]}"#,
            r#"{"schedules": {"select": {"spec": {"args": @}}}}"#,
        ] {
            assert!(!is_too_large(template, &objects), "{template}");
        }
    }

    #[test]
    fn check_of_largest_valid_lists_accepts_them() {
        let job = format!(r#"{{"ops": {}}}"#, list(r#"{"sleep":0}"#, 100));
        assert!(!is_too_large(r#"{"jobs": @}"#, &list(&job, 10_000)));
        assert!(!is_too_large(r#"{"argv": @}"#, &list(r#""""#, 350_000)));
    }

    #[test]
    fn check_of_endless_nesting_fails_without_overflowing_the_stack() {
        assert!(check("[".repeat(1 << 20).as_bytes()).is_err());
    }
}
