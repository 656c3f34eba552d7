//! Tracks and filters the printed output of one attempt.

use std::time::{Duration, Instant};

use raftq_api::Written;
use raftq_worker::LOG_PREFIX;

use super::filter::{Matching, Selection};
use crate::{context::Context, error::Failure, requests::output_reader::Name};

pub struct Printed {
    stdout: Stream,
    stderr: Stream,
    /// `None` if log lines are not printed separately, in which case they stay in the output.
    unlogged: Option<Unlogged>,
    matching: [Matching; 2],
    /// Whether only standard error was requested, in which case it is printed to standard output.
    is_error_alone: bool,
}

impl Printed {
    /// Starts printing at the given offsets.
    pub fn new(selection: &Selection, [stdout, stderr]: [u64; 2]) -> Self {
        let matching = || Matching::new(selection.pattern.clone());
        Self {
            stdout: Stream { bytes: stdout, ..Stream::default() },
            stderr: Stream { bytes: stderr, ..Stream::default() },
            unlogged: selection.is_everything().then(Unlogged::default),
            matching: [matching(), matching()],
            is_error_alone: selection.name == Some(Name::Stderr),
        }
    }

    pub fn stream(&mut self, name: Name) -> &mut Stream {
        match name {
            Name::Stdout => &mut self.stdout,
            Name::Stderr => &mut self.stderr,
        }
    }

    /// Returns the sum of both streams' offsets.
    pub fn bytes(&self) -> u64 {
        self.stdout.bytes + self.stderr.bytes
    }

    /// Filters and prints the next bytes of a stream.
    pub fn put(&mut self, context: &Context, name: Name, bytes: &[u8]) -> Result<(), Failure> {
        match name {
            Name::Stdout => {
                let unlogged = self.unlogged.as_mut().map(|unlogged| unlogged.of(bytes));
                let passed = self.matching[0].pass(unlogged.as_deref().unwrap_or(bytes));
                context.output.command(&passed)?;
            }
            Name::Stderr => {
                let passed = self.matching[1].pass(bytes);
                self.put_error(context, &passed)?;
            }
        }
        Ok(())
    }

    fn put_error(&self, context: &Context, passed: &[u8]) -> Result<(), Failure> {
        match self.is_error_alone {
            true => context.output.command(passed)?,
            false => context.output.raw_error(passed),
        }
        Ok(())
    }

    /// Flushes the buffered output and returns the number of missing bytes in each stream.
    pub fn end(mut self, context: &Context) -> Result<[u64; 2], Failure> {
        let held = self.unlogged.take().map(Unlogged::rest).unwrap_or_default();
        let mut last = self.matching[0].pass(&held);
        last.extend(self.matching[0].rest());
        context.output.command(&last)?;
        let last = self.matching[1].rest();
        self.put_error(context, &last)?;
        Ok([self.stdout.omitted, self.stderr.omitted])
    }
}

/// The progress of one stream.
#[derive(Default)]
pub struct Stream {
    pub bytes: u64,
    omitted: u64,
    /// When the current gap was first seen.
    gap_since: Option<Instant>,
}

impl Stream {
    /// Returns whether `window` is insufficient, because it starts too late or replaces bytes that are not valid text.
    pub fn lacks(&self, window: &str, total: Option<u64>) -> bool {
        let Some(total) = total.filter(|total| *total > self.bytes) else { return false };
        let written = Written::of(window, total);
        written.omitted_since(self.bytes) > 0 || written.since(self.bytes).contains(char::REPLACEMENT_CHARACTER)
    }

    /// Whether to wait a little longer for bytes that are missing.
    pub fn may_be_filled(&mut self, patience: Duration) -> bool {
        self.gap_since.get_or_insert_with(Instant::now).elapsed() < patience
    }

    /// Records `count` printed bytes starting at `begins`. Returns the notice to print first if bytes are missing.
    pub fn take_bytes(&mut self, begins: u64, count: u64) -> String {
        let missing = begins.saturating_sub(self.bytes);
        let line_end = if self.bytes == 0 { "" } else { "\n" };
        self.omitted += missing;
        // After a permanent gap, later gaps in this stream will not be filled either, so keep the expired timer.
        self.gap_since = self.gap_since.filter(|_| self.omitted > 0);
        self.bytes = begins + count;
        if missing > 0 { format!("{line_end}... omitting {missing} bytes ...\n") } else { String::new() }
    }

    /// Returns the unprinted part of `window`, which is the tail of an append-only stream. Nodes and workers of the
    /// first version send no byte count, so their output is printed once `is_complete` is true.
    pub fn new_part(&mut self, window: &str, total: Option<u64>, is_complete: bool) -> String {
        let Some(total) = total else {
            let is_new = is_complete && self.bytes == 0;
            self.bytes += if is_new { window.len() as u64 } else { 0 };
            return if is_new { window.to_owned() } else { String::new() };
        };
        let written = Written::of(window, total);
        self.omitted += written.omitted_since(self.bytes);
        let new_part = written.since(self.bytes);
        self.bytes = total.max(self.bytes);
        new_part
    }
}

/// Filters lines for the job's log out of standard output.
enum Unlogged {
    /// The beginning of a line that may still turn out to be for the log.
    Open(Vec<u8>),
    /// Within a line that is not for the log.
    Show,
    /// Within a line for the log.
    Skip,
}

impl Default for Unlogged {
    fn default() -> Self {
        Self::Open(Vec::new())
    }
}

impl Unlogged {
    /// Returns the part of `news` to print, preceded by any buffered bytes.
    fn of(&mut self, news: &[u8]) -> Vec<u8> {
        let mut shown = Vec::with_capacity(news.len());
        for part in news.split_inclusive(|byte| *byte == b'\n') {
            match self {
                Self::Skip => {}
                Self::Show => shown.extend_from_slice(part),
                Self::Open(begun) => {
                    begun.extend_from_slice(part);
                    if begun.starts_with(LOG_PREFIX.as_bytes()) {
                        *self = Self::Skip;
                    } else if !LOG_PREFIX.as_bytes().starts_with(begun) {
                        shown.extend_from_slice(begun);
                        *self = Self::Show;
                    }
                }
            }
            if part.ends_with(b"\n") {
                *self = Self::default();
            }
        }
        shown
    }

    /// Returns the bytes that are still buffered at the end of the stream.
    fn rest(self) -> Vec<u8> {
        match self {
            Self::Open(begun) => begun,
            Self::Show | Self::Skip => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_that_nobody_has_counted_is_printed_at_its_end() {
        let mut stream = Stream::default();
        for (window, is_complete, new_part) in
            [("one\n", false, ""), ("two\n", false, ""), ("one\ntwo\n", true, "one\ntwo\n"), ("one\ntwo\n", true, "")]
        {
            assert_eq!(stream.new_part(window, None, is_complete), new_part, "{window:?}");
        }
    }

    #[test]
    fn output_is_counted_and_gaps_are_marked() {
        let mut stream = Stream::default();
        for (window, total, new_part) in [
            ("y\ny\n", 4, "y\ny\n"),
            ("y\ny\n", 8, "y\ny\n"),
            ("y\ny\n", 10, "y\n"),
            ("y\ny\n", 10, ""),
            ("y\ny\n", 20, "\n... omitting 6 bytes ...\ny\ny\n"),
            // A newly elected leader has no output yet.
            ("", 0, ""),
            ("y\ny\n", 22, "y\n"),
        ] {
            assert_eq!(stream.new_part(window, Some(total), false), new_part, "{total}");
        }
        assert_eq!(stream.omitted, 6);
    }

    #[test]
    fn files_are_read_for_what_the_window_does_not_say() {
        let mut stream = Stream::default();
        for (window, total, lacks) in [
            ("one\n", Some(4), false),
            ("two\n", Some(8), true),
            ("caf\u{fffd}", Some(4), true),
            ("", Some(0), false),
            ("anything", None, false),
        ] {
            assert_eq!(stream.lacks(window, total), lacks, "{window} {total:?}");
        }
        assert_eq!(stream.take_bytes(0, 8), "");
        assert!(!stream.lacks("two\nthree\n", Some(14)));
        assert_eq!(stream.take_bytes(20, 4), "\n... omitting 12 bytes ...\n");
        assert_eq!((stream.bytes, stream.omitted), (24, 12));
    }

    #[test]
    fn lines_for_the_log_are_not_shown_again_however_they_come() {
        let text = "::raftq log one\na\n::raftq lo\n::raftq progress 0.5\nb ::raftq log no\n::raftq log two\n::raf";
        for size in [1, 2, 7, text.len()] {
            let mut unlogged = Unlogged::default();
            let mut shown: Vec<u8> = text.as_bytes().chunks(size).flat_map(|chunk| unlogged.of(chunk)).collect();
            shown.extend(unlogged.rest());
            let shown = String::from_utf8(shown).expect("text");
            assert_eq!(shown, "a\n::raftq lo\n::raftq progress 0.5\nb ::raftq log no\n::raf");
        }
    }
}
