//! Reads a command's output stream in chunks from any node. Each chunk carries its offset, so a reader can resume after
//! a failure and detect gaps.

use std::{cmp::Ordering, collections::VecDeque};

use bytes::Bytes;
use raftq_api::{
    ErrorBody, JobId,
    endpoints::{Endpoint, ReadStderr, ReadStdout},
};
use raftq_client::{Answer, Call, path_with_query};
use regex::bytes::Regex;

use crate::{context::CliContext, error::CliError};

/// The maximum number of bytes per request.
pub const CHUNK_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamName {
    Stdout,
    Stderr,
}

impl StreamName {
    pub const BOTH: [Self; 2] = [Self::Stdout, Self::Stderr];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// Identifies an attempt. An omitted field selects the newest attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AttemptRef {
    pub op: Option<u64>,
    pub number: Option<u64>,
    /// Only the lease is unique, because the next attempt reuses the number of an interrupted attempt. Versions up to
    /// a4ce49b identify attempts only by number.
    pub lease: Option<u64>,
}

impl AttemptRef {
    /// Compares two attempts by start order.
    pub fn sort_key(&self, other: &Self) -> Ordering {
        match (self.lease, other.lease) {
            (Some(lease), Some(other)) => lease.cmp(&other),
            _ => (self.op, self.number).cmp(&(other.op, other.number)),
        }
    }
}

/// A stream of a job.
#[derive(Clone, Copy, Debug)]
pub struct OutputStream {
    pub job: u64,
    pub attempt_ref: AttemptRef,
    pub name: StreamName,
}

/// Which bytes are wanted.
#[derive(Clone, Copy, Debug)]
pub enum ByteRange {
    From(u64),
    /// A half-open range of offsets.
    Between(u64, u64),
    Last(u64),
}

#[derive(Debug)]
pub enum StreamChunk {
    /// Contiguous bytes starting at `begins`. `total` is the length of a complete stream. `attempt_ref` is `None` if
    /// the job has not run. `absent` lists the members that may have missing parts of the stream.
    Bytes { begins: u64, bytes: Bytes, total: Option<u64>, attempt_ref: Option<AttemptRef>, absent: Option<String> },
    /// The range is currently empty. `next` is the offset of the first stored byte after the range.
    Empty { attempt_ref: Option<AttemptRef>, next: Option<u64>, absent: Option<String> },
}

impl StreamChunk {
    /// Returns the attempt that the chunk belongs to, if there is one.
    pub fn attempt(&self) -> Option<AttemptRef> {
        match self {
            Self::Bytes { attempt_ref, .. } | Self::Empty { attempt_ref, .. } => *attempt_ref,
        }
    }

    /// Trims a stream's first chunk to the last `lines` lines. Returns `None` if the chunk is only part of the stream.
    pub fn into_last_lines(self, lines: u64) -> Option<Self> {
        match self {
            Self::Bytes { begins: 0, bytes, total, attempt_ref, absent } if total == Some(bytes.len() as u64) => {
                let from_end = bytes.split_inclusive(|byte| *byte == b'\n').rev();
                let length: usize = from_end.take(usize::try_from(lines).unwrap_or(usize::MAX)).map(<[u8]>::len).sum();
                let start = bytes.len() - length;
                Some(Self::Bytes { begins: start as u64, bytes: bytes.slice(start..), total, attempt_ref, absent })
            }
            Self::Bytes { .. } => None,
            Self::Empty { .. } => Some(self),
        }
    }
}

impl OutputStream {
    pub async fn read(&self, context: &CliContext, range: ByteRange) -> Result<StreamChunk, CliError> {
        match self.fetch(context, range).await? {
            // The entire range is missing.
            StreamChunk::Empty { next: Some(next), .. } => match self.fetch(context, ByteRange::From(next)).await? {
                // The gap reaches the end of the stream.
                StreamChunk::Empty { attempt_ref, absent, .. } => {
                    Ok(StreamChunk::Bytes { begins: next, bytes: Bytes::new(), total: Some(next), attempt_ref, absent })
                }
                chunk @ StreamChunk::Bytes { .. } => Ok(chunk),
            },
            chunk => Ok(chunk),
        }
    }

    async fn fetch(&self, context: &CliContext, range: ByteRange) -> Result<StreamChunk, CliError> {
        if self.attempt_ref.lease.is_some() {
            return self.send_request(context, [("lease", self.attempt_ref.lease)], range).await;
        }
        self.send_request(context, [("op", self.attempt_ref.op), ("attempt", self.attempt_ref.number)], range).await
    }

    async fn send_request(
        &self,
        context: &CliContext,
        attempt: impl IntoIterator<Item = (&'static str, Option<u64>)>,
        range: ByteRange,
    ) -> Result<StreamChunk, CliError> {
        let query: Vec<_> =
            attempt.into_iter().filter_map(|(name, number)| Some((name, number?.to_string()))).collect();
        let path = match self.name {
            StreamName::Stdout => ReadStdout(JobId(self.job)).path(),
            StreamName::Stderr => ReadStderr(JobId(self.job)).path(),
        };
        let path = path_with_query(&path, &query);
        let range = match range {
            ByteRange::From(first) => format!("bytes={first}-{}", first + CHUNK_BYTES - 1),
            ByteRange::Between(first, end) => format!("bytes={first}-{}", end - 1),
            ByteRange::Last(count) => format!("bytes=-{count}"),
        };

        let call = context.apply_consistency(Call::read(path, context.deadline_between_polls()).with_range(range));
        match context.client.call(call).await.map_err(CliError::from) {
            Ok(response) => Ok(chunk_from_response(response)),
            Err(failure) => match failure.rejection() {
                Some(error) if error.details.get("field").is_some_and(|field| field == "range") => {
                    Ok(chunk_from_error(error))
                }
                _ => Err(failure),
            },
        }
    }
}

/// Returns the offset of a stream's last `lines` lines, and the attempt that was read.
pub async fn find_last_lines(
    context: &CliContext,
    mut stream: OutputStream,
    lines: u64,
) -> Result<(u64, Option<AttemptRef>), CliError> {
    // The stream is read backward, so this is the lowest offset that was read.
    let mut scanned_from: Option<u64> = None;
    let mut lines_found = 0;
    let mut attempt = None;
    loop {
        let range = match scanned_from {
            Some(end) => ByteRange::Between(end.saturating_sub(CHUNK_BYTES), end),
            None => ByteRange::Last(CHUNK_BYTES),
        };
        let (start, bytes, attempt_ref) = match stream.read(context, range).await? {
            StreamChunk::Bytes { begins, bytes, attempt_ref, .. } => (begins, bytes, attempt_ref),
            StreamChunk::Empty { attempt_ref, .. } => return Ok((scanned_from.unwrap_or(0), attempt.or(attempt_ref))),
        };

        // Lines before a gap cannot be counted. The result is the gap's start, so that the reader reports its size.
        let end = start + bytes.len() as u64;
        if let Some(gap_end) = scanned_from.filter(|offset| *offset != end || bytes.is_empty()) {
            let gap_start = if end < gap_end { end } else { find_gap_start(context, stream, gap_end).await? };
            return Ok((gap_start, attempt));
        }

        // The next chunk must come from the same attempt.
        attempt = attempt.or(attempt_ref);
        stream.attempt_ref = attempt_ref.unwrap_or(stream.attempt_ref);

        // A newline at the end of the stream starts no line.
        let is_last_byte = |index: usize| scanned_from.is_none() && index + 1 == bytes.len();
        let newlines = (0..bytes.len()).rev().filter(|index| bytes[*index] == b'\n' && !is_last_byte(*index));
        for index in newlines {
            lines_found += 1;
            if lines_found >= lines {
                return Ok((if lines == 0 { end } else { start + index as u64 + 1 }, attempt));
            }
        }

        if start == 0 {
            return Ok((if lines == 0 { end } else { 0 }, attempt));
        }
        scanned_from = Some(start);
    }
}

/// Returns the start of a gap that includes the whole chunk before `gap_end`. A gap can have any size, so this bisects.
async fn find_gap_start(context: &CliContext, stream: OutputStream, gap_end: u64) -> Result<u64, CliError> {
    let mut low = 0_u64;
    let mut high = gap_end.saturating_sub(CHUNK_BYTES);
    while low < high {
        let middle = low.midpoint(high);
        match Box::pin(stream.fetch(context, ByteRange::Between(middle, middle + 1))).await? {
            StreamChunk::Empty { next: Some(next), .. } if next >= gap_end => high = middle,
            StreamChunk::Empty { .. } | StreamChunk::Bytes { .. } => low = middle + 1,
        }
    }
    Ok(high)
}

/// Like [`find_last_lines`], but counts only lines that match `pattern`. This reads the entire stream.
pub async fn find_last_matches(
    context: &CliContext,
    mut stream: OutputStream,
    lines: u64,
    pattern: &Regex,
) -> Result<(u64, Option<AttemptRef>), CliError> {
    let mut matches = MatchOffsets::default();
    let mut attempt = None;
    loop {
        match stream.read(context, ByteRange::From(matches.at)).await? {
            StreamChunk::Bytes { begins, bytes, total, attempt_ref: Some(attempt_ref), .. } => {
                matches.scan(begins, &bytes, lines, pattern);
                attempt = Some(attempt_ref);
                stream.attempt_ref = attempt_ref;
                if total.is_some_and(|total| matches.at >= total) {
                    matches.finish_line(lines, pattern);
                    return Ok((matches.start_offset(), attempt));
                }
            }
            StreamChunk::Empty { attempt_ref, .. } => return Ok((matches.start_offset(), attempt.or(attempt_ref))),
            StreamChunk::Bytes { .. } => return Ok((matches.start_offset(), attempt)),
        }
    }
}

/// Tracks the offsets of the last matching lines in a stream.
#[derive(Default)]
struct MatchOffsets {
    at: u64,
    /// The current incomplete line.
    partial_line: Vec<u8>,
    found: VecDeque<u64>,
}

impl MatchOffsets {
    fn scan(&mut self, begins: u64, bytes: &[u8], lines: u64, pattern: &Regex) {
        if begins > self.at {
            self.partial_line.clear();
        }
        self.at = begins;
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            self.partial_line.extend_from_slice(part);
            self.at += part.len() as u64;
            if part.ends_with(b"\n") {
                self.finish_line(lines, pattern);
            }
        }
    }

    /// Completes the current line, at a newline or at the end of the stream.
    fn finish_line(&mut self, lines: u64, pattern: &Regex) {
        if !self.partial_line.is_empty()
            && pattern.is_match(self.partial_line.strip_suffix(b"\n").unwrap_or(&self.partial_line))
        {
            self.found.push_back(self.at - self.partial_line.len() as u64);
        }
        self.partial_line.clear();
        if self.found.len() as u64 > lines {
            self.found.pop_front();
        }
    }

    /// Returns the offset of the first retained match, or of the next line if nothing matched.
    fn start_offset(&self) -> u64 {
        self.found.front().copied().unwrap_or(self.at - self.partial_line.len() as u64)
    }
}

fn chunk_from_error(error: &ErrorBody) -> StreamChunk {
    let number = |name: &str| error.details.get(name).and_then(serde_json::Value::as_u64);
    let absent = error.details.get("unasked").and_then(serde_json::Value::as_str).map(str::to_owned);
    let attempt_ref = AttemptRef { op: number("op"), number: number("attempt"), lease: number("lease") };
    StreamChunk::Empty { attempt_ref: attempt_ref.number.map(|_| attempt_ref), next: number("next"), absent }
}

/// Reports which nodes may have a job's missing output. `members` uses the nodes' format: `2,3`.
pub fn warn_unreachable_members(context: &CliContext, job: u64, members: &str) {
    let members = members.replace(',', " or ");
    context
        .output
        .note(&format!("part of the output of job {job} is missing: node {members} may have it, but does not respond"));
}

fn chunk_from_response(response: Answer) -> StreamChunk {
    let header = |name: &str| response.headers.get(name).and_then(|value| value.to_str().ok());
    let lease = header("raftq-lease").and_then(|lease| lease.parse().ok());
    let numbers = header("raftq-attempt").and_then(|value| value.split_once('.'));
    let attempt_ref =
        numbers.map(|(op, number)| AttemptRef { op: op.parse().ok(), number: number.parse().ok(), lease });
    // Without this header, the response is the entire stream: the stream is empty, or a proxy dropped the range.
    let place = header("content-range").and_then(|range| range.strip_prefix("bytes ")?.split_once('/'));
    let begins = place.and_then(|(range, _)| range.split('-').next()?.parse().ok()).unwrap_or(0);
    let total = match place {
        Some((_, total)) => total.parse().ok(),
        None => Some(response.body.len() as u64),
    };
    let absent = header("raftq-unasked").map(str::to_owned);
    StreamChunk::Bytes { begins, bytes: response.body, total, attempt_ref, absent }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn into_last_lines_trims_only_a_complete_stream() {
        let last_lines = |text: &'static str, total, lines| {
            let chunk =
                StreamChunk::Bytes { begins: 0, bytes: Bytes::from(text), total, attempt_ref: None, absent: None };
            match chunk.into_last_lines(lines) {
                Some(StreamChunk::Bytes { begins, bytes, .. }) => Some((begins, bytes)),
                _ => None,
            }
        };
        for (text, lines, start) in
            [("a\nb\n", 0, 4_usize), ("a\nb\n", 1, 2), ("a\nb", 1, 2), ("a\nb\n", 9, 0), ("", 1, 0)]
        {
            let expected = (start as u64, Bytes::from(text).slice(start..));
            assert_eq!(last_lines(text, Some(text.len() as u64), lines), Some(expected), "{lines} of {text:?}");
        }
        assert_eq!(last_lines("a\n", Some(4), 1), None);
        assert_eq!(last_lines("a\n", None, 1), None);
    }

    #[test]
    fn last_matches_are_found_across_chunks() {
        let text = b"error 1\nfine\nerror 2\nerror 3\nfine\nerr";
        let pattern = Regex::new("^error").unwrap();
        for size in [1, 5, 100] {
            for (lines, begin) in [(0, 34), (1, 21), (2, 13), (9, 0)] {
                let mut matches = MatchOffsets::default();
                for chunk in text.chunks(size) {
                    matches.scan(matches.at, chunk, lines, &pattern);
                }
                assert_eq!(matches.start_offset(), begin, "{lines} lines in chunks of {size}");
            }
        }
    }

    #[test]
    fn unterminated_last_line_counts_at_end_of_stream() {
        let pattern = Regex::new("error").unwrap();
        for (text, lines, begin) in [("error 1\nerror 2", 1, 8), ("error 1\nfine", 1, 0), ("error 1\nerror 2", 0, 15)] {
            let mut matches = MatchOffsets::default();
            matches.scan(0, text.as_bytes(), lines, &pattern);
            matches.finish_line(lines, &pattern);
            assert_eq!(matches.start_offset(), begin, "{lines} of {text:?}");
        }
    }

    #[test]
    fn attempts_are_ordered_by_lease_then_number() {
        let attempt = |op, number, lease| AttemptRef { op: Some(op), number: Some(number), lease };
        for (one, other, order) in [
            (attempt(0, 1, Some(5)), attempt(0, 1, Some(7)), Ordering::Less),
            // An interrupted attempt no longer has a number.
            (attempt(0, 0, Some(5)), attempt(0, 1, Some(5)), Ordering::Equal),
            (attempt(0, 1, None), attempt(0, 1, Some(7)), Ordering::Equal),
            (attempt(1, 1, None), attempt(0, 2, Some(7)), Ordering::Greater),
        ] {
            assert_eq!(one.sort_key(&other), order, "{one:?} {other:?}");
        }
    }
}
