//! Reads specs from a file. Specs can be on one line each, span several lines, appear in a list, or use the HTTP API
//! format (`{"jobs": [...]}`).
//!
//! serde_json splits the input into values. It keeps no text and has no size limit, so [`Recorder`] adds both.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    io::{self, BufReader, Read},
    rc::Rc,
};

use raftq_api::{OnConflict, SubmitRequest, decode, explain_json};
use raftq_common::encoding;
use serde::Deserialize;
use serde_json::{StreamDeserializer, de::IoRead, value::RawValue};

use super::spec_size::SpecSizeScanner;
use crate::parse::input::SPEC_TEXT_BYTES_MAX;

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

pub struct SpecStream {
    values: StreamDeserializer<'static, IoRead<BufReader<Recorder>>, Box<RawValue>>,
    /// The text that has been read after the last complete value.
    unparsed: Rc<RefCell<VecDeque<u8>>>,
    /// The line on which `unparsed` starts.
    line: u64,
    ready: VecDeque<RawSpec>,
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

/// Keeps a copy of what the parser reads, and ends the input with an error once a value exceeds a size limit.
struct Recorder {
    source: Box<dyn Read>,
    unparsed: Rc<RefCell<VecDeque<u8>>>,
    /// The size limit of one top-level value, which may be a list of many specs.
    value_bytes_max: u64,
    spec_size: SpecSizeScanner,
}

impl SpecStream {
    pub fn new(source: Box<dyn Read>, value_bytes_max: u64) -> Self {
        let unparsed = Rc::<RefCell<VecDeque<u8>>>::default();
        let recorder =
            Recorder { source, unparsed: Rc::clone(&unparsed), value_bytes_max, spec_size: SpecSizeScanner::default() };
        let values = serde_json::Deserializer::from_reader(BufReader::new(recorder)).into_iter();
        Self { values, unparsed, line: 1, ready: VecDeque::new(), atomic: false, once: false }
    }

    /// The stream must not be read after an error.
    pub fn next(&mut self) -> Result<Option<RawSpec>, SyntaxError> {
        while self.ready.is_empty() {
            let start = self.values.byte_offset();
            let Some(value) = self.values.next() else { break };
            let value = value.map_err(|error| self.syntax_error(&error))?;

            let length = self.values.byte_offset() - start;
            self.line += self.unparsed.borrow_mut().drain(..length).filter(|byte| *byte == b'\n').count() as u64;
            self.take_value(value.get(), self.line - count_newlines(value.get()))?;
        }
        Ok(self.ready.pop_front())
    }

    /// Queues the specs of a top-level value that starts on `line`.
    fn take_value(&mut self, text: &str, line: u64) -> Result<(), SyntaxError> {
        let at = &mut LineTracker { text, offset: 0, line };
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

    /// Explains why the text after the last complete value cannot be parsed.
    fn syntax_error(&self, error: &serde_json::Error) -> SyntaxError {
        let mut unparsed = self.unparsed.borrow_mut();
        let bytes = unparsed.make_contiguous();
        let text = String::from_utf8_lossy(bytes);
        let rest = text.trim_start();
        let line = self.line + count_newlines(&text[..text.len() - rest.len()]);
        if error.is_io() {
            return SyntaxError::new(line, error);
        }

        // The position in `error` is relative to the whole input, so parse the recorded text on its own.
        let Some(Err(error)) = serde_json::Deserializer::from_str(rest).into_iter::<&RawValue>().next() else {
            // The text became valid when its invalid bytes were replaced.
            let line = line + count_newlines(rest.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default());
            return SyntaxError {
                line,
                message: encoding::utf8_error_message(bytes).unwrap_or_else(|| error.to_string()),
            };
        };
        let message = match rest.chars().next().unwrap_or(' ') {
            ',' => "remove the comma after this spec, or put all specs between `[` and `]`",
            '\u{feff}' => "remove the byte order mark before this spec, or submit each file separately",
            letter if letter.is_alphabetic() || "./~$".contains(letter) => {
                "this is not JSON; for a file with one command per line, use --commands"
            }
            _ => {
                let mistake = explain_json(rest, &error);
                let line = line + mistake.line as u64 - 1;
                return SyntaxError { line, message: format!("this is not JSON: {}", mistake.what) };
            }
        };
        SyntaxError { line, message: message.to_owned() }
    }
}

impl Read for Recorder {
    /// The parser reads only when it needs more, so all recorded text belongs to one unfinished value.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        if self.spec_size.add(&buffer[..count]) > SPEC_TEXT_BYTES_MAX {
            return Err(io::Error::other("the spec is larger than 1 MiB, the limit of a job; put its data in a file"));
        }

        let mut unparsed = self.unparsed.borrow_mut();
        if unparsed.len() as u64 > self.value_bytes_max {
            let mebibytes = self.value_bytes_max >> 20;
            return Err(io::Error::other(format!(
                "the list is larger than {mebibytes} MiB; put each spec on its own line, without `[` and `]`"
            )));
        }
        unparsed.extend(&buffer[..count]);
        Ok(count)
    }
}

impl SyntaxError {
    fn new(line: u64, error: &serde_json::Error) -> Self {
        Self { line, message: error.to_string() }
    }
}

fn count_newlines(text: &str) -> u64 {
    text.matches('\n').count() as u64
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
        self.line += count_newlines(&self.text[self.offset..offset]);
        self.offset = offset;
        self.line
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// The specs as `line:text`, and at the end the reading error.
    fn read(text: impl AsRef<[u8]>) -> String {
        let mut specs = SpecStream::new(Box::new(Cursor::new(text.as_ref().to_vec())), 1 << 20);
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
            ("", ""),
            ("[]", ""),
        ] {
            assert_eq!(read(text), expect, "{text:?}");
        }
    }

    #[test]
    fn read_endless_spec_fails_at_the_limit() {
        for (start, filler) in [("{", b' '), ("[{\"shell\": \"", b'}')] {
            let source = BufReader::new(Cursor::new(start).chain(io::repeat(filler)));
            let failed = SpecStream::new(Box::new(source), 1 << 30).next().expect_err("it is endless");
            assert!(failed.message.contains("limit of a job"), "{start}: {failed:?}");
        }
    }

    #[test]
    fn read_oversized_list_fails_at_the_limit() {
        let list = format!("[{}", "{},".repeat(1 << 19));
        assert!(read(list).starts_with("line 1: the list is larger than 1 MiB"));
    }

    #[test]
    fn read_latin1_names_the_line_and_the_byte() {
        let message = read(b"{}\n{\n\"name\": \"caf\xe9\"}\n");
        assert!(message.starts_with("1:{} line 3: byte 0xe9"), "{message}");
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
            ("{}\n\u{feff}{}\n", "1:{} line 2: remove the byte order mark"),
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
