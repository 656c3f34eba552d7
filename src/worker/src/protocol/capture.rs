//! Captures a bounded part of a command's output. A [`StreamCapture`] holds the head and tail of one stream, and
//! [`DirectiveParser`] extracts the lines that are addressed to raftq.

use std::{char::REPLACEMENT_CHARACTER, collections::VecDeque};

use raftq_types::limits::LOG_LINE_BYTES_MAX;

use super::CapturedOutput;

/// The size of the head and of the tail of a stream in a report.
pub const EXCERPT_BYTES: usize = 4096;
/// How many bytes of a stream the live tail keeps. The two streams of a running job take at most 64 KiB.
pub const TAIL_BYTES: usize = 32 * 1024;
/// The maximum length of a directive line. This slightly exceeds the stored length, so that the text can later be
/// truncated at a character boundary.
const LINE_BYTES: usize = LOG_LINE_BYTES_MAX + 64;

/// The prefix of lines that are addressed to raftq (docs/reference/job-environment.md, Progress and log lines).
const PREFIX: &[u8] = b"::raftq ";

/// The first and the last bytes of a stream, and its length.
#[derive(Default)]
pub struct StreamCapture {
    head: Vec<u8>,
    tail: VecDeque<u8>,
    total: u64,
}

impl StreamCapture {
    pub fn push(&mut self, bytes: &[u8]) {
        let free_bytes = EXCERPT_BYTES - self.head.len();
        self.head.extend_from_slice(&bytes[..bytes.len().min(free_bytes)]);
        self.total += bytes.len() as u64;
        self.tail.extend(&bytes[bytes.len().saturating_sub(TAIL_BYTES)..]);
        self.tail.drain(..self.tail.len().saturating_sub(TAIL_BYTES));
    }

    /// How many bytes were written.
    pub fn total_bytes(&self) -> u64 {
        self.total
    }

    /// The whole stream, as long as it is no longer than the live tail.
    pub fn whole(&self) -> Vec<u8> {
        self.tail.iter().copied().collect()
    }

    /// Whether the stream would still fit into a report's head and tail after appending these bytes.
    pub fn would_fit(&self, more: &[u8]) -> bool {
        self.total + more.len() as u64 <= 2 * EXCERPT_BYTES as u64
            && (more.is_ascii() || is_valid_text_prefix(&[&self.whole()[..], more].concat()))
    }

    /// Whether the report of a successful command, which holds only the tail, reproduces the stream exactly.
    pub fn fits_in_tail(&self) -> bool {
        !self.is_long() && self.is_text()
    }

    /// Whether the stream converts to text without loss.
    pub fn is_text(&self) -> bool {
        let whole = self.whole();
        is_valid_text_prefix(&whole) && std::str::from_utf8(&whole).is_ok()
    }

    /// Whether the stream is longer than a report's tail.
    pub fn is_long(&self) -> bool {
        self.total > EXCERPT_BYTES as u64
    }

    /// Returns the head and tail, separated by the exact number of omitted bytes.
    pub fn head_and_tail(&self) -> CapturedOutput {
        let retained_bytes = 2 * EXCERPT_BYTES as u64;
        if self.total <= retained_bytes {
            return self.last(2 * EXCERPT_BYTES);
        }
        let omitted = self.total - retained_bytes;
        let end = self.last(EXCERPT_BYTES);
        CapturedOutput {
            text: format!("{}\n... omitting {omitted} bytes ...\n{}", to_text(&self.head), end.text),
            ..end
        }
    }

    pub fn report_tail(&self) -> CapturedOutput {
        self.last(EXCERPT_BYTES)
    }

    pub fn live_tail(&self) -> CapturedOutput {
        self.last(TAIL_BYTES)
    }

    fn last(&self, count: usize) -> CapturedOutput {
        let from = self.tail.len().saturating_sub(count);
        let bytes: Vec<u8> = self.tail.range(from..).copied().collect();
        CapturedOutput { text: to_text(&bytes), total: self.total }
    }
}

/// Whether these bytes are a prefix of valid text. The last character can be incomplete. U+FFFD represents invalid
/// bytes, so the text must not contain that character.
fn is_valid_text_prefix(bytes: &[u8]) -> bool {
    match std::str::from_utf8(bytes) {
        Ok(text) => !text.contains(REPLACEMENT_CHARACTER),
        Err(error) => error.error_len().is_none(),
    }
}

/// Converts bytes to text, because reports are JSON. Each invalid byte, including each byte of a truncated character,
/// becomes one U+FFFD. Unlike `String::from_utf8_lossy`, this lets [`source_byte_count`] recover the original length.
fn to_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| REPLACEMENT_CHARACTER));
    }
    text
}

/// Returns how many stream bytes the text of a [`CapturedOutput`] represents. These are the last of its
/// [`CapturedOutput::total`] bytes.
pub fn source_byte_count(text: &str) -> usize {
    text.chars().map(|char| if char == REPLACEMENT_CHARACTER { 1 } else { char.len_utf8() }).sum()
}

/// Extracts lines that begin with `::raftq ` from a chunked stream, without buffering other lines. A carriage return
/// also terminates a line, because progress bars use it and Windows programs write it before the newline.
#[derive(Default)]
pub struct DirectiveParser {
    line: Vec<u8>,
    skipping: bool,
}

impl DirectiveParser {
    /// Calls `found` for each complete line, with the text after the prefix.
    pub fn push(&mut self, mut bytes: &[u8], found: &mut impl FnMut(String)) {
        while !bytes.is_empty() {
            let end = bytes.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            self.take(&bytes[..end.unwrap_or(bytes.len())]);
            let Some(end) = end else { return };
            self.finish_line(found);
            bytes = &bytes[end + 1..];
        }
    }

    /// Completes the current line. Call this at the end of the stream to handle a last line without a newline.
    pub fn finish_line(&mut self, found: &mut impl FnMut(String)) {
        if let Some(text) = self.line.strip_prefix(PREFIX) {
            found(String::from_utf8_lossy(text).into_owned());
        }
        self.line.clear();
        self.skipping = false;
    }

    fn take(&mut self, part: &[u8]) {
        if self.skipping {
            return;
        }
        let free_bytes = PREFIX.len() + LINE_BYTES - self.line.len();
        self.line.extend_from_slice(&part[..part.len().min(free_bytes)]);
        let compared = self.line.len().min(PREFIX.len());
        if self.line[..compared] != PREFIX[..compared] {
            self.skipping = true;
            self.line.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn captured(chunks: &[&[u8]]) -> StreamCapture {
        let mut capture = StreamCapture::default();
        chunks.iter().for_each(|chunk| capture.push(chunk));
        capture
    }

    #[test]
    fn head_and_tail_of_long_output_count_omitted_bytes() {
        let output: String = (1..=60).map(|line| format!("{}p\n", line.to_string().repeat(130))).collect();
        let capture = captured(&output.as_bytes().chunks(1000).collect::<Vec<_>>());
        assert_eq!(output.len(), 14_550);
        let expected = format!("{}\n... omitting 6358 bytes ...\n{}", &output[..4096], &output[14_550 - 4096..]);
        assert_eq!(capture.head_and_tail().text, expected);
    }

    #[test]
    fn head_and_tail_of_short_output_are_complete() {
        for length in [0, 1, 4096, 4097, 8192] {
            assert_eq!(captured(&[&vec![b'x'; length]]).head_and_tail().text, "x".repeat(length));
        }
        let one_more = captured(&[&[b'x'; 8193]]).head_and_tail().text;
        assert!(one_more.contains("\n... omitting 1 bytes ...\n"), "{one_more}");
    }

    #[test]
    fn report_includes_short_text_output() {
        for (written, more, fits) in [
            ("a", &b"b"[..], true),
            ("", "\u{e4}".as_bytes(), true),
            ("", &"\u{e4}".as_bytes()[..1], true),
            ("", b"caf\xe9 ", false),
            ("", "\u{fffd}".as_bytes(), false),
            (&"a".repeat(8191), b"b", true),
            (&"a".repeat(8192), b"b", false),
        ] {
            assert_eq!(captured(&[written.as_bytes()]).would_fit(more), fits, "{} {more:?}", written.len());
        }
        for (written, is_text) in [(&b""[..], true), (b"ab\n", true), (b"a\xc3", false), (b"\xff", false)] {
            assert_eq!(captured(&[written]).fits_in_tail(), is_text, "{written:?}");
        }
    }

    #[test]
    fn capture_of_endless_output_stays_small() {
        let mut capture = StreamCapture::default();
        (0..2000).for_each(|_| capture.push(&[b'x'; 65536]));
        assert!(capture.tail.capacity() <= 4 * TAIL_BYTES, "{}", capture.tail.capacity());
        assert_eq!(capture.live_tail().text.len(), TAIL_BYTES);
        assert_eq!(capture.report_tail().text.len(), EXCERPT_BYTES);
    }

    #[test]
    fn text_reports_original_byte_count() {
        for (bytes, text) in [
            (&b"plain\n"[..], "plain\n"),
            ("häßlich".as_bytes(), "häßlich"),
            (b"caf\xe9 cr\xe8me", "caf\u{fffd} cr\u{fffd}me"),
            (&"€".as_bytes()[1..], "\u{fffd}\u{fffd}"),
        ] {
            let tail = captured(&[bytes]).live_tail();
            assert_eq!(tail.text.as_str(), text);
            assert_eq!(tail.total as usize, bytes.len());
            assert_eq!(source_byte_count(text), bytes.len(), "{text}");
        }
    }

    fn directives(chunks: &[&str]) -> Vec<String> {
        let mut found = Vec::new();
        let mut scanner = DirectiveParser::default();
        chunks.iter().for_each(|chunk| scanner.push(chunk.as_bytes(), &mut |line| found.push(line)));
        scanner.finish_line(&mut |line| found.push(line));
        found
    }

    #[test]
    fn directives_are_found_across_chunks_and_nowhere_else() {
        let chunks =
            ["a ::raftq log no\n::raf", "tq log yes\n", "::raftq progress 0.4 half\n::raft\n\n", "::raftq log last"];
        assert_eq!(directives(&chunks), ["log yes", "progress 0.4 half", "log last"]);
    }

    #[test]
    fn directives_discard_endless_line() {
        let long = format!("::raftq {}\n::raftq log b\n", "x".repeat(100_000));
        assert_eq!(directives(&[&long]), ["x".repeat(LINE_BYTES), "log b".into()]);
    }

    #[test]
    fn directives_are_found_with_progress_bars_and_crlf() {
        let chunks =
            ["::raftq progress 0.5\r\n", " 10% [=    ]\r 20% [==   ]\r::raftq log a\n", "::raftq progress 1\r50%\n"];
        assert_eq!(directives(&chunks), ["progress 0.5", "log a", "progress 1"]);
    }
}
