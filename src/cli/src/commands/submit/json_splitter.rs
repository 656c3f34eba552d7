//! Reads specs from a file. Specs can be on one line each, span several lines, appear in a list, or use the HTTP API
//! format (`{"jobs": [...]}`).
//!
//! Lines accumulate until they form complete JSON values. Most files have one value per line and are parsed as they
//! arrive. serde_json's streaming reader is unsuitable: it fails on a byte order mark between concatenated files, and
//! it discards the text that is needed to explain an error.

use std::{
    collections::{BTreeMap, VecDeque},
    io::{BufRead, Read},
    rc::Rc,
};

use raftq_api::{OnConflict, SubmitRequest, decode, explain_json};
use raftq_common::encoding;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::spec_size::SpecSizeScanner;
use crate::parse::input::SPEC_TEXT_BYTES_MAX;

/// How much of a line is read before the size limits are checked again.
const READ_BYTES: u64 = 64 << 10;

/// One spec that was not parsed yet.
#[derive(Debug)]
pub struct RawSpec {
    /// The 1-based line on which the spec starts.
    pub line: u64,
    pub text: String,
    /// The document's environment, which is the default for its jobs.
    pub environment: Option<Rc<Environment>>,
    /// The document's conflict policy, which is also a default.
    pub on_conflict: Option<OnConflict>,
}

type Environment = BTreeMap<String, String>;

/// An error that prevents reading past `line`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    pub line: u64,
    pub message: String,
}

pub struct JsonSplitter {
    source: Box<dyn BufRead>,
    /// The size limit of one top-level value, which may be a list of many specs.
    value_bytes_max: u64,
    spec_size: SpecSizeScanner,
    /// How many lines have been read.
    line: u64,
    /// The text of incomplete values, its line count, and the line count at which to retry parsing.
    open: String,
    open_lines: u64,
    enough_lines: u64,
    ready: VecDeque<RawSpec>,
    failed: Option<SyntaxError>,
    /// Whether a document requested an atomic submission.
    pub atomic: bool,
    /// Whether a document requested skipping jobs whose unique key has succeeded.
    pub once: bool,
}

/// A submission in the form of the HTTP API.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawBatch<'t> {
    #[serde(borrow)]
    jobs: Vec<&'t RawValue>,
    #[serde(default)]
    atomic: bool,
    #[serde(default)]
    once: bool,
    environment: Option<Environment>,
    on_conflict: Option<OnConflict>,
}

impl JsonSplitter {
    pub fn new(source: Box<dyn BufRead>, value_bytes_max: u64) -> Self {
        Self {
            source,
            value_bytes_max,
            spec_size: SpecSizeScanner::default(),
            line: 0,
            open: String::new(),
            open_lines: 0,
            enough_lines: 1,
            ready: VecDeque::new(),
            failed: None,
            atomic: false,
            once: false,
        }
    }

    pub fn next(&mut self) -> Result<Option<RawSpec>, SyntaxError> {
        loop {
            if let Some(found) = self.ready.pop_front() {
                return Ok(Some(found));
            }
            if let Some(failed) = &self.failed {
                return Err(failed.clone());
            }
            if self.read_line()? {
                if self.may_be_complete() {
                    self.take_values(false);
                }
            } else if self.open.trim().is_empty() {
                return Ok(None);
            } else {
                self.take_values(true);
            }
        }
    }

    /// Returns false at the end.
    fn read_line(&mut self) -> Result<bool, SyntaxError> {
        let failed = |message: String| SyntaxError { line: self.line + 1, message };
        let mut line = Vec::new();
        loop {
            let start = line.len();
            let read = (&mut self.source).take(READ_BYTES).read_until(b'\n', &mut line);
            let count = read.map_err(|error| failed(error.to_string()))?;

            if self.spec_size.add(&line[start..]) > SPEC_TEXT_BYTES_MAX {
                return Err(failed(
                    "the spec is larger than 1 MiB, the limit of a job; put its data in a file".to_owned(),
                ));
            }
            if (self.open.len() + line.len()) as u64 > self.value_bytes_max {
                let mebibytes = self.value_bytes_max >> 20;
                return Err(failed(format!(
                    "the list is larger than {mebibytes} MiB; put each spec on its own line, without `[` and `]`"
                )));
            }

            if count == 0 || line.ends_with(b"\n") {
                break;
            }
        }

        if line.is_empty() {
            return Ok(false);
        }
        let line = String::from_utf8(line).map_err(|error| {
            failed(encoding::utf8_error_message(error.as_bytes()).unwrap_or_else(|| error.to_string()))
        })?;

        self.line += 1;
        self.open_lines += 1;
        // Files that were concatenated may have a byte order mark before each part.
        let line = if self.open.trim_start().is_empty() { line.trim_start_matches('\u{feff}') } else { &line };
        self.open.push_str(line);
        Ok(true)
    }

    /// Whether to try to parse the text. Trying after each line of a long value would take quadratic time.
    fn may_be_complete(&self) -> bool {
        let last = self.open.lines().next_back().unwrap_or_default().trim_end();
        self.open_lines >= self.enough_lines || last == "}" || last == "]"
    }

    /// Extracts the complete values. The remainder is kept for more lines, except at the end of the input.
    fn take_values(&mut self, is_end: bool) {
        let text = std::mem::take(&mut self.open);
        let mut at = LineTracker { text: &text, offset: 0, line: self.line + 1 - self.open_lines };
        let mut values = serde_json::Deserializer::from_str(&text).into_iter::<&RawValue>();
        let mut whole = 0;

        while let Some(value) = values.next() {
            let taken = match value {
                Ok(value) => self.take_value(value, &mut at),
                Err(error) if error.is_eof() && !is_end => break,
                Err(error) => Err(self.syntax_error(&text, &error, whole)),
            };
            if let Err(failed) = taken {
                self.failed = Some(failed);
                return;
            }
            whole = values.byte_offset();
        }

        let rest = text[whole..].trim_start();
        if rest.is_empty() {
            (self.open_lines, self.enough_lines) = (0, 1);
        } else {
            self.open_lines = rest.split_inclusive('\n').count() as u64;
            // Every attempt parses the incomplete value from its start, so doubling avoids quadratic work.
            self.enough_lines = 2 * self.open_lines;
            self.open = rest.to_owned();
        }
    }

    fn take_value<'t>(&mut self, value: &'t RawValue, at: &mut LineTracker<'t>) -> Result<(), SyntaxError> {
        let text = value.get();
        let line = at.line_of(text);
        if text.starts_with('[') {
            let list: Vec<&RawValue> = serde_json::from_str(text).map_err(|error| SyntaxError::new(line, &error))?;
            self.push_specs(list, at, None, None);
            return Ok(());
        }

        if !text.starts_with('{') {
            return Err(SyntaxError {
                line,
                message: format!("a spec must be a JSON object, not `{}`", excerpt(text)),
            });
        }

        // `jobs` is not a spec field, so it identifies a batch.
        if !text.contains("\"jobs\"") || !has_jobs(text) {
            self.ready.push_back(RawSpec { line, text: text.to_owned(), environment: None, on_conflict: None });
            return Ok(());
        }

        let batch: RawBatch<'_> = serde_json::from_str(text).map_err(|error| {
            let message = decode::<SubmitRequest>(text.as_bytes()).err().map(|refusal| refusal.to_string());
            SyntaxError { line, message: message.unwrap_or_else(|| error.to_string()) }
        })?;
        self.atomic |= batch.atomic;
        self.once |= batch.once;
        self.push_specs(batch.jobs, at, batch.environment.map(Rc::new), batch.on_conflict);
        Ok(())
    }

    fn push_specs<'t>(
        &mut self,
        list: Vec<&'t RawValue>,
        at: &mut LineTracker<'t>,
        environment: Option<Rc<Environment>>,
        on_conflict: Option<OnConflict>,
    ) {
        self.ready.extend(list.into_iter().map(|spec| RawSpec {
            line: at.line_of(spec.get()),
            text: spec.get().to_owned(),
            environment: environment.clone(),
            on_conflict,
        }));
    }

    /// Describes a syntax error. `whole` is where the last valid value ends.
    fn syntax_error(&self, text: &str, error: &serde_json::Error, whole: usize) -> SyntaxError {
        let begin = self.line + 1 - self.open_lines;
        let rest = text[whole..].trim_start();
        let first = rest.chars().next().unwrap_or(' ');
        let message = match first {
            ',' if whole > 0 => "remove the comma after this spec, or put all specs between `[` and `]`",
            letter if letter.is_alphabetic() || "./~$".contains(letter) => {
                "this is not JSON; for a file with one command per line, use --commands"
            }
            _ => {
                let mistake = explain_json(text, error);
                let line = begin + mistake.line as u64 - 1;
                return SyntaxError { line, message: format!("this is not JSON: {}", mistake.what) };
            }
        };

        let before = text.len() - rest.len();
        let line = begin + text[..before].matches('\n').count() as u64;
        SyntaxError { line, message: message.to_owned() }
    }
}

impl SyntaxError {
    fn new(line: u64, error: &serde_json::Error) -> Self {
        Self { line, message: error.to_string() }
    }
}

fn has_jobs(text: &str) -> bool {
    let fields: Result<BTreeMap<String, &RawValue>, _> = serde_json::from_str(text);
    fields.is_ok_and(|fields| fields.contains_key("jobs"))
}

fn excerpt(text: &str) -> String {
    text.chars().take(20).collect()
}

/// Finds the line numbers of parts of a text. The parts must come in their order.
struct LineTracker<'t> {
    text: &'t str,
    offset: usize,
    line: u64,
}

impl LineTracker<'_> {
    /// `part` must be a slice of the text.
    fn line_of(&mut self, part: &str) -> u64 {
        let offset = part.as_ptr().addr() - self.text.as_ptr().addr();
        self.line += self.text[self.offset..offset].matches('\n').count() as u64;
        self.offset = offset;
        self.line
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, BufReader, Cursor};

    use super::*;

    /// The specs as `line:text`, and at the end the reading error.
    fn read(text: &str) -> String {
        let mut specs = JsonSplitter::new(Box::new(Cursor::new(text.as_bytes().to_vec())), 1 << 20);
        let mut lines = Vec::new();
        loop {
            match specs.next() {
                Ok(Some(found)) => lines.push(format!("{}:{}", found.line, found.text.replace(['\n', ' '], ""))),
                Ok(None) => return lines.join(" "),
                Err(SyntaxError { line, message }) => {
                    lines.push(format!("line {line}: {message}"));
                    return lines.join(" ");
                }
            }
        }
    }

    #[test]
    fn specs_parse_in_every_format() {
        for (text, expect) in [
            ("{\"a\":1}\n\n  \r\n{\"a\":2}\r\n{\"a\":3}", "1:{\"a\":1} 4:{\"a\":2} 5:{\"a\":3}"),
            ("{\n  \"a\": 1,\n  \"b\": [\n    2\n  ]\n}\n", "1:{\"a\":1,\"b\":[2]}"),
            ("{\n \"a\": 1\n}\n{\n \"a\": 2\n}\n", "1:{\"a\":1} 4:{\"a\":2}"),
            ("[{\"a\":1},\n {\"a\":2}]", "1:{\"a\":1} 2:{\"a\":2}"),
            ("[\n{\n\"a\":1},\n\n{\"a\":2}\n]\n", "2:{\"a\":1} 5:{\"a\":2}"),
            ("{\"atomic\": true, \"jobs\": [\n{\"a\":1},\n{\"a\":2}]}", "2:{\"a\":1} 3:{\"a\":2}"),
            ("{\"a\":\"jobs\"}", "1:{\"a\":\"jobs\"}"),
            ("{\"a\":1} {\"a\":2}", "1:{\"a\":1} 1:{\"a\":2}"),
            ("\u{feff}{\"a\":1}\n\u{feff}{\"a\":2}\n", "1:{\"a\":1} 2:{\"a\":2}"),
            ("", ""),
            ("\u{feff}\n", ""),
            ("[]", ""),
        ] {
            assert_eq!(read(text), expect, "{text:?}");
        }
    }

    #[test]
    fn read_endless_spec_fails_at_the_limit() {
        for (start, filler) in [("", 0), ("[{\"shell\": \"", b'}')] {
            let source = BufReader::new(Cursor::new(start).chain(io::repeat(filler)));
            let failed = JsonSplitter::new(Box::new(source), 1 << 30).next().expect_err("it is endless");
            assert!(failed.message.contains("limit of a job"), "{start}: {failed:?}");
        }
    }

    #[test]
    fn read_oversized_list_fails_at_the_limit() {
        let list = format!("[{}", "{},".repeat(1 << 19));
        assert!(read(&list).starts_with("line 1: the list is larger than 1 MiB"));
    }

    #[test]
    fn errors_report_line_number_in_file() {
        for (text, expect) in [
            ("{\"a\":1}\n{\"a\":1,}\n", "1:{\"a\":1} line 2: this is not JSON: trailing comma after the last entry"),
            ("{\"a\":1}\n\n{\n\"a\":1,\n}\n", "1:{\"a\":1} line 4: this is not JSON: trailing comma after"),
            ("{\"a\":1},\n{\"a\":2},\n", "1:{\"a\":1} line 1: remove the comma after this spec"),
            (
                "{\"a\":1}\n{\"a\":2\n{\"a\":3}\n{\"a\":4}\n",
                "1:{\"a\":1} line 2: this is not JSON: `,` or `}` is missing",
            ),
            ("{\"a\":1}\n{\"a\":2\n", "1:{\"a\":1} line 2: this is not JSON: unexpected end of input"),
            ("# nightly\n{\"a\":1}\n", "line 1: this is not JSON: JSON does not allow comments"),
            ("{\"a\":1}\nls -l\n", "1:{\"a\":1} line 2: this is not JSON; for a file with one command per line"),
            ("{\"a\":1}\n17\n", "1:{\"a\":1} line 2: a spec must be a JSON object, not `17`"),
            ("{\"jobs\": [], \"atomc\": true}", "line 1: atomc: there is no such field"),
        ] {
            let message = read(text);
            assert!(message.starts_with(expect), "{text:?}: {message}");
        }
    }
}
