//! Selects a part of a job's output.

use regex::bytes::Regex;

use crate::requests::output_reader::{AttemptRef, StreamName};

#[derive(Clone, Debug, Default)]
pub struct OutputFilter {
    pub op: Option<u64>,
    pub attempt: Option<u64>,
    /// Selects one run.
    pub lease: Option<u64>,
    /// The stream to show, or `None` for both streams.
    pub name: Option<StreamName>,
    /// Selects only lines that match this pattern.
    pub pattern: Option<Regex>,
    /// Selects this many trailing lines of each stream, plus any later output.
    pub tail: Option<u64>,
}

impl OutputFilter {
    /// Returns the newest attempt that the selection covers.
    pub fn attempt(&self) -> AttemptRef {
        AttemptRef { op: self.op, number: self.attempt, lease: self.lease }
    }

    pub fn includes(&self, name: StreamName) -> bool {
        self.name.is_none_or(|only| only == name)
    }

    pub fn is_everything(&self) -> bool {
        let Self { op, attempt, lease, name, pattern, tail } = self;
        op.is_none() && attempt.is_none() && lease.is_none() && name.is_none() && pattern.is_none() && tail.is_none()
    }
}

/// Filters lines by a pattern. Without a pattern, all bytes pass without buffering.
#[derive(Clone, Debug, Default)]
pub struct LineMatcher {
    pattern: Option<Regex>,
    /// The current incomplete line.
    begun: Vec<u8>,
}

impl LineMatcher {
    pub fn new(pattern: Option<Regex>) -> Self {
        Self { pattern, begun: Vec::new() }
    }

    /// Consumes the next bytes and returns the lines that match.
    pub fn filter(&mut self, bytes: &[u8]) -> Vec<u8> {
        let Some(pattern) = &self.pattern else { return bytes.to_vec() };
        let mut passed = Vec::new();
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.begun.extend_from_slice(part);
            if part.ends_with(b"\n") {
                let line = std::mem::take(&mut self.begun);
                if pattern.is_match(&line[..line.len() - 1]) {
                    passed.extend_from_slice(&line);
                }
            }
        }
        passed
    }

    /// Returns the final unterminated line if it matches.
    pub fn flush(&mut self) -> Vec<u8> {
        let line = std::mem::take(&mut self.begun);
        let passes = self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(&line));
        if passes { line } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_matches_lines_across_chunks() {
        let text = b"error: a\nfine\n\xff error\nlast error";
        let pattern = Regex::new("error$|^error").unwrap();
        for size in [1, 3, 100] {
            let mut matching = LineMatcher::new(Some(pattern.clone()));
            let mut passed: Vec<u8> = text.chunks(size).flat_map(|chunk| matching.filter(chunk)).collect();
            passed.extend(matching.flush());
            assert_eq!(passed, b"error: a\n\xff error\nlast error", "{size}");
        }
    }
}
