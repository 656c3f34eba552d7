//! Tracks and filters the printed output of one attempt.

use std::time::{Duration, Instant};

use raftq_api::Written;

use super::filter::{LineMatcher, OutputFilter};
use crate::{
    context::CliContext, error::CliError, output::control_lines::ControlLineFilter, requests::output_reader::StreamName,
};

pub struct AttemptPrinter {
    stdout: StreamProgress,
    stderr: StreamProgress,
    /// `None` if the output is piped and log lines are not printed separately.
    control_lines: Option<ControlLineFilter>,
    matching: [LineMatcher; 2],
    /// Whether only standard error was requested, in which case it is printed to standard output.
    is_error_alone: bool,
}

impl AttemptPrinter {
    /// Starts printing at the given offsets.
    pub fn new(context: &CliContext, selection: &OutputFilter, [stdout, stderr]: [u64; 2]) -> Self {
        let matching = || LineMatcher::new(selection.pattern.clone());
        let control_lines = if context.output.is_terminal() {
            Some(ControlLineFilter::default())
        } else {
            selection.is_everything().then(ControlLineFilter::log_lines_only)
        };
        Self {
            stdout: StreamProgress { bytes: stdout, ..StreamProgress::default() },
            stderr: StreamProgress { bytes: stderr, ..StreamProgress::default() },
            control_lines,
            matching: [matching(), matching()],
            is_error_alone: selection.name == Some(StreamName::Stderr),
        }
    }

    pub fn stream(&mut self, name: StreamName) -> &mut StreamProgress {
        match name {
            StreamName::Stdout => &mut self.stdout,
            StreamName::Stderr => &mut self.stderr,
        }
    }

    /// Returns the sum of both streams' offsets.
    pub fn bytes(&self) -> u64 {
        self.stdout.bytes + self.stderr.bytes
    }

    /// Filters and prints the next bytes of a stream.
    pub fn print(&mut self, context: &CliContext, name: StreamName, bytes: &[u8]) -> Result<(), CliError> {
        match name {
            StreamName::Stdout => {
                let visible = self.control_lines.as_mut().map(|lines| lines.filter(bytes));
                let passed = self.matching[0].filter(visible.as_deref().unwrap_or(bytes));
                context.output.command_stdout(&passed)?;
            }
            StreamName::Stderr => {
                let passed = self.matching[1].filter(bytes);
                self.print_stderr(context, &passed)?;
            }
        }
        Ok(())
    }

    fn print_stderr(&self, context: &CliContext, passed: &[u8]) -> Result<(), CliError> {
        if self.is_error_alone {
            context.output.command_stdout(passed)?;
        } else {
            context.output.raw_stderr(passed);
        }
        Ok(())
    }

    /// Flushes the buffered output and returns the number of missing bytes in each stream.
    pub fn finish(mut self, context: &CliContext) -> Result<[u64; 2], CliError> {
        let buffered = self.control_lines.take().map_or_default(ControlLineFilter::flush);
        let mut last = self.matching[0].filter(&buffered);
        last.extend(self.matching[0].flush());
        context.output.command_stdout(&last)?;

        let last = self.matching[1].flush();
        self.print_stderr(context, &last)?;
        Ok([self.stdout.omitted, self.stderr.omitted])
    }
}

/// The progress of one stream.
#[derive(Default)]
pub struct StreamProgress {
    pub bytes: u64,
    omitted: u64,
    /// When the current gap was first seen.
    gap_since: Option<Instant>,
}

impl StreamProgress {
    /// Returns whether `window` is insufficient, because it starts too late or replaces bytes that are not valid text.
    pub fn has_gap(&self, window: &str, total: Option<u64>) -> bool {
        let Some(total) = total.filter(|total| *total > self.bytes) else { return false };
        let written = Written::of(window, total);
        written.omitted_since(self.bytes) > 0 || written.since(self.bytes).contains(char::REPLACEMENT_CHARACTER)
    }

    /// Whether to wait a little longer for bytes that are missing.
    pub fn should_wait_for_gap(&mut self, timeout: Duration) -> bool {
        self.gap_since.get_or_insert_with(Instant::now).elapsed() < timeout
    }

    /// Records `count` printed bytes starting at `begins`. Returns the notice to print first if bytes are missing.
    pub fn advance(&mut self, begins: u64, count: u64) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_without_total_is_printed_on_completion() {
        let mut stream = StreamProgress::default();
        for (window, is_complete, new_part) in
            [("one\n", false, ""), ("two\n", false, ""), ("one\ntwo\n", true, "one\ntwo\n"), ("one\ntwo\n", true, "")]
        {
            assert_eq!(stream.new_part(window, None, is_complete), new_part, "{window:?}");
        }
    }

    #[test]
    fn output_tracks_offsets_and_marks_gaps() {
        let mut stream = StreamProgress::default();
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
    fn gap_before_window_requires_reading_files() {
        let mut stream = StreamProgress::default();
        for (window, total, lacks) in [
            ("one\n", Some(4), false),
            ("two\n", Some(8), true),
            ("caf\u{fffd}", Some(4), true),
            ("", Some(0), false),
            ("anything", None, false),
        ] {
            assert_eq!(stream.has_gap(window, total), lacks, "{window} {total:?}");
        }
        assert_eq!(stream.advance(0, 8), "");
        assert!(!stream.has_gap("two\nthree\n", Some(14)));
        assert_eq!(stream.advance(20, 4), "\n... omitting 12 bytes ...\n");
        assert_eq!(stream.bytes, 24);
        assert_eq!(stream.omitted, 12);
    }
}
