//! Removes the `::raftq` lines with which a command reports progress and log messages from the command's output.

use std::sync::LazyLock;

use raftq_types::runner::LOG_PREFIX;
use regex::Regex;

const PROGRESS_PREFIX: &str = "::raftq progress ";

/// Matches terminal control sequences (CSI) and operating system commands (OSC), such as window titles and links.
static ESCAPE_SEQUENCE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b\][^\x07\x1b\n]*(?:\x07|\x1b\\)").expect("the pattern is valid")
});

/// Filters a stream whose chunks can end in the middle of a line. The default removes all control lines.
pub struct ControlLineFilter {
    prefixes: &'static [&'static str],
    line_ends: &'static [u8],
    position: LinePosition,
}

enum LinePosition {
    /// The buffered start of a line that could still be a control line.
    Undecided(Vec<u8>),
    InRegularLine,
    InControlLine,
    /// After a carriage return that ended a control line. A following line feed belongs to the same line.
    AfterControlLine,
}

impl Default for ControlLineFilter {
    fn default() -> Self {
        let position = LinePosition::Undecided(Vec::new());
        Self { prefixes: &[LOG_PREFIX, PROGRESS_PREFIX], line_ends: b"\r\n", position }
    }
}

impl ControlLineFilter {
    /// Removes only log lines, which `raftq watch` prints separately. Piped output keeps the other control lines.
    pub fn log_lines_only() -> Self {
        Self { prefixes: &[LOG_PREFIX], line_ends: b"\n", ..Self::default() }
    }

    /// Returns the part of `chunk` to print, preceded by any buffered bytes.
    pub fn filter(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut visible = Vec::with_capacity(chunk.len());
        let line_ends = self.line_ends;
        for part in chunk.split_inclusive(|byte| line_ends.contains(byte)) {
            self.push_part(part, &mut visible);
            if part.ends_with(b"\r") && line_ends.contains(&b'\r') && self.is_in_control_line() {
                self.position = LinePosition::AfterControlLine;
            } else if part.last().is_some_and(|byte| line_ends.contains(byte)) {
                self.position = LinePosition::Undecided(Vec::new());
            }
        }
        visible
    }

    /// Returns the bytes that are still buffered at the end of the stream.
    pub fn flush(self) -> Vec<u8> {
        match self.position {
            LinePosition::Undecided(buffered) => buffered,
            _ => Vec::new(),
        }
    }

    fn is_in_control_line(&self) -> bool {
        matches!(self.position, LinePosition::InControlLine)
    }

    /// Processes bytes that belong to a single line.
    fn push_part(&mut self, part: &[u8], visible: &mut Vec<u8>) {
        match &mut self.position {
            LinePosition::InControlLine => {}
            LinePosition::InRegularLine => visible.extend_from_slice(part),
            LinePosition::AfterControlLine if part == b"\n" => {}
            LinePosition::AfterControlLine => {
                self.position = LinePosition::Undecided(Vec::new());
                self.push_part(part, visible);
            }
            LinePosition::Undecided(buffered) => {
                buffered.extend_from_slice(part);
                if self.prefixes.iter().any(|prefix| buffered.starts_with(prefix.as_bytes())) {
                    self.position = LinePosition::InControlLine;
                } else if !self.prefixes.iter().any(|prefix| prefix.as_bytes().starts_with(buffered)) {
                    visible.extend_from_slice(buffered);
                    self.position = LinePosition::InRegularLine;
                }
            }
        }
    }
}

/// Returns `output` without its control lines.
pub fn without_control_lines(output: &str) -> String {
    let mut filter = ControlLineFilter::default();
    let mut visible = filter.filter(output.as_bytes());
    visible.extend(filter.flush());
    String::from_utf8_lossy(&visible).into_owned()
}

/// Returns the text that `output` leaves on a screen: no escape sequences, and only the final state of a line that
/// carriage returns overwrite.
pub fn visible_text(output: &str) -> String {
    let plain = ESCAPE_SEQUENCE.replace_all(output, "");
    let lines = plain.lines().map(|line| line.rsplit('\r').find(|part| !part.is_empty()).unwrap_or_default());
    lines.collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_filtered(new_filter: fn() -> ControlLineFilter, text: &str, expected: &str) {
        for size in [1, 2, 7, text.len()] {
            let mut filter = new_filter();
            let mut visible: Vec<u8> = text.as_bytes().chunks(size).flat_map(|chunk| filter.filter(chunk)).collect();
            visible.extend(filter.flush());
            assert_eq!(String::from_utf8(visible).unwrap(), expected, "in chunks of {size}");
        }
    }

    #[test]
    fn filter_log_lines_in_any_chunks_keeps_progress_lines() {
        let text = "::raftq log one\na\n::raftq lo\n::raftq progress 0.5\nb ::raftq log no\n::raftq log two\n::raf";
        let expected = "a\n::raftq lo\n::raftq progress 0.5\nb ::raftq log no\n::raf";
        assert_filtered(ControlLineFilter::log_lines_only, text, expected);
    }

    #[test]
    fn filter_control_lines_with_any_line_ending_keeps_other_output() {
        let text = "::raftq log one\r\na\r\n10%\r::raftq progress 0.1\r20%\n::raftq other\n::raftq progress 1";
        assert_filtered(ControlLineFilter::default, text, "a\r\n10%\r20%\n::raftq other\n");
    }

    #[test]
    fn render_progress_bar_keeps_final_state() {
        assert_eq!(visible_text("10%\r\x1b[2K100%\r\n\x1b]0;title\x07\x1b[32mdone\x1b[0m\n"), "100%\ndone");
    }
}
